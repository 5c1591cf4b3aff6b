//! `updates-in-order`: status updates arrive at least once, in order, and are forgotten only after
//! the framework acknowledged them.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_agent_core::Change;
use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::framework_record;
use mezzo_types::{Uuid16, is_terminal};

use super::Invariant;
use crate::fact::{Fact, TaskKey};

/// Identifies one launch of a task on one agent. Each launch has its own sequence of updates.
type Launch = (usize, TaskKey, String);

#[derive(Debug)]
struct CreatedUpdate {
    /// The previous update in the sequence.
    previous: Option<Uuid16>,
    terminal: bool,
}

#[derive(Default)]
pub(super) struct UpdatesInOrder {
    created: BTreeMap<Uuid16, CreatedUpdate>,
    /// UUID of the latest status update of each task launch.
    latest_updates: BTreeMap<Launch, Uuid16>,
    /// UUIDs of the updates that answer a KILL of an unknown task. They are sent only once, and are
    /// not ordered relative to the updates of any launch.
    kill_answers: BTreeSet<Uuid16>,
    acknowledged: BTreeSet<Uuid16>,
    /// Ids of removed frameworks. A removed framework does not have to acknowledge the updates of
    /// its tasks.
    completed_frameworks: BTreeSet<String>,
}

fn uuid(bytes: Option<&bytes::Bytes>) -> Option<Uuid16> {
    bytes.and_then(|bytes| Uuid16::from_slice(bytes))
}

impl UpdatesInOrder {
    fn record(&mut self, agent: usize, change: &Change) -> Result<(), String> {
        let Change::PutTask(framework, task, record) = change else { return Ok(()) };
        let key = (framework.to_string(), task.to_string());
        let launch = (agent, key, record.container_id.clone());

        for status in &record.updates {
            let Some(id) = uuid(status.uuid.as_ref()) else { continue };
            if self.created.contains_key(&id) {
                continue;
            }

            // Find the previous update of the same launch. A record without a container id belongs
            // to a launch that the agent rejected. Such a launch has only one update, so there is
            // no previous update.
            let previous = if record.container_id.is_empty() {
                None
            } else {
                self.latest_updates.insert(launch.clone(), id)
            };
            let previous_update = previous.and_then(|uuid| self.created.get(&uuid));
            if previous_update.is_some_and(|update| update.terminal) {
                return Err(format!("task {:?} has an update after its terminal update", launch.1));
            }

            let terminal = is_terminal(status.state());
            self.created.insert(id, CreatedUpdate { previous, terminal });
        }
        Ok(())
    }

    fn check_arrival(&self, id: Uuid16, task: &str) -> Result<(), String> {
        if self.kill_answers.contains(&id) {
            return Ok(());
        }
        let Some(created) = self.created.get(&id) else {
            return Err(format!("update {id} of task {task} was not created by any agent"));
        };

        match created.previous {
            Some(previous) if !self.acknowledged.contains(&previous) => Err(format!(
                "update {id} of task {task} arrives before {previous} was acknowledged"
            )),
            _ => Ok(()),
        }
    }
}

impl Invariant for UpdatesInOrder {
    fn name(&self) -> &'static str {
        "updates-in-order"
    }

    fn observe(&mut self, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Recorded { agent, change } => return self.record(*agent, change),
            Fact::SentToMaster { message: ToMaster::StatusUpdate(update), .. } => {
                let status = update.status.as_ref();
                let id = status.and_then(|status| uuid(status.uuid.as_ref()));
                let id = id.filter(|id| !self.created.contains_key(id));
                if let Some(id) = id {
                    self.kill_answers.insert(id);
                }
            }
            Fact::FrameworkReceives { event, .. } => {
                let Some(update) = &event.update else { return Ok(()) };
                if let Some(id) = uuid(update.status.uuid.as_ref()) {
                    return self.check_arrival(id, &update.status.task_id.value);
                }
            }
            Fact::FrameworkCalls { call, .. } => {
                for acknowledge in call.acknowledge.iter().chain(&call.more_acknowledgements) {
                    self.acknowledged.extend(Uuid16::from_slice(&acknowledge.uuid));
                }
            }
            Fact::Committed { command, .. } => {
                let Some(Kind::PutFramework(put)) = &command.command else { return Ok(()) };
                let framework = put.framework.clone().unwrap_or_default();
                let id = framework.info.as_ref().and_then(|info| info.id.as_ref());
                if framework.state() == framework_record::State::Completed {
                    self.completed_frameworks.extend(id.map(|id| id.value.clone()));
                }
            }
            Fact::AgentReceives { message: ToAgent::Acknowledge(message), .. } => {
                let Some(id) = Uuid16::from_slice(&message.uuid) else { return Ok(()) };
                let framework_removed = self.completed_frameworks.contains(&message.framework_id);
                if !self.acknowledged.contains(&id) && !framework_removed {
                    let task = &message.task_id;
                    return Err(format!(
                        "an agent is allowed to forget update {id} of task {task}, which \
                         the framework did not acknowledge"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
