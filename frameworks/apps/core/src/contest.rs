//! Doubts about the persistent volumes of an index, after a restore of the masters.
//!
//! The backup lacks later moves, restores and replacements. Newer volumes may also be an unfinished
//! copy, so only a user can tell which volumes have the current data. As with the rivals among a
//! project's volumes, no task starts on any candidate, and no candidate is deleted as a leftover.
//!
//! Until the user chooses, running tasks continue, the app gets no further volumes, and its
//! backups, moves and restores are refused. The choice can be changed until the kept volumes are
//! deleted.

use std::collections::BTreeMap;

use mezzo_apps_model::PathId;
use mezzo_toolkit::AgentProfile;

use crate::kept_volumes::{KeptReservation, KeptVolumes};
use crate::project_volumes::VolumeWait;
use crate::workload::Workload;
use crate::{Instance, InstanceId};

/// The reservations that may have the data of one index.
pub(crate) struct Contest {
    /// The reservation of the app's instance if it has an instance, or else any candidate.
    pub first: KeptReservation,
    others: Vec<KeptReservation>,
}

impl Contest {
    /// Returns the contests of an app, which need not exist.
    pub fn all(app: &PathId, workload: Option<&Workload>, kept: &KeptVolumes) -> Vec<Contest> {
        Contest::among(app, workload.into_iter().flat_map(Workload::instances), kept)
    }

    /// Like [`all`](Self::all), with the app's instances.
    pub fn among<'a>(
        app: &PathId,
        instances: impl Iterator<Item = &'a Instance>,
        kept: &KeptVolumes,
    ) -> Vec<Contest> {
        if !kept.of_app(app).any(|volumes| volumes.is_doubtful) {
            return Vec::new();
        }

        let of_instances = instances.filter(|own| own.claims_volumes()).map(KeptReservation::of);
        let former = kept.of_app(app).filter(|old| old.is_doubtful || !old.is_replaced).cloned();
        let mut by_claim: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for volumes in of_instances.chain(former) {
            by_claim.entry(volumes.claim()).or_default().push(volumes);
        }

        let mut contests = Vec::new();
        for mut others in by_claim.into_values() {
            if others.len() > 1 && others.iter().any(|volumes| volumes.is_doubtful) {
                contests.push(Contest { first: others.remove(0), others });
            }
        }
        contests
    }

    pub fn candidates(&self) -> impl Iterator<Item = &KeptReservation> {
        [&self.first].into_iter().chain(&self.others)
    }

    pub fn agents(&self) -> impl Iterator<Item = &AgentProfile> {
        self.candidates().map(|volumes| &volumes.agent)
    }

    pub fn contains(&self, id: &InstanceId) -> bool {
        self.candidates().any(|volumes| volumes.instance == *id)
    }

    /// Names the candidates, and the command that chooses between them.
    pub fn wait(&self) -> VolumeWait {
        let key = self.first.key();
        let candidates = self.candidates().map(|volumes| {
            format!("{} on {}", volumes.volume_id(&key.name).short(), volumes.agent.name())
        });
        let candidates = Vec::from_iter(candidates).join(", ");
        VolumeWait::Rivals { key, candidates }
    }
}
