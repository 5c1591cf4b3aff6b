//! The scheduler's promises, checked from its inputs, its calls and its published endpoints. The
//! checker uses none of the scheduler's counts.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_core::{Input, Instance};
use mezzo_apps_model::App;
use mezzo_proto::v1::scheduler::Call;
use mezzo_proto::v1::{AgentCondition, TaskState};
use mezzo_tests_scripted_master::Task;
use mezzo_types::Scalar;

use crate::cluster::Cluster;

/// An app and an index.
type Slot = (String, u32);

#[derive(Default)]
pub struct Checker {
    /// Health of each task, according to its latest status in this subscription.
    healthy: BTreeMap<String, bool>,
    /// The latest state of each task in this subscription.
    states: BTreeMap<String, TaskState>,
    /// The latest condition of each agent.
    conditions: BTreeMap<String, AgentCondition>,
    /// The tasks that have received requests.
    served: BTreeSet<String>,
    /// The tasks whose agents have been suspect.
    suspected: BTreeSet<String>,
    /// The tasks that the scheduler has begun to stop.
    replaced: BTreeSet<String>,
    /// The tasks that receive requests, by app.
    pub published: BTreeMap<String, BTreeSet<String>>,
    /// For each app, the lowest minimum health of the definitions that may be in effect.
    minimums: BTreeMap<String, usize>,
    launched: BTreeMap<String, Task>,
    /// The tasks without any check. They are healthy as soon as they run.
    unchecked: BTreeSet<String>,
    /// The ids that may be launched once more, after a restore.
    reusable: BTreeSet<String>,
    owners: BTreeMap<String, Slot>,
    volume_sizes: BTreeMap<String, Scalar>,
    /// The volumes of the tasks that have run.
    data: BTreeMap<Slot, String>,
    /// Beginnings of the ids of the tasks that a user has killed, and of the volumes that a user
    /// has given up.
    pub killed: Vec<String>,
    pub wiped: Vec<String>,
    /// The instances that a user has replaced, and those of their volumes that have data.
    pub former_instances: Vec<String>,
    former_data: Vec<String>,
}

impl Checker {
    pub fn launches(&self) -> usize {
        self.launched.len() - self.reusable.len()
    }

    pub fn definition(&mut self, id: &str, app: Option<&App>, is_deploying: bool) {
        let has_minimum = |app: &&App| {
            app.mezzo.instances.is_none() && !app.is_sole_writer() && !app.may_complete()
        };
        let minimum = app.filter(has_minimum).map_or(0, |app| {
            let instances = app.autoscale().map_or(app.instances, |settings| settings.min);
            if let Some(count) = app.stop_first_count() {
                return instances.saturating_sub(count) as usize;
            }

            let share =
                (f64::from(instances) * app.upgrade_strategy.minimum_health_capacity).ceil();
            let must_stop_first =
                app.is_resident() || app.writes_mounts_alone() || app.frees_host_port_first();
            (share as usize).min((instances as usize).saturating_sub(must_stop_first.into()))
        });
        let known = self.minimums.entry(id.to_owned()).or_insert(minimum);
        *known = if is_deploying { minimum.min(*known) } else { minimum };

        // Such an app gives up its highest indexes, whatever their health.
        if let Some(app) = app.filter(|app| app.has_volume_per_replica()) {
            let routed = self.published.get(id).into_iter().flatten();
            let surplus = routed.filter(|task| self.launched[*task].index >= app.instances);
            self.killed.extend(surplus.cloned());
        }
    }

    pub fn input(&mut self, input: &Input) {
        match input {
            Input::Subscribed { .. } | Input::Disconnected => {
                self.healthy.clear();
                self.states.clear();
            }
            Input::Update(status) => {
                self.states.insert(status.task_id.value.clone(), status.state());
                // An update from before the first health check can follow a newer answer to
                // RECONCILE.
                let is_unchecked = self.unchecked.contains(&status.task_id.value);
                let healthy = self.healthy.entry(status.task_id.value.clone()).or_default();
                *healthy = status.state() == TaskState::TaskRunning
                    && status.healthy.unwrap_or(*healthy || is_unchecked);
            }
            Input::AgentConditions(event) => {
                for condition in &event.conditions {
                    self.conditions.insert(condition.agent_id.value.clone(), condition.clone());
                    for task in self.launched.values() {
                        if condition.suspicion.is_some()
                            && task.status.agent_id.as_ref() == Some(&condition.agent_id)
                        {
                            self.suspected.insert(task.id.clone());
                        }
                    }
                }
            }
            Input::Inventory(state) => {
                let tasks = state.get_tasks.iter().flat_map(|list| &list.tasks);
                for status in tasks.flat_map(|task| &task.statuses) {
                    self.input(&Input::Update(status.clone()));
                }
            }
            _ => {}
        }
    }

    /// Checks the minimum health. The stop of an instance begins when it is withdrawn from routing.
    pub fn publish(&mut self, app: &str, tasks: BTreeSet<String>) {
        let healthy = tasks.iter().filter(|task| self.is_known_healthy(task)).count();
        for task in self.published.remove(app).unwrap_or_default().difference(&tasks) {
            let minimum = self.minimums[app];
            let is_excused = self.healthy.get(task) == Some(&false)
                || self.must_stop(task)
                || self.is_covered(task, &tasks);
            assert!(
                is_excused || healthy >= minimum,
                "minimum-health: {healthy} of {minimum} without {task}"
            );
        }

        self.served.extend(tasks.iter().cloned());
        self.published.insert(app.to_owned(), tasks);
    }

    fn condition(&self, task: &str) -> Option<&AgentCondition> {
        self.conditions.get(&self.launched.get(task)?.status.agent_id.as_ref()?.value)
    }

    /// Checks that traffic avoids a reported task exactly while its agent is unconfirmed.
    pub fn standing(&self, instance: &Instance) {
        let task = instance.task_id().to_string();
        if instance.is_routed()
            && self.states.get(&task) == Some(&TaskState::TaskRunning)
            && let Some(condition) = self.condition(&task)
        {
            assert_eq!(instance.is_out_of_touch(), condition.unconfirmed_since.is_some(), "{task}");
        }
    }

    fn is_known_healthy(&self, task: &str) -> bool {
        let is_suspect = self.condition(task).is_some_and(|known| known.suspicion.is_some());
        self.healthy.get(task) == Some(&true) && !is_suspect
    }

    /// Returns whether a user has killed the task, or its machine is shutting down.
    fn must_stop(&self, task: &str) -> bool {
        matches(&self.killed, task)
            || self.condition(task).is_some_and(AgentCondition::shutting_down)
    }

    /// Returns whether the app loses nothing with a task, because the task's state is unknown or it
    /// was a spare.
    fn is_covered(&self, id: &str, staying: &BTreeSet<String>) -> bool {
        let Some(task) = self.launched.get(id) else { return false };
        let is_twin = |other: &String| {
            let twin = &self.launched[other];
            (twin.index, &twin.command) == (task.index, &task.command)
                && self.is_known_healthy(other)
        };
        let is_unknown = self.suspected.contains(id) && !self.is_known_healthy(id);
        is_unknown || (!self.suspected.is_empty() && staying.iter().any(is_twin))
    }

    /// Checks the stop of a task whose index stays. A task that has worked and now fails its health
    /// check may recover, so it counts toward the minimum health. `staying` are the app's other
    /// tasks.
    pub fn replace(&mut self, id: &str, staying: &[String]) {
        let is_running = |task: &str| self.states.get(task) == Some(&TaskState::TaskRunning);
        let may_recover = self.served.contains(id) && is_running(id) && !self.healthy[id];
        if !self.replaced.insert(id.to_owned()) || !may_recover || self.must_stop(id) {
            return;
        }

        let task = &self.launched[id];
        let is_twin =
            |other: &String| is_running(other) && self.launched[other].index == task.index;
        let served = staying.iter().filter(|other| self.served.contains(*other)).count();
        let minimum = self.minimums[&task.app];
        assert!(
            served >= minimum || staying.iter().any(is_twin),
            "retries-apply: {served} of {minimum} without {id}"
        );
    }

    /// Lets the index of an instance start empty. The old volume must stay, and stay unused.
    pub fn set_aside(&mut self, instance: String) {
        let data = self.data.extract_if(.., |_, volume| volume.starts_with(&instance));
        self.former_data.extend(data.map(|(_, volume)| volume));
        self.former_instances.push(instance);
    }

    /// Lets an index continue on the copy of a volume. That volume must stay.
    pub fn leave(&mut self, volume: &str) {
        let data = self.data.extract_if(.., |_, known| known == volume);
        self.former_data.extend(data.map(|(_, volume)| volume));
    }

    /// Allows the ids of ended tasks again, because a scheduler cannot know them after a restore.
    /// The tasks stay known, because a silent agent may still have their updates.
    pub fn forget_task_ids(&mut self, cluster: &Cluster) {
        let ended = self.launched.keys().filter(|id| !cluster.tasks.contains_key(*id));
        self.reusable.extend(ended.cloned());
        self.served.retain(|id| cluster.tasks.contains_key(id));
        self.replaced.clear();
    }

    /// Returns the volumes with which tasks of the app were launched.
    pub fn volumes_of(&self, app: &str) -> Vec<String> {
        let of_app = self.owners.iter().filter(|(_, (owner, _))| owner == app);
        of_app.map(|(volume, _)| volume.clone()).collect()
    }

    /// Returns whether a task of the app with this command has received requests.
    pub fn has_worked(&self, app: &str, command: &str) -> bool {
        let mut served = self.served.iter().filter_map(|id| self.launched.get(id));
        served.any(|task| task.app == app && task.command == command)
    }

    pub fn call(&mut self, call: &Call, cluster: &Cluster) {
        if let Some(kill) = &call.kill {
            let task = &kill.task_id.value;
            assert!(
                !self.published.values().any(|tasks| tasks.contains(task)),
                "withdraw-before-kill: {task}"
            );
        }

        if let Some(id) = call.acknowledge.as_ref().map(|call| &call.task_id.value)
            && self.published.values().any(|tasks| tasks.contains(id))
            && let task = &self.launched[id]
            && let Some(volume) = task.volume()
        {
            self.data.insert((task.app.clone(), task.index), volume.to_owned());
        }

        let accepted = call.accept.iter().flat_map(|accept| &accept.operations);
        let committed = call.commit.iter().flat_map(|commit| &commit.agents);
        for operation in accepted.chain(committed.flat_map(|agent| &agent.operations)) {
            self.data.retain(|_, volume| !matches(&self.wiped, volume));
            self.former_data.retain(|volume| !matches(&self.wiped, volume));
            let created = operation.create.iter().flat_map(|create| &create.volumes);
            for volume in
                created.chain(operation.destroy.iter().flat_map(|destroy| &destroy.volumes))
            {
                let id = &volume.disk.as_ref().unwrap().persistence.as_ref().unwrap().id;
                assert!(
                    !self.data.values().chain(&self.former_data).any(|volume| volume == id),
                    "no-data-lost: {id} is replaced"
                );
            }

            for info in operation.launch.iter().flat_map(|launch| &launch.task_infos) {
                let id = &info.task_id.value;
                self.unchecked.remove(id);
                let readiness =
                    info.lifecycle.as_ref().and_then(|own| own.readiness_check.as_ref());
                if info.health_check.is_none() && info.check.is_none() && readiness.is_none() {
                    self.unchecked.insert(id.clone());
                }
                self.launch(Task::new(info, 0), cluster);
            }
        }
    }

    fn launch(&mut self, task: Task, cluster: &Cluster) {
        if let Some(volume) = task.volume() {
            let slot = (task.app.clone(), task.index);
            let is_mounted = cluster.live_tasks().any(|other| other.volume() == Some(volume));
            let owner = self.owners.entry(volume.to_owned()).or_insert(slot.clone());
            assert!(*owner == slot && !is_mounted, "one-owner: {volume}");
            assert!(!matches(&self.former_instances, volume), "replaced-for-good: {volume}");

            let size = task.resources.persistent_volumes().disk_mb();
            let earlier = self.volume_sizes.insert(volume.to_owned(), size);
            assert!(earlier <= Some(size), "no-data-lost: {volume} shrinks");
            assert!(
                self.data.get(&slot).is_none_or(|data| data == volume),
                "no-data-lost: {slot:?} starts empty"
            );
        }

        let is_reusable = self.reusable.remove(&task.id);
        let earlier = self.launched.insert(task.id.clone(), task);
        assert!(earlier.is_none() || is_reusable, "launch-once: {earlier:?}");
    }
}

fn matches(prefixes: &[String], id: &str) -> bool {
    prefixes.iter().any(|prefix| id.starts_with(prefix))
}
