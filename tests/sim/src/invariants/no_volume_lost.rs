//! `no-volume-lost`: only an explicit destroy deletes a persistent volume's data, and a volume is never offered to
//! another role.
//!
//! The checker tracks the agents' configured volumes, the CREATE and DESTROY operations in the log, and the number of
//! writes to each volume.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{OperationPlacement, agent_record};
use mezzo_proto::v1;
use mezzo_types::{Resource, ResourceOperation, Resources, is_same_or_subrole};

use super::Invariant;
use crate::fact::Fact;
use crate::store::Records;
use crate::volumes::place;

/// Identifies a volume by its role and its persistence id.
type VolumeKey = (String, String);

#[derive(Default)]
pub(super) struct NoVolumeLost {
    /// The configured volumes of each agent, from its first registration.
    volumes: BTreeMap<String, Resources>,
    /// Volumes whose creation was requested, by agent.
    made: BTreeMap<String, Vec<Resource>>,
    /// Volumes whose destruction was requested, by agent.
    destroyed: BTreeSet<(String, VolumeKey)>,
    /// Number of writes, by machine and volume.
    writes: BTreeMap<(usize, VolumeKey), u64>,
}

fn volumes(resources: &[v1::Resource]) -> Resources {
    let all = Resources::from_proto(resources).unwrap_or_default();
    all.unallocated().persistent_volumes()
}

impl NoVolumeLost {
    fn offered(&self, offer: &v1::Offer) -> Result<(), String> {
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
        let brought = self.volumes.get(agent).cloned().unwrap_or_default();
        for volume in volumes(&offer.resources).iter() {
            let made = self.made.get(agent).is_some_and(|made| made.contains(volume));
            if !made && !brought.contains_resource(volume) {
                return Err(format!("{volume} is offered on agent {agent}, but was never created"));
            }
        }
        Ok(())
    }

    fn ordered(&mut self, placement: &OperationPlacement) {
        let Some(info) = &placement.info else { return };
        let Ok(operation) = ResourceOperation::from_proto(info) else { return };
        let operation = operation.unallocated();
        let agent = &placement.agent_id;
        let made = self.made.entry(agent.clone()).or_default();
        made.extend(operation.converted().persistent_volumes().iter().cloned());
        if let ResourceOperation::Destroy { volumes } = &operation {
            self.destroyed.extend(volumes.iter().map(|volume| (agent.clone(), place(volume))));
        }
    }

    fn removes(
        &mut self,
        agent: usize,
        volume: &Resource,
        flushed: &Records,
    ) -> Result<(), String> {
        let total = flushed.resources.as_ref().map(|record| volumes(&record.total));
        if total.is_some_and(|total| total.iter().any(|there| place(there) == place(volume))) {
            return Err(format!(
                "host {agent} deletes {volume}, which its flushed records still list"
            ));
        }
        let asked = self.destroyed.iter().any(|(_, destroyed)| *destroyed == place(volume));
        if !asked {
            return Err(format!("host {agent} deletes {volume} without a DESTROY operation"));
        }
        self.writes.remove(&(agent, place(volume)));
        Ok(())
    }

    fn writes(
        &mut self,
        agent: usize,
        volume: &Resource,
        found: Option<u64>,
    ) -> Result<(), String> {
        let writes = self.writes.entry((agent, place(volume))).or_default();
        *writes += 1;
        match found {
            Some(found) if found == *writes => Ok(()),
            Some(found) => Err(format!(
                "{volume} of host {agent} was written {writes} times, but holds {found} writes"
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

    fn see(&mut self, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Committed { command, .. } => match &command.command {
                Some(Kind::PutAgent(put)) => {
                    let agent = put.agent.clone().unwrap_or_default();
                    // Skip an agent that is unreachable or gone. The registry keeps only the identity of such an agent,
                    // not its volumes. The agent reports its volumes again when it returns.
                    if agent.state() != agent_record::State::Admitted {
                        return Ok(());
                    }
                    let info = agent.info.unwrap_or_default();
                    let id = info.id.as_ref().map(|id| id.value.clone()).unwrap_or_default();
                    let now = volumes(&info.resources);
                    // Treat all volumes that the agent already has as if a CREATE had requested them. A host keeps its
                    // volumes when it rejoins under a new agent id, but the log has no CREATE for that new id.
                    let total = volumes(&agent.total_resources);
                    self.made.entry(id.clone()).or_default().extend(total.iter().cloned());
                    let before = self.volumes.entry(id.clone()).or_insert_with(|| now.clone());
                    if now != *before {
                        return Err(format!(
                            "the volumes of agent {id} changed from {before} to {now}"
                        ));
                    }
                }
                Some(Kind::PutOperations(put)) => {
                    put.operations.iter().for_each(|placement| self.ordered(placement));
                }
                _ => {}
            },
            Fact::Removes { agent, volume, flushed } => {
                return self.removes(*agent, volume, flushed);
            }
            Fact::Writes { agent, volume, found } => return self.writes(*agent, volume, *found),
            // Check only the offers that frameworks actually receive. The offers in a deposed leader's internal state
            // may be wrong, because that leader may assign an agent id that the new leader has given to another agent.
            // Frameworks never receive those offers, because the deposed leader cannot commit the assignment.
            Fact::Told { event, .. } => {
                for offer in event.offers.iter().flat_map(|offers| &offers.offers) {
                    self.offered(offer)?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}
