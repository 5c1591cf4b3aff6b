//! An instance of an app: a sequence of tasks with the same index and volumes.

mod pod;
mod task;

use std::sync::Arc;

use mezzo_apps_model::{
    App, InstanceId, PathId, PodResources, Timestamp, UnreachableStrategy, VolumeAccess,
};
use mezzo_apps_volumes::{FormerInstance, InstanceDisks, InstanceVolumes, VolumeCreation};
use mezzo_instances::has_ended;
use mezzo_proto::v1::task_status::Source;
use mezzo_proto::v1::{TaskState, TaskStatus};
use mezzo_toolkit::{AgentProfile, Condition, Demand, OwnedVolume, Suspicion};
use mezzo_types::TaskId;
use serde::{Deserialize, Serialize};

pub use pod::ContainerTask;
pub use task::{Health, Task};
pub(crate) use task::{condition_of, message_of, state_name};

use crate::RestoreError;
use crate::rooms::without_room;

/// Number of failed health checks in a row that take a working instance out of routing.
const FAILED_PROBES_MAX: u32 = 2;

/// An instance of an app or job.
#[derive(Clone, Debug)]
pub struct Instance {
    pub id: InstanceId,
    /// Number that the instance shares only with its replacement or its spare.
    pub index: u32,
    /// Number of the job's run.
    pub run: Option<u64>,
    /// The release with which the task was launched or to which it was resized, and the app's
    /// current settings.
    pub app: Arc<App>,
    pub agent: Arc<AgentProfile>,
    /// Persistence ids, in the order of the definition.
    pub volumes: Vec<String>,
    /// The volumes among the resources of the task. A volume is larger than its definition after
    /// a rollback.
    pub(crate) disks: Vec<OwnedVolume>,
    pub goal: Goal,
    pub task: Task,
    /// Among an app's instances with volumes, a higher number stops later and resumes earlier. A
    /// new instance has 0.
    pub(crate) precedence: u64,
    /// True if the previous task has crashed with a version that is known to work. Not stored.
    pub(crate) follows_failure: bool,
    /// True if the task was found running, so that its configuration is unknown, and `app` is only
    /// a guess.
    pub is_foreign: bool,
    /// The resources with which a foreign task was found, without its volumes.
    pub(crate) found_size: Option<PodResources>,
    /// True if the instance's reservation may hold more than its task uses.
    pub(crate) has_surplus: bool,
    /// Configuration version of a larger definition for which the reservation is known to suffice.
    pub(crate) has_room_for: Option<Timestamp>,
    /// False until the master has reported the task in the current subscription.
    pub(crate) confirmed: bool,
    /// True if the instance must leave its agent.
    pub(crate) evacuating: bool,
    /// The start of the agent's silence, while the master calls the agent unconfirmed. It is
    /// stored, so that a new leader returns no traffic to the instance.
    pub(crate) out_of_touch_since: Option<Timestamp>,
    /// Set while the agent is suspect.
    pub(crate) suspicion: Option<Suspicion>,
    /// True if the present suspicion has outlasted the [delay](App::delays_spares) of spares.
    pub(crate) is_past_spare_delay: bool,
    pub(crate) is_spare: bool,
    /// The agent that has room for the slot, from a stop that precedes its replacement until a
    /// replacement is available.
    pub(crate) place: Option<Arc<AgentProfile>>,
}

/// The future of an instance after the end of its task. Only their records decide the fate of its
/// volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Goal {
    /// The instance gets a new task, unless another instance has taken over its index.
    Running,
    /// The instance keeps its volumes until the app is scaled up.
    Stopped,
    /// The instance is forgotten. Its volumes wait for an app with the same id.
    Kept,
    /// The instance is forgotten, and its volumes are destroyed.
    Decommissioned,
    /// The instance is forgotten. Its volumes are kept, even if its app is removed meanwhile, but
    /// an instance gets them again only on a user's request.
    Replaced,
}

impl Goal {
    /// Returns Marathon's name of the goal.
    pub fn name(self) -> &'static str {
        match self {
            Goal::Running => "Running",
            Goal::Stopped | Goal::Kept | Goal::Replaced => "Stopped",
            Goal::Decommissioned => "Decommissioned",
        }
    }
}

/// Returns what the state of a task shows about its volumes.
pub(crate) fn creation_after(state: TaskState) -> VolumeCreation {
    match state {
        TaskState::TaskRunning | TaskState::TaskFinished => VolumeCreation::Used,
        TaskState::TaskStarting | TaskState::TaskFailed | TaskState::TaskKilled => {
            VolumeCreation::Created
        }
        _ => VolumeCreation::Requested,
    }
}

/// The state of an instance, from the least to the most useful.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// The task has ended.
    Idle,
    /// The task has been unreachable long enough to be replaced.
    Inactive,
    /// The task finishes its requests, or is being killed.
    Stopping,
    Unreachable,
    /// The agent is suspect, so the task's state is unknown.
    Suspect,
    /// The task does not run yet.
    Staging,
    /// The task does not pass its checks, or its agent is killing it.
    NotReady,
    /// The task receives requests.
    Ready,
    /// The task has been ready for `minHealthyTime`.
    Available,
}

impl Instance {
    /// Returns an instance of `app` that waits for an offer with the volumes of a former instance.
    pub(crate) fn returning_to(volumes: &InstanceVolumes, app: &Arc<App>) -> Instance {
        let own = InstanceDisks {
            instance: volumes.instance(),
            index: volumes.index(),
            role: &app.role,
            agent: volumes.first().agent(),
            disks: &volumes.disks(),
        };
        Instance::stopped(own, volumes.former(), app)
    }

    /// Returns an instance of `app` whose last task has ended.
    pub(crate) fn stopped(own: InstanceDisks, former: FormerInstance, app: &Arc<App>) -> Instance {
        let id = own.instance.clone();
        Instance {
            volumes: own.disks.iter().map(|disk| disk.persistence_id(&id.to_string())).collect(),
            id,
            index: own.index,
            run: None,
            app: app.clone(),
            agent: Arc::new(own.agent.clone()),
            disks: own.disks.to_vec(),
            goal: Goal::Running,
            task: Task {
                incarnation: former.incarnation,
                state: TaskState::TaskKilled,
                stopping: true,
                ..Task::default()
            },
            precedence: former.precedence,
            is_foreign: false,
            found_size: None,
            has_surplus: false,
            has_room_for: None,
            follows_failure: false,
            confirmed: true,
            evacuating: false,
            out_of_touch_since: None,
            suspicion: None,
            is_past_spare_delay: false,
            is_spare: false,
            place: None,
        }
    }

    /// Returns the id of the latest task. In a pod, that is the task that best explains the
    /// instance's state.
    pub fn task_id(&self) -> TaskId {
        self.id.task_id(self.task.main_container().map(|main| &*main.name), self.task.incarnation)
    }

    /// Returns the id of a container's task.
    pub fn container_id(&self, container: &ContainerTask) -> TaskId {
        self.id.task_id(Some(&container.name), self.task.incarnation)
    }

    /// Returns the name of the image that a status shows as started, with its digest if the image
    /// comes from a registry.
    pub(crate) fn reported_image<'a>(
        &self,
        status: &'a TaskStatus,
    ) -> Option<(&str, Option<&'a str>)> {
        let is_about = |task: TaskId| task == *status.task_id.value;
        if !matches!(status.state(), TaskState::TaskRunning | TaskState::TaskFinished) {
            return None;
        }

        let mut containers = self.task.containers.iter().zip(&self.app.containers);
        let name = match containers.find(|(task, _)| is_about(self.container_id(task))) {
            Some((_, container)) => &container.image.as_ref()?.id,
            None if is_about(self.task_id()) => self.app.image()?,
            None => return None,
        };
        let image = status.container_status.as_ref().and_then(|status| status.image.as_ref());
        Some((name, image.and_then(mezzo_types::registry_digest)))
    }

    /// Returns whether a service's task starts with another digest than its release has.
    pub(crate) fn has_other_image(&self, status: &TaskStatus) -> bool {
        if self.app.image_digests.is_empty() || self.task.started_at.is_some() || self.run.is_some()
        {
            return false;
        }
        let Some((name, Some(digest))) = self.reported_image(status) else { return false };
        self.app.digest(name).is_some_and(|pinned| pinned != digest)
    }

    /// Returns the tasks that determine the instance's state: the latest task, or the live tasks of
    /// a pod.
    pub(crate) fn task_ids(&self) -> Vec<TaskId> {
        let live = Vec::from_iter(self.task.live_containers().map(|live| self.container_id(live)));
        if live.is_empty() { vec![self.task_id()] } else { live }
    }

    /// Returns the position of the pod's container that `status` is about.
    fn container_index(&self, status: &TaskStatus) -> Option<usize> {
        let is_meant = |container| self.container_id(container) == *status.task_id.value;
        self.task.containers.iter().position(is_meant)
    }

    /// Returns the TASK_STARTING that the agent has left out before `status`, because the scheduler
    /// has the capability `COMPACT_UPDATES`.
    pub(crate) fn omitted_starting(&self, status: &TaskStatus) -> Option<TaskStatus> {
        let task = match self.container_index(status) {
            Some(index) => &self.task.containers[index].task,
            None => &self.task,
        };
        let is_start = status.state() == TaskState::TaskRunning
            && status.source() == Source::Executor
            && task.started_at.is_none();

        // A custom executor decides by itself which updates it sends.
        let is_omitted = is_start
            && task.state != TaskState::TaskStarting
            && self.app.custom_executor().is_none();
        is_omitted.then(|| TaskStatus { state: TaskState::TaskStarting as i32, ..status.clone() })
    }

    /// Applies a status of one of the [`task_ids`](Self::task_ids).
    pub(crate) fn apply(&mut self, status: &TaskStatus, time: Timestamp) {
        let was_routed = self.is_routed();
        match self.container_index(status) {
            Some(index) => self.task.apply_to_container(index, status, time),
            None => self.task.apply(status, time),
        }

        let has_failed_briefly = self.task.state == TaskState::TaskRunning
            && (1..FAILED_PROBES_MAX).contains(&self.task.health.consecutive_failures);
        self.task.was_routed = was_routed && (self.is_unreachable() || has_failed_briefly);
    }

    /// Applies the master's view of the agent. A new master has no suspicion yet, and an
    /// unreachable agent has no condition any more. The instance therefore stays suspect and out of
    /// touch until the master has reported a reachable task.
    pub(crate) fn set_condition(&mut self, condition: &Condition) {
        let is_reported = self.confirmed && !self.is_unreachable();
        if let Some(since_ns) = condition.unconfirmed_since_unix_ns {
            self.out_of_touch_since.get_or_insert(Timestamp::from_unix_ms(since_ns / 1_000_000));
        } else if is_reported {
            self.out_of_touch_since = None;
        }

        match (&mut self.suspicion, condition.suspicion) {
            (Some(known), Some(reported)) => known.spares_allowed = reported.spares_allowed,
            (Some(_), None) if !is_reported => {}
            _ => {
                self.suspicion = condition.suspicion;
                self.is_past_spare_delay = false;
            }
        }
    }

    /// Returns whether the instance is known to pass its checks, and is not stopping.
    pub fn is_ready(&self) -> bool {
        self.phase() >= Phase::Ready
    }

    /// Returns whether the instance should receive requests: it is ready, or was ready before a
    /// single failed probe or when its agent fell silent. Routers may reach a machine that the
    /// masters cannot reach.
    pub fn is_routed(&self) -> bool {
        match self.reported_phase() {
            Phase::Inactive | Phase::Unreachable | Phase::NotReady => self.task.was_routed,
            phase => phase >= Phase::Ready,
        }
    }

    /// Returns whether the names of the app's instances list the task. The ranks of a gang need
    /// their names before they start, because their commands wait for those names.
    pub(crate) fn has_peer_name(&self) -> bool {
        self.task.started_at.is_some() || self.app.gang().is_some()
    }

    /// Returns whether the instance should receive requests while no instance of its app
    /// [is routed](Self::is_routed). The routers hold the requests for an app that wakes up.
    pub(crate) fn is_last_resort(&self) -> bool {
        self.app.has_compose_lifecycle()
            && !self.app.may_sleep()
            && self.task.state == TaskState::TaskRunning
            && !self.task.stopping
    }

    /// Returns the agent whose room is kept for the next task of the instance's slot.
    pub(crate) fn kept_place(&self) -> Option<&Arc<AgentProfile>> {
        // An unreachable task may never end, and must not block the room of a healthy agent.
        let is_ending = self.task.stopping && self.task.state != TaskState::TaskUnreachable;
        let is_needed = self.goal == Goal::Running && (is_ending || self.is_idle());
        if is_needed { self.place.as_ref() } else { None }
    }

    /// Returns the resources of the instance's task.
    pub(crate) fn demand(&self) -> Demand {
        match self.found_size {
            Some(PodResources { cpus, mem, disk, gpus }) => {
                App { cpus, mem, disk, gpus, role: self.app.role.clone(), ..App::default() }
                    .demand()
            }
            None => self.app.demand(),
        }
    }

    /// Passes the volumes to the project, which has them under `index`.
    pub(crate) fn give_up_volumes(&mut self, index: u32) {
        self.index = index;
        self.volumes.clear();
        self.has_surplus = false;
        if self.goal != Goal::Running {
            self.goal = Goal::Decommissioned;
        }
    }

    /// Returns whether the task still holds volumes that have passed to its project.
    pub fn holds_project_volumes(&self) -> bool {
        !self.is_resident() && !self.disks.is_empty() && !self.is_idle()
    }

    /// Returns whether the instance has used volumes that belong to its index. A task of Mezzo 0.2
    /// has only the volumes that it was launched with.
    pub(crate) fn has_data_of_index(&self) -> bool {
        self.app.has_volume_per_replica() && !(self.task.lacks_mounts && self.disks.is_empty())
    }

    /// Returns whether the instance has a task whose CPUs and memory return to its project's room.
    pub(crate) fn has_task_in_room(&self) -> bool {
        (self.app.has_mounts() && !self.is_idle()) || self.holds_project_volumes()
    }

    /// Returns the resources that the end of the task frees for any launch.
    pub(crate) fn demand_outside_room(&self) -> Demand {
        if self.has_task_in_room() { without_room(self.demand()) } else { self.demand() }
    }

    /// Returns the part of `demand` that the instance's task does not have outside a room.
    pub(crate) fn lacks(&self, demand: &Demand) -> Demand {
        demand.beyond(&self.demand_outside_room(), &self.task.ports, &self.disks)
    }

    /// Returns whether the instance should get requests only if no other instance can take them.
    pub fn is_out_of_touch(&self) -> bool {
        self.out_of_touch_since.is_some()
    }

    /// Returns whether users see the instance as `unknown`.
    pub(crate) fn is_unknown(&self) -> bool {
        self.shown_phase() == Phase::Suspect
    }

    /// Returns whether users see the instance as `ready`.
    pub fn is_shown_ready(&self) -> bool {
        self.shown_phase() >= Phase::Ready
    }

    /// Returns whether the agent is suspect or unreachable.
    pub fn is_suspect(&self) -> bool {
        self.suspicion.is_some() || self.is_unreachable()
    }

    /// Returns whether the instance stands in for another instance, whose agent is or was suspect.
    pub fn is_spare(&self) -> bool {
        self.is_spare
    }

    /// Returns the time of a silent agent's last answer or, if that is unknown, the time when it
    /// became unreachable.
    pub(crate) fn silent_since(&self) -> Option<Timestamp> {
        match self.suspicion {
            Some(known) => Some(Timestamp::from_unix_ms(known.silent_since_unix_ns / 1_000_000)),
            None => self.out_of_touch_since.or(self.task.unreachable_since),
        }
    }

    pub(crate) fn is_unreachable(&self) -> bool {
        self.task.state == TaskState::TaskUnreachable
    }

    /// Returns whether the instance is unreachable, and may be replaced although its task could
    /// still run.
    pub(crate) fn may_be_given_up(&self) -> bool {
        // No other agent has the volumes, unless a user has replaced them.
        if self.has_task_in_room() {
            return self.is_unreachable() && self.goal == Goal::Replaced;
        }

        let always_waits = self.app.unreachable_strategy == UnreachableStrategy::Disabled;
        self.is_unreachable()
            && !self.app.never_runs_twice()
            && self.app.plugin_volumes().iter().all(|volume| match volume.access {
                VolumeAccess::Reader => true,
                VolumeAccess::SharedWriter => !always_waits,
                VolumeAccess::SoleWriter => false,
            })
    }

    /// Returns whether the instance is unreachable, and no `expungeAfterSeconds` decides when it is
    /// given up.
    pub(crate) fn is_retained(&self) -> bool {
        self.phase() == Phase::Inactive
            && self.app.unreachable_strategy == UnreachableStrategy::default()
    }

    /// Returns whether the instance must stop, but its agent is suspect and cannot receive the
    /// kill.
    pub(crate) fn awaits_kill(&self) -> bool {
        self.is_suspect() && self.phase() == Phase::Stopping
    }

    /// Returns whether a deployment may end while the instance awaits its kill. The user of a
    /// singleton relies on its end.
    pub(crate) fn may_stop_later(&self) -> bool {
        self.awaits_kill() && !self.is_resident() && !self.app.is_singleton()
    }

    /// Returns the key of the instance's slot.
    pub(crate) fn slot(&self) -> (Option<u64>, u32) {
        (self.run, self.index)
    }

    /// Returns Marathon's name of the instance's state, such as `Running`.
    pub fn condition(&self) -> &'static str {
        if self.task.inactive { "UnreachableInactive" } else { condition_of(self.task.state) }
    }

    pub(crate) fn phase(&self) -> Phase {
        let reported = self.reported_phase();
        if self.suspicion.is_some() { reported.min(Phase::Suspect) } else { reported }
    }

    /// Returns the phase for users, who learn of a silence as soon as traffic avoids the instance.
    /// The scheduler waits for a suspicion, so that the restart of an agent changes no decision.
    pub(crate) fn shown_phase(&self) -> Phase {
        if self.is_out_of_touch() { self.phase().min(Phase::Suspect) } else { self.phase() }
    }

    /// Returns the phase according to the last status.
    fn reported_phase(&self) -> Phase {
        let task = &self.task;
        let is_unchecked =
            self.app.health_checks.is_empty() && task.checked_containers().next().is_none();
        let is_healthy = is_unchecked || task.health.healthy == Some(true);
        let needs_readiness =
            !self.app.readiness_checks.is_empty() || self.app.awaited_port().is_some();
        let passes_checks = if self.is_foreign {
            task.health.healthy != Some(false)
        } else {
            is_healthy && (!needs_readiness || task.ready)
        };

        match task.state {
            state if has_ended(state) => Phase::Idle,
            _ if task.stopping => Phase::Stopping,
            TaskState::TaskUnreachable if task.inactive => Phase::Inactive,
            TaskState::TaskUnreachable => Phase::Unreachable,
            TaskState::TaskStaging | TaskState::TaskStarting => Phase::Staging,
            TaskState::TaskRunning if passes_checks && task.available => Phase::Available,
            TaskState::TaskRunning if passes_checks => Phase::Ready,
            _ => Phase::NotReady,
        }
    }

    /// Returns whether the task has worked, and now fails its health check or is unreachable. The
    /// agent's retries and the app's `unreachableStrategy` decide when such a task is lost.
    pub(crate) fn may_recover(&self) -> bool {
        let task = &self.task;
        match self.phase() {
            Phase::Unreachable => task.started_at.is_some(),
            Phase::NotReady => {
                task.state == TaskState::TaskRunning
                    && task.health.healthy == Some(false)
                    && (task.health.first_success.is_some() || self.is_foreign)
            }
            _ => false,
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        has_ended(self.task.state)
    }

    pub(crate) fn has_completed(&self) -> bool {
        self.task.has_completed
    }

    pub(crate) fn is_resident(&self) -> bool {
        !self.volumes.is_empty()
    }

    /// Describes the persistent volumes for their records.
    pub(crate) fn own_disks(&self) -> InstanceDisks<'_> {
        let disks = if self.is_resident() { &self.disks[..] } else { &[] };
        let Instance { id, index, app, agent, .. } = self;
        InstanceDisks { instance: id, index: *index, role: &app.role, agent, disks }
    }

    /// Returns whether the master has reported a task that has not ended.
    pub(crate) fn has_confirmed_task(&self) -> bool {
        self.confirmed && !self.is_idle()
    }

    /// Returns whether the instance has persistent volumes that no user has given up.
    pub(crate) fn claims_volumes(&self) -> bool {
        self.is_resident() && self.goal <= Goal::Kept
    }

    pub(crate) fn record(&self) -> InstanceRecord {
        InstanceRecord {
            id: self.id.clone(),
            index: self.index,
            run: self.run,
            version: self.app.version,
            agent: AgentProfile::clone(&self.agent),
            volumes: self.volumes.clone(),
            disks: self.disks.clone(),
            goal: self.goal,
            task: self.task.clone(),
            precedence: self.precedence,
            has_surplus: self.has_surplus,
            is_foreign: self.is_foreign,
            found_size: self.found_size,
            is_spare: self.is_spare,
            place: self.place.as_deref().cloned(),
            out_of_touch_since: self.out_of_touch_since,
        }
    }
}

/// The stored form of an [`Instance`].
#[derive(Serialize, Deserialize)]
pub(crate) struct InstanceRecord {
    id: InstanceId,
    index: u32,
    run: Option<u64>,
    version: Timestamp,
    agent: AgentProfile,
    volumes: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    disks: Vec<OwnedVolume>,
    goal: Goal,
    task: Task,
    #[serde(default)]
    precedence: u64,
    #[serde(default)]
    has_surplus: bool,
    #[serde(default)]
    is_foreign: bool,
    found_size: Option<PodResources>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_spare: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    out_of_touch_since: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    place: Option<AgentProfile>,
}

impl InstanceRecord {
    /// `definition` finds a version of an app.
    pub fn restore(
        self,
        definition: impl FnOnce(&PathId, Timestamp) -> Result<Arc<App>, RestoreError>,
    ) -> Result<Instance, RestoreError> {
        let app = definition(&self.id.app, self.version)?;
        let mut disks = self.disks;
        // A record that names no disks has the volumes of its definition.
        if disks.is_empty() {
            disks.extend(app.persistent_volumes().map(|(name, volume)| OwnedVolume {
                name: name.clone(),
                size_mb: volume.size as f64,
                root: None,
            }));
        }

        Ok(Instance {
            app,
            disks,
            has_surplus: self.has_surplus,
            has_room_for: None,
            is_foreign: self.is_foreign,
            found_size: self.found_size,
            id: self.id,
            index: self.index,
            run: self.run,
            agent: Arc::new(self.agent),
            volumes: self.volumes,
            goal: self.goal,
            task: self.task,
            precedence: self.precedence,
            follows_failure: false,
            confirmed: false,
            evacuating: false,
            suspicion: None,
            is_past_spare_delay: false,
            place: self.place.map(Arc::new),
            is_spare: self.is_spare,
            out_of_touch_since: self.out_of_touch_since,
        })
    }
}
