//! A launched task.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_proto::v1::{self, TaskState, TaskStatus};
use mezzo_types::Resources;

/// A task that has not ended.
#[derive(Clone, Debug)]
pub struct Task {
    pub id: String,
    /// The app and the index of an app's instance. Other tasks have the defaults.
    pub app: String,
    pub index: u32,
    /// The last argument, or else the shell command. Tests choose the task's behaviour by it.
    pub command: String,
    /// The image of a container of the type `MESOS`.
    pub image: Option<v1::Image>,
    pub env: BTreeMap<String, String>,
    /// The references of the variables with secrets.
    pub secrets: Vec<String>,
    /// The position of the task's agent.
    pub agent: usize,
    /// The id of the executor, for a task of a pod.
    pub pod: Option<String>,
    pub resources: Resources,
    pub views: Vec<View>,
    /// The time after which the agent ends the task.
    pub time_limit: Option<Duration>,
    pub discovery: Option<v1::DiscoveryInfo>,
    pub networks: Vec<v1::NetworkInfo>,
    /// The answer to RECONCILE, and the basis of the next update.
    pub status: TaskStatus,
    /// The time at which a test with a clock lets the task move on.
    pub next_step_ms: Option<u64>,
}

impl Task {
    /// Returns a task in `TASK_STAGING`.
    pub fn new(info: &v1::TaskInfo, agent: usize) -> Task {
        let command = info.command.as_ref().unwrap();
        let variables = &command.environment.as_ref().unwrap().variables;
        let env = BTreeMap::from_iter(
            variables.iter().map(|variable| (variable.name.clone(), value_of(variable))),
        );
        let secrets =
            variables.iter().filter_map(|variable| variable.secret.as_ref()?.reference.as_ref());
        let volumes = info.container.iter().flat_map(|container| &container.volumes);

        Task {
            id: info.task_id.value.clone(),
            app: env.get("MARATHON_APP_ID").cloned().unwrap_or_default(),
            index: env.get("MEZZO_INSTANCE_INDEX").map_or(0, |index| index.parse().unwrap()),
            command: command.arguments.last().map_or(command.value(), String::as_str).to_owned(),
            image: info.container.as_ref().and_then(|container| container.mesos.clone()?.image),
            env,
            secrets: secrets.map(|reference| reference.name.clone()).collect(),
            agent,
            pod: None,
            resources: Resources::from_proto(&info.resources).unwrap(),
            views: volumes.filter_map(View::of).collect(),
            time_limit: info.max_completion_time.map(duration),
            discovery: info.discovery.clone(),
            networks: info.container.iter().flat_map(|it| it.network_infos.clone()).collect(),
            status: status(
                &info.task_id.value,
                Some(info.agent_id.clone()),
                TaskState::TaskStaging,
            ),
            next_step_ms: None,
        }
    }

    /// Returns the id of the task's first persistent volume.
    pub fn volume(&self) -> Option<&str> {
        self.resources.iter().find_map(|resource| resource.persistence_id())
    }

    /// Returns whether the task has a view of the volume with this persistence id.
    pub fn has_view(&self, volume: &str) -> bool {
        self.views.iter().any(|view| view.volume == volume)
    }

    /// Returns whether the task holds that volume, or has a writable view of it.
    pub fn writes_to(&self, volume: &str) -> bool {
        self.volume() == Some(volume)
            || self.views.iter().any(|view| view.is_writable && view.volume == volume)
    }
}

/// A persistent volume that a task mounts without holding it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The persistence id.
    pub volume: String,
    /// The path in the container.
    pub path: String,
    pub is_writable: bool,
    /// True if the view shows the volume's whole directory.
    pub is_whole: bool,
    /// Maximum time for which the volume's writers are frozen.
    pub pause: Option<Duration>,
}

impl View {
    fn of(volume: &v1::Volume) -> Option<View> {
        let view = volume.source.as_ref()?.view.as_ref()?;
        Some(View {
            volume: view.persistence_id.clone(),
            path: volume.container_path.clone(),
            is_writable: volume.mode() == v1::volume::Mode::Rw,
            is_whole: view.whole(),
            pause: view.pause.map(duration),
        })
    }
}

fn duration(time: v1::DurationInfo) -> Duration {
    Duration::from_nanos(time.nanoseconds as u64)
}

fn value_of(variable: &v1::environment::Variable) -> String {
    match variable.secret.as_ref().and_then(|secret| secret.value.as_ref()) {
        Some(value) => String::from_utf8_lossy(&value.data).into_owned(),
        None => variable.value().to_owned(),
    }
}

pub(crate) fn status(task: &str, agent_id: Option<v1::AgentId>, state: TaskState) -> TaskStatus {
    TaskStatus {
        task_id: v1::TaskId { value: task.to_owned() },
        agent_id,
        state: state as i32,
        message: Some("simulated".to_owned()),
        ..TaskStatus::default()
    }
}
