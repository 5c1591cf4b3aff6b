//! The Compose services from Mezzo 0.2 whose volumes a plan passes to their projects.

use std::collections::BTreeMap;

use mezzo_apps_model::{PathId, ProjectMount};
use mezzo_apps_volumes::VolumeTable;

use crate::{InstanceId, VolumeRecord};

/// The services that one plan carries over.
#[derive(Clone, Debug, Default)]
pub(crate) struct CarryOver {
    pub services: BTreeMap<PathId, CarriedService>,
    pub volumes: Vec<VolumeRecord>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct CarriedService {
    /// The argument of [`App::carried_over`].
    pub successors: Vec<ProjectMount>,
    /// The new index of each instance whose volumes pass to the project.
    pub indexes: BTreeMap<InstanceId, u32>,
}

impl CarryOver {
    /// Returns the volumes of a project that claim their names after the carry-over.
    pub fn named_volumes<'a>(
        &'a self,
        project: &PathId,
        stored: &'a VolumeTable,
    ) -> impl Iterator<Item = &'a VolumeRecord> {
        let carried = self.volumes.iter().filter(move |volume| volume.key().project == *project);
        stored.of_project(project).chain(carried).filter(|volume| volume.claims_name())
    }
}
