//! `persist-before-confirm`: masters and agents persist a state change before they tell another
//! process about it. Otherwise a crash could undo a change that the other process already relies
//! on.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_agent_core::Change;
use mezzo_master_core::Registry;
use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::storage::v1::framework_record;
use mezzo_proto::v1;
use mezzo_types::{AgentId, FrameworkId, TaskId, is_terminal};
use prost::Message;

use super::Invariant;
use crate::fact::{Fact, TaskKey, key_of};
use crate::store::Records;

#[derive(Default)]
pub(super) struct PersistBeforeConfirm {
    /// Terminal updates that a framework received, by UUID.
    terminal_updates: BTreeMap<Vec<u8>, TaskKey>,
    /// The agent id that each simulated agent received at its latest registration.
    agent_ids: BTreeMap<usize, String>,
    /// UUIDs of all status updates that an agent has ever persisted. Checking the agent's current
    /// records would not do, because an update may be deleted from them before it is sent.
    persisted_uuids: BTreeSet<Vec<u8>>,
    /// Agents that are leaving or have left the cluster. An agent stays in this set until it
    /// launches a task under a new agent id.
    leaving: BTreeSet<usize>,
}

impl PersistBeforeConfirm {
    fn check_sent_to_agent(
        &mut self,
        agent: usize,
        message: &ToAgent,
        registry: &Registry,
    ) -> Result<(), String> {
        match message {
            ToAgent::Registered(registered) => {
                let id = AgentId::from(registered.agent_id.as_str());
                self.agent_ids.insert(agent, id.to_string());
                if !registry.agents.contains_key(&id) {
                    return Err(format!(
                        "agent {id} is told that it is registered, but the log has no record of it"
                    ));
                }
                Ok(())
            }
            ToAgent::RunTask(run) => {
                let owner = run.framework_info.as_ref().and_then(|info| info.id.as_ref());
                let framework = FrameworkId::from(owner.map_or("", |id| id.value.as_str()));
                let info = v1::TaskInfo::decode(run.task_info.as_ref()).unwrap_or_default();
                let key = (framework, TaskId::from(&info.task_id));

                // Before a master sends a launch, the registry must hold a record of that launch (a
                // placement). The record may be missing if the framework was removed, because the
                // removal deletes the framework's placements.
                let removed = registry.frameworks.get(&key.0).is_none_or(|framework| {
                    framework.state() == framework_record::State::Completed
                });
                let position = run.position.unwrap_or_default();
                let has_placement = registry.placements.get(&key).is_some_and(|placement| {
                    (placement.launch_term, placement.launch_sequence)
                        == (position.term, position.sequence)
                });
                if has_placement || removed {
                    return Ok(());
                }
                Err(format!("task {key:?} is launched, but the log has no placement for it"))
            }
            ToAgent::Acknowledge(acknowledge) => {
                let Some(key) = self.terminal_updates.get(acknowledge.uuid.as_ref()) else {
                    return Ok(());
                };
                let key = (FrameworkId::from(key.0.as_str()), TaskId::from(key.1.as_str()));

                // Once an agent is told that a terminal update was acknowledged, the registry must
                // no longer place the task on that agent. A placement on another agent is allowed:
                // it belongs to a different launch with the same task id.
                let agent_id = self.agent_ids.get(&agent);
                let stored_placement = registry.placements.get(&key);
                if stored_placement.is_some_and(|placement| Some(&placement.agent_id) == agent_id) {
                    return Err(format!(
                        "the agent is allowed to forget task {key:?}, but the log still has its placement"
                    ));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

fn check_sent_to_master(
    message: &ToMaster,
    written: &Records,
    persisted_uuids: &BTreeSet<Vec<u8>>,
) -> Result<(), String> {
    match message {
        ToMaster::Register(register) => {
            let last = register.last_launch.unwrap_or_default();
            if last != written.last_launch {
                let stored = written.last_launch;
                return Err(format!(
                    "the agent reports last launch {last:?}, but its records have {stored:?}"
                ));
            }

            let stored_identity = written.identity.as_ref();
            let highest = stored_identity.map_or(0, |identity| identity.highest_term);
            if register.highest_term != highest {
                let reported = register.highest_term;
                return Err(format!(
                    "the agent reports highest term {reported}, but its records have {highest}"
                ));
            }

            for task in &register.tasks {
                let info = v1::TaskInfo::decode(task.task_info.as_ref()).unwrap_or_default();
                let key = (task.framework_id.clone(), info.task_id.value);
                let record = written.tasks.get(&key);

                // Accept any task status that the agent has ever persisted, not only the latest.
                // The agent may have held back the `Register` message until its new agent info was
                // synced, and the task's status may have changed meanwhile. The agent reports the
                // newer status in a separate update.
                let reported = task.latest.as_ref();
                let was_persisted =
                    reported.is_some_and(|status| persisted_uuids.contains(status.uuid()));
                if record.is_none_or(|record| record.latest != task.latest && !was_persisted) {
                    return Err(format!(
                        "the agent reports a status of task {key:?} that differs from its records"
                    ));
                }
            }
            Ok(())
        }
        ToMaster::StatusUpdate(update) => {
            let Some(status) = &update.status else { return Ok(()) };
            let key = (update.framework_id.clone(), status.task_id.value.clone());

            // An agent must persist every status update before sending it. The one exception is its
            // answer to a KILL of a task that it does not know, which is recognised by its reason
            // and its missing container status.
            let is_kill_answer = status.reason() == v1::task_status::Reason::ExecutorTerminated
                && status.container_status.is_none();
            if is_kill_answer || persisted_uuids.contains(status.uuid()) {
                return Ok(());
            }
            Err(format!("an update of task {key:?} is sent before it is persisted"))
        }
        _ => Ok(()),
    }
}

impl Invariant for PersistBeforeConfirm {
    fn name(&self) -> &'static str {
        "persist-before-confirm"
    }

    fn observe(&mut self, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::SentToAgent { agent, message, registry, .. } => {
                self.check_sent_to_agent(*agent, message, registry)
            }
            Fact::SentToFramework { event, registry, deposed, .. } => {
                // Skip offers of a deposed leader, which may offer an agent that the new leader has
                // removed. Such an offer is harmless, because a deposed leader cannot commit an
                // ACCEPT.
                if !deposed && let Some(offers) = &event.offers {
                    for offer in &offers.offers {
                        let id = AgentId::from(&offer.agent_id);
                        if !registry.agents.contains_key(&id) {
                            return Err(format!(
                                "agent {id} is offered, but the log has no record of it"
                            ));
                        }
                    }
                }

                let Some(subscribed) = &event.subscribed else { return Ok(()) };
                let id = FrameworkId::from(&subscribed.framework_id);
                if !registry.frameworks.contains_key(&id) {
                    return Err(format!(
                        "framework {id} is subscribed, but the log has no record of it"
                    ));
                }
                Ok(())
            }
            Fact::FrameworkReceives { id: Some(id), event, .. } => {
                let Some(update) = &event.update else { return Ok(()) };
                if let Some(uuid) = &update.status.uuid
                    && is_terminal(update.status.state())
                {
                    let key = (id.to_string(), update.status.task_id.value.clone());
                    self.terminal_updates.insert(uuid.to_vec(), key);
                }
                Ok(())
            }
            Fact::Recorded { change: Change::PutTask(_, _, record), .. } => {
                let uuids = record.updates.iter().map(|status| status.uuid().to_vec());
                self.persisted_uuids.extend(uuids);
                Ok(())
            }
            Fact::Recorded { change: Change::PutUpdate(record), .. } => {
                self.persisted_uuids
                    .extend(record.status.iter().map(|status| status.uuid().to_vec()));
                Ok(())
            }
            Fact::SentToMaster { agent, message, written } => {
                // Do not compare the `Register` message of an agent that is leaving the cluster
                // with the agent's store. The agent may have queued the message and then deleted
                // its id from the store, so the two may differ.
                let is_register = matches!(message, ToMaster::Register(_));
                if is_register && self.leaving.contains(agent) {
                    Ok(())
                } else {
                    check_sent_to_master(message, written, &self.persisted_uuids)
                }
            }
            Fact::AgentLeaves { agent } => {
                self.leaving.insert(*agent);
                Ok(())
            }
            Fact::LaunchesContainer { agent, spec, written, flushed } => {
                let key = key_of(spec);
                let recorded_container = if spec.is_pod() {
                    written.executors.get(&key).map(|record| record.container_id.as_str())
                } else {
                    written.tasks.get(&key).map(|record| record.container_id.as_str())
                };
                let container = spec.container_id.as_str();
                if recorded_container != Some(container)
                    || !written.containers.contains_key(container)
                {
                    return Err(format!("task {key:?} is launched before it is persisted"));
                }

                match &flushed.identity {
                    Some(_) => {
                        self.leaving.remove(agent);
                        Ok(())
                    }
                    // An agent that is leaving the cluster may launch a container although its id
                    // is no longer on disk. It queued the launch before it deleted the id. The
                    // agent then destroys the container. If it crashes before that, the container
                    // becomes an orphan.
                    None if self.leaving.contains(agent) => Ok(()),
                    None => {
                        Err(format!("task {key:?} is launched by an agent whose id is not on disk"))
                    }
                }
            }
            _ => Ok(()),
        }
    }
}
