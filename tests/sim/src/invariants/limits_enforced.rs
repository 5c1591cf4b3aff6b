//! `limits-enforced`: a task cannot exceed its limits, nor use resources that it was not given.
//!
//! The simulation has no kernel that could enforce limits, so it checks only the accounting. The
//! tasks on a host must never hold more resources than the host has. No task may be reported as
//! terminal, which frees its resources, while its command still runs. As in Mesos, the resources of
//! a removed framework's tasks count as free immediately. When a resize has ended, the registry and
//! the container must agree.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_master_core::Registry;
use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{Command, EndResize, framework_record};
use mezzo_types::{ContainerId, Resources, is_terminal};

use super::Invariant;
use crate::fact::{Fact, TaskKey};

#[derive(Default)]
pub(super) struct LimitsEnforced {
    totals: BTreeMap<usize, Resources>,
    running: BTreeMap<usize, BTreeMap<ContainerId, (TaskKey, Resources)>>,
    completed_frameworks: BTreeSet<String>,
}

impl LimitsEnforced {
    fn check_resize(&self, end: &EndResize, registry: &Registry) -> Result<(), String> {
        let resize =
            end.operation.as_ref().and_then(|operation| operation.info.as_ref()?.resize.as_ref());
        let resize = resize.ok_or("an EndResize command has no resize")?;
        let Some(placement) =
            registry.placements.get(&((&resize.framework_id).into(), (&resize.task_id).into()))
        else {
            return Ok(());
        };

        let placed = Resources::from_proto(&placement.resources).unwrap_or_default().quantities();
        let key = (placement.framework_id.clone(), placement.task_id.clone());
        match self.running.values().flat_map(BTreeMap::values).find(|(other, _)| *other == key) {
            Some((_, held)) if held.quantities() != placed => {
                Err(format!("task {} has {held}, but the registry records {placed}", key.1))
            }
            _ => Ok(()),
        }
    }

    fn check(&self, agent: usize) -> Result<(), String> {
        let mut used = Resources::default();
        for (key, resources) in
            self.running.get(&agent).into_iter().flat_map(|containers| containers.values())
        {
            if !self.completed_frameworks.contains(&key.0) {
                // Revocable CPUs may be oversubscribed, and `memory-fits` checks revocable memory.
                used += &resources.non_revocable().unallocated();
            }
        }

        let total = self.totals.get(&agent).cloned().unwrap_or_default();
        // Compare only the amounts and ignore reservations. RESERVE and UNRESERVE may have changed
        // the reservations in the host's total, so they need not match the reservations of the
        // running tasks.
        let amounts_fit = total.quantities().contains(&used.quantities());
        if amounts_fit && total.ports().contains(&used.ports()) {
            return Ok(());
        }
        Err(format!("host {agent} has {total}, but {used} is in use"))
    }
}

impl Invariant for LimitsEnforced {
    fn name(&self) -> &'static str {
        "limits-enforced"
    }

    fn observe(&mut self, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::SentToMaster { agent, message: ToMaster::Register(register), .. } => {
                let info = register.agent_info.clone().unwrap_or_default();
                let total = Resources::from_proto(&info.resources).unwrap_or_default();
                self.totals.insert(*agent, total.unallocated());
            }
            Fact::Committed {
                command: Command { command: Some(Kind::EndResize(end)) },
                registry,
            } => return self.check_resize(end, registry),
            Fact::ContainerResized { agent, container, resources } => {
                if let Some((_, held)) = self.running.entry(*agent).or_default().get_mut(*container)
                {
                    held.clone_from(resources);
                }
                return self.check(*agent);
            }
            Fact::Committed { command, .. } => {
                let Some(Kind::PutFramework(put)) = &command.command else { return Ok(()) };
                let framework = put.framework.clone().unwrap_or_default();
                let id = framework.info.as_ref().and_then(|info| info.id.as_ref());
                if framework.state() == framework_record::State::Completed {
                    self.completed_frameworks.extend(id.map(|id| id.value.clone()));
                }
            }
            Fact::CommandStarted { agent, container, key, resources } => {
                let containers = self.running.entry(*agent).or_default();
                containers.insert((*container).clone(), ((*key).clone(), (*resources).clone()));
                return self.check(*agent);
            }
            Fact::CommandEnded { agent, container, .. } => {
                if let Some(containers) = self.running.get_mut(agent) {
                    containers.remove(*container);
                }
            }
            Fact::Rebooted { agent } => {
                self.running.remove(agent);
            }
            Fact::SentToMaster { agent, message: ToMaster::StatusUpdate(update), .. } => {
                let Some(status) = &update.status else { return Ok(()) };
                if !is_terminal(status.state()) {
                    return Ok(());
                }

                let id = status.container_status.as_ref().and_then(|c| c.container_id.as_ref());
                let running = id.map(ContainerId::from).is_some_and(|id| {
                    self.running.get(agent).is_some_and(|containers| containers.contains_key(&id))
                });
                if running {
                    let task = &status.task_id.value;
                    let state = status.state().as_str_name();
                    return Err(format!("task {task} is reported {state} while it runs"));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
