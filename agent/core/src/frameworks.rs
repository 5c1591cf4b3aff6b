//! Frameworks. The agent knows a framework for as long as it has a task or an executor here.

mod table;

use std::sync::Arc;

use mezzo_proto::internal::v1::{FrameworkEnded, agent_to_master};
use mezzo_proto::v1;
use mezzo_types::{FrameworkId, Now};

pub(crate) use self::table::Frameworks;
use crate::core::Core;
use crate::effect::Change;
use crate::tasks::Task;

impl Core {
    /// Replaces the description of a known framework.
    pub(crate) fn update_framework(&mut self, info: v1::FrameworkInfo) {
        let Some(id) = info.id.as_ref().map(FrameworkId::from) else { return };
        if !self.frameworks.contains(&id) {
            return;
        }

        let info = Arc::new(info);
        let is_changed = self.frameworks.put(&id, info.clone(), &mut self.output);
        if !is_changed {
            return;
        }

        // Store the new `FrameworkInfo` in its own checkpoint record, even if it is small. Recovery
        // prefers that record to the old copies inside the task records, so the task records need
        // no rewriting. Rewriting them would be expensive: a framework can have thousands of tasks,
        // and can update its info at any rate.
        let mut changes = Vec::new();
        self.descriptions.store_framework_separately(&id, &info, &mut changes);
        self.output.persist(changes);
    }

    /// Ends every task of a removed framework and discards its updates. The master offers the
    /// resources again when all these tasks have ended.
    pub(crate) fn shut_down_framework(&mut self, now: Now, id: &FrameworkId) {
        if !self.frameworks.contains(id) {
            self.send_framework_ended(id);
            return;
        }

        self.frameworks.begin_shutdown(id);
        self.shut_down_executors(now, |key| key.0 == *id);
        for key in self.tasks.keys_where(|key, _| key.0 == *id) {
            if self.tasks.live(&key).is_none() {
                self.forget_task(now, &key);
                continue;
            }

            self.update_task(&key, Task::abandon);
            let deletions = self.updates.discard(&key);
            self.persist_task(&key, deletions);
            self.kill_abandoned(now, &key);
        }
    }

    /// Removes a framework if it has no tasks and no executors. If its `FrameworkInfo` has a
    /// separate checkpoint record, returns the change that deletes that record.
    pub(crate) fn remove_framework_if_idle(&mut self, id: &FrameworkId) -> Option<Change> {
        let master_waits = self.frameworks.is_shutting_down(id);
        if !self.frameworks.remove_if_idle(id, &mut self.output) {
            return None;
        }
        if master_waits {
            self.send_framework_ended(id);
        }
        self.descriptions.remove_framework(id)
    }

    /// Tells the master that all tasks and executors of a removed framework have ended. If the
    /// agent is disconnected, the master learns this from the next registration.
    fn send_framework_ended(&mut self, id: &FrameworkId) {
        let Some(link) = self.link.registered_id() else { return };
        let ended = FrameworkEnded { framework_id: id.to_string() };
        self.output.send(link, agent_to_master::Message::FrameworkEnded(ended));
    }
}
