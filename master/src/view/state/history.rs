//! Limits the total size of completed tasks.

use std::sync::Arc;

use mezzo_types::AgentId;

use super::{State, with_load};

impl State {
    /// Drops completed tasks until their total size is within the limit. Each step drops the older half of the
    /// completed tasks of the framework with the largest history. A step visits every framework, but frees so much that
    /// steps are rare.
    pub(super) fn shorten_history(&mut self) {
        while self.history_bytes > self.memory.completed_tasks_bytes {
            let here = self.frameworks.iter().map(|entry| entry.completed_bytes).enumerate();
            let over = self.completed.iter().map(|entry| entry.completed_bytes).enumerate();
            let largest = |(_, bytes): &(usize, usize)| *bytes;
            let (here, over) = (here.max_by_key(largest), over.max_by_key(largest));
            let is_over = over.map(|(_, bytes)| bytes) > here.map(|(_, bytes)| bytes);
            let entry = match (is_over, here, over) {
                (true, _, Some((at, _))) => self.completed.get_mut(at),
                (false, Some((at, _)), _) => self.frameworks.get_mut(at),
                _ => None,
            };
            let Some(entry) = entry.map(Arc::make_mut) else { return };
            let before = entry.completed_bytes;
            let forgotten = entry.forget_older_half();
            self.history_bytes -= before - entry.completed_bytes;
            if forgotten.is_empty() {
                return;
            }
            if is_over {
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
                    |load| load.hide(&framework, task.state()),
                );
            }
        }
    }
}
