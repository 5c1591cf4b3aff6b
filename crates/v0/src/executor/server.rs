//! Receives the messages of executor drivers, and forwards their events.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use futures::stream::BoxStream;
use http::StatusCode;
use http::request::Parts;
use mezzo_access::{ConnectionPrincipal, ExecutorClaims, ExecutorTokens, is_local_address};
use mezzo_http_server::{Budget, KeepOpen, Limits, read_body};
use mezzo_proto::v1::AgentId;
use mezzo_proto::v1::executor::{Call, call};
use tokio::net::TcpSocket;

use super::calls::REREGISTER;
use super::events::{self, Translator};
use super::{Event, parse};
use crate::envelope::Envelope;
use crate::link::{Link, LinkBudget, Route};
use crate::{DecodedCall, Error, Upid};

/// Maximum number of links to one executor: the current link, and those that are being opened or
/// closed. A further registration is dropped.
const LINKS_PER_EXECUTOR: usize = 4;
/// Pause before an executor is asked to return, so that an executor that closes every link cannot
/// cause a busy loop.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// The driver of an executor.
#[derive(Debug)]
pub struct Driver {
    pub upid: Upid,
    /// The claims of the executor's token, if it has one.
    pub claims: Option<ExecutorClaims>,
}

/// The executor API of an agent.
pub trait Agent: Send + Sync + 'static {
    /// Validates a SUBSCRIBE call and opens its subscription. Dropping the events ends the
    /// subscription.
    fn subscribe(
        &self,
        call: Call,
        from: &Driver,
    ) -> impl Future<Output = Result<BoxStream<'static, Event>, Error>> + Send;

    /// Validates and carries out any other call.
    fn call(&self, call: Call, from: &Driver) -> impl Future<Output = Result<(), Error>> + Send;

    /// Returns the agent's id, once the agent has registered.
    fn id(&self) -> Option<AgentId>;

    /// Returns whether the agent runs this executor.
    fn runs(&self, framework: &str, executor: &str) -> bool;

    /// Runs `work` in the network namespace of the listening socket.
    ///
    /// # Errors
    /// `work` fails, or the namespace cannot be entered.
    fn in_network<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T>;
}

/// Settings of [`Executors`].
#[derive(Debug)]
pub struct Config {
    pub limits: Limits,
    /// The memory budget of all large requests.
    pub budget: Budget,
    pub message_bytes_max: usize,
    /// The address in the executors' `MESOS_SLAVE_PID`.
    pub address: SocketAddr,
    /// Verifies the executors' tokens. `None` if executors need no token.
    pub tokens: Option<ExecutorTokens>,
}

/// The v0 executors in one network namespace.
#[derive(Debug)]
pub struct Executors<A> {
    agent: A,
    config: Config,
    /// The links by framework id and executor id.
    links: LinkBudget<(String, String)>,
}

impl<A: Agent> Executors<A> {
    /// Creates the receiver for one listening socket.
    pub fn new(agent: A, config: Config) -> Arc<Self> {
        let links = LinkBudget::new(mezzo_limits::Budget::per_holder(LINKS_PER_EXECUTOR));
        Arc::new(Executors { agent, config, links })
    }

    /// Handles a request for which [`is_message`](crate::is_message) is true.
    pub async fn receive(self: Arc<Self>, request: Request) -> Response {
        let (head, body) = request.into_parts();
        match self.handle(&head, body).await {
            Ok(()) => StatusCode::ACCEPTED.into_response(),
            Err(error) => error.respond(&head.extensions),
        }
    }

    /// Asks an executor to register again.
    pub async fn reconnect(self: Arc<Self>, executor: Driver) {
        let Some(agent) = self.agent.id() else { return };
        let ask = async {
            let mut link = self.open(&executor).await?;
            link.send(&events::reconnect(&agent)).await?;
            link.close().await;
            Ok::<_, Error>(())
        };
        if let Err(error) = ask.await {
            // The executor has usually exited.
            tracing::debug!(%error, "could not reconnect to a v0 executor");
        }
    }

    async fn handle(self: Arc<Self>, head: &Parts, body: Body) -> Result<(), Error> {
        let Envelope { from, peer, receiver, name, .. } = Envelope::parse(head)?;
        if !is_local_address(peer).unwrap_or(false) {
            return Err(Error::ForeignAddress(peer));
        }

        // Authenticate first, so that a sender without a token cannot use the memory budget.
        let from = Driver { upid: from, claims: self.authenticate(&receiver)? };
        let Config { limits, budget, message_bytes_max, .. } = &self.config;
        let body = read_body(&head.headers, body, *message_bytes_max, limits, budget).await?;

        let is_return = name == REREGISTER;
        let budget = budget.clone();
        let DecodedCall { call, charge: _charge } =
            body.parse(move |body| parse(&name, &body, &budget)).await?;
        if let Some(ExecutorClaims { fid, eid, .. }) = &from.claims
            && (fid, eid) != (&call.framework_id.value, &call.executor_id.value)
        {
            return Err(Error::Token);
        }

        match call.r#type() {
            call::Type::Subscribe => self.subscribe(head, call, from, is_return).await,
            _ => self.agent.call(call, &from).await,
        }
    }

    /// Verifies the token in the id that a message is addressed to.
    fn authenticate(&self, receiver: &str) -> Result<Option<ExecutorClaims>, Error> {
        let token = receiver.strip_prefix("slave(").and_then(|rest| rest.strip_suffix(')'));
        let token = token.ok_or_else(|| Error::Receiver(receiver.to_owned()))?;
        self.config
            .tokens
            .as_ref()
            .map(|tokens| tokens.claims(token).ok_or(Error::Token))
            .transpose()
    }

    async fn subscribe(
        self: Arc<Self>,
        head: &Parts,
        call: Call,
        from: Driver,
        is_return: bool,
    ) -> Result<(), Error> {
        if !self.agent.runs(&call.framework_id.value, &call.executor_id.value) {
            return Err(Error::UnknownExecutor);
        }

        let key = (call.framework_id.value.clone(), call.executor_id.value.clone());
        let permit = self.links.take(key.clone())?;
        // Connect first, so that an unreachable executor runs into its registration timeout.
        let link = self.open(&from).await?;
        let events = self.agent.subscribe(call, &from).await?;

        // The native driver takes the end of its own connection for the end of the agent.
        ConnectionPrincipal::record(&head.extensions, &key.0);
        let connection = KeepOpen::new(&head.extensions);
        tokio::spawn(async move {
            forward(events, link, Translator::new(is_return)).await;
            tokio::time::sleep(RECONNECT_PAUSE).await;

            // The agent also ends the subscription of an executor that reads too slowly, and
            // expects it to return.
            let is_replaced = self.links.usage(&key) > 1;
            if !is_replaced && self.agent.runs(&key.0, &key.1) {
                self.reconnect(from).await;
            }
            drop((permit, connection));
        });
        Ok(())
    }

    /// Connects to an executor. Refuses addresses of other machines.
    async fn open(&self, to: &Driver) -> Result<Link, Error> {
        let address = to.upid.address;
        let socket = self.agent.in_network(|| {
            if !is_local_address(address.ip())? {
                return Err(io::Error::other("the address is not local"));
            }
            TcpSocket::new_v4()
        });

        // A driver that is asked to reconnect addresses all later messages to the sender of that
        // request.
        let id = match (&self.config.tokens, &to.claims) {
            (Some(tokens), Some(claims)) => format!("slave({})", tokens.issue(claims)),
            _ => "slave(1)".to_owned(),
        };
        let route =
            Route { from: Upid::new(&id, self.config.address), to: to.upid.clone(), address };
        Link::open(socket, route, self.config.limits.peer).await
    }
}

/// Sends events until the subscription or the link ends.
async fn forward(
    mut events: BoxStream<'static, Event>,
    mut link: Link,
    mut translator: Translator,
) {
    while let Some(Some(event)) = link.wait_for(events.next()).await {
        if let Some(message) = translator.translate(event)
            && link.send(&message).await.is_err()
        {
            return;
        }
    }
    link.close().await;
}
