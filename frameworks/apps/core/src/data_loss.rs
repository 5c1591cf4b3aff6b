//! The sentences with which harms name a volume that is deleted.

use crate::kept_volumes::KeptReservation;
use crate::{Instance, ProjectVolume};

pub(crate) fn of_project_volume(ProjectVolume { id, key, agent, .. }: &ProjectVolume) -> String {
    format!(
        "the volume {key} of {} on {} (ID {}) is deleted",
        key.project,
        agent.name(),
        id.short()
    )
}

/// Returns a sentence for each persistent volume of an instance.
pub(crate) fn of_instance(instance: &Instance) -> Vec<String> {
    of_reservation(&KeptReservation::of(instance))
}

pub(crate) fn of_reservation(reservation: &KeptReservation) -> Vec<String> {
    let KeptReservation { instance, index, agent, disks, .. } = reservation;
    let sentences = disks.iter().map(|disk| {
        let id = reservation.volume_id(&disk.name).short();
        let host = agent.name();
        format!(
            "the volume {}[{index}] of {} on {host} (ID {id}) is deleted",
            disk.name, instance.app
        )
    });
    sentences.collect()
}
