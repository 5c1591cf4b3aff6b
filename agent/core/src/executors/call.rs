//! Calls of executors, and messages between executors and their frameworks.

use bytes::Bytes;
use mezzo_proto::internal::v1::{ExecutorMessage, agent_to_master};
use mezzo_proto::v1::executor::{Call, call, event};
use mezzo_types::{ContainerId, MesosPhrase, Now, Position};

use super::{Executor, ExecutorKey};
use crate::core::Core;
use crate::effect::{Effect, ExecutorAnswer};
use crate::input::{ExecutorStreamId, RequestId};

/// The reason for refusing a call of an executor.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExecutorRefusal {
    #[error("SUBSCRIBE is only valid as the first call of a stream")]
    MisplacedSubscribe,
    #[error("Framework cannot be found")]
    UnknownFramework,
    #[error("Executor cannot be found")]
    UnknownExecutor,
    #[error("another process has registered as this executor")]
    OtherProcess,
    /// The executor must send SUBSCRIBE before this call (HTTP 403).
    #[error("{}", MesosPhrase::ExecutorNotSubscribed)]
    NotSubscribed,
    /// The caller's token was issued for an earlier container of this executor (HTTP 403).
    #[error(
        "the executor token is no longer valid: it belongs to an earlier run of the executor, \
         whose container '{0}' has ended"
    )]
    StaleToken(ContainerId),
    /// The framework has too many unacknowledged status updates (HTTP 503).
    #[error(
        "the agent cannot queue this status update, because the framework has not acknowledged {} \
         KiB of earlier updates; keep the update, and send it again with the next SUBSCRIBE",
        .bytes >> 10
    )]
    FullBacklog { bytes: usize },
    /// This release does not know the call's type (HTTP 501).
    #[error("call type {0} is unknown")]
    Unknown(i32),
}

impl ExecutorRefusal {
    /// Returns the status code for the HTTP API.
    pub fn http_code(&self) -> u16 {
        match self {
            Self::MisplacedSubscribe
            | Self::UnknownFramework
            | Self::UnknownExecutor
            | Self::OtherProcess => 400,
            Self::NotSubscribed | Self::StaleToken(_) => 403,
            Self::Unknown(_) => 501,
            Self::FullBacklog { .. } => 503,
        }
    }
}

impl Core {
    /// Handles a call of the executor API. The validation steps run in the same order and give the
    /// same error messages as in Mesos 1.11, `src/slave/http.cpp`.
    pub(crate) fn executor_call(
        &mut self,
        now: Now,
        request: RequestId,
        stream: Option<ExecutorStreamId>,
        container: Option<ContainerId>,
        upid: Option<String>,
        call: Call,
    ) {
        let key = match self.caller(&call, container, upid.as_deref()) {
            Ok(Some(key)) => key,
            Ok(None) => {
                self.answer(request, Ok(ExecutorAnswer::Accepted));
                return;
            }
            Err(refusal) => {
                self.answer(request, Err(refusal));
                return;
            }
        };

        match call.r#type() {
            call::Type::Subscribe => {
                let Some(stream) = stream else {
                    self.answer(request, Err(ExecutorRefusal::MisplacedSubscribe));
                    return;
                };

                // Answer the call before subscribing the executor, because the answer must precede
                // the first event on the stream.
                self.answer(request, Ok(ExecutorAnswer::Subscribed));
                let subscribe = call.subscribe.unwrap_or_default();
                self.executors.update(&key, |executor| executor.set_upid(upid));
                self.subscribe_executor(now, &key, stream, subscribe);
            }
            call::Type::Update => {
                let update = call.update.unwrap_or_default();
                let result = self.executor_update(now, &key, update.status);
                self.answer(request, result.map(|()| ExecutorAnswer::Accepted));
            }
            call::Type::Message => {
                let data = call.message.unwrap_or_default().data;
                self.message_to_framework(&key, data);
                self.answer(request, Ok(ExecutorAnswer::Accepted));
            }
            call::Type::Heartbeat | call::Type::Unknown => {}
        }

        // The call may have been a status update that ended the executor's last task. A draining
        // agent then sends SHUTDOWN, which must follow the ACKNOWLEDGED event for that update.
        self.drain_executor_if_idle(now, &key);
    }

    /// Returns the key of the executor that made the call. Returns `None` for HEARTBEAT, whose
    /// framework id and executor id are not checked.
    fn caller(
        &self,
        call: &Call,
        container: Option<ContainerId>,
        upid: Option<&str>,
    ) -> Result<Option<ExecutorKey>, ExecutorRefusal> {
        let number = call.r#type.unwrap_or_default();
        let kind = call::Type::try_from(number).unwrap_or(call::Type::Unknown);
        if kind == call::Type::Heartbeat {
            return Ok(None);
        }

        let key: ExecutorKey = ((&call.framework_id).into(), (&call.executor_id).into());
        if !self.frameworks.contains(&key.0) {
            return Err(ExecutorRefusal::UnknownFramework);
        }
        // A pod has no process that could call.
        let Some(executor) = self.executors.get(&key).filter(|executor| !executor.is_pod()) else {
            return Err(ExecutorRefusal::UnknownExecutor);
        };

        // Reject a token that was issued for an earlier container of this executor. Leftover
        // processes of that container still have the token.
        if let Some(container) = container.filter(|id| id != executor.container()) {
            return Err(ExecutorRefusal::StaleToken(container));
        }
        if upid.is_some_and(|upid| !executor.accepts_upid(upid)) {
            return Err(ExecutorRefusal::OtherProcess);
        }
        if executor.must_subscribe() && kind != call::Type::Subscribe {
            return Err(ExecutorRefusal::NotSubscribed);
        }

        match kind {
            call::Type::Unknown => Err(ExecutorRefusal::Unknown(number)),
            _ => Ok(Some(key)),
        }
    }

    fn answer(&mut self, request: RequestId, result: Result<ExecutorAnswer, ExecutorRefusal>) {
        self.output.when_durable(|after| Effect::ExecutorAnswer { request, result, after });
    }

    /// Forwards a message if the agent is registered. Delivery is best effort, as in Mesos.
    fn message_to_framework(&mut self, key: &ExecutorKey, data: Bytes) {
        let Some(link) = self.link.registered_id() else {
            self.statistics.messages_invalid += 1;
            return;
        };

        self.statistics.messages_valid += 1;
        let message = ExecutorMessage {
            framework_id: key.0.to_string(),
            executor_id: key.1.to_string(),
            data,
        };
        self.output.send_after(
            link,
            agent_to_master::Message::ExecutorMessage(message),
            Position::NONE,
        );
    }

    /// Forwards a message if the executor is subscribed and connected.
    pub(crate) fn message_to_executor(&mut self, message: ExecutorMessage) {
        let key: ExecutorKey = (message.framework_id.into(), message.executor_id.into());
        if !self.executors.get(&key).is_some_and(Executor::is_ready) {
            self.statistics.messages_invalid += 1;
            return;
        }

        self.statistics.messages_valid += 1;
        // Copy the data. `message.data` shares the buffer of the whole received message, and would
        // keep that buffer in memory.
        let data = Bytes::copy_from_slice(&message.data);
        self.send_event(&key, event::Type::Message, |event| {
            event.message = Some(event::Message { data });
        });
    }
}
