//! An app to which a failed change has given new code on its data.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_types::AgentId;

use super::InspectionObstacle;
use crate::Instance;
use crate::reservation_id::InstanceEngine;
use crate::workload::{Workload, min_healthy_in_update};
use crate::workloads::Workloads;

pub(crate) struct InspectedWriter {
    newest: Arc<App>,
    /// The release before the change, if the app had a release that worked.
    earlier: Option<Arc<App>>,
}

impl InspectedWriter {
    /// Returns `None` if the app has no data, or has only the code of `earlier`.
    pub fn of(workload: &Workload, earlier: Option<Arc<App>>) -> Option<InspectedWriter> {
        // An app that cannot return with its project returns to its stable release.
        let stable = workload.releases().stable();
        let earlier = earlier.map(|earlier| match stable {
            Some(stable) if stable.config_version() < earlier.config_version() => stable.clone(),
            _ => earlier,
        });

        let is_new = |app: &Arc<App>| {
            app.has_data() && earlier.as_ref().is_none_or(|earlier| !app.same_code(earlier))
        };
        let has_new_code = !workload.is_removed() && workload.releases().launchable().any(is_new);
        has_new_code.then(|| InspectedWriter { newest: workload.app().clone(), earlier })
    }

    /// Returns whether a workload still has the inspected release.
    pub(super) fn is_in(&self, workload: &Workload) -> bool {
        !workload.is_removed() && workload.app().config_version() == self.newest.config_version()
    }

    pub(super) fn shares_volume_with(&self, other: &InspectedWriter) -> bool {
        self.releases()
            .any(|own| other.releases().any(|app| own.volume_written_with(app).is_some()))
    }

    /// Returns all tasks that the app has launched since its earlier release.
    pub(super) fn tasks(
        &self,
        workloads: &Workloads,
    ) -> Result<BTreeMap<AgentId, Vec<String>>, InspectionObstacle> {
        let workload = workloads.get(&self.newest.id).ok_or(InspectionObstacle::UnknownTasks)?;
        if workload.instances().any(|instance| instance.is_foreign) {
            return Err(InspectionObstacle::UnknownTasks);
        }

        let tasks = workload.releases().watched.after(self.since());
        let is_unmanaged = self.newest.has_unmanaged_data();
        tasks.ok_or(if is_unmanaged {
            InspectionObstacle::Unmanaged
        } else {
            InspectionObstacle::UnknownTasks
        })
    }

    /// Returns an app that has changed together with an earlier attempt of this app, and shares a
    /// volume with it. Unless that app is among the `writers`, nothing shows what it has written
    /// before this app's first task, for example in a migration.
    pub(super) fn unexamined_partner(
        &self,
        writers: &BTreeMap<PathId, InspectedWriter>,
        workloads: &Workloads,
    ) -> Option<PathId> {
        let app = &self.newest;
        let first_attempt = workloads.get(&app.id)?.releases().watched.first_after(self.since())?;
        if first_attempt == app.config_version() {
            return None;
        }

        let is_examined = |id| writers.get(id).is_some_and(|other| other.since() < first_attempt);
        let project = app.volume_project();
        let partner = workloads.within(&project).map(Workload::app).find(|other| {
            other.config_version() >= first_attempt
                && app.volume_written_with(other).is_some()
                && !is_examined(&other.id)
        });
        partner.map(|other| other.id.clone())
    }

    /// Returns the instances that have any of these tasks.
    pub(super) fn live_instances<'a>(&self, workloads: &'a Workloads) -> Vec<&'a Instance> {
        let instances = workloads.get(&self.newest.id).into_iter().flat_map(Workload::instances);
        let is_later = |instance: &Instance| instance.app.config_version() > self.since();
        instances.filter(|instance| !instance.is_idle() && is_later(instance)).collect()
    }

    pub(super) fn is_launching(&self, workloads: &Workloads) -> bool {
        self.live_instances(workloads).iter().any(|instance| instance.task.started_at.is_none())
    }

    /// Returns whether the new release has worked, serves clients, and can be updated without an
    /// outage. A stop of all its instances would be such an outage.
    pub(super) fn is_highly_available(&self, workloads: &Workloads) -> bool {
        let app = &self.newest;
        let is_server = app.ports().next().is_some() || !app.replicas_share_volume();
        let has_worked = workloads.get(&app.id).is_some_and(|known| known.releases().is_proven());
        has_worked && is_server && min_healthy_in_update(app, app.instances) > 0
    }

    /// Returns false for a job, whose run must not be interrupted, and if an agent would refuse the
    /// replacement of a ready instance.
    pub(super) fn may_stop(&self, workloads: &Workloads, engine: &InstanceEngine) -> bool {
        let is_needed = |instance: &&Instance| {
            let refusal = engine.conditions().get(&instance.agent.id).refusal(true);
            instance.run.is_some() || (instance.is_ready() && refusal.is_some())
        };
        !self.live_instances(workloads).iter().any(is_needed)
    }

    /// Returns each ready instance, with the release that would replace it.
    pub(super) fn replacements<'a>(
        &'a self,
        workloads: &'a Workloads,
    ) -> impl Iterator<Item = (&'a Instance, &'a Arc<App>)> {
        let ready = self.live_instances(workloads).into_iter().filter(|it| it.is_ready());
        ready.filter_map(|instance| Some((instance, self.earlier.as_ref()?)))
    }

    pub(super) fn returns_to(&self, app: &App) -> bool {
        self.since() == app.config_version()
    }

    /// Returns the time that the app allows for a stop.
    pub(super) fn stop_time(&self) -> Duration {
        let grace = self.newest.task_kill_grace_period_seconds.unwrap_or(0);
        self.newest.drain_time().saturating_add(Duration::from_secs(grace.into()))
    }

    fn releases(&self) -> impl Iterator<Item = &Arc<App>> {
        [&self.newest].into_iter().chain(&self.earlier)
    }

    fn since(&self) -> Timestamp {
        self.earlier.as_deref().map(App::config_version).unwrap_or_default()
    }
}
