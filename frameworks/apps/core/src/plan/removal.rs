//! The apps and volumes that the removal of an app or a project takes, and those that it leaves.

use std::collections::BTreeSet;

use mezzo_apps_model::{App, PathId};
use mezzo_apps_volumes::{VolumeTable, Volumes};
use mezzo_harms::{Harm, HarmKind, name_list};

use super::Draft;
use crate::cluster::Cluster;
use crate::projects::Projects;
use crate::sets::Sets;
use crate::{Error, VolumePhase, VolumeRecord};

#[derive(Clone, Debug)]
pub(crate) struct Removal {
    pub id: PathId,
    deletes_data: bool,
    apps: BTreeSet<PathId>,
    /// The stopped apps that the user may not have meant.
    bystanders: Option<Harm>,
    /// The volumes of projects that end with the apps.
    pub deleted: Vec<VolumeRecord>,
    kept: Vec<VolumeRecord>,
}

impl Removal {
    /// Enters the removal into `draft`.
    pub fn plan(
        id: PathId,
        deletes_data: bool,
        draft: &mut Draft,
        projects: &Projects,
        sets: &Sets,
        cluster: &Cluster,
        volumes: &Volumes,
    ) -> Result<Removal, Error> {
        let catalog = draft.catalog;
        let inner = projects.inner(&id, catalog);
        let single = catalog.app(&id).map(AsRef::<App>::as_ref);
        let apps = single.map_or_else(|| projects.apps(&id, catalog), |app| vec![app]);

        // The group stays for the projects inside it.
        if catalog.group(&id).is_some() && inner.is_empty() {
            draft.remove_group(&id)?;
        } else {
            for app in &apps {
                draft.remove_app(&app.id)?;
            }
        }

        let mut removal = Removal {
            bystanders: if single.is_some() { None } else { bystanders(&id, &apps, projects) },
            apps: apps.iter().map(|app| app.id.clone()).collect(),
            id,
            deletes_data,
            deleted: Vec::new(),
            kept: Vec::new(),
        };
        removal.divide_volumes(single, &inner, sets, volumes);

        let has_volumes = !removal.deleted.is_empty() || !removal.kept.is_empty();
        if single.is_none() && catalog.group(&removal.id).is_none() && !has_volumes {
            return Err(Error::UnknownApp(removal.id));
        }
        for volume in &removal.deleted {
            drop(cluster.grants(volumes).for_deletion(
                volume.id(),
                |own| sets.users(own),
                &removal.apps,
            )?);
        }
        Ok(removal)
    }

    fn divide_volumes(
        &mut self,
        single: Option<&App>,
        inner: &[PathId],
        sets: &Sets,
        volumes: &Volumes,
    ) {
        let group = single.map_or_else(|| self.id.clone(), App::volume_project);
        let emptied = BTreeSet::from_iter(self.apps.iter().filter_map(PathId::parent));

        for volume in volumes.views_within(&group).filter(|volume| holds_data(volume)) {
            let project = &volume.key().project;
            let users = sets.users(volume);
            let is_concerned = match single {
                Some(app) => users.contains(&app.id),
                None => !inner.iter().any(|other| project.is_within(other)),
            };
            if !is_concerned {
                continue;
            }

            // A subgroup without apps may have been a project whose removal has kept its volumes.
            let is_owned = *project == self.id || emptied.contains(project);
            if self.deletes_data && is_owned && users.iter().all(|user| self.apps.contains(user)) {
                self.deleted.push(volume.clone());
            } else {
                self.kept.push(volume.clone());
            }
        }
    }

    pub fn deletes_data(&self) -> bool {
        self.deletes_data
    }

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

/// The volume that an operation fills ends with that operation.
fn holds_data(volume: &VolumeRecord) -> bool {
    volume.claims_name() || volume.phase() == VolumePhase::Replaced
}

/// Names the apps of a group that are not the services of one project.
fn bystanders(id: &PathId, apps: &[&App], projects: &Projects) -> Option<Harm> {
    let ids = apps.iter().map(|app| &app.id);
    let message = if projects.is_project(id) {
        let names = name_list(ids.filter(|app| app.parent().as_ref() != Some(id)))?;
        format!("the apps of the subgroups of {id} are removed too: {names}")
    } else {
        format!("{id} is no project, and all apps in this group are removed: {}", name_list(ids)?)
    };
    Some(Harm::new(HarmKind::Downtime, id, message).implied_by_force())
}
