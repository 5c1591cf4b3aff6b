//! Divides the apps and volumes between those that a removal takes, and those that it leaves.

use std::collections::BTreeSet;

use mezzo_apps_model::{App, PathId};
use mezzo_apps_volumes::{ViewUsers, Volumes};
use mezzo_harms::{Harm, HarmKind, name_list};

use super::Draft;
use crate::cluster::Cluster;
use crate::plan::Removal;
use crate::projects::Projects;
use crate::{Error, VolumePhase, VolumeRecord};

impl Removal {
    /// Enters the removal into `draft`.
    pub fn plan(
        id: PathId,
        deletes_data: bool,
        draft: &mut Draft,
        projects: &Projects,
        users: impl Fn(&VolumeRecord) -> ViewUsers,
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
        removal.divide_volumes(single, &inner, &users, volumes);

        let has_volumes = !removal.deleted.is_empty() || !removal.kept.is_empty();
        if single.is_none() && catalog.group(&removal.id).is_none() && !has_volumes {
            return Err(Error::UnknownApp(removal.id));
        }
        for volume in &removal.deleted {
            drop(cluster.grants(volumes).for_deletion(volume.id(), &users, &removal.apps)?);
        }
        Ok(removal)
    }

    fn divide_volumes(
        &mut self,
        single: Option<&App>,
        inner: &[PathId],
        users: impl Fn(&VolumeRecord) -> ViewUsers,
        volumes: &Volumes,
    ) {
        let group = single.map_or_else(|| self.id.clone(), App::volume_project);
        let emptied = BTreeSet::from_iter(self.apps.iter().filter_map(PathId::parent));

        for volume in volumes.views_within(&group).filter(|volume| holds_data(volume)) {
            let project = &volume.key().project;
            let ViewUsers { defined, adopted } = users(volume);
            let is_concerned = match single {
                Some(app) => defined.contains(&app.id),
                None => !inner.iter().any(|other| project.is_within(other)),
            };
            if !is_concerned {
                continue;
            }

            // A subgroup without apps may have been a project whose removal has kept its volumes.
            let is_owned = *project == self.id || emptied.contains(project);
            let is_left = defined.iter().chain(&adopted).all(|user| self.apps.contains(user));
            if self.deletes_data && is_owned && is_left {
                self.deleted.push(volume.clone());
            } else {
                self.kept.push(volume.clone());
            }
        }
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
