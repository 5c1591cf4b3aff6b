//! Limits the total size of completed tasks.

use std::sync::Arc;

use mezzo_types::AgentId;

use super::{State, with_load};

impl State {
    /// Drops completed tasks until their total size is within the limit. Each step drops the older half of the
    /// completed tasks of the framework with the largest history. A step visits every framework, but frees so much that
    /// steps are rare.
    pub(super) fn shorten_history(&mut self) {
        while self.history_bytes > self.history_limits.completed_tasks_bytes {
            let current = self.frameworks.iter().map(|entry| entry.completed_bytes).enumerate();
            let completed = self.completed.iter().map(|entry| entry.completed_bytes).enumerate();
            let by_size = |(_, bytes): &(usize, usize)| *bytes;
            let (current, completed) = (current.max_by_key(by_size), completed.max_by_key(by_size));
            let is_completed = completed.map(|(_, bytes)| bytes) > current.map(|(_, bytes)| bytes);
            let entry = match (is_completed, current, completed) {
                (true, _, Some((position, _))) => self.completed.get_mut(position),
                (false, Some((position, _)), _) => self.frameworks.get_mut(position),
                _ => None,
            };
            let Some(entry) = entry.map(Arc::make_mut) else { return };
            let before = entry.completed_bytes;
            let forgotten = entry.forget_older_half();
            self.history_bytes -= before - entry.completed_bytes;
            if forgotten.is_empty() {
                return;
            }
            if is_completed {
                // The agents' task counts need no update, because they exclude the tasks of completed frameworks.
                continue;
            }
            let framework = entry.id().into();
            for task in forgotten {
                with_load(
                    &mut self.agents,
                    &self.agent_index,
                    &mut self.unknown_agents,
                    &AgentId::from(task.agent_id()),
                    |load| load.remove_task(&framework, task.state()),
                );
            }
        }
    }
}
