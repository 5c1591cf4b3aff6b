//! Starts one copy of the scheduler: [`Server`].

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use mezzo_access::{Acceptor, CurrentAcls, Identity, Plaintext, Principal, Verifiers};
use mezzo_http_server::{
    Budget, ConnectionLimiter, Limits, MEMORY_BYTES, Share, connection_limit_for, raise_open_files,
    serve,
};
use mezzo_router::Router;
use mezzo_telemetry::Heartbeat;
use mezzo_types::dns_label;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::election::{Candidate, Role};
use crate::endpoints::join_host_port;
use crate::metrics::Instruments;
use crate::routes::Routes;
use crate::{Flags, MarathonError, dispatcher};

/// The reaction to a port that is in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortChoice {
    /// Fail.
    Exact,
    /// Try the following ports.
    NextFree,
}

/// The settings and handles that last as long as the process.
pub(crate) struct Node {
    /// The flags, with the ports that were bound.
    pub(crate) flags: Flags,
    pub(crate) identity: Identity,
    /// The scheduler's own principal; `None` if it is anonymous or uses a token.
    pub(crate) principal: Option<Principal>,
    pub(crate) acls: CurrentAcls,
    pub(crate) limits: Limits,
    pub(crate) budget: Budget,
    pub(crate) metrics: Instruments,
}

impl Node {
    /// Returns the announced `host:port` of the API.
    pub(crate) fn address(&self) -> String {
        join_host_port(&self.flags.host(), self.flags.port)
    }

    pub(crate) fn scheme(&self) -> &'static str {
        if self.identity.is_encrypted() { "https" } else { "http" }
    }

    pub(crate) fn url(&self) -> String {
        format!("{}://{}", self.scheme(), self.address())
    }

    pub(crate) fn router_port(&self) -> Option<u16> {
        (!self.flags.no_router).then_some(self.flags.router_port)
    }
}

/// A copy of the scheduler that has bound its ports.
pub struct Server {
    node: Arc<Node>,
    verifiers: Verifiers,
    acceptor: Option<Acceptor>,
    api_listener: TcpListener,
    router_listener: Option<TcpListener>,
}

impl Server {
    /// Validates the flags, reads their files and binds the ports.
    ///
    /// # Errors
    /// The flags are unsafe or inconsistent, a file is invalid, or a port cannot be bound.
    pub async fn bind(mut flags: Flags, choice: PortChoice) -> Result<Server, MarathonError> {
        flags.validate()?;
        let identity = Identity::read(&flags.identity)?;
        let acceptor = Acceptor::for_daemon(&identity, Plaintext::Rejected)?;
        let verifiers =
            Verifiers::read(flags.http_credentials.as_deref(), flags.jwt_keys.as_deref())?;
        let api_listener = listen(flags.ip, &mut flags.port, choice, "--port").await?;
        let router_ip = flags.router_ip.unwrap_or(flags.ip);
        let router_listener = match flags.no_router {
            true => None,
            false => {
                Some(listen(router_ip, &mut flags.router_port, choice, "--router-port").await?)
            }
        };
        // A forwarded request needs two descriptors. The other half of the descriptors is left to the router.
        let connections = connection_limit_for(raise_open_files(), Share::Half) / 2;
        let node = Node {
            principal: identity.principal(true).filter(|_| flags.identity.token.is_none()),
            acls: mezzo_plugins::current_acls(flags.acls.as_ref()),
            limits: Limits::new(connections),
            budget: Budget::new(MEMORY_BYTES),
            metrics: Instruments::new(),
            identity,
            flags,
        };
        Ok(Server { node: Arc::new(node), verifiers, acceptor, api_listener, router_listener })
    }

    /// Returns the address on which the API listens.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::new(self.node.flags.ip, self.node.flags.port)
    }

    /// Returns the URL of the API for clients.
    pub fn url(&self) -> String {
        self.node.url()
    }

    /// Returns the router's port, or `None` with `--no-router`.
    pub fn router_port(&self) -> Option<u16> {
        self.node.router_port()
    }

    /// Serves until `shutdown` resolves, and then hands the leadership over. Apps keep running. Calls `ready` when this
    /// copy first leads or follows a leader.
    ///
    /// # Errors
    /// The masters refuse the scheduler, or its stored state is unreadable. Outages of the masters are not errors.
    pub async fn run(
        self,
        mut heartbeat: Heartbeat,
        ready: impl FnOnce(SocketAddr),
        shutdown: impl Future<Output = ()>,
    ) -> Result<(), MarathonError> {
        let address = self.address();
        let Server { node, verifiers, acceptor, api_listener, router_listener } = self;
        let (role, mut roles) = watch::channel(Role::Unknown);
        let router = Router::new(mezzo_router::Limits::default());

        // Dropping the set closes both ports.
        let mut ports = JoinSet::new();
        let api = dispatcher::router(Arc::clone(&node), verifiers, roles.clone());
        let limiter = ConnectionLimiter::new(node.limits.connections, node.flags.authenticates());
        let dns_name = format!("{}.mesos", dns_label(&node.flags.framework_name));
        let pages = node.flags.pages.rules(node.flags.ip, [&*node.flags.host(), &dns_name]);
        ports.spawn(serve(
            api_listener,
            api,
            node.limits,
            limiter,
            node.budget.clone(),
            acceptor,
            pages,
        ));
        if let Some(listener) = router_listener {
            let (router, mut roles) = (router.clone(), roles.clone());
            ports.spawn(async move {
                // Until the routes are known, connections wait in the backlog instead of getting 404.
                let _ = roles.wait_for(Role::is_known).await;
                router.serve(listener).await
            });
        }

        let mut candidate = Candidate::new(node, role, Routes::new(router));
        let running = async {
            if roles.wait_for(Role::is_known).await.is_ok() {
                ready(address);
            }
            std::future::pending().await
        };
        // Cancelling the candidate is as safe as a crash.
        let outcome = tokio::select! {
            Err(error) = Box::pin(candidate.run()) => Err(error),
            () = shutdown => Ok(()),
            never = running => never,
            never = async { loop { heartbeat.due().await } } => never,
        };
        candidate.resign().await;
        outcome
    }
}

/// Binds a port, and updates `port` to the number that was bound.
async fn listen(
    ip: IpAddr,
    port: &mut u16,
    choice: PortChoice,
    flag: &'static str,
) -> Result<TcpListener, MarathonError> {
    loop {
        let address = SocketAddr::new(ip, *port);
        let failed = |source| MarathonError::Listen { address, flag, source };
        let may_retry = choice == PortChoice::NextFree && *port < u16::MAX;
        match TcpListener::bind(address).await {
            Err(error) if may_retry && error.kind() == ErrorKind::AddrInUse => *port += 1,
            Err(error) => return Err(failed(error)),
            Ok(listener) => {
                *port = listener.local_addr().map_err(failed)?.port();
                return Ok(listener);
            }
        }
    }
}
