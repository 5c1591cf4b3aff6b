//! Starts one copy of the scheduler: [`Server`].

use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use mezzo_access::SchedulerKind;
use mezzo_scheduler_shell::{self as shell, PortChoice, Replica, ShellError};
use mezzo_telemetry::{Heartbeat, Metrics};

use crate::leader::Services;

/// Settings of the service scheduler. All copies must have the same settings, apart from their
/// addresses.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "service_scheduler_flags")]
pub struct Flags {
    /// Port of the API; 0 picks a free port.
    #[arg(long, default_value_t = SchedulerKind::SERVICES.default_port, help_heading = "Network")]
    pub port: u16,

    /// User of all servers and hooks. Do not change it while services exist.
    #[arg(long, value_name = "USER", default_value = "nobody", help_heading = "Services")]
    pub mesos_user: String,

    #[command(flatten)]
    pub shell: shell::Flags,
}

/// The settings and handles that last as long as the process.
pub(crate) struct Daemon {
    pub(crate) replica: Arc<Replica>,
    pub(crate) user: String,
    pub(crate) metrics: Metrics,
}

/// A copy of the scheduler that has bound its port.
pub struct Server {
    daemon: Arc<Daemon>,
    shell: shell::Server,
}

impl Server {
    /// See [`shell::Server::bind`].
    pub async fn bind(flags: Flags) -> Result<Server, ShellError> {
        let kind = SchedulerKind::SERVICES;
        let shell =
            shell::Server::bind(kind, kind.name, flags.shell, flags.port, PortChoice::Exact)
                .await?;
        let daemon = Daemon {
            replica: Arc::clone(shell.replica()),
            user: flags.mesos_user,
            metrics: Metrics::new(),
        };
        Ok(Server { daemon: Arc::new(daemon), shell })
    }

    /// Returns the address on which the API listens.
    pub fn address(&self) -> SocketAddr {
        self.daemon.replica.socket_address()
    }

    /// See [`shell::Server::run`].
    pub fn run(
        self,
        heartbeat: Heartbeat,
        ready: Box<dyn FnOnce(SocketAddr) + Send>,
        shutdown: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, Result<(), ShellError>> {
        let services = Services(Arc::clone(&self.daemon));
        // The boxes make rustc compile this daemon once, in its own crate
        // (docs/develop/decisions.md).
        Box::pin(self.shell.run(services, self.daemon, heartbeat, ready, shutdown))
    }
}
