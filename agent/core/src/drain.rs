//! Draining: the agent kills every task and rejects new tasks.
//!
//! The agent shuts an executor down once the executor has no live tasks. If the drain has a maximum
//! grace period, the agent destroys the remaining executors shortly after that period, because an
//! executor can ignore KILL.
//!
//! A drain ends when the master cancels it, or when the agent re-registers and the master does not
//! resend the drain request. The drain is checkpointed, so it continues if the agent restarts while
//! no master leads.
//!
//! The countdown of the maximum grace period starts again if the agent restarts or reconnects.
//! Unlike in Mesos, a task without a `kill_policy` gets its 3 s even if that maximum is longer.

mod state;

use mezzo_proto::internal::v1::Drain;
use mezzo_proto::storage::v1::DrainRecord;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::framework_info::capability;
use mezzo_types::{FrameworkId, Now};

pub(crate) use self::state::DrainState;
use crate::core::Core;
use crate::effect::Change;
use crate::identity::Startup;
use crate::tasks::{KillCause, Task};

impl Core {
    pub(crate) fn drain_requested(&mut self, now: Now, request: Drain) {
        if let Some(config) = request.config
            && !request.ended
        {
            self.drain.start(now, config, &mut self.output);
            self.drain_tasks(now);
        } else {
            self.drain.stop(&mut self.output);
        }
    }

    pub(crate) fn recover_drain(&mut self, now: Now, record: DrainRecord, startup: Startup) {
        if startup == Startup::NewAgent {
            return self.output.persist_synced(vec![Change::PutDrain(None)]);
        }
        self.drain.resume(now, record.config.unwrap_or_default(), &mut self.output);
        self.drain_tasks(now);
    }

    fn drain_tasks(&mut self, now: Now) {
        for key in self.tasks.keys_where(|_, task| !task.has_ended()) {
            if self.update_task(&key, Task::attribute_kill_to_drain) == Some(true) {
                self.persist_task(&key, Vec::new());
            }
            let grace = self.drain.limit_grace(self.kill_grace(&key));
            self.kill_task(now, &key, Some(grace), KillCause::Draining);
        }
        for key in self.executors.keys() {
            self.drain_executor_if_idle(now, &key);
        }
    }

    /// Returns the terminal state of a task that the drain killed.
    pub(crate) fn drained_state(&self, framework: &FrameworkId) -> TaskState {
        let partition_aware =
            self.frameworks.has_capability(framework, capability::Type::PartitionAware);
        if partition_aware && self.drain.marks_gone() {
            TaskState::TaskGoneByOperator
        } else {
            TaskState::TaskKilled
        }
    }
}
