//! `no-volume-lost`: only an explicit destroy deletes a persistent volume's data, and a volume is
//! never offered to another role.
//!
//! The checker tracks the agents' configured volumes, the CREATE and DESTROY operations in the log,
//! and the number of writes to each volume.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{OperationPlacement, agent_record};
use mezzo_proto::v1;
use mezzo_types::{Resource, ResourceOperation, Resources, is_same_or_subrole};

use super::Invariant;
use crate::fact::Fact;
use crate::store::Records;
use crate::volumes::volume_key;

/// Identifies a volume by its role and its persistence id.
type VolumeKey = (String, String);

#[derive(Default)]
pub(super) struct NoVolumeLost {
    /// The configured volumes of each agent, from its first registration.
    volumes: BTreeMap<String, Resources>,
    /// Volumes whose creation was requested, by agent.
    created: BTreeMap<String, Vec<Resource>>,
    /// Volumes whose destruction was requested, by agent.
    destroyed: BTreeSet<(String, VolumeKey)>,
    /// Number of writes, by machine and volume.
    writes: BTreeMap<(usize, VolumeKey), u64>,
}

fn volumes(resources: &[v1::Resource]) -> Resources {
    let resources = Resources::from_proto(resources).unwrap_or_default();
    resources.unallocated().persistent_volumes()
}

impl NoVolumeLost {
    fn check_offer(&self, offer: &v1::Offer) -> Result<(), String> {
        let role = offer.allocation_info.as_ref().and_then(|info| info.role.as_deref());
        let role = role.unwrap_or("*");
        for resource in &offer.resources {
            let owner = resource.reservations.last().and_then(|r| r.role.as_deref());
            if owner.is_some_and(|owner| !is_same_or_subrole(role, owner)) {
                let name = &resource.name;
                return Err(format!("{name} reserved to {owner:?} is offered to {role}"));
            }
        }

        let agent = &offer.agent_id.value;
        let configured = self.volumes.get(agent).cloned().unwrap_or_default();
        for volume in volumes(&offer.resources).iter() {
            let is_created =
                self.created.get(agent).is_some_and(|created| created.contains(volume));
            if !is_created && !configured.contains_resource(volume) {
                return Err(format!("{volume} is offered on agent {agent}, but was never created"));
            }
        }
        Ok(())
    }

    fn record_operation(&mut self, placement: &OperationPlacement) {
        let Some(info) = &placement.info else { return };
        let Ok(operation) = ResourceOperation::from_proto(info) else { return };
        let operation = operation.unallocated();
        let agent = &placement.agent_id;
        let created = self.created.entry(agent.clone()).or_default();
        created.extend(operation.converted().persistent_volumes().iter().cloned());
        if let ResourceOperation::Destroy { volumes } = &operation {
            self.destroyed.extend(volumes.iter().map(|volume| (agent.clone(), volume_key(volume))));
        }
    }

    fn check_removal(
        &mut self,
        agent: usize,
        volume: &Resource,
        flushed: &Records,
    ) -> Result<(), String> {
        let total = flushed.resources.as_ref().map(|record| volumes(&record.total));
        if total.is_some_and(|total| {
            total.iter().any(|listed| volume_key(listed) == volume_key(volume))
        }) {
            return Err(format!(
                "host {agent} deletes {volume}, which its flushed records still list"
            ));
        }

        let is_requested =
            self.destroyed.iter().any(|(_, destroyed)| *destroyed == volume_key(volume));
        if !is_requested {
            return Err(format!("host {agent} deletes {volume} without a DESTROY operation"));
        }

        self.writes.remove(&(agent, volume_key(volume)));
        Ok(())
    }

    fn check_write(
        &mut self,
        agent: usize,
        volume: &Resource,
        write_count: Option<u64>,
    ) -> Result<(), String> {
        let writes = self.writes.entry((agent, volume_key(volume))).or_default();
        *writes += 1;
        match write_count {
            Some(write_count) if write_count == *writes => Ok(()),
            Some(write_count) => Err(format!(
                "{volume} of host {agent} was written {writes} times, but holds {write_count} writes"
            )),
            None => {
                Err(format!("a task uses {volume} on host {agent}, but that volume does not exist"))
            }
        }
    }
}

impl Invariant for NoVolumeLost {
    fn name(&self) -> &'static str {
        "no-volume-lost"
    }

    fn observe(&mut self, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Committed { command, .. } => match &command.command {
                Some(Kind::PutAgent(put)) => {
                    let agent = put.agent.clone().unwrap_or_default();
                    // Skip an agent that is unreachable or gone. The registry keeps only the
                    // identity of such an agent, not its volumes. The agent reports its volumes
                    // again when it returns.
                    if agent.state() != agent_record::State::Admitted {
                        return Ok(());
                    }

                    let info = agent.info.unwrap_or_default();
                    let id = info.id.as_ref().map(|id| id.value.clone()).unwrap_or_default();
                    let configured = volumes(&info.resources);
                    // Treat all volumes that the agent already has as if a CREATE had requested
                    // them. A host keeps its volumes when it rejoins under a new agent id, but the
                    // log has no CREATE for that new id.
                    let total = volumes(&agent.total_resources);
                    self.created.entry(id.clone()).or_default().extend(total.iter().cloned());

                    let before =
                        self.volumes.entry(id.clone()).or_insert_with(|| configured.clone());
                    if configured != *before {
                        return Err(format!(
                            "the volumes of agent {id} changed from {before} to {configured}"
                        ));
                    }
                }
                Some(Kind::PutOperations(put)) => {
                    for placement in &put.operations {
                        self.record_operation(placement);
                    }
                }
                _ => {}
            },
            Fact::RemovesVolume { agent, volume, flushed } => {
                return self.check_removal(*agent, volume, flushed);
            }
            Fact::WritesVolume { agent, volume, write_count } => {
                return self.check_write(*agent, volume, *write_count);
            }
            // Check only the offers that frameworks actually receive. The offers in a deposed
            // leader's internal state may be wrong, because that leader may assign an agent id that
            // the new leader has given to another agent. Frameworks never receive those offers,
            // because the deposed leader cannot commit the assignment.
            Fact::SentToFramework { event, .. } => {
                for offer in event.offers.iter().flat_map(|offers| &offers.offers) {
                    self.check_offer(offer)?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}
