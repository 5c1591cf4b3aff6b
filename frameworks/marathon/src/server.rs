//! Starts one copy of the scheduler: [`Server`].

use std::net::SocketAddr;
use std::sync::Arc;

use mezzo_access::SchedulerKind;
use mezzo_router::{Limits, Router};
use mezzo_scheduler_shell::{self as shell, PortChoice, Replica, ShellError, listen};
use mezzo_telemetry::Heartbeat;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::leader::Apps;
use crate::master_hosts::MasterHosts;
use crate::metrics::Instruments;
use crate::routes::Routes;
use crate::{Flags, MarathonError};

/// The settings and handles that last as long as the process.
pub(crate) struct Node {
    pub(crate) replica: Arc<Replica>,
    /// The flags, with the router's bound port.
    pub(crate) flags: Flags,
    pub(crate) metrics: Instruments,
    pub(crate) master_hosts: MasterHosts,
    pub(crate) router: Router,
}

impl Node {
    pub(crate) fn router_port(&self) -> Option<u16> {
        (!self.flags.no_router).then_some(self.flags.router_port)
    }
}

/// A copy of the scheduler that has bound its ports.
pub struct Server {
    node: Arc<Node>,
    shell: shell::Server,
    router_listener: Option<TcpListener>,
}

impl Server {
    /// Validates the flags, reads their files and binds the ports.
    ///
    /// # Errors
    /// The flags are unsafe or inconsistent, a file is invalid, or a port cannot be bound.
    pub async fn bind(mut flags: Flags, choice: PortChoice) -> Result<Server, MarathonError> {
        let min = flags.local_port_min;
        let max = flags.local_port_max;
        if !(1..=max).contains(&min) {
            return Err(MarathonError::ServicePorts { min, max });
        }
        let kind = SchedulerKind::APPS;
        let name = &flags.framework_name;
        let shell =
            shell::Server::bind(kind, name, flags.shell.clone(), flags.port, choice).await?;
        let router_ip = flags.router_ip.unwrap_or(flags.shell.ip);
        let router_listener = match flags.no_router {
            true => None,
            false => {
                Some(listen(router_ip, &mut flags.router_port, choice, "--router-port").await?)
            }
        };
        let master_hosts = MasterHosts::new(&flags.shell.master);
        // At this age two renewals are missing, but the lease has not expired yet.
        let table_age = Some(flags.shell.lease_timeout * 3 / 5);
        let router = Router::new(Limits { table_age, ..Limits::default() });
        let node = Node {
            router: router.clone(),
            replica: Arc::clone(shell.replica()),
            flags,
            master_hosts,
            metrics: Instruments::new(router),
        };
        Ok(Server { node: Arc::new(node), shell, router_listener })
    }

    /// Returns the address on which the API listens.
    pub fn address(&self) -> SocketAddr {
        self.node.replica.socket_address()
    }

    /// Returns the URL of the API for clients.
    pub fn url(&self) -> String {
        self.node.replica.url()
    }

    /// Returns the router's port, or `None` with `--no-router`.
    pub fn router_port(&self) -> Option<u16> {
        self.node.router_port()
    }

    /// Runs the router beside [`shell::Server::run`].
    pub async fn run(
        self,
        heartbeat: Heartbeat,
        ready: impl FnOnce(SocketAddr),
        shutdown: impl Future<Output = ()>,
    ) -> Result<(), ShellError> {
        let Server { node, shell, router_listener } = self;
        let router = node.router.clone();
        let apps = Apps {
            node: Arc::clone(&node),
            routes: Routes::new(router.clone()),
            new_hosts: Default::default(),
        };
        // Dropping the set closes the router's port.
        let mut routing = JoinSet::new();
        let ready = |address| {
            // Until the routes are known, connections wait in the backlog instead of getting 404.
            if let Some(listener) = router_listener {
                routing.spawn(async move { router.serve(listener).await });
            }
            ready(address);
        };
        shell.run(apps, node, heartbeat, ready, shutdown).await
    }
}
