//! A gRPC connection to the leading master that follows leader changes.

use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use mezzo_access::AuthChannel;
use mezzo_discovery::{Address, Dialer, Search, Term};
use parking_lot::Mutex;
use tokio::time::timeout;
use tonic::{Code, Response, Status};

use super::leader_connection::LeaderConnection;
use crate::detection::Detector;
use crate::endpoint::{MAX_MESSAGE_BYTES, Target};
use crate::error::ConnectError;
use crate::link::leader_of;
use crate::v1::master::operator_client::OperatorClient;

/// Time in which the last responses of a former leader can still arrive, such as its response to a
/// handover.
const HANDOVER_WAIT: Duration = Duration::from_secs(2);

const REPLACED: &str = "another master has become the leader";

type Answer<T> = Result<Response<T>, Status>;

/// The handling of a call that is pending when its master is replaced. That master may have
/// executed the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnFailover {
    /// Fail, unless the answer still arrives.
    Fail,
    /// Send the call to the new leader.
    Repeat,
    /// Fail at once, and try no other master. Only an answer tells the term, so a call that waits
    /// long would not notice the loss of the new leader.
    Abandon,
}

/// A connection to the current leader. Clones are cheap and share the connection.
#[derive(Debug, Clone)]
pub(super) struct Leader {
    detector: Detector,
    /// The master that answered last.
    current: Arc<Mutex<Arc<LeaderConnection>>>,
}

impl Leader {
    /// Connects to `target`. `detector` supplies other candidates when the leader changes.
    pub async fn connect(detector: Detector, target: &Target) -> Result<Self, ConnectError> {
        let connection = LeaderConnection::open(target.clone()).await?;
        Ok(Leader { detector, current: Arc::new(Mutex::new(Arc::new(connection))) })
    }

    /// Returns the master that answered the last call.
    pub fn target(&self) -> Target {
        self.current().target.clone()
    }

    fn current(&self) -> Arc<LeaderConnection> {
        Arc::clone(&self.current.lock())
    }

    fn set_current(&self, connection: LeaderConnection) {
        *self.current.lock() = Arc::new(connection);
    }

    /// Replaces a broken TLS channel. The channel would reconnect by itself, but with the client
    /// certificate of its first connection, which may have expired since.
    async fn reconnect(&self) {
        let target = self.target();
        if target.identity.is_encrypted()
            && let Ok(connection) = LeaderConnection::open(target).await
        {
            self.set_current(connection);
        }
    }

    /// Makes a call of the operator API; see [`Leader::call_leader`].
    pub async fn call_operator<T, A: Future<Output = Answer<T>>>(
        &self,
        call: impl Fn(OperatorClient<AuthChannel>) -> A,
    ) -> Answer<T> {
        self.call_leader(|channel| {
            call(OperatorClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES))
        })
        .await
    }

    /// Sends a call. If the master is unreachable or not the leader, retries the call at the leader
    /// that the master names, or at the other masters in turn. The retry is safe, because the call
    /// was not executed.
    pub async fn call_leader<T, A: Future<Output = Answer<T>>>(
        &self,
        call: impl Fn(AuthChannel) -> A,
    ) -> Answer<T> {
        // Boxed, because a function with many calls would otherwise overflow its stack in a debug
        // build.
        Box::pin(self.call(OnFailover::Fail, call)).await
    }

    /// Like [`Leader::call_leader`], but lets the caller choose the handling of a failover.
    pub async fn call<T, A: Future<Output = Answer<T>>>(
        &self,
        on_failover: OnFailover,
        call: impl Fn(AuthChannel) -> A,
    ) -> Answer<T> {
        let current = self.current();
        let answer = match current.successor() {
            Some(_) => Err(Status::unavailable(REPLACED)),
            None => until_replaced(&current, on_failover, call(current.channel.clone())).await,
        };

        match answer {
            Err(status) if on_failover == OnFailover::Abandon => Err(status),
            Err(status) if is_refusal(&status) => {
                let leader = leader_of(&status).or_else(|| current.successor());
                // Boxed, so that only the rare search needs the memory for its state.
                Box::pin(self.search(leader, status, call)).await
            }
            Err(status) if status.source().is_some() => {
                self.reconnect().await;
                Err(status)
            }
            answer => {
                self.follow(&current, term_of(&answer)).await;
                answer
            }
        }
    }

    /// Tries the call at `likely_leader`, and then at the other masters.
    async fn search<T, A: Future<Output = Answer<T>>>(
        &self,
        likely_leader: Option<Address>,
        mut refusal: Status,
        call: impl Fn(AuthChannel) -> A,
    ) -> Answer<T> {
        // If looking up the other masters fails, return the first master's error, which tells the
        // user more than the lookup error.
        let Ok(candidates) = self.detector.candidates().await else { return Err(refusal) };
        let mut search = Search::single_round(candidates);
        search.refused(likely_leader);

        let mut dialer =
            Dialer::new(|address| LeaderConnection::open(self.detector.target(&address)));
        while let Some((_, connection)) = dialer.next(&mut search).await {
            let Ok(connection) = connection else { continue };
            match call(connection.channel.clone()).await {
                Err(status) if is_refusal(&status) => {
                    search.refused(leader_of(&status));
                    refusal = status;
                }
                answer => {
                    self.follow(&connection, term_of(&answer)).await;
                    self.set_current(connection);
                    return answer;
                }
            }
        }

        Err(refusal)
    }

    /// Records that the master has answered as the leader of `term`.
    async fn follow(&self, connection: &LeaderConnection, term: Option<Term>) {
        if term.is_some_and(|term| connection.watch_term(&self.detector, term)) {
            self.detector.remember(&connection.target.address).await;
        }
    }
}

/// Waits for the answer to `call`, unless its master is replaced.
async fn until_replaced<T>(
    connection: &LeaderConnection,
    on_failover: OnFailover,
    call: impl Future<Output = Answer<T>>,
) -> Answer<T> {
    let mut call = pin!(call);
    tokio::select! {
        biased;
        answer = &mut call => return answer,
        () = connection.replaced() => {}
    }
    match on_failover {
        OnFailover::Repeat | OnFailover::Abandon => Err(Status::unavailable(REPLACED)),
        OnFailover::Fail => {
            timeout(HANDOVER_WAIT, call).await.unwrap_or_else(|_| Err(Status::cancelled(REPLACED)))
        }
    }
}

fn term_of<T>(answer: &Answer<T>) -> Option<Term> {
    Term::from_headers(answer.as_ref().ok()?.metadata().as_ref())
}

/// Returns whether the call was certainly not executed, because the master is a follower or could
/// not be reached. After any other transport failure, the call may have been executed.
fn is_refusal(status: &Status) -> bool {
    let is_connect_error = std::iter::successors(status.source(), |error| (*error).source())
        .any(|error| error.is::<tonic::ConnectError>());
    status.code() == Code::Unavailable && (status.source().is_none() || is_connect_error)
}
