//! The names of the volumes that are backed up and moved together.

use std::collections::BTreeSet;

use mezzo_apps_model::backup::OperationKind;
use mezzo_apps_model::{PathId, VolumeKey};
use mezzo_toolkit::Placement;
use serde::{Deserialize, Serialize};

use super::View;
use crate::instance::VolumeCreation;
use crate::sets::Placements;
use crate::sets::requests::check_holds;
use crate::workload::Workload;
use crate::{Error, Goal, Instance};

/// Names volumes, whichever volumes have these names at a time.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Selector {
    Project {
        project: PathId,
        keys: BTreeSet<VolumeKey>,
    },
    /// The persistent volumes of the instance with this index.
    Instance {
        app: PathId,
        index: u32,
    },
}

impl Selector {
    /// Returns the sets that the app `id` uses, or all sets in the group `id`.
    pub fn within(id: &PathId, view: View) -> Vec<Selector> {
        let mut selectors = Vec::new();
        let app = view.workloads.get(id).filter(|app| !app.is_removed()).map(Workload::app);

        if let Some(app) = app {
            let of_project = Selector::of_project(&app.volume_project(), view).into_iter();
            selectors.extend(of_project.filter(|selector| selector.is_mounted_by(id, view)));
        } else {
            let projects = view.cx.volumes.within(id).map(|volume| &volume.key.project);
            for project in BTreeSet::from_iter(projects) {
                selectors.extend(Selector::of_project(project, view));
            }
        }

        selectors.extend(view.workloads.within(id).flat_map(Selector::of_instances));
        selectors
    }

    /// Returns the sets whose [owner](Self::owner) is `id`.
    pub fn of_owner(id: &PathId, view: View) -> Vec<Selector> {
        let mut selectors = Selector::of_project(id, view);
        selectors.extend(view.workloads.get(id).into_iter().flat_map(Selector::of_instances));
        selectors
    }

    /// A volume that no app mounts is a set of its own. A contested name stays in its set.
    fn of_project(project: &PathId, view: View) -> Vec<Selector> {
        let volumes = view.cx.volumes.of_project(project);
        let named = volumes.filter(|volume| volume.claims_name());
        let mut unmounted = BTreeSet::from_iter(named.map(|volume| volume.key.clone()));

        let mut sets = Vec::new();
        for set in view.sets.of_project(project) {
            sets.push(BTreeSet::from_iter(
                set.volumes.iter().filter_map(|key| unmounted.take(key)),
            ));
        }
        sets.retain(|keys| !keys.is_empty());
        sets.extend(unmounted.into_iter().map(|key| BTreeSet::from([key])));

        sets.into_iter().map(|keys| Selector::Project { project: project.clone(), keys }).collect()
    }

    fn of_instances(workload: &Workload) -> Vec<Selector> {
        if workload.is_removed() || !workload.app().is_resident() {
            return Vec::new();
        }

        let owners = workload.instances().filter(|instance| {
            keeps_volumes(instance) && instance.volume_state > VolumeCreation::Requested
        });
        owners.map(|own| Selector::Instance { app: own.id.app.clone(), index: own.index }).collect()
    }

    fn is_mounted_by(&self, id: &PathId, view: View) -> bool {
        let Selector::Project { project, keys } = self else { return false };
        let mut sets = view.sets.touching(project, keys);
        sets.any(|set| set.apps().any(|app| app.id == *id))
    }

    /// Returns the project or app whose repository holds the snapshots.
    pub fn owner(&self) -> &PathId {
        match self {
            Selector::Project { project, .. } => project,
            Selector::Instance { app, .. } => app,
        }
    }

    /// Returns the lowest index of a replica that has a selected volume for itself.
    pub fn index(&self) -> Option<u32> {
        match self {
            Selector::Project { keys, .. } => keys.iter().filter_map(|key| key.index).min(),
            Selector::Instance { index, .. } => Some(*index),
        }
    }

    /// Returns whether both selectors name a common volume.
    pub fn overlaps(&self, other: &Selector) -> bool {
        match (self, other) {
            (Selector::Project { keys, .. }, Selector::Project { keys: theirs, .. }) => {
                !keys.is_disjoint(theirs)
            }
            _ => self == other,
        }
    }

    /// Returns the instance that has the persistent volumes.
    pub fn instance<'a>(&self, view: View<'a>) -> Option<&'a Instance> {
        let Selector::Instance { app, index } = self else { return None };
        let mut instances = view.workloads.get(app)?.instances();
        instances.find(|instance| instance.index == *index && keeps_volumes(instance))
    }

    /// Returns the instances whose tasks have the volumes.
    pub fn tasks<'a>(&self, view: View<'a>) -> Vec<&'a Instance> {
        match self {
            Selector::Project { project, keys } => view
                .workloads
                .mounting(project)
                .filter(|user| !user.app.volume_keys(user.index).is_disjoint(keys))
                .collect(),
            Selector::Instance { .. } => {
                self.instance(view).into_iter().filter(|own| !own.is_idle()).collect()
            }
        }
    }

    /// Returns the [tasks](Self::tasks) that an operation must stop. An export spares the readers.
    pub fn obstacles<'a>(&self, kind: OperationKind, view: View<'a>) -> Vec<&'a Instance> {
        let mut tasks = self.tasks(view);
        if let (OperationKind::Export, Selector::Project { keys, .. }) = (kind, self) {
            tasks.retain(|Instance { app, index, .. }| {
                let mut writable = app.mounts().iter().filter(|mount| !mount.read_only);
                writable.any(|mount| keys.contains(&app.volume_key(mount, *index)))
            });
        }
        tasks
    }

    /// Fails if a task that the records lack may have the volumes.
    pub fn check_holds(&self, view: View) -> Result<(), Error> {
        match self {
            Selector::Project { project, .. } => check_holds(project, view.cx),
            Selector::Instance { app, .. } if view.cx.engine.holds.contains(app) => {
                Err(Error::Held(app.clone()))
            }
            Selector::Instance { .. } => Ok(()),
        }
    }

    /// Returns the constraints of the apps, with the agents of their other volumes.
    pub fn placements(&self, view: View) -> Placements {
        let (id, index) = match self {
            Selector::Project { project, keys } => {
                return view.sets.placements_without(project, keys, view.cx);
            }
            Selector::Instance { app, index } => (app, *index),
        };
        let Some(workload) = view.workloads.get(id) else { return Placements::new() };

        let app = workload.app();
        let mut placement =
            Placement::new([app.plain_constraints(), app.pattern_constraints()].concat());
        for other in workload.instances().filter(|own| own.index != index && keeps_volumes(own)) {
            placement.add(&other.agent);
        }
        Placements::from([(id.clone(), placement)])
    }
}

fn keeps_volumes(instance: &Instance) -> bool {
    instance.is_resident() && instance.goal <= Goal::Stopped
}
