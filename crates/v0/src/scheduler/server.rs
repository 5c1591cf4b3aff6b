//! Receives the messages of scheduler drivers.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::request::Parts;
use mezzo_access::{ConnectionPrincipal, Credentials, Principal};
use mezzo_http_server::{Budget, FREE_BYTES, KeepOpen, Limits, read_body};
use mezzo_proto::v1::scheduler::Call;
use parking_lot::Mutex;
use tokio::net::TcpSocket;

use super::authentication::{Challenge, FAILURE, Recent, Throttle};
use super::session::{Session, Subscribe};
use super::{FrameworkState, Master, Message, events, parse};
use crate::envelope::Envelope;
use crate::link::{Link, LinkBudget, Route};
use crate::wire::{Outgoing, Writer};
use crate::{Error, Upid};

/// The master opens at most one link per this many allowed connections, which leaves enough file
/// descriptors for its store. At the limit, only a principal below an equal share gets a link.
/// Other messages are dropped, and their drivers retry.
const CONNECTIONS_PER_LINK: usize = 8;

/// Settings of [`Schedulers`].
#[derive(Debug)]
pub struct Config {
    pub limits: Limits,
    /// The memory budget of all large requests.
    pub budget: Budget,
    pub message_bytes_max: usize,
    pub credentials: Option<Credentials>,
    pub requires_authentication: bool,
    /// The address at which other machines reach this master, if the operator has set it.
    pub advertised: Option<SocketAddr>,
    /// True if drivers can learn of a new leader from ZooKeeper.
    pub has_zookeeper: bool,
}

/// The v0 schedulers of one leadership term.
pub struct Schedulers<M> {
    master: Arc<M>,
    config: Config,
    sessions: Mutex<HashMap<Upid, Arc<Session<M>>>>,
    challenges: Mutex<Recent<Challenge>>,
    throttle: Throttle,
    logins: Mutex<Recent<Principal>>,
    links: LinkBudget<Option<Principal>>,
}

impl<M> fmt::Debug for Schedulers<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Schedulers").field("config", &self.config).finish_non_exhaustive()
    }
}

impl<M: Master> Schedulers<M> {
    /// Creates the table for a new leader.
    pub fn new(master: M, config: Config) -> Arc<Self> {
        let links = config.limits.connections.div_ceil(CONNECTIONS_PER_LINK);
        Arc::new(Schedulers {
            master: Arc::new(master),
            config,
            sessions: Mutex::default(),
            challenges: Mutex::new(Recent::new()),
            throttle: Throttle::new(),
            logins: Mutex::new(Recent::new()),
            links: LinkBudget::new(mezzo_limits::Budget::shared(links, links)),
        })
    }

    /// Returns the UPIDs of the subscribed drivers by framework id. A UPID lets every process with
    /// the driver's IP address act as the framework.
    pub fn upids(&self) -> BTreeMap<String, String> {
        let sessions = self.sessions.lock();
        sessions
            .iter()
            .filter_map(|(upid, session)| Some((session.framework()?.value, upid.to_string())))
            .collect()
    }

    /// Handles a request for which [`is_message`](crate::is_message) is true.
    pub async fn receive(self: Arc<Self>, request: Request) -> Response {
        let (head, body) = request.into_parts();
        match self.handle(&head, body).await {
            Ok(()) => StatusCode::ACCEPTED.into_response(),
            Err(error) => error.respond(&head.extensions),
        }
    }

    async fn handle(self: &Arc<Self>, head: &Parts, body: Body) -> Result<(), Error> {
        let envelope = Envelope::parse(head)?;
        if envelope.receiver != Upid::MASTER {
            return Err(Error::Receiver(envelope.receiver));
        }

        let session = self.sessions.lock().get(&envelope.from).cloned();
        let principal = match &session {
            Some(session) if session.route.address.ip() == envelope.peer => {
                session.principal.clone()
            }
            Some(_) => return Err(Error::ForeignAddress(envelope.peer)),
            None => self.logins.lock().get(&envelope).cloned(),
        };
        if let Some(principal) = &principal {
            ConnectionPrincipal::record(&head.extensions, principal);
        }

        let is_admitted = principal.is_some() || !self.config.requires_authentication;
        // An unauthenticated sender must not use the shared memory budget.
        let (limit, budget) = if is_admitted {
            (self.config.message_bytes_max, self.config.budget.clone())
        } else {
            (FREE_BYTES, Budget::new(0))
        };
        let body = read_body(&head.headers, body, limit, &self.config.limits, &budget).await?;

        let name = envelope.name.clone();
        match (body.parse(move |body| parse(&name, &body, &budget)).await?, session) {
            (Message::Subscribe { .. }, _) if !is_admitted => {
                self.abort(&envelope, Error::Unauthenticated).await
            }
            (Message::Subscribe { call, force }, _) => {
                let connection = KeepOpen::new(&head.extensions);
                self.subscribe(&envelope, principal, Subscribe { call, force, connection })
            }
            (Message::Call { call, task_infos }, Some(session)) => {
                session.call(call, task_infos).await
            }
            (Message::Deactivate, Some(session)) => session.deactivate().await,
            (Message::Call { call, .. }, None) if self.is_stranded(&call.call) => {
                self.abort(&envelope, Error::NotSubscribed).await
            }
            (Message::Call { .. } | Message::Deactivate, None) => Err(Error::NotSubscribed),
            (Message::Authenticate(scheduler), _) => {
                self.offer_mechanism(&envelope, scheduler).await
            }
            (Message::AuthenticationStart, _) => self.send_challenge(&envelope).await,
            (Message::AuthenticationStep(response), _) => self.log_in(&envelope, &response).await,
        }
    }

    /// Passes SUBSCRIBE to the sender's session, and starts that session if necessary.
    fn subscribe(
        self: &Arc<Self>,
        envelope: &Envelope,
        principal: Option<Principal>,
        subscribe: Subscribe,
    ) -> Result<(), Error> {
        let route = self.route(envelope, &envelope.from);
        let mut sessions = self.sessions.lock();
        if let Some(session) = sessions.get(&route.to) {
            return session.repeat(envelope.peer, subscribe);
        }

        let permit = self.links.take(principal.clone())?;
        let (session, repetitions) = Session::new(Arc::clone(&self.master), route, principal);
        sessions.insert(envelope.from.clone(), Arc::clone(&session));

        let this = Arc::clone(self);
        tokio::spawn(async move {
            match this.open(session.route.clone()).await {
                Ok(link) => session.run(link, subscribe, repetitions).await,
                Err(error) => error.log(Some(session.route.address.ip())),
            }
            this.sessions.lock().remove(&session.route.to);
            drop(permit);
        });
        Ok(())
    }

    /// Returns whether a driver without a session would wait forever. A driver subscribes again
    /// only when ZooKeeper announces a new leader.
    fn is_stranded(&self, call: &Call) -> bool {
        let state = call.framework_id.as_ref().and_then(|id| self.master.state(id));
        !self.config.has_zookeeper || state == Some(FrameworkState::Disconnected)
    }

    async fn offer_mechanism(&self, envelope: &Envelope, scheduler: Upid) -> Result<(), Error> {
        if scheduler.address != envelope.from.address {
            return Err(Error::ForeignAddress(envelope.peer));
        }
        self.challenges.lock().insert(
            envelope.peer,
            envelope.from.clone(),
            Challenge::new(scheduler),
        );
        let message =
            Writer::default().bytes(1, "CRAM-MD5").named("AuthenticationMechanismsMessage");
        self.reply(envelope, &envelope.from, message).await
    }

    async fn send_challenge(&self, envelope: &Envelope) -> Result<(), Error> {
        let text = self.challenges.lock().get(envelope).ok_or(Error::NoChallenge)?.text.clone();
        let message = Writer::default().bytes(1, text).named("AuthenticationStepMessage");
        self.reply(envelope, &envelope.from, message).await
    }

    async fn log_in(&self, envelope: &Envelope, response: &[u8]) -> Result<(), Error> {
        let challenge = self.challenges.lock().remove(envelope).ok_or(Error::NoChallenge)?;
        let verified = match &self.config.credentials {
            Some(known) => Some(self.throttle.run(|| challenge.verify(response, known)).await),
            None => None,
        };

        let verdict = match verified {
            Some(Ok(principal)) => {
                self.logins.lock().insert(envelope.peer, challenge.scheduler, principal);
                "AuthenticationCompletedMessage"
            }
            // As over HTTP, a master without credentials treats the caller as anonymous.
            None => "AuthenticationCompletedMessage",
            Some(Err(error)) => {
                error.log(Some(envelope.peer));
                // The verdict has no field for a reason.
                self.reply(envelope, &challenge.scheduler, events::error(FAILURE)).await?;
                "AuthenticationFailedMessage"
            }
        };
        self.reply(envelope, &envelope.from, Writer::default().named(verdict)).await
    }

    /// Aborts the sender's driver with `error`, and returns that error.
    async fn abort(&self, envelope: &Envelope, error: Error) -> Result<(), Error> {
        self.reply(envelope, &envelope.from, events::error(&error.reason())).await?;
        Err(error)
    }

    /// Sends a single message outside of a session.
    async fn reply(&self, envelope: &Envelope, to: &Upid, message: Outgoing) -> Result<(), Error> {
        let _permit = self.links.take(None)?;
        let mut link = self.open(self.route(envelope, to)).await?;
        link.send(&message).await?;
        link.close().await;
        Ok(())
    }

    async fn open(&self, route: Route) -> Result<Link, Error> {
        Link::open(TcpSocket::new_v4(), route, self.config.limits.peer).await
    }

    /// Returns the way back to the sender. Ignores the IP address in `to`, which would let a caller
    /// direct the master's requests at any machine.
    fn route(&self, envelope: &Envelope, to: &Upid) -> Route {
        // A driver ignores messages unless they name the address that it dialled.
        let advertised = self
            .config
            .advertised
            .filter(|address| address.ip().is_loopback() == envelope.peer.is_loopback());
        let from = Upid::new(Upid::MASTER, advertised.unwrap_or(envelope.local));
        Route { from, to: to.clone(), address: SocketAddr::new(envelope.peer, to.address.port()) }
    }
}
