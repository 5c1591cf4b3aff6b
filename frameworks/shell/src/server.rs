//! Starts one copy of the scheduler: [`Server`].

use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use mezzo_access::{
    Acceptor, CurrentAcls, Identity, Plaintext, Principal, SchedulerKind, SchedulerLeader,
    Verifiers,
};
use mezzo_enrollment::{Upkeep, register_expiry, with_users};
use mezzo_http_server::{
    Audience, Budget, ConnectionLimiter, Limits, MEMORY_BYTES, Share, connection_limit_for,
    raise_open_files, serve,
};
use mezzo_telemetry::Heartbeat;
use mezzo_types::dns_label;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::election::{Candidate, Role};
use crate::{Api, Flags, Framework, ShellError, dispatcher};

/// The reaction to a port that is in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortChoice {
    /// Fail.
    Exact,
    /// Try the following ports.
    NextFree,
}

/// The settings and handles that last as long as the process.
pub struct Replica {
    pub kind: &'static SchedulerKind,
    /// The name of the framework, and of its namespace in the masters' store.
    pub name: String,
    /// The bound port of the API.
    pub port: u16,
    pub flags: Flags,
    pub identity: Identity,
    /// The scheduler's own principal; `None` if it is anonymous or uses a token.
    pub principal: Option<Principal>,
    pub acls: CurrentAcls,
    pub limits: Limits,
    pub budget: Budget,
    leader: watch::Sender<Option<Arc<SchedulerLeader>>>,
}

impl Replica {
    /// Returns the leader that answers requests, which may be this copy, and its changes.
    pub fn leaders(&self) -> watch::Receiver<Option<Arc<SchedulerLeader>>> {
        self.leader.subscribe()
    }

    /// Returns the announced `host:port` of the API.
    pub fn address(&self) -> String {
        join_host_port(&self.flags.host(), self.port)
    }

    /// Returns the address on which the API listens.
    pub fn socket_address(&self) -> SocketAddr {
        SocketAddr::new(self.flags.ip, self.port)
    }

    pub fn scheme(&self) -> &'static str {
        if self.identity.is_encrypted() { "https" } else { "http" }
    }

    pub fn url(&self) -> String {
        format!("{}://{}", self.scheme(), self.address())
    }

    /// Returns the future that serves `api` within this copy's limits.
    fn serve_api(
        &self,
        listener: TcpListener,
        api: axum::Router,
        acceptor: Option<Acceptor>,
    ) -> impl Future<Output = Infallible> + use<> {
        let limiter = ConnectionLimiter::new(self.limits.connections, self.flags.authenticates());

        let dns_name = format!("{}.mesos", dns_label(&self.name));
        let pages = self.flags.pages.rules(self.flags.ip, [&*self.flags.host(), &dns_name]);

        let audience = Audience { owners: self.flags.owners.clone(), ..api.into() };
        serve(listener, audience, self.limits, limiter, self.budget.clone(), acceptor, pages)
    }

    /// Calls `ready` when the first leader is known, and then keeps [`leaders`](Self::leaders)
    /// current.
    async fn publish_leaders<S>(
        &self,
        mut roles: watch::Receiver<Role<S>>,
        ready: impl FnOnce(SocketAddr),
    ) -> Infallible {
        if roles.wait_for(Role::is_known).await.is_ok() {
            ready(self.socket_address());
        }

        roles.mark_changed();
        while roles.changed().await.is_ok() {
            self.leader.send_replace(roles.borrow_and_update().leader());
        }
        std::future::pending().await
    }
}

/// A copy of the scheduler that has bound its port.
pub struct Server {
    replica: Arc<Replica>,
    verifiers: Verifiers,
    acceptor: Option<Acceptor>,
    listener: TcpListener,
    upkeep: Option<Upkeep>,
}

impl Server {
    /// Validates the flags, reads their files and binds the port.
    ///
    /// # Errors
    /// The flags are unsafe or inconsistent, a file is invalid, or a port cannot be bound.
    pub async fn bind(
        kind: &'static SchedulerKind,
        name: &str,
        flags: Flags,
        mut port: u16,
        choice: PortChoice,
    ) -> Result<Server, ShellError> {
        flags.validate()?;

        let identity = Identity::read(&flags.identity)?;
        let acceptor = Acceptor::for_daemon(&identity, Plaintext::Rejected)?;
        // Start anyway: the scheduler can keep its tasks running without clients.
        if let Err(fault) = identity.check_certificate(&[kind.certificate_name, &flags.host()]) {
            tracing::error!("{fault}");
        }

        let verifiers =
            Verifiers::read(flags.http_credentials.as_deref(), flags.jwt_keys.as_deref())?;
        let upkeep = Upkeep::start(&flags.identity, &identity)?;
        let listener = listen(flags.ip, &mut port, choice, "--port").await?;

        // A forwarded request needs two descriptors. The other half of the descriptors is left to a
        // router.
        let connections = connection_limit_for(raise_open_files(), Share::Half) / 2;
        let replica = Replica {
            principal: if flags.identity.token.is_some() { None } else { identity.principal(true) },
            limits: Limits::new(connections),
            acls: with_users(mezzo_plugins::current_acls(flags.acls.as_ref()), upkeep.as_ref()),
            budget: Budget::new(MEMORY_BYTES),
            leader: watch::Sender::default(),
            kind,
            name: name.to_owned(),
            port,
            identity,
            flags,
        };
        Ok(Server { replica: Arc::new(replica), verifiers, acceptor, listener, upkeep })
    }

    pub fn replica(&self) -> &Arc<Replica> {
        &self.replica
    }

    /// Serves until `shutdown` resolves, and then hands the leadership over. Tasks keep running.
    /// Calls `ready` when this copy first leads or follows a leader.
    ///
    /// # Errors
    /// The masters refuse the scheduler, or its stored state is unreadable. Outages of the masters
    /// are not errors.
    pub async fn run<F: Framework>(
        self,
        framework: F,
        api: Arc<impl Api<State = F::State>>,
        mut heartbeat: Heartbeat,
        ready: impl FnOnce(SocketAddr),
        shutdown: impl Future<Output = ()>,
    ) -> Result<(), ShellError> {
        let Server { replica, verifiers, acceptor, listener, upkeep } = self;
        register_expiry(api.metrics(), &replica.identity);
        let (role, roles) = watch::channel(Role::Unknown);

        // Dropping the set closes the port.
        let mut ports = JoinSet::new();
        let api = dispatcher::router(Arc::clone(&replica), api, verifiers, roles.clone());
        ports.spawn(replica.serve_api(listener, api, acceptor));

        let mut candidate = Candidate::new(Arc::clone(&replica), role, framework);
        let campaigning = async {
            if let Some(upkeep) = &upkeep {
                upkeep.valid_certificate().await;
            }
            candidate.run().await
        };

        // Cancelling the candidate is as safe as a crash.
        let outcome = tokio::select! {
            Err(error) = Box::pin(campaigning) => Err(error),
            () = shutdown => Ok(()),
            never = replica.publish_leaders(roles, ready) => match never {},
            never = async { loop { heartbeat.due().await } } => never,
        };
        candidate.resign().await;
        outcome
    }
}

/// Binds a port, and updates `port` to the number that was bound.
pub async fn listen(
    ip: IpAddr,
    port: &mut u16,
    choice: PortChoice,
    flag: &'static str,
) -> Result<TcpListener, ShellError> {
    loop {
        let address = SocketAddr::new(ip, *port);
        let failed = |source| ShellError::Listen { address, flag, source };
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

/// Returns `host:port`, with brackets around an IPv6 address.
pub fn join_host_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
