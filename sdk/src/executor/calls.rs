//! The sending half of an executor's subscription.

use std::time::{SystemTime, UNIX_EPOCH};

use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use crate::error::{CallError, ServerKind};
use crate::executor::api::{Api, ExecutorIds};
use crate::executor::ledger::Ledger;
use crate::link::Command;
use crate::v1;
use crate::v1::executor::{Call, call};

/// Sends an executor's calls to the agent. Cheap to clone.
#[derive(Clone)]
pub struct ExecutorCalls {
    commands: mpsc::Sender<Command<Api>>,
    ids: ExecutorIds,
    ledger: Ledger,
}

impl std::fmt::Debug for ExecutorCalls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExecutorCalls").field("identity", &self.ids).finish_non_exhaustive()
    }
}

impl ExecutorCalls {
    pub(crate) fn new(
        commands: mpsc::Sender<Command<Api>>,
        ids: ExecutorIds,
        ledger: Ledger,
    ) -> Self {
        ExecutorCalls { commands, ids, ledger }
    }

    /// The executor's own id.
    pub fn executor_id(&self) -> &v1::ExecutorId {
        &self.ids.executor_id
    }

    /// Returns the id of the executor's framework.
    pub fn framework_id(&self) -> &v1::FrameworkId {
        &self.ids.framework_id
    }

    /// Reports the state of a task. Fills in the uuid, timestamp, source and executor id.
    ///
    /// Returns when the agent has received the update or, while disconnected, when the update is
    /// buffered. Updates are resent after each reconnection until the agent acknowledges them
    /// ([`crate::ExecutorEvent::Acknowledged`]). A terminal update releases the task's resources.
    /// Wait for its acknowledgement before the executor exits.
    ///
    /// # Errors
    /// Returns a [`CallError`] if the agent refuses the update, the subscription has ended, or
    /// 65536 updates are unacknowledged. A refused update is not resent.
    pub async fn update(&self, mut status: v1::TaskStatus) -> Result<(), CallError> {
        status.uuid = Some(Uuid::new_v4().into_bytes().to_vec().into());
        status.timestamp = Some(now());
        status.source = Some(v1::task_status::Source::Executor as i32);
        status.executor_id = Some(self.ids.executor_id.clone());

        if !self.ledger.record_update(status.clone()) {
            let requirement = "fewer than 65536 unacknowledged updates; wait for the agent";
            return Err(CallError::Invalid { call: "UPDATE", requirement });
        }
        match self.call("UPDATE", self.ids.update(status)).await {
            // The update stays buffered, and is resent after the next reconnection.
            Err(CallError::Disconnected { .. }) => Ok(()),
            result => result,
        }
    }

    /// Returns the number of updates that the agent has not acknowledged yet.
    pub fn unconfirmed(&self) -> usize {
        self.ledger.unconfirmed()
    }

    /// Sends data to the framework's scheduler. Delivery is not guaranteed.
    ///
    /// # Errors
    /// Returns a [`CallError`] if the agent refuses the call, the connection is lost, or the
    /// subscription has ended.
    pub async fn message(&self, data: Vec<u8>) -> Result<(), CallError> {
        let call = Call {
            message: Some(call::Message { data: data.into() }),
            ..self.ids.call(call::Type::Message)
        };
        self.call("MESSAGE", call).await
    }

    async fn call(&self, name: &'static str, call: Call) -> Result<(), CallError> {
        let (reply, reply_receiver) = oneshot::channel();
        if self.commands.send(Command { name, call, reply }).await.is_err() {
            return Err(CallError::Ended { call: name });
        }
        // The reply channel is dropped if the connection breaks before the response.
        let disconnected = CallError::Disconnected { server: ServerKind::Agent, call: name };
        reply_receiver.await.unwrap_or(Err(disconnected))
    }
}

/// Returns the Unix time in seconds.
fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0.0, |since| since.as_secs_f64())
}
