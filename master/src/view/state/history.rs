//! Restores completed tasks after a change of leader, and limits their total size.

use std::sync::Arc;

use mezzo_proto::v1;
use mezzo_types::{AgentId, FrameworkId};

use super::{State, with_load};
use crate::view::task::TaskEntry;

impl State {
    /// Adds the completed tasks that an agent reports for a current or completed framework of
    /// `user`.
    pub(super) fn restore_history(
        &mut self,
        framework: &FrameworkId,
        user: &str,
        agent: &AgentId,
        tasks: Vec<v1::Task>,
    ) {
        let position = self.framework_index.get(framework).map(|index| index.position);
        let entry = match position {
            Some(position) => self.frameworks.get_mut(position),
            None => self.completed.iter_mut().find(|entry| entry.id() == framework.as_str()),
        };
        let Some(entry) = entry.filter(|entry| entry.facts.info.user == user) else { return };

        let tasks: Vec<_> = tasks.into_iter().map(|task| TaskEntry::new(task, None)).collect();
        let capacity = self.history_limits.completed_tasks_per_framework;
        // Merging rebuilds the history. In a large cluster, most agents have no task that is recent
        // enough for it.
        if !tasks.iter().any(|task| entry.would_keep(task, capacity)) {
            return;
        }

        self.history_bytes -= entry.completed_bytes;
        let forgotten = Arc::make_mut(entry).merge_completed(agent.as_str(), &tasks, capacity);
        self.history_bytes += entry.completed_bytes;

        // The agents' task counts exclude the tasks of completed frameworks.
        if position.is_some() {
            for task in tasks {
                self.update_load(agent, |load| load.add_task(framework, task.state()));
            }
            for task in forgotten {
                let agent = AgentId::from(task.agent_id());
                self.update_load(&agent, |load| load.remove_task(framework, task.state()));
            }
        }

        self.shorten_history();
    }

    /// Drops completed tasks until their total size is within the limit. Each step drops the older
    /// half of the completed tasks of the framework with the largest history. A step visits every
    /// framework, but frees so much that steps are rare.
    pub(super) fn shorten_history(&mut self) {
        while self.history_bytes > self.history_limits.completed_tasks_bytes {
            let current = self.frameworks.iter().map(|entry| entry.completed_bytes).enumerate();
            let completed = self.completed.iter().map(|entry| entry.completed_bytes).enumerate();
            let by_size = |(_, bytes): &(usize, usize)| *bytes;
            let current = current.max_by_key(by_size);
            let completed = completed.max_by_key(by_size);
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
                // The agents' task counts need no update, because they exclude the tasks of
                // completed frameworks.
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
