//! A builder for command tasks.

use std::time::Duration;

use mezzo_types::IoLimits;

use crate::check::{Check, HealthCheck, ports_of};
use crate::image::{Image, Volume};
use crate::network::{NetworkSettings, Port, container_port};
use crate::secret::Secret;
use crate::v1;

/// The resources that a task requests: CPUs, memory, disk, TCP/UDP ports and GPUs.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Demand {
    /// Number of CPUs, for example `0.5`; rounded to three decimals.
    pub cpus: f64,
    /// Megabytes of memory.
    pub mem_mb: f64,
    /// Megabytes of disk.
    pub disk_mb: f64,
    /// Number of ports, without the [fixed ports](Task::fixed_ports).
    pub ports: usize,
    /// Number of GPUs.
    pub gpus: u32,
}

/// A command task to be placed with [`crate::OfferCapacity::fit`].
#[derive(Debug, Clone, PartialEq)]
pub struct Task {
    id: String,
    name: String,
    demand: Demand,
    is_revocable: bool,
    cpu_limit: Option<f64>,
    mem_limit_mb: Option<f64>,
    io_limits: IoLimits,
    command: v1::CommandInfo,
    kill_grace: Option<Duration>,
    labels: Vec<v1::Label>,
    health_check: Option<HealthCheck>,
    check: Option<Check>,
    image: Option<Image>,
    terminal: Option<v1::TtyInfo>,
    open_stdin: bool,
    has_termination_message: bool,
    network: NetworkSettings,
    /// Volumes to mount. Each file added with `secret_file` is a volume too.
    volumes: Vec<v1::Volume>,
    /// Specific resources, such as reservations and persistent volumes, that the task needs in
    /// addition to its `Demand`.
    resources: Vec<v1::Resource>,
}

impl Task {
    /// Creates a task. Set its command with [`shell`](Self::shell) or [`argv`](Self::argv).
    ///
    /// `id` must be unique within the framework and at most 255 bytes long. It must not be `.` or
    /// `..`, or contain `/`, `\` or control characters.
    pub fn command(id: impl Into<String>, name: impl Into<String>) -> Self {
        Task {
            id: id.into(),
            name: name.into(),
            demand: Demand::default(),
            is_revocable: false,
            cpu_limit: None,
            mem_limit_mb: None,
            io_limits: IoLimits::default(),
            command: v1::CommandInfo::default(),
            kill_grace: None,
            labels: Vec::new(),
            health_check: None,
            check: None,
            image: None,
            terminal: None,
            open_stdin: false,
            has_termination_message: false,
            network: NetworkSettings::default(),
            volumes: Vec::new(),
            resources: Vec::new(),
        }
    }

    /// Returns the task's id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the task's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the resources that the task requests.
    pub fn demand(&self) -> Demand {
        Demand { ports: self.demand.ports + self.network.unnamed_ports(), ..self.demand }
    }

    /// Returns the particular host ports that the task needs in addition to its [`Demand`], in
    /// ascending order.
    pub fn fixed_ports(&self) -> impl Iterator<Item = u16> + use<> {
        self.network.fixed_ports().into_iter()
    }

    /// Number of CPUs, for example `0.5`; rounded to three decimals.
    pub fn cpus(mut self, cpus: f64) -> Self {
        self.demand.cpus = cpus;
        self
    }

    /// Sets the maximum number of CPUs that the task may use when they are idle. Infinity means no
    /// limit. By default a task may use only the CPUs that it requests.
    pub fn cpu_limit(mut self, cpus: f64) -> Self {
        self.cpu_limit = Some(cpus);
        self
    }

    /// Megabytes of memory.
    pub fn mem(mut self, mem_mb: f64) -> Self {
        self.demand.mem_mb = mem_mb;
        self
    }

    /// Sets the maximum megabytes of memory that the task may use, which must be at least its
    /// request. Infinity means no limit. By default the request is the limit.
    pub fn mem_limit(mut self, mem_mb: f64) -> Self {
        self.mem_limit_mb = Some(mem_mb);
        self
    }

    /// Borrows the task's CPUs and memory from the resources that an agent lends. The agent may
    /// [evict](crate::was_evicted) the task at any time. The framework needs the capability
    /// `REVOCABLE_RESOURCES`.
    pub fn revocable(mut self) -> Self {
        self.is_revocable = true;
        self
    }

    /// Returns whether the task borrows its CPUs and memory.
    pub fn is_revocable(&self) -> bool {
        self.is_revocable
    }

    /// Limits the task's block I/O. The master refuses less than 1 MiB or 10 operations per second.
    pub fn io_limits(mut self, limits: IoLimits) -> Self {
        self.io_limits = limits;
        self
    }

    /// Megabytes of disk: the limit for the sandbox and the image's writable layer together. The
    /// default, 0, sets no limit.
    pub fn disk(mut self, disk_mb: f64) -> Self {
        self.demand.disk_mb = disk_mb;
        self
    }

    /// Number of ports. The task finds the allocated ports in `PORT0`, `PORT1`, ….
    pub fn ports(mut self, count: usize) -> Self {
        self.demand.ports = count;
        self
    }

    /// Number of GPUs for the task's exclusive use. Agents with GPUs are offered only to frameworks
    /// with the capability `GPU_RESOURCES`.
    pub fn gpus(mut self, count: u32) -> Self {
        self.demand.gpus = count;
        self
    }

    /// Runs `sh -c line`.
    pub fn shell(mut self, line: impl Into<String>) -> Self {
        self.command.shell = Some(true);
        self.command.value = Some(line.into());
        self.command.arguments.clear();
        self
    }

    /// Returns the program that was set with [`argv`](Self::argv), or `None` for a shell command.
    pub fn program(&self) -> Option<&str> {
        self.command.arguments.first().map(String::as_str)
    }

    /// Runs a program without a shell. The first item is the program, looked up in `PATH` unless
    /// it has a slash, and also the `argv[0]` that it sees. In an [`image`](Self::image) with an
    /// entrypoint, all items are arguments of the entrypoint.
    pub fn argv<A: Into<String>>(mut self, argv: impl IntoIterator<Item = A>) -> Self {
        self.command.shell = Some(false);
        self.command.arguments = argv.into_iter().map(Into::into).collect();
        self.command.value = self.command.arguments.first().cloned();
        self
    }

    /// Runs the task in a container image. Without [`shell`](Self::shell) or [`argv`](Self::argv),
    /// the task runs the image's own command.
    pub fn image(mut self, image: Image) -> Self {
        self.image = Some(image);
        self
    }

    /// Runs the task in a terminal. A [session](crate::Agent::session) can attach to it. All output
    /// goes to `stdout`.
    pub fn terminal(mut self, size: v1::tty_info::WindowSize) -> Self {
        self.terminal = Some(v1::TtyInfo { window_size: Some(size) });
        self
    }

    /// Keeps standard input open until a [session](crate::Agent::session) attaches and closes it.
    pub fn open_stdin(mut self) -> Self {
        self.open_stdin = true;
        self
    }

    /// Sets the network: `host` (the default), `none`, `bridge`, `cluster`, or the name of a CNI
    /// network.
    pub fn network(mut self, name: impl Into<String>) -> Self {
        self.network.name = Some(name.into());
        self
    }

    /// Adds a role whose tasks may connect. Other roles then cannot, including the task's own role.
    /// Without [`network`](Self::network), the task joins `cluster`; the master refuses other
    /// networks.
    pub fn allow_from(mut self, role: impl Into<String>) -> Self {
        self.network.allow_from.get_or_insert_default().roles.push(role.into());
        self
    }

    /// Like [`allow_from`](Self::allow_from), but lets all clients connect, whatever the cluster's
    /// default is.
    pub fn allow_from_all(mut self) -> Self {
        self.network.allow_from.get_or_insert_default().all = Some(true);
        self
    }

    /// Adds a domain in which the task looks up short names, such as `shop.mezzo.internal`. Without
    /// [`network`](Self::network), the task joins `cluster`.
    pub fn search_domain(mut self, domain: impl Into<String>) -> Self {
        self.network.search_domains.push(domain.into());
        self
    }

    /// Maps a host port to a port of the task, and requests that host port. Without
    /// [`network`](Self::network), the task joins the bridge.
    pub fn publish(mut self, port: Port) -> Self {
        self.network.ports.push(port);
        self
    }

    /// Limits the traffic to the task. The master refuses a limit on the host's network.
    pub fn ingress_limit(mut self, bits_per_second: u64) -> Self {
        self.network.bandwidth.get_or_insert_default().ingress_bits_per_second =
            Some(bits_per_second);
        self
    }

    /// Limits the traffic from the task. The master refuses a limit on the host's network.
    pub fn egress_limit(mut self, bits_per_second: u64) -> Self {
        self.network.bandwidth.get_or_insert_default().egress_bits_per_second =
            Some(bits_per_second);
        self
    }

    /// Returns the drivers of the [external](Volume::external) volumes.
    pub(crate) fn volume_drivers(&self) -> impl Iterator<Item = &String> {
        let sources = self.volumes.iter().flat_map(|volume| &volume.source);
        let drivers = sources.filter_map(|source| source.docker_volume.as_ref()?.driver.as_ref());
        drivers.filter(|driver| *driver != "local")
    }

    /// Mounts a volume.
    pub fn volume(mut self, volume: Volume) -> Self {
        self.volumes.push(volume.message());
        self
    }

    /// Requests a specific scalar resource in addition to the task's `Demand`: a
    /// [reserved](crate::resource::reserved) resource or a [persistent
    /// volume](crate::resource::volume). The task fits only offers that contain that resource.
    pub fn resource(mut self, resource: v1::Resource) -> Self {
        self.resources.push(resource);
        self
    }

    pub(crate) fn specific_resources(&self) -> &[v1::Resource] {
        &self.resources
    }

    /// Adds an environment variable.
    pub fn env(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        let environment = self.command.environment.get_or_insert_default();
        environment.variables.push(v1::environment::Variable {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        });
        self
    }

    /// Adds an environment variable whose value is a secret.
    pub fn secret(mut self, name: impl Into<String>, secret: Secret) -> Self {
        let environment = self.command.environment.get_or_insert_default();
        environment.variables.push(v1::environment::Variable {
            name: name.into(),
            r#type: Some(v1::environment::variable::Type::Secret as i32),
            value: None,
            secret: Some(secret.message()),
        });
        self
    }

    /// Provides a secret as an in-memory file that only the task can read. `path` is relative to
    /// the sandbox. In an image, it may be absolute.
    pub fn secret_file(self, path: impl Into<String>, secret: Secret) -> Self {
        self.volume(Volume::file(secret, path))
    }

    /// Sets the operating-system user. The default is the framework's user.
    pub fn user(mut self, user: impl Into<String>) -> Self {
        self.command.user = Some(user.into());
        self
    }

    /// Adds a file to fetch into the sandbox before the task starts: a path on the agent or an
    /// HTTP(S) URL. Archives are unpacked.
    pub fn uri(self, value: impl Into<String>) -> Self {
        self.fetch(v1::command_info::Uri { value: value.into(), ..Default::default() })
    }

    /// Like [`uri`](Self::uri), but with all fetcher options.
    pub fn fetch(mut self, uri: v1::command_info::Uri) -> Self {
        self.command.uris.push(uri);
        self
    }

    /// Time between SIGTERM and SIGKILL when the task is killed. The agent's default is 3 s.
    pub fn kill_grace(mut self, grace: Duration) -> Self {
        self.kill_grace = Some(grace);
        self
    }

    /// Lets the task return a result: its terminal status has in `data` the first 16 KiB of the
    /// file `.termination-log` in its sandbox. A Mezzo extension.
    pub fn termination_message(mut self) -> Self {
        self.has_termination_message = true;
        self
    }

    /// Sets a health check. The agent kills the task if the check fails repeatedly.
    pub fn health_check(mut self, check: HealthCheck) -> Self {
        self.health_check = Some(check);
        self
    }

    /// Sets a check whose result the agent reports without acting on it.
    pub fn check(mut self, check: Check) -> Self {
        self.check = Some(check);
        self
    }

    /// Adds a label.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.push(v1::Label { key: key.into(), value: Some(value.into()) });
        self
    }

    /// Builds the `TaskInfo` that runs this task on the given agent with exactly `resources`. To
    /// take the resources from an offer instead, use [`crate::OfferCapacity::fit`].
    pub fn on(&self, agent_id: v1::AgentId, resources: Vec<v1::Resource>) -> v1::TaskInfo {
        let host_ports = ports_of(&resources);
        let mappings = self.network.mappings(&host_ports);
        // Checks run in the task's network namespace.
        let ports = Vec::from_iter(host_ports.iter().map(|&port| container_port(&mappings, port)));

        let mut container = self.container_message();
        if self.network != NetworkSettings::default() {
            let r#type = v1::container_info::Type::Mesos as i32;
            let plain = v1::ContainerInfo { r#type, ..Default::default() };
            self.network.apply(mappings, container.get_or_insert(plain));
        }

        v1::TaskInfo {
            name: self.name.clone(),
            task_id: v1::TaskId { value: self.id.clone() },
            agent_id,
            resources,
            command: Some(self.command_message()),
            container,
            kill_policy: self.kill_grace.map(kill_policy),
            labels: (!self.labels.is_empty()).then(|| v1::Labels { labels: self.labels.clone() }),
            health_check: self.health_check.as_ref().map(|check| check.message(&ports)),
            check: self.check.as_ref().map(|check| check.message(&ports)),
            lifecycle: self.has_termination_message.then(|| {
                let termination_message = Some(true);
                Box::new(v1::task_info::Lifecycle { termination_message, ..Default::default() })
            }),
            limits: [("cpus", self.cpu_limit), ("mem", self.mem_limit_mb)]
                .into_iter()
                .filter_map(|(name, limit)| {
                    Some((name.to_owned(), v1::value::Scalar { value: limit? }))
                })
                .collect(),
            ..Default::default()
        }
    }

    fn command_message(&self) -> v1::CommandInfo {
        let mut command = self.command.clone();
        // `Task::argv` stores the program both in `value` and in `arguments[0]`. For a task with an
        // image, the agent passes both fields to the entrypoint. Clear `value`, so that the program
        // does not appear twice.
        if self.image.is_some() && command.shell != Some(true) {
            command.shell = Some(false);
            command.value = None;
        }
        command
    }

    fn container_message(&self) -> Option<v1::ContainerInfo> {
        let io_limits = (!self.io_limits.is_unlimited()).then(|| self.io_limits.into());
        let has_input = self.terminal.is_some() || self.open_stdin;
        let kind = match &self.image {
            Some(_) => v1::container_info::Type::Docker,
            None if self.volumes.is_empty() && io_limits.is_none() && !has_input => return None,
            None => v1::container_info::Type::Mesos,
        };

        Some(v1::ContainerInfo {
            r#type: kind as i32,
            docker: self.image.as_ref().map(Image::message),
            volumes: self.volumes.clone(),
            tty_info: self.terminal,
            open_stdin: self.open_stdin.then_some(true),
            linux_info: io_limits
                .is_some()
                .then(|| v1::LinuxInfo { io_limits, ..Default::default() }),
            ..Default::default()
        })
    }
}

/// Returns a kill policy with this grace period, capped at `i64::MAX` nanoseconds.
pub(crate) fn kill_policy(grace: Duration) -> v1::KillPolicy {
    let nanoseconds = i64::try_from(grace.as_nanos()).unwrap_or(i64::MAX);
    v1::KillPolicy { grace_period: Some(v1::DurationInfo { nanoseconds }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task_info(task: &Task) -> v1::TaskInfo {
        task.on(v1::AgentId { value: "a".to_owned() }, Vec::new())
    }

    #[test]
    fn shell_command() {
        let task = Task::command("id", "name").shell("echo $A").env("A", "1").user("nobody");
        let info = task_info(&task);
        assert_eq!((info.task_id.value.as_str(), info.name.as_str()), ("id", "name"));
        assert_eq!(info.agent_id.value, "a");
        let command = info.command.expect("command");
        assert_eq!(command.shell, Some(true));
        assert_eq!(command.value.as_deref(), Some("echo $A"));
        assert_eq!(command.user.as_deref(), Some("nobody"));
        let variables = command.environment.expect("environment").variables;
        assert_eq!((variables[0].name.as_str(), variables[0].value.as_deref()), ("A", Some("1")));
        assert!(info.kill_policy.is_none() && info.labels.is_none());
    }

    #[test]
    fn program_with_arguments_replaces_a_shell_line() {
        let task = Task::command("id", "name").shell("x").argv(["sleep", "1"]);
        let command = task_info(&task).command.expect("command");
        assert_eq!(command.shell, Some(false));
        assert_eq!(command.value.as_deref(), Some("sleep"));
        assert_eq!(command.arguments, ["sleep", "1"]);
    }

    #[test]
    fn kill_grace_is_in_nanoseconds_and_does_not_wrap() {
        let task = Task::command("id", "name").kill_grace(Duration::from_secs(2));
        let grace = task_info(&task).kill_policy.and_then(|policy| policy.grace_period);
        assert_eq!(grace.map(|g| g.nanoseconds), Some(2_000_000_000));
        let grace = kill_policy(Duration::MAX).grace_period;
        assert_eq!(grace.map(|g| g.nanoseconds), Some(i64::MAX));
    }
}
