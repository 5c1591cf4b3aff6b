//! The apps and volumes that the removal of an app or a project takes, and those that it leaves.

use std::collections::BTreeSet;

use mezzo_apps_model::PathId;
use mezzo_apps_volumes::VolumeTable;
use mezzo_harms::{Harm, HarmKind};

use crate::{VolumePhase, VolumeRecord};

#[derive(Clone, Debug)]
pub(crate) struct Removal {
    pub id: PathId,
    pub deletes_data: bool,
    pub apps: BTreeSet<PathId>,
    /// The stopped apps that the user may not have meant.
    pub bystanders: Option<Harm>,
    /// The volumes of projects that end with the apps.
    pub deleted: Vec<VolumeRecord>,
    pub kept: Vec<VolumeRecord>,
}

impl Removal {
    pub fn harms(&self, volumes: &VolumeTable) -> Vec<Harm> {
        let mut losses = Vec::from_iter(self.deleted.iter().map(VolumeRecord::loss));
        if self.deletes_data {
            for own in self.apps.iter().flat_map(|id| volumes.of_app(id)) {
                if own.first().has_instance() && own.first().phase() != VolumePhase::Replaced {
                    losses.extend(own.records().iter().map(|volume| volume.loss()));
                }
            }
        }

        let losses =
            losses.into_iter().map(|message| Harm::new(HarmKind::DataLoss, &self.id, message));
        losses.chain(self.bystanders.clone()).collect()
    }

    /// Returns a sentence for each volume of a project that stays.
    pub fn effects(&self) -> impl Iterator<Item = String> {
        self.kept.iter().map(|volume| {
            let key = volume.key();
            let id = volume.id();
            let is_replaced = volume.phase() == VolumePhase::Replaced;
            let remark = if is_replaced { ", which was replaced" } else { "" };
            let host = volume.agent().name();
            format!("{} keeps the volume {key} on {host} (ID {}){remark}", key.project, id.short())
        })
    }
}
