//! Messages that an agent missed while it was disconnected.

use std::collections::BTreeSet;

use mezzo_proto::internal::v1::{
    KillTask, Register, ShutdownFramework, UpdateFramework, master_to_agent,
};
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{AgentId, FrameworkId, Position, TaskId};

use crate::input::LinkId;
use crate::master::Master;

impl Master {
    /// Sends the task kills, framework removals and framework updates that the agent missed.
    pub(super) fn resend_missed_messages(
        &mut self,
        link: LinkId,
        id: &AgentId,
        register: &Register,
        duplicates: Vec<(FrameworkId, TaskId)>,
    ) {
        let task_owners = register.tasks.iter().map(|t| t.framework_id.as_str());
        let executor_owners = register.executors.iter().map(|e| e.framework_id.as_str());
        // Include the frameworks whose tasks the agent is already shutting down. The agent's report
        // that those tasks ended may have been lost with an earlier connection. Another
        // `ShutdownFramework` makes the agent repeat the report.
        let ending_task_owners = register.ending_tasks.iter().map(|t| t.framework_id.as_str());
        let owners: BTreeSet<&str> =
            task_owners.chain(executor_owners).chain(ending_task_owners).collect();
        for owner in owners {
            if !self.frameworks.completed().contains(owner) {
                continue;
            }
            let shutdown = ShutdownFramework { framework_id: owner.to_owned() };
            let message = master_to_agent::Message::ShutdownFramework(shutdown);
            // Wait until the framework's removal is committed. Otherwise a master crash could bring
            // the framework back after its tasks were killed.
            self.output.send_agent(link, message, self.output.last_position());
        }

        // Send at most one `UpdateFramework` per framework, even if the agent lists a framework
        // many times, because each message copies the `FrameworkInfo`.
        let mut seen_ids = BTreeSet::new();
        for info in &register.frameworks {
            if !seen_ids.insert(info.id.as_ref().map(|id| id.value.clone())) {
                continue;
            }
            let framework = info.id.as_ref().and_then(|id| self.frameworks.get(id.value.as_str()));
            // Send the `FrameworkInfo` only if it changed while the agent was disconnected.
            let Some(framework) = framework.filter(|framework| framework.info() != info) else {
                continue;
            };

            let framework_info = Some(framework.info().clone());
            let after = framework.admitted_position();
            let update = master_to_agent::Message::UpdateFramework(Box::new(UpdateFramework {
                framework_info,
            }));
            self.output.send_agent(link, update, after);
        }

        let mut kills: Vec<KillTask> = match self.agents.get(id) {
            Some(_) if is_on(Bug::MasterForgetsKills) => Vec::new(),
            Some(agent) => agent.tasks().iter().filter_map(|key| self.pending_kill(key)).collect(),
            None => Vec::new(),
        };
        // Kill the tasks on this agent whose ids are now in use on other agents. Frameworks reused
        // these ids while the master had no record of this agent.
        kills.extend(duplicates.into_iter().map(|(framework, task)| KillTask {
            framework_id: framework.to_string(),
            task_id: task.to_string(),
            kill_policy: None,
        }));
        for kill in kills {
            self.output.send_agent(link, master_to_agent::Message::KillTask(kill), Position(0));
        }
    }

    fn pending_kill(&self, (framework, id): &(FrameworkId, TaskId)) -> Option<KillTask> {
        let task = self.frameworks.task(framework, id)?;
        let kill_policy = task.kill?;
        if mezzo_types::is_terminal(task.state) {
            return None;
        }
        Some(KillTask { framework_id: framework.to_string(), task_id: id.to_string(), kill_policy })
    }
}
