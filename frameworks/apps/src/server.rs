//! Starts one copy of the scheduler: [`Server`].

use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use mezzo_access::SchedulerKind;
use mezzo_router_daemon::Daemon;
use mezzo_scheduler_shell::{self as shell, PortChoice, Replica};
use mezzo_telemetry::Heartbeat;
use tokio::sync::oneshot;

use crate::declared_images::DeclaredImages;
use crate::leader::Apps;
use crate::listings::Listings;
use crate::master_hosts::MasterHosts;
use crate::metrics::Instruments;
use crate::routers::Routers;
use crate::{Flags, MarathonError, embedded_router};

/// The settings and handles that last as long as the process.
pub(crate) struct Node {
    pub(crate) replica: Arc<Replica>,
    /// The flags, with the router's bound ports.
    pub(crate) flags: Flags,
    pub(crate) metrics: Instruments,
    pub(crate) master_hosts: MasterHosts,
    pub(crate) listings: Listings,
    pub(crate) declared_images: DeclaredImages,
    pub(crate) routers: Routers,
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
    router: Option<Daemon>,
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

        let metrics = Instruments::new();
        let router = if flags.no_router {
            None
        } else {
            let registry = &metrics.registry;
            Some(embedded_router::bind(&mut flags, choice, shell.replica(), registry).await?)
        };

        let master_hosts = MasterHosts::new(&flags.shell.master);
        let node = Node {
            routers: Routers::default(),
            replica: Arc::clone(shell.replica()),
            flags,
            master_hosts,
            listings: Listings::default(),
            declared_images: DeclaredImages::default(),
            metrics,
        };
        Ok(Server { node: Arc::new(node), shell, router })
    }

    /// Returns the address on which the API listens.
    pub fn address(&self) -> SocketAddr {
        self.node.replica.socket_address()
    }

    /// Returns the URL of the API for clients.
    pub fn url(&self) -> String {
        self.node.replica.url()
    }

    /// Returns the flags, with the ports that the router has bound.
    pub fn flags(&self) -> &Flags {
        &self.node.flags
    }

    /// Runs the router beside [`shell::Server::run`].
    ///
    /// # Errors
    /// See [`shell::Server::run`] and [`Daemon::run`].
    pub fn run(
        self,
        heartbeat: Heartbeat,
        ready: Box<dyn FnOnce(SocketAddr) + Send>,
        shutdown: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, Result<(), MarathonError>> {
        let Server { node, shell, router } = self;
        let apps = Apps { node: Arc::clone(&node), new_hosts: Default::default() };
        let scheduling = shell.run(apps, node, heartbeat, ready, shutdown);

        // The boxes make rustc compile this daemon once, in its own crate
        // (docs/develop/decisions.md).
        Box::pin(async move {
            let Some(router) = router else { return Ok(scheduling.await?) };

            let (stop, stopped) = oneshot::channel::<()>();
            // In a task of its own, the router follows and reports during long rounds of the
            // scheduler.
            let mut routing =
                tokio::spawn(router.run(async { stopped.await.unwrap_or(()) }, || {}));

            let routed = tokio::select! {
                routed = &mut routing => routed,
                scheduled = scheduling => {
                    scheduled?;
                    drop(stop);
                    routing.await
                }
            };
            Ok(routed.map_err(MarathonError::RouterCrashed)??)
        })
    }
}
