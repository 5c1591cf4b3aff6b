//! Starts the HTTP server on the master's port.

use std::sync::Arc;

use axum::Router;
use mezzo_http_server::{Audience, Budget, ConnectionLimiter, Limits, MEMORY_BYTES, Share};
use mezzo_master_relay::Follower;
use mezzo_telemetry::Metrics;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::access_control::AccessControl;
use crate::api::next_leader::NextLeader;
use crate::api::{self, Readers};
use crate::flags::Flags;
use crate::leader::leadership::AbortOnDrop;
use crate::registry::replica::Replica;
use crate::registry::standby::Standby;
use crate::server::{Dispatcher, Role};
use crate::{metrics, relay};

/// The running HTTP server, which serves in every raft role.
///
/// Dropping it closes open connections without draining them. Frameworks and agents reconnect to
/// the next leader.
pub(super) struct ApiServer {
    _serving: AbortOnDrop,
    /// Publishes the state that answers stale reads while this master follows.
    pub(super) stale_readers: watch::Sender<Readers>,
    /// Publishes the raft role, by which requests are dispatched.
    pub(super) role: watch::Sender<Role>,
    pub(super) limits: Limits,
    pub(super) budget: Budget,
    pub(super) limiter: ConnectionLimiter,
}

impl ApiServer {
    /// Starts to serve as a follower. The server reports `metrics` whenever this master follows.
    pub(super) fn start(
        flags: &Flags,
        listener: TcpListener,
        access: &AccessControl,
        replica: &Replica,
        standby: &Standby,
        metrics: Metrics,
    ) -> Self {
        let (limits, limiter) = connection_limits(flags);
        let budget = Budget::new(MEMORY_BYTES);
        metrics::register_connections(&metrics, limiter.clone());

        let (role, role_receiver) = watch::channel(Role::Following { leader: None });
        let (stale_readers, stale_readers_receiver) = watch::channel(standby.readers());
        let store = replica.store().store().clone();
        let dispatcher =
            Dispatcher::new(role_receiver, Arc::new(metrics), store, stale_readers_receiver);
        let next_leader = NextLeader::new(replica.masters().clone(), replica.membership().clone());
        let router = dispatcher.router(replica.inbox(), next_leader);
        let router = add_middleware(router, flags, access, &role);

        let serving = mezzo_http_server::serve(
            listener,
            Audience { owners: flags.owners.clone(), ..router.into() },
            limits,
            limiter.clone(),
            budget.clone(),
            access.acceptor.clone(),
            flags.page_rules(),
        );
        let serving = AbortOnDrop(tokio::spawn(async move { match serving.await {} }));
        Self { _serving: serving, stale_readers, role, limits, budget, limiter }
    }
}

fn connection_limits(flags: &Flags) -> (Limits, ConnectionLimiter) {
    let open_files = mezzo_http_server::raise_open_files();
    let connection_limit =
        mezzo_http_server::connection_limit_for(open_files, Share::ThreeQuarters);

    let limiter = ConnectionLimiter::new(
        connection_limit,
        flags.access.authenticates_all_writes(&flags.identity),
    );
    let limits = Limits {
        peer: flags.peer_timeout,
        is_one_way: mezzo_v0::is_message,
        ..Limits::new(connection_limit)
    };
    (limits, limiter)
}

/// Adds all middleware. The last layer is the outermost.
fn add_middleware(
    router: Router,
    flags: &Flags,
    access: &AccessControl,
    role: &watch::Sender<Role>,
) -> Router {
    let router = access.guard(router);
    let router = relay::add_middleware(router, role.subscribe(), Follower::new(&access.identity));
    api::v0::add_middleware(router, role.subscribe(), flags.access.serves_v0(&flags.identity))
}
