//! The calls of simulated frameworks that need no offer: COMMIT and RESIZE.

use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::offer::operation::{Launch, Type};
use mezzo_proto::v1::scheduler::{call, event};
use mezzo_types::Resources;

use super::actions::task;
use super::{Framework, KnownTask, TASKS_MAX};
use crate::host::Behaviour;
use crate::world::World;

impl Framework {
    /// Keeps only the ids of the agents, so that many commits conflict.
    pub(super) fn update_view(&mut self, update: event::Availability) {
        self.agents.retain(|id| {
            !update.reset() && !update.removed.iter().any(|removed| removed.value == *id)
        });
        self.agents
            .extend(update.agents.into_iter().filter_map(|agent| Some(agent.agent_info.id?.value)));
    }

    fn random_size(&mut self) -> Vec<v1::Resource> {
        let cpus = self.rng.between(1, 15) as f64 / 10.0;
        let mem = self.rng.between(32, 400);
        Resources::parse(&format!("cpus:{cpus};mem:{mem}"), "*").unwrap_or_default().to_proto()
    }

    /// Learns of a task of a commit. A refused commit has no event, so its tasks must not be
    /// expected before this.
    pub(super) fn confirm_committed(&mut self, id: &str) {
        self.tasks.extend(self.committed.remove_entry(id));
    }
}

impl World {
    /// Commits one task on each of some agents.
    pub(super) fn commit_gang(&mut self, number: usize) {
        let framework = &mut self.frameworks[number];
        let mut agents = Vec::new();
        for agent in framework.agents.clone() {
            if framework.next_task >= TASKS_MAX || framework.rng.chance(30) {
                continue;
            }

            framework.next_task += 1;
            let name = format!("g{}", framework.next_task);
            let agent_id = v1::AgentId { value: agent.clone() };
            let behaviour = Behaviour {
                run_time_ms: Some(framework.rng.skewed(1, 20_000)),
                exit_code: 0,
                exits_on_sigterm: true,
            };
            let task_infos = vec![task(&name, &agent_id, framework.random_size(), behaviour, None)];
            let launch = v1::offer::Operation {
                r#type: Some(Type::Launch as i32),
                launch: Some(Launch { task_infos }),
                ..Default::default()
            };
            agents.push(call::commit::Agent { agent_id, operations: vec![launch] });

            let known = KnownTask {
                agent,
                state: TaskState::TaskStaging,
                has_ended: false,
                confirmed: false,
                endless: false,
                killed: false,
            };
            framework.committed.insert(name, known);
        }

        if !agents.is_empty() {
            let commit =
                call::Commit { id: format!("c{}", framework.next_task), role: None, agents };
            self.call(number, call::Type::Commit, |call| call.commit = Some(Box::new(commit)));
        }
    }

    pub(super) fn resize_random_task(&mut self, number: usize) {
        let framework = &mut self.frameworks[number];
        let running =
            framework.tasks.iter().filter(|(_, task)| task.state == TaskState::TaskRunning);
        let running = Vec::from_iter(running.map(|(id, _)| id.clone()));
        let Some(value) = framework.rng.pick(&running).cloned() else { return };

        let has_id = framework.rng.chance(60);
        let operation_id = has_id.then(|| v1::OperationId { value: format!("r{}", self.now_ns) });
        let resize = call::Resize {
            operation_id,
            task_id: v1::TaskId { value },
            resources: framework.random_size(),
            ..Default::default()
        };
        self.call(number, call::Type::Resize, |call| call.resize = Some(Box::new(resize)));
    }
}
