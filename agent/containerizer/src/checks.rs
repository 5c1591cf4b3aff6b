//! Runs checks and health checks inside the containers of tasks.
//!
//! | probe | how |
//! |---|---|
//! | command | the launcher starts it in the container's namespaces and control groups, as the task's user, with the task's environment and the check's own, in the sandbox; its output goes to the file `.check-output` |
//! | TCP | a socket of the task's network namespace connects to the loopback interface, or to the task's address if the bridge publishes the port |
//! | HTTP(S) | a GET request is sent over such a socket; certificates are not verified; by default, redirects are followed as long as they lead back to the task |
//!
//! TCP and HTTP checks run inside the agent and start no process. A check that times out is
//! abandoned, and its command is killed with all descendants. The module `checks` of
//! `mezzo-agent-core` schedules checks and acts on the results.
//!
//! - [`Checks`] runs checks; [`Target`] is the container to check;
//! - `process`: the first process of a container;
//! - `enter`: starts a command in a container;
//! - `context`: restores the user and environment for a check command if the launcher does not have
//!   them;
//! - `command`, `network`, `http`, `tls`: the probes;
//! - `exhaustion`: ignores failures while a resource that all tasks share is used up.
//!
//! A command check ignores the check's `user` and `uris`. Its leftover processes are killed;
//! without `CONFIG_PROC_CHILDREN` in the kernel, only its process group. A probe that cannot start
//! within 5 s, because the task has stopped it, fails.
//!
//! Unlike in Mesos, a redirect to another host is not followed, and counts as healthy. A TCP check
//! connects to `::1` if its `protocol` is IPv6.
//!
//! # Known risks
//! - The work of the agent and the launcher for a task's checks and archives is outside the task's
//!   CPU limit.
//! - A task can keep its check commands running past their timeout, with SIGSTOP to `mezzo-check`.
//!   They count towards its limits, and end with it.
//! - A task that has replaced `mezzo-check` can forge its own checks, and block the command checks
//!   of its framework and top-level role until the agent restarts.
//! - Broken tasks keep running while `exhaustion` ignores their failures. The metric
//!   `slave/checks_unavailable` counts such probes.
//! - A task can hold all ephemeral ports, and free some just before the agent looks. The agent then
//!   kills another task for a failed command check, or an executor for not subscribing.

mod command;
mod context;
mod enter;
mod exhaustion;
mod http;
mod network;
mod process;
mod report_socket;
mod tls;

#[cfg(test)]
mod tests;

use std::fs::OpenOptions;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mezzo_agent_container::{CheckOutcome, Probe, Tenant};
use mezzo_agent_launcher::LauncherClient;
use mezzo_types::{ContainerId, FrameworkId};
use tokio::sync::Semaphore;

pub use self::enter::EnterError;
pub(crate) use self::enter::{EnterRequest, Session};
pub(crate) use self::exhaustion::{excuse_failure, record_baseline};
pub(crate) use self::report_socket::ReportSocket;
use crate::Process;
use crate::cgroups::ContainerCgroup;
use crate::framework_permits::FrameworkPermits;
use crate::networks::published_addresses;
use crate::shared::Shared;

/// Maximum number of check commands that one top-level role of a framework may run at the same
/// time. Each command needs a process in the task's cgroups and a socket in the agent. Further
/// commands wait, and the wait does not count towards their timeout. A principal may use twice each
/// limit of a role.
const COMMANDS_PER_ROLE: usize = 512;
/// Maximum number of commands being started concurrently. Each start opens a dozen cgroup files.
const STARTS_AT_ONCE: usize = 8;
/// Maximum number of commands that one such role may be starting concurrently. Without this limit,
/// the checks of other roles would queue behind hundreds of starts.
const STARTS_PER_ROLE: usize = 2;
/// Maximum number of TCP and HTTP checks that one such role may run at the same time. Each check
/// uses one file descriptor of the agent.
const CONNECTIONS_PER_ROLE: usize = 1024;

/// State shared by all checks.
#[derive(Debug)]
pub(crate) struct Checks {
    /// Limits the number of concurrent check commands. The limit is per framework, so that one
    /// framework's checks that never finish cannot block the checks of other frameworks. The total
    /// is bounded too, because a container runs only one check of each kind at a time.
    commands: FrameworkPermits,
    starts: Semaphore,
    framework_starts: FrameworkPermits,
    connections: FrameworkPermits,
    /// `/dev/null`, open for reading and writing.
    null: OwnedFd,
}

/// A running container to check.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) container: ContainerId,
    pub(crate) framework: FrameworkId,
    pub(crate) tenant: Tenant,
    /// Pid and start time, in ticks, of the container's first process.
    pub(crate) process: (i32, u64),
    pub(crate) cgroup: Option<ContainerCgroup>,
    /// Path of the sandbox on the host.
    pub(crate) sandbox: PathBuf,
    pub(crate) has_image: bool,
    /// The addresses on the bridge to which the container's TCP port mappings lead.
    pub(crate) published: Vec<SocketAddr>,
    /// Path of the file with the user and the restrictions that the container was launched with.
    pub(crate) context_file: PathBuf,
}

impl Target {
    pub(crate) fn new(
        shared: &Shared,
        id: &ContainerId,
        framework: FrameworkId,
        process: Process,
        sandbox: PathBuf,
    ) -> Target {
        let container = shared.containers.get(id);
        let container = container.as_deref();
        Target {
            container: id.clone(),
            framework,
            tenant: container.map(|container| container.tenant.clone()).unwrap_or_default(),
            process: (process.pid, process.start_time_ticks),
            cgroup: container.map(|container| container.cgroup.clone()),
            sandbox,
            has_image: container.is_some_and(|container| container.has_image()),
            published: shared.networks.attachment(id).map(published_addresses).unwrap_or_default(),
            context_file: shared.context_path(id),
        }
    }
}

impl Checks {
    pub(crate) fn new() -> io::Result<Checks> {
        let null = OpenOptions::new().read(true).write(true).open("/dev/null")?;
        Ok(Checks {
            commands: FrameworkPermits::new(COMMANDS_PER_ROLE),
            starts: Semaphore::new(STARTS_AT_ONCE),
            framework_starts: FrameworkPermits::new(STARTS_PER_ROLE),
            connections: FrameworkPermits::new(CONNECTIONS_PER_ROLE),
            null: null.into(),
        })
    }

    /// Runs one check, for at most `timeout`. The closure `launcher` returns the client of the
    /// launcher process, which starts check commands; the closure may block. Dropping the future
    /// cancels the check.
    pub(crate) async fn run_probe(
        self: &Arc<Self>,
        target: Target,
        probe: Probe,
        timeout: Option<Duration>,
        launcher: impl FnOnce() -> Option<Arc<LauncherClient>> + Send + 'static,
    ) -> CheckOutcome {
        let limiter = match &probe {
            Probe::Command(_) => &self.commands,
            Probe::Http { .. } | Probe::Tcp { .. } => &self.connections,
        };
        let permits = limiter.acquire(&target.framework, &target.tenant).await;

        match probe {
            Probe::Command(command) => {
                command::run_probe(Arc::clone(self), target, command, timeout, permits, launcher)
                    .await
            }
            Probe::Tcp { ipv6, port } => {
                let connect = network::connect(&target, ipv6, port);
                with_timeout(timeout, async {
                    match connect.await {
                        Ok(_) => CheckOutcome::Connected(true),
                        Err(network::ConnectFailure::Unavailable(reason)) => {
                            CheckOutcome::Unavailable(reason)
                        }
                        Err(network::ConnectFailure::Refused(_)) => CheckOutcome::Connected(false),
                        Err(network::ConnectFailure::OnlyLoopback) => network::only_loopback(port),
                    }
                })
                .await
            }
            Probe::Http { https, ipv6, port, path, follows_redirects } => {
                let probe = http::run_probe(&target, https, ipv6, port, path, follows_redirects);
                with_timeout(timeout, probe).await
            }
        }
    }
}

async fn with_timeout(
    timeout: Option<Duration>,
    probe: impl Future<Output = CheckOutcome>,
) -> CheckOutcome {
    let Some(timeout) = timeout else { return probe.await };
    match tokio::time::timeout(timeout, probe).await {
        Ok(outcome) => outcome,
        Err(_) => timed_out(timeout),
    }
}

fn timed_out(timeout: Duration) -> CheckOutcome {
    CheckOutcome::Failed(format!("timed out after {} s (timeout_seconds)", timeout.as_secs_f64()))
}
