//! The effects of a plan that the changed fields of its definitions do not show, and the harms of
//! commands.

use std::collections::BTreeSet;

use mezzo_apps_model::project::{Release, ReleaseKind};
use mezzo_apps_model::routing::RouterSettings;
use mezzo_apps_model::{App, Job, PathId, PluginVolume};
use mezzo_harms::{Harm, HarmKind, name_list};

use super::Scheduler;
use crate::planner::{VolumeEffects, only_restarts, separations};
use crate::words::counted;
use crate::workload::{Workload, volumes_to_reclaim};
use crate::{Command, Error, Instance, OperationError, Plan, VolumeId, volume_requests};

impl Scheduler {
    /// Returns the effects of a command that need a confirmation. Each of these commands does
    /// nothing else, so force implies its harms.
    ///
    /// # Errors
    /// The command would delete or replace volumes, and would be refused anyway.
    pub fn harms_of(&self, command: &Command) -> Result<Vec<Harm>, Error> {
        let loss = |owner: &PathId, message: String| Harm::new(HarmKind::DataLoss, owner, message);

        let mut harms = Vec::new();
        match command {
            Command::DeleteVolumes(ids) => harms = self.losses_of_deleting(ids)?,
            Command::DeleteKeptVolumes(app) => {
                harms = self.losses_of_deleting(&volume_requests::kept_of(app, &self.volumes)?)?;
            }
            Command::Replace { app, index } => {
                let losses = self.plan_replacement(app, *index)?.losses;
                harms.extend(losses.into_iter().map(|text| loss(app, text)));
            }
            Command::RemoveBackupStorage(role) => harms.extend(self.backups_without_storage(role)),
            Command::ConfigureRouters { settings, .. } => harms.extend(self.closed_ports(settings)),
            _ => {}
        }
        Ok(harms.into_iter().map(Harm::implied_by_force).collect())
    }

    fn losses_of_deleting(&self, ids: &[VolumeId]) -> Result<Vec<Harm>, Error> {
        let mut harms = Vec::new();
        for grant in volume_requests::ask_to_delete(
            ids,
            &BTreeSet::new(),
            &self.sets,
            &self.workloads,
            &self.cluster,
            &self.volumes,
        )? {
            for volume in grant.ids().iter().filter_map(|id| self.volumes.get(id)) {
                harms.push(Harm::new(HarmKind::DataLoss, &volume.key().project, volume.loss()));
            }
        }
        Ok(harms)
    }

    fn backups_without_storage(&self, role: &str) -> Option<Harm> {
        self.backup_storage(role)?;
        let mut apps = self.catalog.apps(&PathId::root());
        if !apps.any(|app| app.role == role && app.mezzo.backup.is_some()) {
            return None;
        }

        let message = format!("the scheduled backups of the apps of the role {role} fail");
        let remedy = "to end them first, run `mezzo app update NAME --backup off`";
        Some(Harm::new(HarmKind::LostProtection, role, message).remedy(remedy))
    }

    fn closed_ports(&self, settings: &RouterSettings) -> Option<Harm> {
        let open = &self.catalog.router_settings().tcp_ports;
        let closed = self.catalog.all_routes().filter_map(|(app, route)| {
            let port = route.port.filter(|port| open.contains(*port))?;
            (!settings.tcp_ports.contains(port)).then(|| format!("port {port} of {}", app.id))
        });

        let message = format!("the routers close {}", name_list(closed)?);
        let remedy = "to keep these ports, add them to --tcp-ports";
        Some(Harm::new(HarmKind::Downtime, "routers", message).remedy(remedy))
    }

    /// Returns one sentence for each effect that is no harm. The sentences name only the apps and
    /// groups of `plan`.
    pub fn effects(&self, plan: &Plan, force: bool) -> Vec<String> {
        let mut effects = Vec::new();
        for (id, group) in &plan.groups {
            if group.old.is_some() && group.new.is_some() {
                effects.push(format!("the settings of the group {id} change"));
            } else if group.new.is_none() && self.projects.is_project(id) {
                effects.push(format!("{id}: remove, with the list of its releases"));
            }
        }

        for (id, transition) in &plan.apps {
            let is_carried = plan.carry_over.services.contains_key(id);
            if let Some(running) = self.deployments.of(id)
                && plan.displaces(id)
            {
                let others = running.plan().apps.keys().any(|app| !plan.apps.contains_key(app));
                let outcome = match (force || !self.is_locked(id, plan), others) {
                    (false, _) => "prevents this change, unless the change is forced",
                    (true, false) => "ends",
                    (true, true) => {
                        "ends for this app; its other apps continue, except that dependent updates wait"
                    }
                };
                effects.push(format!("the running deployment of {id} {outcome}"));
            }

            if self.is_held(id) && transition.new.is_some() {
                effects
                    .push(format!("{id} is held, so its instances change only after its adoption"));
            }

            if let (Some(old), None) = (&transition.old, &transition.new) {
                effects.push(format!("{id}: remove"));
                let run = self.workloads.get(id).and_then(Workload::first_active_run);
                effects.extend(run.map(|run| format!("run {} of {id} is stopped", run.number)));
                if old.is_resident() && !plan.destroys_volumes && !is_carried {
                    effects.push(kept_volumes(id));
                }
            }

            if let Some(app) = &transition.new {
                let releases = self.workloads.get(id).map(Workload::releases);
                let last_on_data = releases.and_then(|known| known.last_on_data());
                let returns = transition.restores.is_some() || app.config_version() < plan.version;
                if returns
                    && !transition.keeps_release()
                    && app.has_data()
                    && last_on_data.is_some_and(|last| !last.same_code(app))
                {
                    effects.push(format!(
                        "warning: {id} starts on data that a later release has used"
                    ));
                }
                if transition.repeats {
                    effects.push(format!(
                        "{id} runs again, because a dependency or a volume has changed since it completed"
                    ));
                } else if app.mezzo.runs_on_deploy()
                    && transition.restores.is_none()
                    && app.config_version() == plan.version
                    && !transition
                        .stable
                        .as_ref()
                        .is_some_and(|old| app.only_rotates_secrets_of(old))
                {
                    effects
                        .push(format!("{id} runs once, and the deployment waits for its success"));
                }

                effects.extend(start_of_gang(transition.old.as_deref(), app));
                effects.extend(self.workloads.get(id).and_then(effect_on_runs));
                effects.extend(self.effect_on_autoscaling(transition.old.as_deref(), app));
                effects.extend(self.effects_on_plugin_volumes(transition.old.as_deref(), app));
                if !is_carried {
                    effects.extend(self.effects_on_volumes(transition.old.as_deref(), app));
                }
                if app.config_version() == plan.version {
                    effects.extend(app.template_warning().map(|text| format!("warning: {text}")));
                }
                effects.extend(self.network_warnings(transition.old.as_deref(), app));
                effects.extend(self.backup_warning(transition.old.as_deref(), app));
            }
        }

        match &plan.removal {
            Some(removal) => {
                effects.extend(removal.effects());
                let kept = self.volumes.left_within(&removal.id);
                for sentence in kept.map(|own| kept_volumes(&own.instance().app)) {
                    if !effects.contains(&sentence) {
                        effects.push(sentence);
                    }
                }
            }
            None => effects.extend(VolumeEffects::of(plan, &self.catalog, &self.volumes)),
        }
        effects.extend(self.effects_on_project(plan, force));

        let warnings = [self.route_warnings(plan), separations(plan, &self.catalog)].concat();
        for warning in warnings.iter().chain(&plan.warnings) {
            effects.push(format!("warning: {warning}"));
        }
        effects
    }

    /// Warns of a new schedule that leaves data without a backup.
    fn backup_warning(&self, old: Option<&App>, app: &App) -> Option<String> {
        let App { id, role, mezzo, .. } = app;
        if mezzo.backup.is_none() || old.is_some_and(|old| old.mezzo.backup == mezzo.backup) {
            return None;
        }

        if !app.has_mounts() && !app.is_resident() {
            Some(format!(
                "warning: the schedule of backups has no effect, because {id} has neither persistent volumes nor volumes of its project"
            ))
        } else if !app.has_user_namespace() {
            Some(format!(
                "warning: each backup will fail: {}",
                OperationError::HostOwners(id.clone())
            ))
        } else if self.backup_storage(role).is_none() {
            Some(format!(
                "warning: {id} gets no backups until the role {role} has a storage; run `mezzo backup storage set`"
            ))
        } else if app.has_unmanaged_data() {
            Some(format!(
                "warning: the backups of {id} omit its host paths, named volumes and external volumes"
            ))
        } else {
            None
        }
    }

    fn effects_on_project(&self, plan: &Plan, force: bool) -> Vec<String> {
        let mut effects = Vec::new();
        let Some(release) = &plan.release else { return effects };
        if !force && let Some(record) = self.blocking_release(plan) {
            effects
                .push(format!("{} prevents this change, unless the change is forced", record.id()));
        }

        for id in &release.pruned {
            effects.push(format!("{id}: remove, once the other apps have been deployed"));
            if self.catalog.app(id).is_some_and(|app| app.is_resident())
                && !plan.carry_over.services.contains_key(id)
            {
                effects.push(kept_volumes(id));
            }
        }

        if release.kind == ReleaseKind::Apply {
            let changed = plan.apps.iter().filter(|(_, app)| !app.keeps_release());
            effects.extend(changed.filter_map(|(id, _)| self.overwritten_update(id)));
        }
        if let (Some(project), Some(number)) = (&release.project, release.returns_to) {
            effects.push(format!("{project} returns to release {number}"));
        }
        effects.extend(release.stayed.values().map(|stay| stay.summary.clone()));
        effects.extend(release.warnings.iter().map(|warning| format!("warning: {warning}")));
        effects
    }

    /// Names the change of a single app that has come after the last file.
    fn overwritten_update(&self, id: &PathId) -> Option<String> {
        let last =
            self.projects.history_of(id)?.iter().find(|record| record.undo.contains_key(id))?;
        let before = self.catalog.app_version(id, last.undo[id].version()?)?;
        let current = self.catalog.app(id)?;
        let Release { kind, number, author, .. } = &last.release;
        if *kind != ReleaseKind::Update || only_restarts(current, &before) {
            return None;
        }

        let author = author.as_ref().map(|author| format!(" by {author}")).unwrap_or_default();
        Some(format!("the file overwrites the update of {id}{author} in release {number}"))
    }

    fn effects_on_plugin_volumes(&self, old: Option<&App>, app: &App) -> Vec<String> {
        let id = &app.id;
        let mut effects = Vec::new();
        let known = old.map(App::plugin_volumes).unwrap_or_default();
        for PluginVolume { driver, name, .. } in app.plugin_volumes() {
            let is_known = known.iter().any(|known| known.driver == driver && known.name == name);
            if !is_known && !self.cluster.writers.has_writer(&app.role, &driver, &name) {
                effects.push(format!(
                    "the external volume {name} of {id} starts empty, unless its role has used it or the agents list it under existingVolumes"
                ));
            }
        }
        effects
    }

    fn effects_on_volumes(&self, old: Option<&App>, app: &App) -> Vec<String> {
        let id = &app.id;
        let mut effects = self.effects_of_scaling(old, app);
        if old.is_none() && self.volumes.left_of(id).any(|kept| !kept.fits(app)) {
            effects.push(format!(
                "{id} does not get its kept volumes, because they have another role or other names"
            ));
        }

        if old.is_some_and(|old| !old.persistent_volumes().eq(app.persistent_volumes())) {
            for (name, size_mb) in self.larger_volumes(app) {
                effects.push(format!("the volume {name} of {id} keeps its size of {size_mb} MiB"));
            }
        }
        effects
    }

    /// Names the volumes that a new number of instances takes out of use, or back into use.
    fn effects_of_scaling(&self, old: Option<&App>, app: &App) -> Vec<String> {
        let id = &app.id;
        let old_count = old.map_or(0, |old| old.instances);
        let mut effects = Vec::new();
        if app.instances == old_count {
            return effects;
        }

        let mut added = app.instances.saturating_sub(old_count);
        let mut keeping = Vec::new();
        if let Some(workload) = self.workloads.get(id) {
            for Instance { index, agent, .. } in workload.stopped_by_scaling(app.instances) {
                let host = agent.name();
                effects
                    .push(format!("{id} stops instance {index}, and keeps its volumes on {host}"));
            }
            for Instance { index, agent, .. } in workload.resumed_by_scaling(app.instances) {
                let host = agent.name();
                effects.push(format!("{id} starts instance {index} with its volumes on {host}"));
                added = added.saturating_sub(1);
            }
            keeping = workload.keeping();
        }

        for kept in volumes_to_reclaim(app, &self.volumes, &keeping, added) {
            let host = kept.first().agent().name();
            effects.push(format!(
                "{id} gets its kept volumes on {host} back, for instance {}",
                kept.index()
            ));
            added -= 1;
        }
        if old.is_some() && app.is_resident() && added > 0 && keeping.is_empty() {
            effects.push(format!("{id} starts {} with empty volumes", counted(added, "instance")));
        }
        effects
    }
}

fn kept_volumes(id: &PathId) -> String {
    format!("the volumes of {id} are kept; `mezzo app volumes rm {id} --delete-data` deletes them")
}

/// Names the command that runs a new gang, because other jobs run when they are created.
fn start_of_gang(old: Option<&App>, app: &App) -> Option<String> {
    let needs_request = app.mezzo.job.as_ref().is_some_and(Job::runs_only_on_request);
    (old.is_none() && needs_request)
        .then(|| format!("`mezzo job run {}` starts a run of the gang", app.id))
}

/// Says which active runs of a gang get its new definition.
fn effect_on_runs(job: &Workload) -> Option<String> {
    job.app().gang()?;
    let id = job.id();
    let first = job.first_active_run()?.number;
    let queued = job.queued_runs().count() as u32;

    let takers = |count| format!("the change applies to {}", counted(count, "waiting run"));
    let kept = format!("run {first} of {id} keeps the definition with which it has begun");
    Some(match (job.definition_of_run(), queued) {
        (Some(_), 0) => kept,
        (Some(_), _) => format!("{kept}; {}", takers(queued)),
        (None, _) => format!("{} of {id}", takers(queued + 1)),
    })
}
