//! Finds a server that accepts the subscription.

use std::time::Duration;

use mezzo_access::AuthChannel;
use mezzo_discovery::{Address, Dialer, Pauses, Search, Term, random_seed};
use tokio::time::{sleep, timeout};

use super::{Api, FIRST_SEQUENCE, Link, LinkError, ServerMessage, over_grpc, over_http};
use crate::detection::{Detector, no_address};
use crate::endpoint::Target;
use crate::error::{ConnectError, UnreachableAddresses};
use crate::http_api::{Encoding, Peer, Sender};
use crate::transport::Transport;
use crate::v1::master::operator_client::OperatorClient;
use crate::v1::master::{Call, call};

/// Timeout for a subscription. It is long because a master answers only after its log has committed
/// the subscription.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(30);

/// Replaces `SUBSCRIBE_TIMEOUT` if there are several servers to try. It is shorter, so that the
/// client soon moves on from a hung server to the next.
const SUBSCRIBE_TIMEOUT_MULTI_SERVER: Duration = Duration::from_secs(10);

/// Timeout for checking that a master that ZooKeeper announces as the new leader answers calls.
/// After a failed check, this is also the delay before the next check.
const LEADER_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Disables the backoff of the leader search. The scheduler and executor apply their own backoff
/// between attempts to connect.
const NO_PAUSES: Pauses = Pauses { first: Duration::ZERO, longest: Duration::ZERO };

/// The reason why one server did not accept the subscription.
#[derive(Debug)]
pub(super) enum OpenError {
    /// The server redirected the client to this address.
    Redirect(Address),
    Failed(ConnectError),
}

/// A connection that has no subscription yet.
enum Connection {
    Grpc(AuthChannel),
    Http(Encoding, Sender),
}

impl Connection {
    async fn open(target: Target, transport: Transport) -> Result<Self, ConnectError> {
        Ok(match Encoding::of(transport) {
            None => Self::Grpc(target.connect().await?),
            Some(encoding) => Self::Http(encoding, Peer { target, encoding }.dial().await?),
        })
    }
}

/// An established subscription.
pub(crate) struct OpenLink<A: Api> {
    pub(crate) link: Link<A>,
    /// The first event that the server sent on this subscription.
    pub(crate) first_event: A::Event,
    pub(crate) target: Target,
}

/// Finds a server and subscribes to it.
#[derive(Debug, Clone)]
pub(crate) struct Finder {
    detector: Detector,
    transport: Transport,
    search: Search,
    /// The first address that the detector returned in the latest attempt, which is the most likely
    /// leader.
    likely_leader: Option<Address>,
    /// The server that accepted the subscription.
    current_server: Option<Address>,
    /// The term in which `current_server` leads.
    term: Option<Term>,
    /// The last master that answered with a redirect, and so is not the leader. If ZooKeeper
    /// announces this master as the new leader, the client assumes that ZooKeeper is out of date
    /// and keeps its current connection.
    rejected: Option<Address>,
}

impl Finder {
    pub(crate) fn new(detector: Detector, transport: Transport) -> Self {
        let search = Search::new(NO_PAUSES, random_seed());
        Finder {
            detector,
            transport,
            search,
            likely_leader: None,
            current_server: None,
            term: None,
            rejected: None,
        }
    }

    /// Tries the servers in turn, redirect targets first, until a server accepts or refuses the
    /// subscription.
    pub(crate) async fn open<A: Api>(
        &mut self,
        subscribe: &A::Call,
    ) -> Result<OpenLink<A>, ConnectError> {
        let candidates = self.detector.candidates().await?;
        let attempt_timeout = match candidates.len() {
            0 | 1 => SUBSCRIBE_TIMEOUT,
            _ => SUBSCRIBE_TIMEOUT_MULTI_SERVER,
        };
        self.likely_leader = candidates.first().cloned();
        self.search.begin_round(candidates);

        let mut best_error: Option<ConnectError> = None;
        let mut redirect = None;
        let mut unreachable = UnreachableAddresses::default();
        let detector = self.detector.clone();
        let transport = self.transport;
        let mut dialer =
            Dialer::new(move |address| Connection::open(detector.target(&address), transport));

        while let Some((address, connection)) = dialer.next(&mut self.search).await {
            let target = self.detector.target(&address);
            let attempt = Self::subscribe::<A>(&target, connection, subscribe.clone());
            let error = match timeout(attempt_timeout, attempt).await {
                Ok(Ok((link, first_event))) => {
                    self.search.established();
                    self.current_server = Some(address);
                    self.term.clone_from(&link.term);
                    return Ok(OpenLink { link, first_event, target });
                }
                Ok(Err(OpenError::Failed(error @ ConnectError::Refused { .. }))) => {
                    return Err(error);
                }
                Ok(Err(OpenError::Failed(error))) => unreachable.merge(error),
                Ok(Err(OpenError::Redirect(leader))) => {
                    let message = format!("redirected to the leader {leader}");
                    self.search.refused(Some(leader));
                    self.rejected = Some(address);
                    redirect = Some(target.not_ready(message));
                    continue;
                }
                Err(_) => {
                    target.not_ready(format!("no answer within {} s", attempt_timeout.as_secs()))
                }
            };

            best_error = Some(match best_error {
                Some(previous) if rank(&previous) > rank(&error) => previous,
                _ => error,
            });
        }

        // A master that answered without a redirect may be the leader, so its reason is the most
        // useful one.
        match best_error {
            Some(error @ ConnectError::NotReady { .. }) => Err(error),
            other => Err(redirect.or(other).unwrap_or(no_address(A::SERVER))),
        }
    }

    /// Records that the connection was lost, so that the next attempt tries the other servers
    /// first.
    pub(crate) fn record_disconnect(&mut self) {
        self.search.lost(true);
    }

    /// Makes the next attempt start at `leader`.
    pub(crate) fn prefer(&mut self, leader: Option<Address>) {
        self.search.refused(leader);
    }

    /// Waits until the current master is replaced, and returns the new leader. A master that hangs
    /// or has lost power closes no connection, so no connection error occurs. Cancel-safe.
    pub(crate) async fn wait_for_new_leader(&self) -> Address {
        let (Some(current), Some(term)) = (&self.current_server, &self.term) else {
            return self.wait_for_announcement().await;
        };
        tokio::select! {
            leader = self.detector.wait_for_successor(current.as_str(), term) => leader,
            leader = self.wait_for_announcement() => leader,
        }
    }

    /// Waits until ZooKeeper announces a new leader and that leader responds.
    async fn wait_for_announcement(&self) -> Address {
        loop {
            let announced = self
                .detector
                .wait_for_new_leader(self.current_server.as_ref(), self.rejected.as_ref())
                .await;

            // ZooKeeper's data may be stale, so the code below checks that the announced master
            // really is the leader.
            let target = self.detector.target(&announced);
            // The leader check is a gRPC call. Skip it if this client uses HTTP, because the master
            // may be a Mesos master, which has no gRPC.
            let uses_grpc = Encoding::of(self.transport).is_none();
            if !uses_grpc || timeout(LEADER_CHECK_TIMEOUT, is_leader(&target)).await == Ok(true) {
                return announced;
            }

            sleep(LEADER_CHECK_TIMEOUT).await;
        }
    }

    /// Waits before the next attempt. Returns early if ZooKeeper announces a new leader.
    pub(crate) async fn pause(&self, pause: Duration) {
        tokio::select! {
            () = sleep(pause) => {}
            () = self.detector.leader_changed(self.likely_leader.as_ref()) => {}
        }
    }

    /// Subscribes and waits for the first event.
    async fn subscribe<A: Api>(
        target: &Target,
        connection: Result<Connection, ConnectError>,
        subscribe: A::Call,
    ) -> Result<(Link<A>, A::Event), OpenError> {
        let mut link = match connection.map_err(OpenError::Failed)? {
            Connection::Grpc(channel) => over_grpc::open::<A>(target, channel, subscribe).await?,
            Connection::Http(encoding, sender) => {
                over_http::open::<A>(target, encoding, sender, &subscribe).await?
            }
        };

        loop {
            match link.incoming.next(1).await {
                Ok(ServerMessage::Event(event)) => return Ok((link, event)),
                Ok(ServerMessage::Outcome(outcome)) if outcome.sequence == FIRST_SEQUENCE => {
                    let Target { server, address, .. } = target.clone();
                    match outcome.code {
                        200..300 => {}
                        503 => return Err(OpenError::Failed(target.not_ready(outcome.message))),
                        code => {
                            return Err(OpenError::Failed(ConnectError::Refused {
                                server,
                                address,
                                code,
                                message: outcome.message,
                            }));
                        }
                    }
                }
                Ok(ServerMessage::Outcome(_)) => {}
                Err(LinkError::Fatal(error)) => {
                    return Err(OpenError::Failed(with_address(target, error)));
                }
                Err(_) => {
                    let message = "the stream ended before SUBSCRIBE was answered".to_owned();
                    return Err(OpenError::Failed(target.not_ready(message)));
                }
            }
        }
    }
}

/// Returns whether the master is the leader. Sends GET_HEALTH over gRPC, which only the leader
/// answers successfully.
async fn is_leader(master: &Target) -> bool {
    let Ok(channel) = master.connect().await else { return false };
    let call = Call { r#type: Some(call::Type::GetHealth as i32), ..Call::default() };
    let answer = OperatorClient::new(channel).invoke(call).await;
    answer.is_ok_and(|_| true)
}

/// Returns the priority of an error. When all servers fail, the error with the highest priority is
/// reported. "Not ready" has the highest priority, followed by failures to connect.
fn rank(error: &ConnectError) -> u8 {
    match error {
        ConnectError::NotReady { .. } => 2,
        ConnectError::Unreachable { .. } | ConnectError::Untrusted { .. } => 1,
        _ => 0,
    }
}

/// Fills in the server's address, which was unknown where the error was created.
fn with_address(target: &Target, error: ConnectError) -> ConnectError {
    let address = target.address.clone();
    match error {
        ConnectError::Protocol { server, problem, .. } => {
            ConnectError::Protocol { server, address, problem }
        }
        ConnectError::Refused { server, code, message, .. } => {
            ConnectError::Refused { server, address, code, message }
        }
        other => other,
    }
}
