//! Sets up the HTTP server on the agent's port.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use mezzo_access::{Acceptor, Caller};
use mezzo_agent_images::KeptImages;
use mezzo_enrollment::with_users;
use mezzo_http_server::{
    Audience, Budget, ConnectionLimiter, Limits, MEMORY_BYTES, Share, connection_limit_for,
    raise_open_files,
};
use mezzo_plugins::monitored_acls;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::ephemeral_range::EphemeralRange;
use super::recovered_agent::RecoveredAgent;
use super::{AgentError, PreparedAgent};
use crate::api::{self, Context, Files, OpenFiles, VolumeApi};
use crate::event_loop::executors::ExecutorHandle;
use crate::event_loop::port_load::PortLoad;
use crate::event_loop::volume_queue::VolumeQueue;
use crate::flags::Flags;
use crate::meter::Meter;
use crate::metrics;

/// The agent's HTTP server before it serves.
pub(super) struct ApiServer {
    context: Context,
    limiter: ConnectionLimiter,
}

impl ApiServer {
    /// Creates the services that the API's handlers use, and registers their metrics.
    pub(super) fn new(
        flags: &Flags,
        agent: &RecoveredAgent,
        volumes: &VolumeQueue,
        executors: ExecutorHandle,
        master_hostname: watch::Receiver<String>,
    ) -> Result<Self, AgentError> {
        let RecoveredAgent { prepared, containers, nested, view, metrics, .. } = agent;
        let PreparedAgent { clock, access, work_dir, .. } = prepared;

        let open_files = OpenFiles::new(raise_open_files());
        let files = Files::new(view.clone(), work_dir, containers.sandboxes().locks(), open_files);
        let files = files.map_err(AgentError::Inotify)?.with_nested(Arc::clone(nested));
        let container_api = api::ContainerApi {
            nested: Arc::clone(nested),
            files: files.clone(),
            allow_standalone: flags.images.allow_standalone_containers,
            scope: None,
        };

        let (limits, limiter) = connection_limits(flags);
        metrics::register_port(metrics, limiter.clone());

        let meter = Meter::new(view.clone(), containers.clone(), *clock);
        metrics::register_tasks(metrics, meter.clone());

        let context = Context {
            containers: Some(container_api),
            view: view.clone(),
            meter,
            metrics: metrics.clone(),
            files,
            images: containers.images().clone(),
            kept: KeptImages::new(containers.images().clone()),
            plugins: prepared.plugin_monitor.clone(),
            volumes: Some(VolumeApi::new(
                Arc::clone(containers.disks()),
                volumes.storage(),
                Arc::clone(containers.volume_watches()),
            )),
            executors,
            serves_v0: flags.access.serves_v0(access.tokens.is_some(), access.acceptor.is_some()),
            tokens: access.tokens.clone(),
            store: prepared.records.store().clone(),
            master_hostname,
            flags: flags.flag_values(&prepared.masters.redacted()),
            start_time: clock.now().unix_secs_f64(),
            limits,
            budget: Budget::new(MEMORY_BYTES),
        };
        Ok(Self { context, limiter })
    }

    /// Returns the probe that tells the event loop whether the port is overloaded.
    pub(super) fn port_load(&self, prepared: &PreparedAgent) -> Result<PortLoad, AgentError> {
        let ephemeral_ports = EphemeralRange::read().map_err(AgentError::EphemeralPorts)?.ports();
        PortLoad::new(&prepared.listener, self.limiter.clone(), ephemeral_ports)
            .map_err(|source| AgentError::Listen { address: prepared.address, source })
    }

    /// Returns the future that samples the resource usage of tasks for the API.
    pub(super) fn record_usage(&self) -> impl Future<Output = Infallible> + use<> {
        self.context.meter.clone().record_history()
    }

    /// Opens the API in the network namespaces of containers, and asks v0 executors to register
    /// again. Returns the routes of the agent's own port.
    pub(super) async fn open(
        &self,
        flags: &Flags,
        agent: &RecoveredAgent,
    ) -> Result<Audience, AgentError> {
        let Self { context, limiter } = self;
        agent.namespaces.open(context.clone(), limiter.clone());
        let endpoint = agent.prepared.local_endpoint();
        let drivers = api::Drivers::start(context, endpoint, None, |id| {
            agent.containers.networks(id).is_none()
        });

        let router = api::router(context.clone()).await.map_err(AgentError::Api)?;
        let router = guard(router, flags, &agent.prepared);
        let for_tasks = || drivers.clone().wrap(api::executor_router(context.clone()));
        Ok(Audience {
            for_tasks: flags.owners.is_some().then(for_tasks),
            router: drivers.wrap(api::accept_executor_tokens(router, context.clone())),
            owners: flags.owners.clone(),
        })
    }

    /// Returns the future that serves the agent's own port. Dropping it closes all connections.
    pub(super) fn serve(
        self,
        flags: &Flags,
        listener: TcpListener,
        audience: Audience,
        acceptor: Option<Acceptor>,
    ) -> impl Future<Output = Infallible> {
        let Context { limits, budget, .. } = self.context;
        let pages = flags.page_rules();
        mezzo_http_server::serve(listener, audience, limits, self.limiter, budget, acceptor, pages)
    }
}

fn connection_limits(flags: &Flags) -> (Limits, ConnectionLimiter) {
    let connection_limit = connection_limit_for(raise_open_files(), Share::Half);

    let limits = Limits {
        peer: flags.peer_timeout,
        is_one_way: mezzo_v0::is_message,
        ..Limits::new(connection_limit)
    };
    let limiter = ConnectionLimiter::new(
        connection_limit,
        flags.access.authenticates_all_apis(&flags.identity),
    );
    (limits, limiter)
}

/// Adds authentication and authorization to `router`.
fn guard(router: Router, flags: &Flags, prepared: &PreparedAgent) -> Router {
    let acls = monitored_acls(flags.access.acls.as_ref(), &prepared.plugin_monitor);
    let acls = with_users(acls, prepared.upkeep.as_ref());
    let router = Caller::add_middleware(router, acls, api::endpoint, api::GUARDED_ENDPOINTS);
    let router = match flags.access.acls {
        Some(_) => router,
        None => mezzo_access::refuse_restricted(
            mezzo_access::require_relay_for_containers(router, prepared.access.agent_key.clone()),
            mezzo_access::ServerKind::Agent,
        ),
    };

    match prepared.access.authenticator.clone() {
        Some(authenticator) => authenticator.wrap(router),
        None => router,
    }
}
