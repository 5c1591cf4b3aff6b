//! A workload while its app is held, and the adoption of the instances that its records lacked.

use std::sync::Arc;

use mezzo_proto::v1::TaskState;

use super::slots::SlotKey;
use super::target::{Kind, Mark};
use super::{Workload, counted};
use crate::context::Context;
use crate::holds::Stray;
use crate::instance::{Phase, VolumeState};
use crate::kept::Kept;
use crate::{Goal, Instance, InstanceId, Misfit, Task};

impl Workload {
    /// Distrusts the records of a backup. Their ports may belong to other tasks by now, and their volumes may have data.
    pub fn distrust(&mut self, cx: &mut Context) {
        self.keep_volumes(cx);
        for id in self.instances.ids(|_| true) {
            cx.changed_instances.insert(id.clone());
            self.instances.edit(&id, cx, |instance| {
                instance.volume_state = instance.volume_state.max(VolumeState::Reserved);
                if instance.task.state == TaskState::TaskRunning {
                    instance.task.state = TaskState::TaskStaging;
                }
            });
        }
    }

    /// Returns whether the running tasks show that the records are current. A schedule has no task that could show that.
    pub fn matches_tasks(&self) -> bool {
        if self.record.removed {
            return true;
        }
        if self.instances.counts().unconfirmed > 0 || self.next_run().is_some() {
            return false;
        }
        let runs_as_stored = |instance: &Instance| {
            let is_live = instance.phase() >= Phase::Staging && !instance.task.has_lost_container();
            !instance.is_foreign && (is_live || instance.goal != Goal::Running)
        };
        let expected = self.desired().max(self.app().instances.min(1));
        self.instances.count(Mark::Member) == expected
            && self.instances.count(Mark::Stale) == 0
            && self.instances().all(runs_as_stored)
    }

    /// Returns the reason why a stray cannot become an instance.
    pub fn misfit(&self, id: &InstanceId, stray: &Stray, cx: &Context) -> Option<Misfit> {
        let app = self.app();
        let is_defined = |name: &str| match app.is_pod() {
            true => app.containers.iter().any(|container| container.name == name),
            false => name == "_app",
        };
        let mut names = stray.statuses.keys().filter_map(InstanceId::split_task);
        let has_defined_volumes = match (self.instance(id), cx.kept.get(id)) {
            (Some(instance), _) => instance.is_resident() == app.is_resident(),
            (None, Some(kept)) => kept.fits(app),
            (None, None) => !app.is_resident(),
        };
        if self.kind() == Kind::Job {
            Some(Misfit::Job)
        } else if stray.location.is_none() {
            Some(Misfit::Unlisted)
        } else if !names.all(|(name, _)| is_defined(name)) {
            Some(Misfit::Containers)
        } else if !has_defined_volumes {
            Some(Misfit::Volumes)
        } else {
            None
        }
    }

    /// Makes a stray without a [`misfit`](Self::misfit) a foreign instance, which gets requests and counts as outdated.
    pub fn add_stray(&mut self, id: &InstanceId, stray: Stray, cx: &mut Context) {
        let Stray { statuses, location: Some((agent, ports)) } = stray else { return };
        let tasks = Vec::from_iter(statuses.keys().filter_map(InstanceId::split_task));
        let incarnation = tasks.iter().map(|(_, number)| *number).max().unwrap_or_default();
        let app = self.app().clone();
        let mut task = Task::staged(&app, incarnation, ports, cx.time());
        for container in &mut task.containers {
            if tasks.iter().all(|(name, _)| *name != container.name) {
                container.task.state = TaskState::TaskFinished;
            }
        }
        let stored = self.instance(id).map(Kept::of);
        let reservation = stored.unwrap_or_else(|| Kept {
            instance: id.clone(),
            index: id.first_index().unwrap_or_else(|| self.empty_slot().1),
            role: app.role.clone(),
            agent: agent.clone(),
            disks: cx.kept.remove(id, &mut cx.store).map(|kept| kept.disks).unwrap_or_default(),
            volume_state: VolumeState::Used,
            incarnation,
        });
        let (agent, stopped) = (Arc::new(agent), reservation.into_instance(&app));
        self.instances.launch(Instance { agent, task, is_foreign: true, ..stopped }, cx);
        for status in statuses.values() {
            self.update(id, status, cx);
        }
    }

    fn empty_slot(&mut self) -> SlotKey {
        let (run, mut index) = self.instances.free_slot();
        while !self.instances.slot((run, index)).is_empty() {
            index += 1;
        }
        (run, index)
    }

    /// Describes the difference between the instances and the records, as the actions that an adoption takes.
    pub fn adoption_steps(&self) -> Vec<String> {
        if self.kind() == Kind::Job {
            let stops_runs = self.desired() > 0 && self.instances.counts().tasks == 0;
            let stop = stops_runs.then(|| "stop the active runs, which have no tasks".to_owned());
            let schedule = self.next_run().map(|_| "continue the schedule".to_owned());
            return stop.into_iter().chain(schedule).collect();
        }
        let (running, desired) = (self.instances.counts().tasks, self.desired());
        let steps = [
            ("stop", running.saturating_sub(desired), "beyond the defined number"),
            (
                "replace",
                self.instances.count(Mark::Stale).min(desired),
                "with an unknown or earlier configuration, in a rolling update",
            ),
            ("start", desired.saturating_sub(running), "without a task"),
            ("wait for", self.instances.counts().unconfirmed, "on agents that have not returned"),
        ];
        let steps = steps.into_iter().filter(|(_, count, _)| *count > 0);
        steps
            .map(|(verb, count, rest)| format!("{verb} {} {rest}", counted(count, "instance")))
            .collect()
    }

    /// Accepts the running tasks as the app's instances.
    pub fn adopt(&mut self, cx: &mut Context) {
        if self.kind() == Kind::Job {
            if self.instances.counts().tasks == 0 {
                self.record.runs.stop(&mut self.instances, cx);
            }
        } else {
            // New instances get new ids, because an agent that returns late may still use the old ids.
            for id in self.instances.ids(|instance| instance.is_idle() && !instance.is_resident()) {
                self.instances.forget(&id, cx);
            }
        }
        let foreign = self.instances.ids(|instance| instance.is_foreign);
        if !foreign.is_empty() {
            self.forget_stable();
            self.record.pause = None;
        }
        for id in foreign {
            self.claim_slot(&id, cx);
        }
        self.resume(cx);
    }

    /// Ensures that a foreign instance with volumes shares its index with no other volumes.
    fn claim_slot(&mut self, id: &InstanceId, cx: &mut Context) {
        let Some(instance) = self.instance(id).filter(|found| found.is_resident()).cloned() else {
            return;
        };
        let mut rivals = self.instances.slot((None, instance.index)).to_vec();
        rivals.retain(|other| other.id != *id && other.goal <= Goal::Stopped);
        if rivals.iter().all(Instance::is_idle) {
            // The index was given to a newer instance, so a user has wiped these volumes.
            rivals.iter().for_each(|rival| self.instances.forget(&rival.id, cx));
        } else {
            self.instances.forget(id, cx);
            let index = self.empty_slot().1;
            self.instances.launch(Instance { index, ..instance }, cx);
        }
    }

    /// Restarts the timers after a hold, and writes the records that could not be written during it.
    pub fn resume(&mut self, cx: &mut Context) {
        if let Some(job) = &self.instances.target().app.mezzo.job {
            self.record.runs.skip_missed(job, cx.time());
        }
        self.aim_at(self.app().clone(), cx);
        self.leave_excluded_agents(cx);
        for instance in self.instances.iter() {
            cx.changed_instances.insert(instance.id.clone());
            self.instances.set_timer(instance, cx);
        }
        self.restart_deadline(cx);
        self.save(cx);
    }
}
