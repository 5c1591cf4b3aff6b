//! The time for which an operation keeps the tasks of a set stopped.

use std::time::Duration;

use mezzo_apps_model::backup::OperationKind;
use mezzo_apps_model::{PathId, Seconds, Timestamp};
use mezzo_apps_volumes::Selector;
use mezzo_apps_volumes::{VolumeRefusal, Volumes};
use serde::{Deserialize, Serialize};

use super::selection;
use super::wait::OperationWait;
use super::{Parts, View};
use crate::cluster::Cluster;
use crate::round::Round;
use crate::workload::Workload;
use crate::{Goal, Instance};

#[derive(Default, Serialize, Deserialize)]
pub(super) struct TaskStop {
    /// True while no task of an app may start with the volumes.
    is_locked: bool,
    /// The time at which the tasks were told to stop.
    began_at: Option<Timestamp>,
    /// The app and the index of each instance that should be ready afterwards.
    awaited: Vec<(PathId, u32)>,
}

impl TaskStop {
    pub fn has_begun(&self) -> bool {
        self.began_at.is_some()
    }

    pub fn is_in_effect(&self) -> bool {
        self.has_begun() && self.is_locked
    }

    /// Keeps new tasks away from the volumes, and lets the running tasks continue.
    pub fn lock(
        &mut self,
        selector: &Selector,
        kind: OperationKind,
        cluster: &Cluster,
        volumes: &mut Volumes,
    ) -> Result<(), VolumeRefusal> {
        let grant = cluster.grants(volumes).for_copy(selector)?;
        volumes.lock(&grant, kind);
        self.is_locked = true;
        Ok(())
    }

    /// Takes the lock again that a former leader had.
    pub fn resume(&mut self, selector: &Selector, kind: OperationKind, volumes: &mut Volumes) {
        if self.is_locked {
            volumes.restore_lock(selector, kind);
        }
    }

    /// Stops the tasks of a [locked](Self::lock) set.
    pub fn begin(&mut self, awaited: Vec<(PathId, u32)>, time: Timestamp) {
        self.began_at = Some(time);
        self.awaited = awaited;
    }

    /// Stops the tasks that are in the way. Returns `None` once all of them have ended.
    pub fn stop_tasks(
        selector: &Selector,
        kind: OperationKind,
        parts: &mut Parts,
    ) -> Option<OperationWait> {
        let tasks = selection::obstacles(selector, kind, parts.view());
        let slowest = tasks.iter().max_by_key(|user| time_to_stop(user))?;
        let wait =
            OperationWait::Stop { app: slowest.id.app.clone(), grace: time_to_stop(slowest) };

        let running = tasks.iter().filter(|user| !user.task.stopping);
        for id in Vec::from_iter(running.map(|user| user.id.clone())) {
            parts.workloads.change(&id.app, |workload| {
                workload.kill(&id, false, parts.round, parts.cluster, parts.volumes)
            });
        }
        Some(wait)
    }

    /// Lets tasks start again. Returns the time for which they were stopped.
    pub fn end(
        &mut self,
        selector: &Selector,
        round: &Round,
        volumes: &mut Volumes,
    ) -> Option<Seconds> {
        if !std::mem::take(&mut self.is_locked) {
            return None;
        }

        volumes.unlock(selector);
        self.began_at.map(|began_at| Seconds(round.time().since(began_at)))
    }

    /// Returns `None` once the awaited instances are ready, or no longer wanted.
    pub fn wait_for_start(&self, view: View) -> Option<OperationWait> {
        let (app, _) = self.awaited.iter().find(|(app, index)| {
            view.workloads.get(app).is_some_and(|workload| lacks_instance(workload, *index))
        })?;
        Some(OperationWait::Start(app.clone()))
    }
}

fn time_to_stop(instance: &Instance) -> Duration {
    let grace = instance.app.task_kill_grace_period_seconds.unwrap_or(0);
    instance.app.drain_time() + Duration::from_secs(grace.into())
}

fn lacks_instance(workload: &Workload, index: u32) -> bool {
    let is_wanted = !workload.is_removed()
        && workload.app().mezzo.job.is_none()
        && workload.desired() > 0
        && workload.wanted_indexes().contains(&index);
    let works = |own: &Instance| {
        own.index == index && own.goal == Goal::Running && (own.is_ready() || own.has_completed())
    };
    is_wanted && !workload.instances().any(works)
}
