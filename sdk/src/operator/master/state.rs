//! The transport of the state API. A Mezzo extension that requires gRPC.

use std::time::Duration;

use mezzo_access::AuthChannel;
use mezzo_discovery::{Address, MASTER_PORT};
use tonic::{Code, Response, Status};

use super::leader::OnFailover;
use super::{Backend, Master};
use crate::endpoint::MAX_MESSAGE_BYTES;
use crate::state::{Namespace, StateError};
use crate::v1::state::state_client::StateClient;
use crate::v1::state::{self, Call};

const CALL_NAME: &str = "a call on the framework's state";

impl Master {
    /// Returns a namespace of the caller's principal. `name` consists of letters, digits, `-`, `_`
    /// and `.`.
    pub fn namespace(&self, name: impl Into<String>) -> Namespace {
        Namespace::new(self.clone(), name.into())
    }

    /// Returns the master that answered the last call.
    pub(crate) fn last_leader(&self) -> Option<Address> {
        let Backend::Grpc(leader) = &self.backend else { return None };
        Address::parse(&leader.target().address, MASTER_PORT).ok()
    }

    /// Sends a call to the leader. Tries the other masters if a master is replaced, or does not
    /// answer within `timeout`.
    pub(crate) async fn call_state(
        &self,
        call: &Call,
        timeout: Duration,
    ) -> Result<state::Response, StateError> {
        let leader = self.grpc(CALL_NAME)?;
        let send = |channel: AuthChannel| async move {
            let mut client = StateClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
            match tokio::time::timeout(timeout, client.invoke(call.clone())).await {
                // tonic reports a broken connection under various codes, but always with a source.
                Ok(Err(status)) if std::error::Error::source(&status).is_some() => {
                    Err(Status::unavailable(status.message()))
                }
                Ok(answer) => answer,
                Err(_) => Err(Status::unavailable(format!("no response within {timeout:?}"))),
            }
        };

        let on_failover = match &call.call {
            Some(state::call::Call::GetLease(get)) if get.wait_ms > 0 => OnFailover::Abandon,
            _ => OnFailover::Repeat,
        };
        Box::pin(leader.call(on_failover, send)).await.map(Response::into_inner).map_err(|status| {
            match status.code() {
                Code::OutOfRange => StateError::TooLarge(status.message().to_owned()),
                Code::FailedPrecondition if may_need_key(call) => {
                    StateError::Key(status.message().to_owned())
                }
                _ => self.status_error(CALL_NAME, status).into(),
            }
        })
    }
}

/// These calls have no other precondition, because a [`Namespace`] numbers its writes in order.
fn may_need_key(call: &Call) -> bool {
    match &call.call {
        Some(state::call::Call::Get(_) | state::call::Call::List(_)) => true,
        Some(state::call::Call::Write(write)) => write.changes.iter().any(|change| change.encrypt),
        _ => false,
    }
}
