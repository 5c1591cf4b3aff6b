//! The stream to the leading master. Whenever it ends, the agent finds the leader and reconnects.

pub(crate) mod dial;
mod heartbeats;
pub(crate) mod image_requests;
pub(crate) mod local_masters;
mod new_leader;
mod outgoing;

use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt;
use hyper_util::rt::TokioIo;
use mezzo_access::{AuthChannel, Identity, ServerKind};
use mezzo_agent_core::LinkId;
use mezzo_discovery::{
    Address, Detector, DetectorSettings, Dialer, LEADER_METADATA, Locator, LocatorError, Pauses,
    Term,
};
use mezzo_proto::internal::v1::agent_link_client::AgentLinkClient;
use mezzo_proto::internal::v1::{MasterToAgent, agent_to_master, master_to_agent};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;
use tracing::{Instrument, Span, field};

use crate::dns::MasterDirectory;
use crate::link::dial::dial;
use crate::link::heartbeats::Heartbeats;
use crate::link::image_requests::{ImageRequests, Responder};
use crate::link::local_masters::LocalMasters;
use crate::link::new_leader::{wait_for_announcement, wait_for_successor};
pub(crate) use crate::link::outgoing::LinkHandle;
use crate::link::outgoing::LinkQueue;

/// Maximum bytes of master messages queued for the event loop. Beyond this limit the link stops
/// reading.
const INCOMING_BYTES_MAX: usize = 64 << 20;
/// Maximum size of a message from the master, such as a task with its data. Equals the master's
/// limit for framework calls.
const MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Backoff after the agent has tried all masters without finding the leader. The first delay is
/// short, because elections and master restarts finish quickly.
const PAUSES: Pauses = Pauses { first: Duration::from_millis(5), longest: Duration::from_secs(2) };
/// If a connection to the master lasted at least this long, the agent reconnects without backoff.
const STABLE_LINK_DURATION: Duration = Duration::from_millis(500);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Connect timeout if there are other masters to try. Long enough for TCP to retransmit once.
const MULTI_MASTER_CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// Time allowed for opening the stream. A leader responds immediately, a follower within about a
/// second.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// HTTP/2 keepalive interval and timeout. The agent detects a dead master host within twice this
/// time, without relying on the master's pings. A short `--peer-timeout` lowers both the interval
/// and the timeout.
const KEEPALIVE: Duration = Duration::from_secs(10);

/// An event from the connection to the master (the link), sent to the event loop. If the event loop
/// falls behind, the link stops reading from the master.
#[derive(Debug)]
pub(crate) enum LinkEvent {
    Up {
        link: LinkId,
        handle: LinkHandle,
        span: Span,
    },
    /// A message from the master. `memory` counts the message's size against `INCOMING_BYTES_MAX`
    /// until it is dropped.
    Message {
        link: LinkId,
        message: Box<MasterToAgent>,
        memory: OwnedSemaphorePermit,
    },
    Down {
        link: LinkId,
    },
}

/// The value of `--master` is invalid.
#[derive(Debug, thiserror::Error)]
#[error(
    "invalid --master: use HOST:PORT[,HOST:PORT...], zk://HOST:PORT,.../PATH, srv://NAME, or file:///PATH of \
     a file that contains one of these"
)]
pub struct MasterAddressError(#[source] LocatorError);

/// Settings for finding and connecting to the masters.
#[derive(Debug)]
pub(crate) struct Masters {
    detector: Detector,
    identity: Identity,
    keepalive: Duration,
    /// Lets the DNS server and the cluster network use the connection to the leader.
    pub(crate) directory: MasterDirectory,
}

impl Masters {
    /// Parses `--master`. The agent authenticates with `identity`, and gives up on a master that is
    /// silent for `peer_timeout`. `trusts_network` is the value of `--insecure`.
    pub(crate) fn parse(
        master: &str,
        identity: Identity,
        peer_timeout: Duration,
        trusts_network: bool,
    ) -> Result<Self, MasterAddressError> {
        let mut settings = DetectorSettings::default();
        if !identity.is_encrypted() && !trusts_network {
            // An impostor master could run tasks as root. Without certificates, the agent can
            // verify only a local master, by the owner of its socket. So trust an unprotected
            // ZooKeeper entry only if it is local.
            settings.accepts_unverified = |ip| mezzo_access::is_local_address(ip).unwrap_or(false);
        }
        let detector = Detector::with_settings(master, settings).map_err(MasterAddressError)?;
        let keepalive = KEEPALIVE.min(peer_timeout / 2);
        Ok(Masters { detector, identity, keepalive, directory: MasterDirectory::default() })
    }

    /// Returns `--master` with any password redacted.
    pub(crate) fn redacted(&self) -> String {
        self.detector.locator().to_string()
    }

    /// Returns the host of the first address in `--master`. Returns an empty string if `--master`
    /// is not a list of addresses.
    pub(crate) fn first_host(&self) -> String {
        match self.detector.locator() {
            Locator::List(addresses) => addresses.first().map(Address::host),
            Locator::File(_) | Locator::Srv(_) | Locator::ZooKeeper(_) => None,
        }
        .unwrap_or_default()
        .to_owned()
    }

    fn connect_timeout(&self) -> Duration {
        if self.is_single_address() { CONNECT_TIMEOUT } else { MULTI_MASTER_CONNECT_TIMEOUT }
    }

    fn is_single_address(&self) -> bool {
        matches!(self.detector.locator(), Locator::List(addresses) if addresses.len() == 1)
    }

    fn endpoint(&self, address: &Address) -> Result<Endpoint, tonic::transport::Error> {
        Ok(self
            .identity
            .endpoint(ServerKind::Master, address)?
            .connect_timeout(self.connect_timeout())
            .tcp_nodelay(true)
            .http2_keep_alive_interval(self.keepalive)
            .keep_alive_timeout(self.keepalive)
            .keep_alive_while_idle(true))
    }
}

/// Keeps a stream to the leading master open, and reconnects whenever it ends, until the event loop
/// stops. Publishes the leader's host name in `host`.
pub(crate) async fn keep_connected(
    masters: Masters,
    local: LocalMasters,
    images: Responder,
    events: mpsc::Sender<LinkEvent>,
    host: watch::Sender<String>,
) {
    let mut leader_search = masters.detector.leader_search(PAUSES);
    let mut failure_log = FailureLog::new(masters.redacted());

    let port_protector = local.clone();
    let detector = masters.detector.clone();
    tokio::spawn(async move { port_protector.protect_all(&detector).await });

    let mut dialer = Dialer::new(|address| connect(&masters, &local, address));
    for number in 1.. {
        let link = LinkId(number);
        let next = tokio::select! {
            // Need not be cancel-safe: if the other branch wins, this function returns and drops
            // `leader_search`.
            next = leader_search.dial(&mut dialer) => next,
            () = events.closed() => return,
        };
        let (address, channel) = match next {
            Ok(dialled) => dialled,
            Err(error) => {
                failure_log.log_failure(&error);
                continue;
            }
        };

        let opening = async { open(channel?, &address).await };
        let (handle, stream) = match opening.await {
            Ok(opened) => opened,
            Err(error) => {
                leader_search.refused(error.leader());
                failure_log.log_dial_error(&error);
                continue;
            }
        };

        dialer.reset();
        let connected_at = tokio::time::Instant::now();
        leader_search.established();
        failure_log = FailureLog::new(masters.redacted());
        host.send_if_modified(|host| {
            std::mem::replace(host, address.host().to_owned()) != address.host()
        });

        let term = stream.term.clone();
        let heartbeats = Heartbeats::new();
        let successor = wait_for_successor(&masters, &local, &address, term, &heartbeats);
        let new_leader = async {
            tokio::select! {
                leader = successor => leader,
                leader = wait_for_announcement(&masters, &local, &leader_search) => leader,
            }
        };

        let span = tracing::error_span!(parent: None, "agent_link", master = %address, agent = field::Empty);
        let recipients = Recipients {
            events: &events,
            directory: &masters.directory,
            images: ImageRequests::new(images.clone()),
        };
        let outcome = forward(link, handle, stream, recipients, &heartbeats, new_leader)
            .instrument(span)
            .await;

        masters.directory.disconnect();
        let Ok(leader) = outcome else {
            return;
        };
        leader_search.lost(connected_at.elapsed() >= STABLE_LINK_DURATION);
        leader_search.refused(leader.as_deref());
    }
}

/// Returns whether the status means that the leading master refuses this agent.
fn is_refusal(status: &tonic::Status) -> bool {
    matches!(status.code(), tonic::Code::PermissionDenied | tonic::Code::Unauthenticated)
}

/// Returns whether the master or this agent rejected a message as malformed, too large or too slow.
fn is_unreadable(status: &tonic::Status) -> bool {
    use tonic::Code::{DeadlineExceeded, InvalidArgument, OutOfRange, ResourceExhausted};
    matches!(status.code(), InvalidArgument | OutOfRange | ResourceExhausted | DeadlineExceeded)
}

/// Deduplicates log messages about connection failures, which would otherwise repeat every two
/// seconds.
struct FailureLog {
    masters: String,
    is_reported: bool,
    is_untrusted_peer_reported: bool,
    /// The last refusal that was logged.
    refusal: String,
}

impl FailureLog {
    fn new(masters: String) -> Self {
        FailureLog {
            masters,
            is_reported: false,
            is_untrusted_peer_reported: false,
            refusal: String::new(),
        }
    }

    /// Logs why a link could not be opened.
    fn log_dial_error(&mut self, error: &DialError) {
        match error {
            DialError::Connect { source, .. } if source.is_untrusted_peer() => {
                self.log_untrusted_peer(error);
            }
            DialError::Open { status, .. } if is_refusal(status) => self.log_refusal(error),
            _ if error.leader().is_some() => {
                tracing::debug!(
                    leader = error.leader(),
                    "the contacted master is not the leader; following its redirect to the leader"
                );
            }
            _ => self.log_failure(error),
        }
    }

    /// Logs that the master does not let this agent join, unless the same error was logged last.
    /// This is logged even if another connection failure was logged before, because only an
    /// operator can resolve a refusal.
    fn log_refusal(&mut self, error: &DialError) {
        let error = error.to_string();
        if self.refusal != error {
            tracing::error!(error, "the master does not let this agent join the cluster; retrying");
            self.refusal = error;
        }
    }

    /// Logs that an untrusted user owns the port of a local master. This is logged even if another
    /// connection failure was logged before.
    fn log_untrusted_peer(&mut self, error: &DialError) {
        if !std::mem::replace(&mut self.is_untrusted_peer_reported, true) {
            let error = mezzo_telemetry::chain(error).to_string();
            tracing::error!(
                error,
                "refusing to connect to a master on this machine: it runs neither as root nor as \
                 --master-user"
            );
        }
    }

    fn log_failure(&mut self, error: &(dyn std::error::Error + 'static)) {
        let error = mezzo_telemetry::chain(error).to_string();
        if std::mem::replace(&mut self.is_reported, true) {
            tracing::debug!(error, "could not find the leading master");
        } else {
            tracing::warn!(
                master = self.masters,
                error,
                "could not find the leading master yet; retrying"
            );
        }
    }
}

struct Stream {
    channel: AuthChannel,
    term: Option<Term>,
    incoming: tonic::Streaming<MasterToAgent>,
    closed: oneshot::Receiver<()>,
    link_queue: LinkQueue,
}

#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("could not connect to the master at {address}")]
    Connect {
        address: Address,
        #[source]
        source: local_masters::DialError,
    },
    #[error("could not open a gRPC stream to the master at {address}: {}", .status.message())]
    Open { address: Address, status: Box<tonic::Status> },
    #[error("the master at {address} accepted the connection but does not respond")]
    NoResponse { address: Address },
}

impl DialError {
    /// Returns the leader's address if the error came from a master that is not the leader and that
    /// named the leader.
    fn leader(&self) -> Option<&str> {
        match self {
            DialError::Open { status, .. } => leader_of(status),
            DialError::Connect { .. } | DialError::NoResponse { .. } => None,
        }
    }
}

/// Returns the leader that a follower named in its error.
fn leader_of(status: &tonic::Status) -> Option<&str> {
    status.metadata().get(LEADER_METADATA)?.to_str().ok()
}

async fn connect(
    masters: &Masters,
    local: &LocalMasters,
    address: Address,
) -> Result<AuthChannel, DialError> {
    // Deny the master's port to tasks before connecting, so that the rule is in place before this
    // master can launch a task.
    local.protect(&address).await;

    let connect_error = |source| DialError::Connect { address: address.clone(), source };
    let transport_error =
        |error: tonic::transport::Error| connect_error(local_masters::DialError::from_error(error));
    let endpoint = masters.endpoint(&address).map_err(transport_error)?;

    let channel: Channel = if masters.identity.is_encrypted() {
        let timeout = masters.connect_timeout();
        let dial = service_fn(move |master| dial(master, timeout).map_ok(TokioIo::new));
        endpoint.connect_with_connector(dial).await.map_err(transport_error)?
    } else {
        let connecting = local.connect(endpoint, masters.connect_timeout());
        connecting.await.map_err(connect_error)?
    };
    Ok(masters.identity.wrap(channel))
}

async fn open(channel: AuthChannel, address: &Address) -> Result<(LinkHandle, Stream), DialError> {
    let (close, closed) = oneshot::channel();
    let (handle, messages, link_queue) = outgoing::queue(close);
    let mut client = AgentLinkClient::new(channel.clone())
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(usize::MAX);

    let connecting = client.connect(messages);
    let response = tokio::time::timeout(ANSWER_TIMEOUT, connecting).await;
    let response = response.map_err(|_| DialError::NoResponse { address: address.clone() })?;
    let response = response
        .map_err(|status| DialError::Open { address: address.clone(), status: Box::new(status) })?;

    let term = Term::from_headers(response.metadata().as_ref());
    Ok((handle, Stream { channel, term, incoming: response.into_inner(), closed, link_queue }))
}

/// The parts of the agent that act on the master's messages.
struct Recipients<'a> {
    events: &'a mpsc::Sender<LinkEvent>,
    directory: &'a MasterDirectory,
    images: ImageRequests,
}

/// The event loop has stopped.
struct LoopGone;

/// Forwards the master's messages to the event loop. Stops when the master or the event loop closes
/// the stream, or when `new_leader` resolves because another master has become the leader. Returns
/// the new leader's address, if known.
async fn forward(
    link: LinkId,
    handle: LinkHandle,
    mut stream: Stream,
    recipients: Recipients<'_>,
    heartbeats: &Heartbeats,
    new_leader: impl Future<Output = Address>,
) -> Result<Option<String>, LoopGone> {
    let Recipients { events, directory, mut images } = recipients;
    events
        .send(LinkEvent::Up { link, handle, span: Span::current() })
        .await
        .map_err(|_| LoopGone)?;

    let memory = Arc::new(Semaphore::new(INCOMING_BYTES_MAX));
    let mut leader = None;
    // The master may confirm a registration repeatedly, and the text log would repeat the field.
    let mut span_without_agent = Some(Span::current());
    let mut new_leader = std::pin::pin!(new_leader);

    loop {
        let next_message = async {
            stream.link_queue.wait_for_capacity().await;
            stream.incoming.message().await
        };
        tokio::select! {
            // Resolves when the event loop drops its handle. Cancel-safe, because the same future
            // is polled again in each iteration.
            _ = &mut stream.closed => break,
            // Cancel-safe: a message is either returned or stays in the stream.
            message = next_message => match message {
                Ok(Some(MasterToAgent {
                    message: Some(master_to_agent::Message::Heartbeat(heartbeat)),
                })) => {
                    heartbeats.expect_in(heartbeat.interval_ms);
                    stream.link_queue.answer_heartbeat();
                }
                Ok(Some(MasterToAgent {
                    message: Some(master_to_agent::Message::PrepareImage(request)),
                })) => {
                    heartbeats.message_received();
                    images.start(*request);
                }
                Ok(Some(message)) => {
                    heartbeats.message_received();
                    if let Some(master_to_agent::Message::Registered(registered)) =
                        &message.message
                    {
                        if let Some(span) = span_without_agent.take() {
                            span.record("agent", field::display(&registered.agent_id));
                        }
                        heartbeats.expect_in(registered.heartbeat_interval_ms);
                        directory.connect(stream.channel.clone(), registered.agent_id.clone());
                    }

                    let message = Box::new(message);
                    let bytes = message.encoded_len().min(INCOMING_BYTES_MAX) as u32;
                    let memory = memory.clone().acquire_many_owned(bytes).await;
                    let memory = memory.map_err(|_| LoopGone)?;
                    let event = LinkEvent::Message { link, message, memory };
                    events.send(event).await.map_err(|_| LoopGone)?;
                }
                Ok(None) => break,
                Err(status) => {
                    let reason = status.message();
                    if !is_unreadable(&status) {
                        tracing::debug!(reason, "the stream to the master broke");
                    } else if mezzo_access::may_log_refusal(None, reason.len()) {
                        tracing::error!(reason, "the link to the master closed because of an unreadable message; reconnecting");
                    }
                    leader = leader_of(&status).map(str::to_owned);
                    break;
                }
            },
            Some(answer) = images.next_answer() => {
                stream.link_queue.send(agent_to_master::Message::ImagePrepared(answer));
            }
            // Cancel-safe: the same future is polled in each iteration.
            address = &mut new_leader => {
                tracing::info!(leader = %address, "another master has become the leader; reconnecting to it");
                leader = Some(address.to_string());
                break;
            }
        }
    }

    events.send(LinkEvent::Down { link }).await.map_err(|_| LoopGone)?;
    Ok(leader)
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use mezzo_proto::internal::v1::{AgentToMaster, Heartbeat};

    use super::*;

    fn parse_masters(master: &str) -> Result<Masters, MasterAddressError> {
        Masters::parse(master, Identity::default(), Duration::from_secs(120), false)
    }

    #[test]
    fn parses_master_flag_and_redacts_password() {
        let masters = parse_masters("10.0.0.1,[::1]:5050").unwrap();
        assert_eq!(masters.redacted(), "10.0.0.1:5050,[::1]:5050");
        assert_eq!(masters.first_host(), "10.0.0.1");
        assert_eq!(parse_masters("zk://me:pw@a/m").unwrap().redacted(), "zk://me:***@a:2181/m");
        for bad in ["", "host:", ":5050", "host:0", "host:99999", "host/path:5050", "zk://a"] {
            assert!(parse_masters(bad).is_err(), "{bad}");
        }
    }

    /// A master that answers each registration with a ping, then closes the stream.
    #[derive(Debug)]
    struct DisconnectingMaster;

    type Messages =
        std::pin::Pin<Box<dyn futures::Stream<Item = Result<MasterToAgent, tonic::Status>> + Send>>;

    #[tonic::async_trait]
    impl mezzo_proto::internal::v1::agent_link_server::AgentLink for DisconnectingMaster {
        type ConnectStream = Messages;

        async fn connect(
            &self,
            request: tonic::Request<tonic::Streaming<AgentToMaster>>,
        ) -> Result<tonic::Response<Messages>, tonic::Status> {
            let mut incoming = request.into_inner();
            let messages = futures::stream::once(async move {
                incoming.message().await?;
                let ping = mezzo_proto::internal::v1::Ping {};
                let message = mezzo_proto::internal::v1::master_to_agent::Message::Ping(ping);
                Ok(MasterToAgent { message: Some(message) })
            });
            Ok(tonic::Response::new(Box::pin(messages)))
        }
    }

    /// A master that sends a heartbeat, and a ping once the heartbeat is answered.
    #[derive(Debug)]
    struct HeartbeatMaster;

    #[tonic::async_trait]
    impl mezzo_proto::internal::v1::agent_link_server::AgentLink for HeartbeatMaster {
        type ConnectStream = Messages;

        async fn connect(
            &self,
            request: tonic::Request<tonic::Streaming<AgentToMaster>>,
        ) -> Result<tonic::Response<Messages>, tonic::Status> {
            let message = Some(master_to_agent::Message::Heartbeat(Heartbeat { interval_ms: 500 }));
            let heartbeat = futures::stream::iter([Ok(MasterToAgent { message })]);
            let ping = DisconnectingMaster.connect(request).await?.into_inner();
            Ok(tonic::Response::new(Box::pin(heartbeat.chain(ping))))
        }
    }

    /// A follower, which may know the leader.
    #[derive(Debug)]
    struct Follower(Option<String>);

    #[tonic::async_trait]
    impl mezzo_proto::internal::v1::agent_link_server::AgentLink for Follower {
        type ConnectStream = Messages;

        async fn connect(
            &self,
            _request: tonic::Request<tonic::Streaming<AgentToMaster>>,
        ) -> Result<tonic::Response<Messages>, tonic::Status> {
            let mut status = tonic::Status::unavailable("No leader elected");
            if let Some(leader) = &self.0 {
                status.metadata_mut().insert(LEADER_METADATA, leader.parse().unwrap());
            }
            Err(status)
        }
    }

    async fn serve(master: impl mezzo_proto::internal::v1::agent_link_server::AgentLink) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let service = mezzo_proto::internal::v1::agent_link_server::AgentLinkServer::new(master);
        let router = tonic::service::Routes::new(service).prepare().into_axum_router();
        tokio::spawn(async move { axum::serve(listener, router).await });
        address
    }

    fn spawn_link(masters: &str) -> (mpsc::Receiver<LinkEvent>, tokio::task::JoinHandle<()>) {
        let (events, inbox) = mpsc::channel(1);
        let (host, _) = watch::channel(String::new());
        let local = LocalMasters::new(None, None);
        let images: Responder = Arc::new(|_| Box::pin(std::future::pending()));
        let masters = parse_masters(masters).unwrap();
        (inbox, tokio::spawn(keep_connected(masters, local, images, events, host)))
    }

    async fn expect_link_up(inbox: &mut mpsc::Receiver<LinkEvent>) -> (LinkId, LinkHandle) {
        match inbox.recv().await {
            Some(LinkEvent::Up { link, handle, .. }) => (link, handle),
            other => panic!("the link must come up first: {other:?}"),
        }
    }

    #[tokio::test]
    async fn reconnects_after_link_closes() {
        let address = serve(DisconnectingMaster).await;
        let (mut inbox, link_task) = spawn_link(&address);

        let mut last_link_id = 0;
        for _ in 0..3 {
            let (link, handle) = expect_link_up(&mut inbox).await;
            assert!(link.0 > last_link_id, "link ids must increase");
            last_link_id = link.0;

            handle.send(AgentToMaster::default(), |_| None).unwrap();
            let Some(LinkEvent::Message { link, .. }) = inbox.recv().await else {
                panic!("the master's answer must arrive")
            };
            assert_eq!(link.0, last_link_id);
            assert!(matches!(
                inbox.recv().await,
                Some(LinkEvent::Down { link }) if link.0 == last_link_id
            ));
        }

        drop(inbox);
        link_task.await.unwrap();
    }

    #[tokio::test]
    async fn answers_heartbeat_without_the_event_loop() {
        let (mut inbox, _link_task) = spawn_link(&serve(HeartbeatMaster).await);
        let _link = expect_link_up(&mut inbox).await;
        let Some(LinkEvent::Message { message, .. }) = inbox.recv().await else {
            panic!("the master's ping must arrive")
        };
        assert!(matches!(message.message, Some(master_to_agent::Message::Ping(_))));
    }

    #[tokio::test]
    async fn follows_redirect_to_leader_without_backoff() {
        let leader = serve(DisconnectingMaster).await;
        let follower = serve(Follower(Some(leader))).await;
        let (mut inbox, _link_task) = spawn_link(&follower);
        expect_link_up(&mut inbox).await;
    }

    #[tokio::test]
    async fn skips_unreachable_masters_and_followers_without_leader() {
        // Bound but not listening, so that no other process can answer on this port.
        let unreachable = tokio::net::TcpSocket::new_v4().unwrap();
        unreachable.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let unreachable = unreachable.local_addr().unwrap();
        let leaderless_follower = serve(Follower(None)).await;
        let leader = serve(DisconnectingMaster).await;
        let (mut inbox, _link_task) =
            spawn_link(&format!("{unreachable},{leaderless_follower},{leader}"));
        expect_link_up(&mut inbox).await;
    }

    #[tokio::test]
    async fn a_dropped_handle_closes_the_link() {
        let address = serve(DisconnectingMaster).await;
        let (mut inbox, _link_task) = spawn_link(&address);
        let (first, handle) = expect_link_up(&mut inbox).await;
        drop(handle);
        assert!(matches!(inbox.recv().await, Some(LinkEvent::Down { link }) if link == first));
    }
}
