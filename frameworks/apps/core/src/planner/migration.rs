//! Passes the volumes of Compose services from Mezzo 0.2 to their projects.
//!
//! The plan that first redefines such a service, or mounts one of its volumes, turns the volumes
//! into records, and rewrites the service's stored versions in the same batch. Restarts and
//! rollbacks therefore need no rules of their own. A scheduler of 0.2 cannot read these versions,
//! so it holds the service.
//!
//! This includes the kept volumes of scaled-down and pruned services, but no app with
//! `--persistent-volume`. The volumes of several replicas get `perReplica`, even if the file lacks
//! that key.
//!
//! A Compose file replaces the running task. If only another app mounts the volume, the task keeps
//! running, and the volume cannot grow until the task ends. A service that a backup of the masters
//! lacks, and whose file was applied before its agent returned, waits for another `apply`.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use mezzo_apps_model::{App, PathId, ProjectMount, SAVE_ANONYMOUS_VOLUMES, VolumeKey};
use mezzo_apps_volumes::{InstanceVolumes, VolumeCreation, VolumePhase, VolumeTable, Volumes};
use mezzo_harms::{Harm, HarmKind, name_list};

use super::{Draft, MountError};
use crate::cluster::Cluster;
use crate::plan::{CarriedService, CarryOver};
use crate::round::Round;
use crate::workload::Workload;
use crate::workloads::Workloads;
use crate::{Catalog, Error, Goal, InstanceId, Plan};

impl CarryOver {
    /// Finds the services, and gives `perReplica` to the draft's mounts that need it.
    pub fn plan(
        draft: &mut Draft,
        workloads: &Workloads,
        volumes: &Volumes,
    ) -> Result<Self, Error> {
        let mut carry_over = CarryOver::default();
        for id in candidates(draft, workloads, volumes) {
            let reservations = reservations_of(&id, draft, workloads, volumes);
            let project = id.parent().unwrap_or_default();
            let names = BTreeSet::from_iter(reservations.iter().flat_map(disk_names));
            let is_mounted = names.iter().any(|name| draft.mounts_of(&project, name).count() > 0);
            if !is_mounted && !is_redefined(&id, draft) {
                continue;
            }

            let is_taken = (carry_over.named_volumes(&project, volumes))
                .any(|volume| names.contains(&volume.key().name));
            // After a restore of the masters, a service may find later volumes under its own
            // names. The volumes of any other service stay with that service.
            let has_claim = is_redefined(&id, draft) && draft.catalog.app(&id).is_some();
            if is_taken && !has_claim {
                continue;
            }

            if reservations.iter().any(|old| old.first().creation() == VolumeCreation::Requested) {
                return Err(MountError::Starting(id).into());
            }
            carry_over.add(&id, &reservations, volumes, draft);
        }
        Ok(carry_over)
    }

    /// Adds a service. The reservations get the free indexes in their order.
    fn add(
        &mut self,
        id: &PathId,
        reservations: &[InstanceVolumes],
        stored: &VolumeTable,
        draft: &mut Draft,
    ) {
        let project = id.parent().unwrap_or_default();
        let old = draft.catalog.app(id);
        let has_replicas = reservations.len() > 1 || old.is_some_and(|old| old.instances > 1);

        // After a restore of the masters, the volumes of a service can appear one by one.
        let named =
            Vec::from_iter(stored.of_project(&project).filter(|volume| volume.claims_name()));
        let is_sibling = |other: InstanceId| {
            other.app == *id && reservations.iter().all(|own| *own.instance() != other)
        };
        let siblings = named.iter().filter(|volume| volume.id().instance().is_some_and(is_sibling));
        let taken = BTreeSet::from_iter(siblings.filter_map(|volume| volume.key().index));

        let mut service = CarriedService::default();
        for name in BTreeSet::from_iter(reservations.iter().flat_map(disk_names)) {
            // A shared volume of the same name gets further candidates, between which a user
            // chooses.
            let is_shared = named
                .iter()
                .any(|volume| volume.key().name == *name && volume.key().index.is_none());
            let is_wanted = draft.mounts_of(&project, name).any(|mount| mount.per_replica);
            let per_replica = !is_shared && (has_replicas || is_wanted);
            for mount in draft.mounts_of(&project, name) {
                mount.per_replica = per_replica;
            }
            // The new definition may lack the volume, but a rollback mounts it again.
            service.successors.push(ProjectMount { per_replica, ..ProjectMount::new(name, "") });

            for (index, own) in (0..).filter(|index| !taken.contains(index)).zip(reservations) {
                let Some(old) = own.records().iter().find(|old| old.key().name == *name) else {
                    continue;
                };
                let key = VolumeKey {
                    project: project.clone(),
                    name: name.clone(),
                    index: per_replica.then_some(index),
                };
                self.volumes.push(old.as_view(key));
                service.indexes.insert(own.instance().clone(), index);
            }
        }

        if let Some(Some(new)) = draft.apps.get_mut(id) {
            service.successors.splice(..0, new.mounts().to_vec());
            *new = new.carried_over(&service.successors);
        }
        if !service.successors.is_empty() || old.is_some_and(|old| old.is_resident()) {
            self.services.insert(id.clone(), service);
        }
    }

    /// Names the anonymous volumes whose files end with the tasks that a plan replaces, because 0.2
    /// has kept these files only in the tasks.
    pub fn lost_files(plan: &Plan, workloads: &Workloads) -> Vec<Harm> {
        let mut harms = Vec::new();
        for (id, transition) in plan.apps.iter().filter(|(_, app)| !app.keeps_release()) {
            let mut instances = workloads.get(id).into_iter().flat_map(Workload::instances);
            let has_old_task = instances.any(|old| !old.is_idle() && old.app.predates_mounts());
            let mounts = transition.new.iter().flat_map(|app| app.mounts());
            let anonymous = mounts.filter(|mount| mount.is_anonymous_in(id));

            if has_old_task
                && plan.carry_over.services.contains_key(id)
                && let Some(names) = name_list(anonymous.map(|mount| &mount.name))
            {
                let message =
                    format!("the tasks of Mezzo 0.2 are replaced, and lose their files at {names}");
                harms.push(Harm::new(HarmKind::DataLoss, id, message).remedy(format!(
                    "to keep the files, save them before this change, and load them after it: \
                     {SAVE_ANONYMOUS_VOLUMES}"
                )));
            }
        }
        harms
    }

    /// Must precede the plan's new definitions.
    pub fn apply(
        &self,
        catalog: &mut Catalog,
        workloads: &mut Workloads,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        for volume in &self.volumes {
            volumes.pass_to_project(volume.clone());
        }

        for (id, service) in &self.services {
            catalog.rewrite(id, |app| app.carried_over(&service.successors), &mut round.store);
            workloads.change(id, |workload| workload.carry_over(service, round, cluster, volumes));
        }
    }

    /// Keeps the volumes of replicas apart, although a file that was written for 0.2 lacks
    /// `perReplica`.
    pub fn keep_per_replica(draft: &mut Draft, volumes: &VolumeTable) {
        for project in draft.projects_with_mounts() {
            let carried = volumes.of_project(&project).filter(|volume| {
                volume.claims_name()
                    && volume.key().index.is_some()
                    && volume.id().instance().is_some()
            });
            for name in BTreeSet::from_iter(carried.map(|volume| &volume.key().name)) {
                for mount in draft.mounts_of(&project, name) {
                    mount.per_replica = true;
                }
            }
        }
    }
}

/// Returns the services of 0.2 that the draft may concern. If two services have a volume of the
/// same name, the first service has the better claim.
fn candidates(draft: &Draft, workloads: &Workloads, volumes: &Volumes) -> Vec<PathId> {
    let stored = draft.apps.keys().filter_map(|id| draft.catalog.app(id));
    let mut ids =
        BTreeSet::from_iter(stored.filter(|old| old.predates_mounts()).map(|old| &old.id));
    for project in draft.projects_with_mounts() {
        let residents = workloads.within(&project).filter(|workload| workload.app().is_resident());
        ids.extend(residents.map(Workload::id));
        ids.extend(volumes.left_within(&project).map(|kept| &kept.first().key().project));
    }

    let mut ranked = Vec::new();
    for id in ids {
        let last = draft.catalog.last_definition(id);
        let is_from_compose = draft.app(id).is_some_and(|new| new.mezzo.image_volumes.is_some());
        let is_service = match &last {
            Some(last) if last.predates_mounts() => true,
            // A backup of the masters may lack the definition of 0.2, and the volumes' agent may
            // return only after the file was applied again.
            Some(_) => {
                is_from_compose
                    && is_redefined(id, draft)
                    && volumes.left_of(id).any(|kept| kept.was_found())
            }
            None => is_from_compose,
        };
        if is_service {
            let is_defined = draft.catalog.app(id).is_some();
            let claim = (is_defined, is_redefined(id, draft), last.map(|last| last.version));
            ranked.push((Reverse(claim), id.clone()));
        }
    }
    ranked.sort();
    ranked.into_iter().map(|(_, id)| id).collect()
}

fn is_redefined(id: &PathId, draft: &Draft) -> bool {
    let new = draft.apps.get(id).and_then(Option::as_ref);
    new.is_some_and(|new| !new.predates_mounts() && !new.is_resident())
}

/// Returns the reservations that a service uses or would resume, in the order of their new indexes.
///
/// A project's volumes are used from index 0 upwards, whereas 0.2 could scale down any index.
fn reservations_of<'a>(
    id: &PathId,
    draft: &Draft,
    workloads: &Workloads,
    volumes: &'a Volumes,
) -> Vec<InstanceVolumes<'a>> {
    let last = draft.catalog.last_definition(id);
    let mut found = Vec::new();
    for instance in workloads.get(id).into_iter().flat_map(Workload::instances) {
        if instance.claims_volumes()
            && let Some(own) = volumes.of_instance(&instance.id)
        {
            found.push(((instance.goal, Reverse(instance.precedence)), own));
        }
    }
    for kept in volumes.left_of(id) {
        let would_resume = match &last {
            Some(last) if last.predates_mounts() => kept.fits(last),
            Some(_) => kept.was_found(),
            None => true,
        };
        if would_resume && kept.first().phase() == VolumePhase::Kept {
            found.push(((Goal::Kept, Reverse(kept.former().precedence)), kept));
        }
    }
    found.sort_by_key(|(rank, old)| (*rank, old.index()));

    let running = found.iter().filter(|((goal, _), _)| *goal == Goal::Running).count();
    let wanted = draft.app(id).map_or(0, App::max_instances).max(1) as usize;
    let used_count = running.max(wanted).min(found.len());
    found[..used_count].sort_by_key(|(_, old)| old.index());
    found[used_count..].sort_by_key(|(_, old)| old.index());
    found.into_iter().map(|(_, reservation)| reservation).collect()
}

fn disk_names<'a>(own: &'a InstanceVolumes) -> impl Iterator<Item = &'a String> {
    own.records().iter().map(|volume| &volume.key().name)
}
