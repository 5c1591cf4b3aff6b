//! The directories of persistent volumes on a simulated host.

use mezzo_agent_core::Input;
use mezzo_types::{ReservationKind, Resource, Resources, Uuid16};

use crate::fact::Fact;
use crate::world::{MS, SimEvent, World};

/// Returns the role and persistence id, which identify a volume's directory.
pub(crate) fn volume_key(volume: &Resource) -> (String, String) {
    let role = volume.reservation_role().unwrap_or_default().to_owned();
    (role, volume.persistence_id().unwrap_or_default().to_owned())
}

impl World {
    pub(crate) fn make_volumes(&mut self, number: usize, operation: Uuid16, volumes: &Resources) {
        let agent = &mut self.agents[number];
        let fails = agent.rng.chance(5) && !self.settling;
        let mut outcome = Ok(());
        for volume in volumes.iter() {
            match agent.host.volumes.get(&volume_key(volume)) {
                _ if fails => outcome = Err("simulated disk failure".to_owned()),
                Some(0) => {}
                Some(_) => outcome = Err("the volume's directory already contains data".to_owned()),
                None => {
                    agent.host.volumes.insert(volume_key(volume), 0);
                }
            }
        }

        let starts = agent.starts;
        let delay = agent.rng.skewed(MS / 10, 50 * MS);
        let event = SimEvent::VolumesMade { agent: number, starts, operation, outcome };
        self.queue.push(self.now_ns + delay, event);
    }

    pub(crate) fn volumes_made(
        &mut self,
        number: usize,
        starts: u64,
        operation: Uuid16,
        outcome: Result<(), String>,
    ) {
        if self.agents[number].starts == starts {
            let input = match outcome {
                Ok(()) => Input::VolumesMade { operation },
                Err(message) => Input::VolumesFailed { operation, message },
            };
            self.agent_input(number, input);
        }
    }

    pub(crate) fn remove_volumes(&mut self, number: usize, volumes: &Resources) {
        for volume in volumes.iter() {
            let agent = &mut self.agents[number];
            if agent.host.volumes.remove(&volume_key(volume)).is_some() {
                let flushed = agent.store.flushed();
                self.monitor.observe(&Fact::RemovesVolume { agent: number, volume, flushed });
            }
        }
    }

    /// Simulates a task's write to each of its volumes. The invariant `no-volume-lost` counts the
    /// writes to detect lost data.
    pub(crate) fn write_to_volumes(&mut self, number: usize, resources: &Resources) {
        for volume in resources.persistent_volumes().iter() {
            if !is_made_by_operation(volume) {
                continue;
            }
            let writes = self.agents[number].host.volumes.get_mut(&volume_key(volume));
            let write_count = writes.map(|writes| {
                *writes += 1;
                *writes
            });
            self.monitor.observe(&Fact::WritesVolume { agent: number, volume, write_count });
        }
    }
}

/// Returns true if a CREATE operation made the volume. Returns false for a volume from the agent's
/// configuration, for which the simulation keeps no directory.
fn is_made_by_operation(volume: &Resource) -> bool {
    volume.reservations.iter().any(|level| level.kind == ReservationKind::Dynamic)
}
