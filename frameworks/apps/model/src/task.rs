//! The translation of an app into the task of one instance.

mod checks;
mod container;
mod environment;
mod files;
mod pod;
mod size;
mod views;

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_proto::v1;

pub(crate) use self::container::{image, mounted_image};
use crate::demand::scalar;
use crate::{App, GangLaunch, Labels, Port};

/// Key of the label with which the task of a job names its run.
pub const RUN_LABEL: &str = "mezzo.run";
/// Key of the label with which a task names its instance's index, if its id has another index.
pub const INDEX_LABEL: &str = "mezzo.index";

/// Default grace period of an app with a `preStop` command, as in Kubernetes. The agent's default
/// is only 3 seconds.
const PRE_STOP_GRACE_SECONDS: u32 = 30;

/// The scheduler's decisions about one task.
#[derive(Clone, Debug, Default)]
pub struct Launch {
    pub task_id: String,
    pub agent_id: String,
    /// Host name of the agent.
    pub host: String,
    /// The resources that satisfy [`App::demand`], including volumes.
    pub resources: Vec<v1::Resource>,
    /// The ports that satisfy [`App::demand`], in its order.
    pub host_ports: Vec<u16>,
    /// Number of the instance, from 0. A replacement has the same number.
    pub index: u32,
    /// Number of the run, if the app is a job.
    pub run: Option<u64>,
    /// The attempt, if the app is a gang. `index` is then the rank.
    pub gang: Option<GangLaunch>,
    /// The variables of that run, which take precedence over the app's variables.
    pub variables: BTreeMap<String, String>,
    /// `enforceRole` of the app's top-level group.
    pub enforce_role: bool,
    /// The domain of short names on the cluster network.
    pub search_domain: Option<String>,
    /// The [names](App::release_name) of the running releases that the task must reach, although it
    /// shares no segment with them. At most [`PEERINGS_MAX`](crate::PEERINGS_MAX).
    pub peerings: Vec<String>,
    /// The persistence id of each volume of [`App::mounts`], by the volume's name.
    pub volumes: BTreeMap<String, String>,
    /// The [seeds](App::seeds) of the volumes that no task has used, by the volume's name.
    pub seeds: BTreeMap<String, Vec<v1::volume::source::view::Seed>>,
    /// True if the agent must be able to tell what changes in the task's volumes.
    pub watches_volumes: bool,
}

impl Launch {
    /// Returns a launch with which a definition can be checked before its volumes exist.
    fn placeholder(app: &App) -> Launch {
        let mounts = app.mounts().iter().enumerate();
        let volumes = mounts.map(|(position, mount)| (mount.name.clone(), position.to_string()));
        Launch { volumes: volumes.collect(), ..Launch::default() }
    }
}

impl App {
    /// Returns the task to launch. A pod needs [`task_group`](Self::task_group) instead.
    pub fn task_info(&self, launch: &Launch) -> v1::TaskInfo {
        let ports = self.assigned_ports(&launch.host_ports);
        let grace = match self.task_kill_grace_period_seconds {
            None if self.mezzo.pre_stop_command().is_some() => Some(PRE_STOP_GRACE_SECONDS),
            seconds => seconds,
        };
        let grace = grace.map(|seconds| duration(Duration::from_secs(seconds.into())));
        let timeout = self.mezzo.job.as_ref().and_then(|job| job.timeout);

        let mut task = v1::TaskInfo {
            name: self.id.discovery_name(),
            task_id: v1::TaskId { value: launch.task_id.clone() },
            agent_id: v1::AgentId { value: launch.agent_id.clone() },
            resources: launch.resources.clone(),
            limits: self
                .limits()
                .map(|(name, value)| (name.to_owned(), v1::value::Scalar { value }))
                .collect(),
            command: Some(command(self, environment::build(self, launch, &ports))),
            container: container::build(self, launch, &ports),
            kill_policy: grace.map(|grace| v1::KillPolicy { grace_period: Some(grace) }),
            max_completion_time: timeout.map(|timeout| duration(timeout.0)),
            labels: labels(&self.labels),
            discovery: Some(discovery(self, &ports)),
            ..v1::TaskInfo::default()
        };

        let run = launch.run.map(|run| (RUN_LABEL, run.to_string()));
        let index = crate::InstanceId::parse(&launch.task_id)
            .filter(|id| id.first_index() != Some(launch.index))
            .map(|_| (INDEX_LABEL, launch.index.to_string()));
        for (key, value) in run.into_iter().chain(index) {
            let label = v1::Label { key: key.to_owned(), value: Some(value) };
            task.labels.get_or_insert_default().labels.push(label);
        }
        files::add(self, &mut task.container);
        checks::add(self, &ports, &mut task);
        if launch.watches_volumes {
            task.lifecycle.get_or_insert_default().watch_volumes = Some(true);
        }
        if let Some(path) = self.custom_executor() {
            task.executor = Some(executor(self, path, &mut task));
        }
        task
    }
}

fn command(app: &App, environment: v1::Environment) -> v1::CommandInfo {
    // With an image, `args` follow the image's entrypoint.
    let program = if app.image().is_some() { None } else { app.args.first() };
    let uris = app.fetch.iter().map(|artifact| v1::command_info::Uri {
        value: artifact.uri.clone(),
        executable: Some(artifact.executable),
        extract: Some(artifact.extract),
        cache: Some(artifact.cache),
        output_file: artifact.dest_path.clone(),
    });
    v1::CommandInfo {
        uris: uris.collect(),
        shared_uris: Vec::new(),
        environment: Some(environment),
        shell: Some(app.cmd.is_some()),
        value: app.cmd.as_ref().or(program).cloned(),
        arguments: app.args.clone(),
        user: app.user.clone(),
    }
}

/// Moves the command, the container and the executor's share of the resources out of `task`.
fn executor(app: &App, path: &str, task: &mut v1::TaskInfo) -> v1::ExecutorInfo {
    let path = quote(path);
    let arguments = app.cmd.clone().unwrap_or_else(|| shell_words(&app.args));
    let command = v1::CommandInfo {
        shell: Some(true),
        value: Some(format!("[ -x {path} ] || chmod +x {path}; exec {path} {arguments}")),
        arguments: Vec::new(),
        ..task.command.take().unwrap_or_default()
    };

    let share = app.executor_demand();
    let amounts = [("cpus", share.cpus), ("mem", share.mem), ("disk", share.disk)];
    v1::ExecutorInfo {
        executor_id: v1::ExecutorId { value: format!("marathon-{}", task.task_id.value) },
        command: Some(command),
        container: task.container.take(),
        resources: amounts
            .map(|(name, amount)| split_off(&mut task.resources, name, amount))
            .concat(),
        ..v1::ExecutorInfo::default()
    }
}

/// Returns a command line that a shell splits into `words`.
pub(crate) fn shell_words(words: &[String]) -> String {
    Vec::from_iter(words.iter().map(|word| quote(word))).join(" ")
}

fn quote(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Takes an amount out of `resources`. It may be spread over several reservations.
fn split_off(resources: &mut Vec<v1::Resource>, name: &str, amount: f64) -> Vec<v1::Resource> {
    let mut missing = scalar(amount);
    let mut taken = Vec::new();
    resources.retain_mut(|resource| {
        if resource.name != name || resource.disk.is_some() || missing.is_zero() {
            return true;
        }

        let available = scalar(resource.scalar.unwrap_or_default().value);
        let part = available.min(missing);
        missing = missing.saturating_sub(part);

        resource.scalar = Some(v1::value::Scalar { value: part.to_f64() });
        taken.push(resource.clone());
        resource.scalar =
            Some(v1::value::Scalar { value: available.saturating_sub(part).to_f64() });
        part < available
    });
    taken
}

fn discovery(app: &App, ports: &[Port<'_>]) -> v1::DiscoveryInfo {
    let entries = ports.iter().flat_map(|port| {
        let mut port_labels = port.labels.clone();
        if !app.uses_host_network() {
            let scope = if port.host_port.is_some() { "host" } else { "container" };
            port_labels.insert("network-scope".to_owned(), scope.to_owned());
        }

        port.protocol.names().iter().map(move |&protocol| v1::Port {
            number: port.host_port.unwrap_or(port.container_port).into(),
            name: port.name.map(str::to_owned),
            protocol: Some(protocol.to_owned()),
            labels: labels(&port_labels),
            visibility: None,
        })
    });

    v1::DiscoveryInfo {
        visibility: v1::discovery_info::Visibility::Framework as i32,
        name: Some(app.id.discovery_name()),
        ports: Some(v1::Ports { ports: entries.collect() }),
        ..v1::DiscoveryInfo::default()
    }
}

fn labels(labels: &Labels) -> Option<v1::Labels> {
    let entries = labels
        .iter()
        .map(|(key, value)| v1::Label { key: key.clone(), value: Some(value.clone()) });
    (!labels.is_empty()).then(|| v1::Labels { labels: entries.collect() })
}

/// Returns a reference that the master or the agent resolves, so the scheduler never sees the
/// secret's value.
fn secret(app: &App, name: &str) -> Option<v1::Secret> {
    let reference = app.task_reference(&app.secrets.get(name)?.source);
    Some(v1::Secret {
        r#type: Some(v1::secret::Type::Reference as i32),
        reference: Some(reference),
        value: None,
    })
}

fn duration(duration: Duration) -> v1::DurationInfo {
    v1::DurationInfo { nanoseconds: duration.as_nanos().try_into().unwrap_or(i64::MAX) }
}
