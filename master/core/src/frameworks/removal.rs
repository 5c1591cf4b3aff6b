//! Permanent removal of frameworks.

use std::collections::BTreeSet;
use std::sync::Arc;

use mezzo_proto::internal::v1::{ShutdownFramework, master_to_agent};
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::storage::v1::{FrameworkRecord, PutFramework, RemoveFramework, framework_record};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{AgentId, FrameworkId, Now, Position};

use super::Framework;
use crate::effect::{TaskDelta, ViewChange};
use crate::master::Master;
use crate::tasks::{Task, from_master};
use crate::timers::Timer;

impl Master {
    /// Removes a framework permanently: shuts down its tasks and executors and bans its id.
    pub(crate) fn remove_framework(&mut self, now: Now, id: &FrameworkId) -> Position {
        let stream = self.frameworks.stream_of(id);
        self.disconnect(now, id);
        let Some(mut framework) = self.frameworks.remove(id) else { return Position(0) };
        if let Some(due) = framework.failover_due_ns {
            self.timers.cancel(due, Timer::Failover(id.clone()));
        }

        let position = self.output.persist(CommandKind::PutFramework(PutFramework {
            framework: Some(FrameworkRecord {
                info: Some(completed_info(framework.info())),
                state: framework_record::State::Completed as i32,
                since_unix_ns: now.unix_ns,
                principal: framework.principal().map(ToString::to_string).unwrap_or_default(),
            }),
        }));

        let mut agents = BTreeSet::new();
        for task in framework.take_tasks().into_sorted() {
            agents.insert(task.agent.clone());
            self.end_task_of_removed_framework(now, id, task);
        }
        agents.extend(self.drop_executors_of_framework(now, &framework));
        self.shut_framework_down_on(agents, id, position);

        let operations: Vec<_> = framework.operations.iter().copied().collect();
        self.release_operations(id, &operations);
        if let Some(stream) = stream {
            self.output.close_stream(stream);
        }

        let principal = framework.info().principal.as_deref();
        let has_same_principal = |other: &Framework| other.info().principal.as_deref() == principal;
        if let Some(principal) = principal
            && !self.frameworks.iter().any(has_same_principal)
        {
            self.statistics.forget_messages_of(principal);
        }
        self.allocator.remove_framework(id);
        self.inverse_offers.forget_answers_of(id);
        self.forget_oldest_frameworks();

        self.output.view(ViewChange::FrameworkCompleted { id: id.clone(), unix_ns: now.unix_ns });
        position
    }

    /// Reports the task as killed, unless it has ended already, and removes it from its agent.
    fn end_task_of_removed_framework(&mut self, now: Now, id: &FrameworkId, mut task: Task) {
        if task.holds_resources {
            self.orphan_task(now, &task);
        }

        let has_ended = mezzo_types::is_terminal(task.state);
        let final_state = if has_ended { task.state } else { TaskState::TaskKilled };
        if task.counted_state.is_some() {
            task.count_as(&mut self.statistics, Some(final_state));
            task.count_as(&mut self.statistics, None);
        }

        let status = if has_ended {
            None
        } else {
            let message = format!("Framework '{id}' was removed");
            let agent = Some(&task.agent);
            let reason = Some(Reason::FrameworkRemoved);
            let status = from_master(now, &task.id, agent, final_state, reason, message);
            self.statistics.task_ended(id, &status);
            Some(Arc::new(status))
        };

        let delta = TaskDelta { state: final_state, ..task.to_delta(status) };
        self.output.view(ViewChange::TaskDelta(delta));
        self.agents.remove_task(&task.agent, &(id.clone(), task.id.clone()));
    }

    /// Tells the connected `agents` to shut the framework down, once `position` is committed.
    fn shut_framework_down_on(
        &mut self,
        agents: BTreeSet<AgentId>,
        id: &FrameworkId,
        position: Position,
    ) {
        for agent in agents {
            if is_on(Bug::MasterLeavesOrphans) {
                continue;
            }
            let Some(link) = self.agents.get(&agent).and_then(|a| a.link()) else { continue };
            let shutdown = ShutdownFramework { framework_id: id.to_string() };
            self.output.send_agent(
                link,
                master_to_agent::Message::ShutdownFramework(shutdown),
                position,
            );
        }
    }

    /// Keeps the statistics and the bans of completed frameworks within their limits.
    fn forget_oldest_frameworks(&mut self) {
        // The API lists only the newest `completed_frameworks` completed frameworks. Drop the
        // statistics of the framework that has just fallen off that list.
        if let Some(old) =
            self.frameworks.recently_completed().nth(self.config.completed_frameworks)
        {
            self.statistics.forget_framework(old);
        }

        while let Some(oldest) = self.frameworks.next_to_unban() {
            self.statistics.forget_framework(&oldest);
            let framework_id = oldest.to_string();
            self.output.persist(CommandKind::RemoveFramework(RemoveFramework { framework_id }));
        }
    }
}

/// Returns the part of `FrameworkInfo` that the replicated log keeps for a removed framework: the
/// id, to prevent its reuse, the name, for display, and the user, for the ACLs. An overlong user is
/// omitted, because a shortened name could belong to another user.
fn completed_info(info: &v1::FrameworkInfo) -> v1::FrameworkInfo {
    const NAME_CHARACTERS_MAX: usize = 255;
    v1::FrameworkInfo {
        name: info.name.chars().take(NAME_CHARACTERS_MAX).collect(),
        id: info.id.clone(),
        user: if info.user.len() <= NAME_CHARACTERS_MAX {
            info.user.clone()
        } else {
            String::new()
        },
        ..v1::FrameworkInfo::default()
    }
}
