//! A workload while its app is held, and the adoption of the instances that its records lacked.

use mezzo_apps_model::PodResources;
use mezzo_apps_volumes::{FormerInstance, InstanceDisks, VolumeCreation, VolumeRefusal, Volumes};
use mezzo_instances::{Location, Stop};
use mezzo_proto::v1::TaskState;
use mezzo_types::{Resources, TaskId};

use super::Workload;
use super::launch::is_waiting;
use super::migration::is_migrated_since;
use super::replacements::Replacements;
use super::slots::SlotKey;
use super::target::{Mark, WorkloadKind, is_active};
use crate::cluster::Cluster;
use crate::instance::Phase;
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::stray_instance::StrayInstance;
use crate::words::counted;
use crate::{AdoptionMisfit, Goal, Instance, InstanceId, Task};

impl Workload {
    /// Distrusts the records of a backup. Their ports may belong to other tasks by now.
    pub fn distrust(&mut self, round: &mut Round, cluster: &mut Cluster, volumes: &mut Volumes) {
        // The new volumes may exist by now.
        if !self.record.replacements.is_empty() {
            self.record.replacements = Replacements::default();
            self.save(&mut round.store);
        }

        self.end_rebalance(
            Some("the masters were restored from a backup"),
            round,
            cluster,
            volumes,
        );
        self.keep_volumes(round, cluster, volumes);

        for id in self.instances.ids(|_| true) {
            round.changed_instances.insert(id.clone());
            self.instances.edit(&id, round, cluster, volumes, |instance| {
                instance.task.was_routed = false;
                instance.task.is_stop_requested = false;
                if instance.task.state == TaskState::TaskRunning {
                    instance.task.state = TaskState::TaskStaging;
                }
            });
        }
    }

    /// Returns whether the running tasks show that the records are current. A schedule has no task
    /// that could show that.
    pub fn matches_tasks(&self) -> bool {
        if self.record.removed {
            return true;
        }
        if self.instances.counts().unconfirmed > 0 || self.next_run().is_some() {
            return false;
        }

        let runs_as_stored = |instance: &Instance| {
            let is_live = instance.phase() >= Phase::Staging && !instance.task.has_lost_container();
            let needs_task = instance.goal == Goal::Running && !instance.has_completed();
            !instance.is_foreign && (is_live || !needs_task)
        };
        let expected =
            if self.is_sleeping() { 0 } else { self.desired().max(self.app().instances.min(1)) };
        self.instances.count(Mark::Member) == expected
            && self.instances.count(Mark::Stale) == 0
            && self.instances().all(runs_as_stored)
    }

    /// Returns the reason why a stray cannot become an instance.
    pub fn misfit(
        &self,
        id: &InstanceId,
        stray: &StrayInstance,
        engine: &InstanceEngine,
        volumes: &Volumes,
    ) -> Option<AdoptionMisfit> {
        let app = self.app();
        let is_defined = |name: &str| {
            if app.is_pod() {
                app.containers.iter().any(|container| container.name == name)
            } else {
                name == InstanceId::APP_CONTAINER
            }
        };
        let mut names = stray.statuses.keys().copied().filter_map(InstanceId::split_task);
        let holds_volumes = |found: &Location| !engine.volumes_in(&found.resources).is_empty();
        let has_defined_volumes = match (self.instance(id), volumes.left_by(id)) {
            _ if is_migrated_since(app, stray.location.is_some_and(holds_volumes)) => false,
            (Some(instance), _) => instance.is_resident() == app.is_resident(),
            (None, Some(kept)) => kept.fits(app),
            (None, None) => !app.is_resident(),
        };

        if self.kind() == WorkloadKind::Job {
            Some(AdoptionMisfit::Job)
        } else if stray.location.is_none() {
            Some(AdoptionMisfit::Unlisted)
        } else if !names.all(|(name, _)| is_defined(name)) {
            Some(AdoptionMisfit::Containers)
        } else if !has_defined_volumes {
            Some(AdoptionMisfit::Volumes)
        } else {
            None
        }
    }

    /// Returns the hosts of two running instances that have the same index but different volumes.
    pub fn conflicting_volumes(&self) -> Option<AdoptionMisfit> {
        self.instances().filter(|instance| instance.is_foreign && instance.is_resident()).find_map(
            |found| {
                let slot = self.instances.slot((None, found.index)).iter();
                let running = Vec::from_iter(slot.filter(|instance| is_active(instance)));
                let [first, second, ..] = running[..] else { return None };
                let tasks = [first, second]
                    .map(|competitor| (competitor.task_id(), competitor.agent.name().to_owned()));
                Some(AdoptionMisfit::SameIndex(Box::new(tasks)))
            },
        )
    }

    /// Makes a stray without a [`misfit`](Self::misfit) a foreign instance, which gets requests and
    /// counts as outdated.
    pub fn add_stray(
        &mut self,
        id: &InstanceId,
        task_ids: &[TaskId],
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let strays =
            task_ids.iter().filter_map(|task| cluster.engine.holds.remove_stray(&id.app, task));
        let strays = Vec::from_iter(strays);
        let Some(location) = strays.iter().find_map(|stray| stray.location.as_deref()) else {
            return;
        };
        let Location { agent, ports, resources } = location;
        for task in task_ids {
            volumes.remove_stray(&agent.id, task);
        }

        let tasks = Vec::from_iter(task_ids.iter().filter_map(InstanceId::split_task));
        let incarnation = tasks.iter().map(|(_, number)| *number).max().unwrap_or_default();
        let app = self.app().clone();
        let mut task = Task::staged(&app, incarnation, ports.clone(), round.time());

        // A container without a reported task counts as finished.
        for container in &mut task.containers {
            if tasks.iter().all(|(name, _)| *name != container.name) {
                container.task.state = TaskState::TaskFinished;
            }
        }

        let kept = volumes.left_by(id).map(|left| left.former().precedence);
        let precedence = self.instance(id).map(|instance| instance.precedence).or(kept);
        let former = FormerInstance { precedence: precedence.unwrap_or(0), incarnation };
        let stored = self.instance(id).map(|instance| instance.index);
        let own = InstanceDisks {
            instance: id,
            index: stored.or(id.first_index()).unwrap_or_else(|| self.empty_slot().1),
            role: &app.role,
            agent,
            disks: &cluster.engine.volumes_in(resources),
        };

        volumes.note_progress(id, VolumeCreation::Used);
        let stopped = Instance::stopped(own, former, &app);
        let found_size = Some(size_without_volumes(resources));
        self.instances.launch(
            Instance { task, is_foreign: true, found_size, ..stopped },
            round,
            cluster,
            volumes,
        );
        for stray in &strays {
            self.update(id, &stray.status, round, cluster, volumes);
        }
    }

    fn empty_slot(&mut self) -> SlotKey {
        let (run, mut index) = self.instances.free_slot();
        while !self.instances.slot((run, index)).is_empty() {
            index += 1;
        }
        (run, index)
    }

    /// Describes the difference between the instances and the records, as the actions that an
    /// adoption takes.
    pub fn adoption_steps(&self) -> Vec<String> {
        if self.kind() == WorkloadKind::Job {
            let mut steps = Vec::new();
            if self.desired() > 0 && self.instances.counts().tasks == 0 {
                steps.push("stop the active runs, which have no tasks".to_owned());
            }
            if self.next_run().is_some() {
                steps.push("continue the schedule".to_owned());
            }
            return steps;
        }

        let running = self.instances.counts().tasks;
        let desired = self.count_after_adoption();
        let surplus = running.saturating_sub(desired);
        let outdated = self.instances.count(Mark::Stale).saturating_sub(surplus);
        let update = if self.releases.conditions.are_limiting() {
            "with an unknown or earlier configuration, when the update continues"
        } else {
            "with an unknown or earlier configuration, in a rolling update"
        };

        let steps = [
            ("stop", surplus, "beyond the defined number"),
            ("replace", outdated, update),
            ("start", desired.saturating_sub(running + self.completed()), "without a task"),
            ("wait for", self.unconfirmed(), "on agents that have not returned"),
        ];
        let steps = steps.into_iter().filter(|(_, count, _)| *count > 0);
        steps
            .map(|(verb, count, rest)| format!("{verb} {} {rest}", counted(count, "instance")))
            .collect()
    }

    /// Describes the instances without a task whose volumes may lack the current data.
    pub fn volume_doubts(&self, cluster: &Cluster, volumes: &Volumes) -> Vec<String> {
        let mut doubts = Vec::new();
        for conflict in volumes.conflicts_of(self.app()) {
            let index = conflict.first().key().index.unwrap_or(0);
            let slot = self.instances.slot((None, index));
            if !slot.iter().any(is_running) {
                doubts.push(format!(
                    "instance {index} does not start until you choose its volumes; `mezzo app explain {}` then lists them",
                    self.id()
                ));
            }
        }

        doubts.extend(self.wait_for_agents(cluster, volumes));
        doubts
    }

    /// Describes the first instance that does not start while a missing agent may have its data.
    pub fn wait_for_agents(&self, cluster: &Cluster, volumes: &Volumes) -> Option<String> {
        if !cluster.last_restore.lacks_agents() {
            return None;
        }

        let grants = cluster.grants(volumes);
        self.first_refusal(|index, instance| {
            grants.check_up_to_date(&grants.volumes_of_task(self.app(), index, instance))
        })
    }

    /// Describes the first instance with persistent volumes that gets no grant for its next task.
    pub fn wait_for_grant(&self, cluster: &Cluster, volumes: &Volumes) -> Option<String> {
        if self.kind() != WorkloadKind::Resident {
            return None;
        }
        self.first_refusal(|index, own| {
            cluster.grants(volumes).for_launch(self.app(), index, own).map(drop)
        })
    }

    /// Describes the first instance that should start, and for which `check` fails.
    fn first_refusal(
        &self,
        check: impl Fn(u32, Option<&InstanceId>) -> Result<(), VolumeRefusal>,
    ) -> Option<String> {
        if self.desired() == 0 {
            return None;
        }

        let app = self.app();
        let (index, refusal) = if app.has_mounts() {
            self.due_slots(app).find_map(|(_, index)| Some((index, check(index, None).err()?)))?
        } else {
            let mut waiting = self.instances().filter(|own| is_waiting(own));
            waiting.find_map(|own| Some((own.index, check(own.index, Some(&own.id)).err()?)))?
        };
        Some(format!("instance {index} does not start yet, because {refusal}"))
    }

    /// Accepts the running tasks as the app's instances.
    pub fn adopt(&mut self, round: &mut Round, cluster: &mut Cluster, volumes: &mut Volumes) {
        if self.kind() == WorkloadKind::Job {
            if self.instances.counts().tasks == 0 {
                self.record.runs.stop(&mut self.instances, Stop::Retire, round, cluster, volumes);
            }
        } else {
            // New instances get new ids, because an agent that returns late may still use the old
            // ids.
            let is_void =
                |old: &Instance| old.is_idle() && !old.is_resident() && !old.has_completed();
            for id in self.instances.ids(is_void) {
                self.instances.forget(&id, round, cluster);
            }
        }

        for id in self.instances.ids(|instance| instance.is_foreign) {
            self.claim_slot(&id, round, cluster, volumes);
        }

        self.scale_to(
            self.count_after_adoption(),
            "running tasks were adopted",
            round,
            &mut cluster.peerings,
        );
        self.resume(round, cluster, volumes);
    }

    /// Ensures that a foreign instance with volumes shares its index with no other volumes.
    fn claim_slot(
        &mut self,
        id: &InstanceId,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let Some(instance) = self.instance(id).filter(|found| found.is_resident()).cloned() else {
            return;
        };

        let mut competitors = self.instances.slot((None, instance.index)).to_vec();
        competitors.retain(|other| other.id != *id && other.goal <= Goal::Stopped);
        if instance.is_idle() && !competitors.iter().all(Instance::is_idle) {
            if !competitors.iter().any(is_running) {
                volumes.distrust_resources(id);
            }
            self.instances.stop(id, Goal::Kept, Stop::Retire, round, cluster, volumes);
            return;
        }

        for competitor in competitors {
            // The volumes of an instance from the backup were wiped or replaced before a newer
            // instance got its index. Replaced volumes still exist.
            let goal = if competitor.is_idle()
                && !competitor.is_foreign
                && cluster.may_lack(&competitor.id)
                && let Some(old) = volumes.of_instance(&competitor.id)
                && let Ok(grant) = cluster.grants(volumes).for_retirement(&old)
            {
                volumes.replace(grant, None);
                Goal::Replaced
            } else {
                if !is_running(&instance) {
                    volumes.distrust_resources(&competitor.id);
                }
                Goal::Kept
            };
            self.instances.stop(&competitor.id, goal, Stop::Retire, round, cluster, volumes);
        }
    }

    /// Restarts the timers after a hold, and writes the records that could not be written during
    /// it.
    pub fn resume(&mut self, round: &mut Round, cluster: &mut Cluster, volumes: &mut Volumes) {
        if let Some(job) = &self.instances.target().app.mezzo.job {
            self.record.runs.skip_missed(job, round.time());
            self.record.runs.stop_ended(&mut self.instances, Stop::Retire, round, cluster, volumes);
        }
        // No task has started during the hold, so a task shows that no user has left its volumes.
        for instance in self.instances().filter(|own| own.claims_volumes() && is_running(own)) {
            volumes.trust(&instance.id);
        }

        self.update_target(round, &mut cluster.peerings);
        self.may_have_excluded_agents = true;
        for instance in self.instances.iter() {
            round.changed_instances.insert(instance.id.clone());
            self.instances.set_timer(instance, round, cluster, volumes);
        }
        self.restart_deadline(round);
        self.save(&mut round.store);
    }
}

fn is_running(instance: &Instance) -> bool {
    instance.confirmed && instance.phase() >= Phase::Staging
}

fn size_without_volumes(resources: &Resources) -> PodResources {
    PodResources {
        cpus: resources.cpus().to_f64(),
        mem: resources.mem_mb().to_f64(),
        disk: resources.without(&resources.persistent_volumes()).disk_mb().to_f64(),
        gpus: resources.gpus().to_f64() as u32,
    }
}
