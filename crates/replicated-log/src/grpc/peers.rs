//! Outgoing connections to the other nodes.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint, Error};

use super::HANDSHAKE_TIMEOUT;
use super::dialler::{Dialler, request};
use super::hello::hello;
use super::proto::replicated_log_client::ReplicatedLogClient;
use super::proto::{DiskSpaceRequest, StateFrame, state_frame};
use crate::error::StateError;
use crate::transport::{Inbox, StateSink, Transport};

/// Maximum number of queued messages per node, and of their bytes. Raft resends dropped messages.
const QUEUED_MESSAGES_MAX: usize = 1024;
const QUEUED_BYTES_MAX: usize = 64 << 20;

/// Maximum number of queued snapshot frames.
const QUEUED_FRAMES_MAX: usize = 4;

/// Keepalive interval and timeout. A dead machine is detected within twice this time; the election
/// timeout detects a dead leader sooner.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// The connections to the other nodes. Clones share them, and dropping the last clone closes them.
#[derive(Clone)]
pub struct Peers {
    shared: Arc<Shared>,
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.shared.peers.lock().keys()).finish()
    }
}

struct Shared {
    inbox: Inbox,
    connect: Arc<Connect>,
    runtime: Handle,
    peers: Mutex<BTreeMap<u64, Peer>>,
}

/// A connection attempt in progress.
pub type ConnectFuture = Pin<Box<dyn Future<Output = Result<Channel, Error>> + Send>>;

/// A function that opens a gRPC channel to the given endpoint.
type Connect = dyn Fn(Endpoint) -> ConnectFuture + Send + Sync;

/// Connects to one node.
pub(super) type Connector = Arc<dyn Fn() -> ConnectFuture + Send + Sync>;

struct Peer {
    connector: Connector,
    queue: mpsc::Sender<Vec<u8>>,
    queued_bytes: Arc<AtomicUsize>,
    dialler_task: JoinHandle<()>,
    /// The snapshot transfer in progress.
    snapshot_task: Option<JoinHandle<()>>,
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.dialler_task.abort();
        if let Some(snapshot_task) = &self.snapshot_task {
            snapshot_task.abort();
        }
    }
}

impl Peers {
    /// Creates the transport for `inbox`'s log, with tasks on `runtime`. Add nodes with
    /// [`Peers::set`].
    pub fn new(inbox: Inbox, runtime: Handle) -> Self {
        Self::with_connect(inbox, runtime, |endpoint| {
            Box::pin(async move { endpoint.connect().await })
        })
    }

    /// Like [`Peers::new`], with a custom `connect` function that can verify the peer.
    pub fn with_connect(
        inbox: Inbox,
        runtime: Handle,
        connect: impl Fn(Endpoint) -> ConnectFuture + Send + Sync + 'static,
    ) -> Self {
        let connect = Arc::new(connect);
        Self { shared: Arc::new(Shared { inbox, connect, runtime, peers: Mutex::default() }) }
    }

    /// Sets the endpoint of node `node_id`.
    pub fn set(&self, node_id: u64, endpoint: Endpoint) {
        self.set_with(node_id, move || endpoint.clone());
    }

    /// Like [`Peers::set`], but builds the endpoint for each connection, so that it uses the
    /// current certificates.
    pub fn set_with(&self, node_id: u64, endpoint: impl Fn() -> Endpoint + Send + Sync + 'static) {
        let connect = Arc::clone(&self.shared.connect);
        let connector: Connector = Arc::new(move || {
            let endpoint = endpoint()
                .http2_keep_alive_interval(KEEP_ALIVE)
                .keep_alive_timeout(KEEP_ALIVE)
                .keep_alive_while_idle(true)
                .tcp_nodelay(true);
            connect(endpoint)
        });

        if node_id == self.shared.inbox.node_id() {
            return;
        }

        let (queue, messages) = mpsc::channel(QUEUED_MESSAGES_MAX);
        let queued_bytes = Arc::new(AtomicUsize::new(0));
        let dialler = Dialler {
            node_id,
            connector: Arc::clone(&connector),
            inbox: self.shared.inbox.clone(),
            messages,
            queued_bytes: Arc::clone(&queued_bytes),
        };
        let dialler_task = self.shared.runtime.spawn(dialler.run());

        self.shared.peers.lock().insert(
            node_id,
            Peer { connector, queue, queued_bytes, dialler_task, snapshot_task: None },
        );
    }

    /// Disconnects from node `node_id` and forgets it.
    pub fn remove(&self, node_id: u64) {
        self.shared.peers.lock().remove(&node_id);
    }

    /// Asks node `node_id` whether its disk has space for new work. Returns false if the node does
    /// not answer.
    pub async fn has_disk_space(&self, node_id: u64) -> bool {
        let connecting = self.shared.peers.lock().get(&node_id).map(|peer| (peer.connector)());
        let asking = async {
            let mut client = ReplicatedLogClient::new(connecting?.await.ok()?);
            client.disk_space(request(&self.shared.inbox, DiskSpaceRequest {})).await.ok()
        };
        let response = tokio::time::timeout(HANDSHAKE_TIMEOUT, asking).await.ok().flatten();
        response.is_some_and(|response| response.get_ref().has_space)
    }
}

impl Transport for Peers {
    fn send(&self, to: u64, message: Vec<u8>) {
        let peers = self.shared.peers.lock();
        let Some(peer) = peers.get(&to) else { return };
        let bytes = message.len();
        if peer.queued_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > QUEUED_BYTES_MAX
            || peer.queue.try_send(message).is_err()
        {
            peer.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    fn open_state(&self, to: u64) -> Option<Box<dyn StateSink>> {
        let mut peers = self.shared.peers.lock();
        let peer = peers.get_mut(&to)?;
        let connecting = (peer.connector)();

        let (frames, receiver) = mpsc::channel(QUEUED_FRAMES_MAX);
        let (outcome_sender, outcome) = oneshot::channel();
        let inbox = self.shared.inbox.clone();
        let snapshot_task = self.shared.runtime.spawn(async move {
            // Ignore the error: it only means that the `Sink` returned below was dropped and no
            // longer needs the transfer's outcome.
            let _ = outcome_sender.send(send_state(connecting, &inbox, to, receiver).await);
        });

        // Abort the previous snapshot transfer to this peer. Within a term raft requests one
        // transfer at a time, so a transfer that still runs belongs to an earlier term.
        if let Some(previous_task) = peer.snapshot_task.replace(snapshot_task) {
            previous_task.abort();
        }
        Some(Box::new(Sink { frames: Some(frames), outcome }))
    }
}

/// Sends snapshot frames on a dedicated connection, so that they do not delay raft messages.
async fn send_state(
    connecting: ConnectFuture,
    inbox: &Inbox,
    to: u64,
    frames: mpsc::Receiver<StateFrame>,
) -> Result<(), StateError> {
    let transfer = async {
        let connecting = tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting);
        let Ok(Ok(channel)) = connecting.await else { return Err(StateError::Ended) };

        let mut client = ReplicatedLogClient::new(channel);
        let first = StateFrame { part: Some(state_frame::Part::Hello(hello(inbox, to))) };
        let stream = tokio_stream::once(first).chain(ReceiverStream::new(frames));
        match client.state(request(inbox, stream)).await {
            Ok(_) => Ok(()),
            Err(status) => Err(StateError::Refused { reason: status.message().to_owned() }),
        }
    };

    tokio::select! {
        // Cancel-safe: this `select!` is not in a loop, and cancelling `transfer` just aborts the
        // transfer.
        sent = transfer => sent,
        // Abort the transfer when the log stops. The log's shutdown joins the thread that feeds
        // this transfer, so a stalled transfer would block the shutdown.
        () = inbox.ended() => Err(StateError::Ended),
    }
}

struct Sink {
    frames: Option<mpsc::Sender<StateFrame>>,
    outcome: oneshot::Receiver<Result<(), StateError>>,
}

impl StateSink for Sink {
    fn send(&mut self, frame: Vec<u8>) -> Result<(), StateError> {
        let frame = StateFrame { part: Some(state_frame::Part::Frame(Bytes::from(frame))) };
        let sent = self.frames.as_ref().map(|frames| frames.blocking_send(frame).is_ok());
        if sent == Some(true) { Ok(()) } else { self.failure() }
    }

    fn finish(mut self: Box<Self>) -> Result<(), StateError> {
        self.frames = None;
        self.outcome.blocking_recv().unwrap_or(Err(StateError::Ended))
    }
}

impl Sink {
    /// Returns the error that ended the snapshot transfer, or [`StateError::Ended`] if the sending
    /// task reported no error.
    fn failure(&mut self) -> Result<(), StateError> {
        match self.outcome.try_recv() {
            Ok(Err(error)) => Err(error),
            _ => Err(StateError::Ended),
        }
    }
}
