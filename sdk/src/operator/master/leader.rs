//! A gRPC connection to the leading master that follows leader changes.

use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};

use mezzo_access::AuthChannel;
use mezzo_discovery::{Pauses, Search, SearchStep};
use tonic::{Code, Status};

use crate::backoff::random_seed;
use crate::detection::Detector;
use crate::endpoint::{MAX_MESSAGE_BYTES, Target};
use crate::error::ConnectError;
use crate::link::leader_of;
use crate::v1::master::operator_client::OperatorClient;

/// Zero delays for the leader search's built-in backoff. No backoff is needed, because a call is tried only once at
/// each master.
const NO_PAUSES: Pauses =
    Pauses { first: std::time::Duration::ZERO, longest: std::time::Duration::ZERO };

/// A connection to the current leader. Clones are cheap and share the connection.
#[derive(Debug, Clone)]
pub(super) struct Leader {
    detector: Detector,
    /// The master that answered last, and the channel to it.
    current: Arc<Mutex<(Target, AuthChannel)>>,
}

impl Leader {
    /// Connects to `target`. `detector` supplies other candidates when the leader changes.
    pub async fn connect(detector: Detector, target: &Target) -> Result<Self, ConnectError> {
        let current = Arc::new(Mutex::new((target.clone(), target.connect().await?)));
        Ok(Leader { detector, current })
    }

    /// Returns the master that answered the last call.
    pub fn target(&self) -> Target {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).0.clone()
    }

    /// Replaces a broken TLS channel. The channel would reconnect by itself, but with the client certificate of its first
    /// connection, which may have expired since.
    async fn reconnect(&self) {
        let target = self.target();
        if target.identity.is_encrypted()
            && let Ok(channel) = target.connect().await
        {
            *self.current.lock().unwrap_or_else(PoisonError::into_inner) = (target, channel);
        }
    }

    /// Makes a call of the operator API; see [`Leader::call_leader`].
    pub async fn call_operator<T, A: Future<Output = Result<T, Status>>>(
        &self,
        call: impl Fn(OperatorClient<AuthChannel>) -> A,
    ) -> Result<T, Status> {
        self.call_leader(|channel| {
            call(OperatorClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES))
        })
        .await
    }

    /// Sends a call. If the master is unreachable or not the leader, retries the call at the leader that the master
    /// names, or at the other masters in turn. The retry is safe, because the call was not executed.
    pub async fn call_leader<T, A: Future<Output = Result<T, Status>>>(
        &self,
        call: impl Fn(AuthChannel) -> A,
    ) -> Result<T, Status> {
        let channel = self.current.lock().unwrap_or_else(PoisonError::into_inner).1.clone();
        let mut refusal = match call(channel).await {
            Err(status) if is_refusal(&status) => status,
            Err(status) if status.source().is_some() => {
                self.reconnect().await;
                return Err(status);
            }
            answer => return answer,
        };
        let mut search = Search::new(NO_PAUSES, random_seed());
        // If looking up the other masters fails, return the first master's error, which tells the user more than the
        // lookup error.
        let Ok(candidates) = self.detector.candidates().await else { return Err(refusal) };
        search.begin_round(candidates);
        search.refused(leader_of(&refusal));
        while let SearchStep::Try(address) = search.step() {
            let target = self.detector.target(&address);
            let Ok(channel) = target.connect().await else { continue };
            match call(channel.clone()).await {
                Err(status) if is_refusal(&status) => {
                    search.refused(leader_of(&status));
                    refusal = status;
                }
                answer => {
                    *self.current.lock().unwrap_or_else(PoisonError::into_inner) =
                        (target, channel);
                    return answer;
                }
            }
        }
        Err(refusal)
    }
}

/// Returns whether the call was certainly not executed, because the master is a follower or could not be reached. After
/// any other transport failure, the call may have been executed.
fn is_refusal(status: &Status) -> bool {
    let is_connect_error = std::iter::successors(status.source(), |error| (*error).source())
        .any(|error| error.is::<tonic::ConnectError>());
    status.code() == Code::Unavailable && (status.source().is_none() || is_connect_error)
}
