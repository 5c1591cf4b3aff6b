//! The interface between the log's thread and the network.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use mezzo_store::Store;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::config::{Config, FoundingTag, GroupId, MAX_MEMBERS, MAX_METADATA_BYTES};
use crate::error::StateError;
use crate::membership::Membership;
use crate::queue::{Command, PeerMessage, Queue};
use crate::records;
use crate::spool::Spool;
use crate::status::{Leadership, Status};

/// Maximum number of nodes whose metadata ([`Config::metadata`]) is kept. At the limit, the
/// metadata of nodes that are not members is dropped.
const MAX_PEER_METADATA: usize = 8 * MAX_MEMBERS;

/// Carries messages to other nodes. The methods run on the log's thread and must not block.
pub trait Transport: Send {
    /// Queues `message` for node `to`. The message may be dropped; raft resends as needed.
    fn send(&self, to: u64, message: Vec<u8>);

    /// Opens a snapshot stream to node `to`. Returns `None` if there is no connection.
    fn open_state(&self, to: u64) -> Option<Box<dyn StateSink>>;
}

/// The destination of snapshot frames. It is used on a dedicated thread and may block to apply
/// backpressure.
pub trait StateSink: Send {
    /// Sends one frame.
    ///
    /// # Errors
    /// The connection closed, or the receiver rejected the snapshot.
    fn send(&mut self, frame: Vec<u8>) -> Result<(), StateError>;

    /// Waits until the receiver has the whole snapshot.
    ///
    /// # Errors
    /// The connection closed, or the receiver rejected the snapshot.
    fn finish(self: Box<Self>) -> Result<(), StateError>;
}

/// The handle through which a transport passes incoming messages, snapshots and connection failures
/// to the local log. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Inbox {
    pub(crate) queue: Arc<Queue>,
    pub(crate) status: Arc<Mutex<Status>>,
    pub(crate) config: Arc<Config>,
    /// Hash of the group's initial members (founders), if this node was among them.
    pub(crate) founding_tag: Option<FoundingTag>,
    /// A random id that this process chooses at startup. It lets other nodes tell this process from
    /// earlier runs of the same node.
    pub(crate) incarnation: [u8; 16],
    /// The group's id, once it is known.
    pub(crate) group: Arc<watch::Sender<Option<GroupId>>>,
    pub(crate) membership: Arc<watch::Sender<Membership>>,
    /// This node's role and known leader.
    pub(crate) leadership: Arc<watch::Sender<Leadership>>,
    /// The log's store, or `None` after the log has stopped. This handle is dropped before the
    /// event stream ends, so that the application can then reopen the store.
    pub(crate) store: Arc<Mutex<Option<Store>>>,
    /// Refers to the guard of the snapshot that is being received, if any. Only one snapshot is
    /// received at a time, to limit disk usage.
    pub(crate) incoming_snapshot: Arc<Mutex<Weak<()>>>,
    /// For each node id, the process that last sent this group's id in a handshake. A process is
    /// identified by the random id (`incarnation`) that it chooses at startup.
    pub(crate) known_members: Arc<Mutex<BTreeMap<u64, Bytes>>>,
    /// The latest [`Config::metadata`] of each other node.
    pub(crate) peer_metadata: Arc<watch::Sender<BTreeMap<u64, Bytes>>>,
}

impl Inbox {
    pub fn node_id(&self) -> u64 {
        self.config.node_id
    }

    /// Returns the id of this node's group, or `None` if the node has not learned it yet.
    pub fn group(&self) -> Option<GroupId> {
        *self.group.borrow()
    }

    /// Waits until the group's id is known.
    pub async fn founded(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.group.subscribe().wait_for(Option::is_some).await;
    }

    /// Records the application metadata ([`Config::metadata`]) that node `node_id` sent in its
    /// handshake. Ignores metadata that is too large.
    pub fn record_metadata(&self, node_id: u64, metadata: Bytes) {
        if metadata.len() > MAX_METADATA_BYTES {
            return;
        }

        self.peer_metadata.send_if_modified(|peer_metadata| {
            if peer_metadata.get(&node_id) == Some(&metadata) {
                return false;
            }

            if peer_metadata.len() >= MAX_PEER_METADATA {
                let status = self.status.lock();
                peer_metadata
                    .retain(|id, _| status.voters.contains(id) || status.learners.contains(id));
            }
            peer_metadata.insert(node_id, metadata);
            true
        });
    }

    /// Records in the store that node `node_id` is a member of this group. Also remembers, in
    /// memory, the random id `incarnation` of that node's current process.
    pub(crate) fn record_member(&self, node_id: u64, incarnation: &Bytes) {
        let mut known_members = self.known_members.lock();
        if known_members.len() < MAX_PEER_METADATA || known_members.contains_key(&node_id) {
            known_members.insert(node_id, incarnation.clone());
        }
        drop(known_members);

        if self.is_known_member(node_id) {
            return;
        }
        if let Some(store) = self.store() {
            // Ignore the error: a failed store also stops the log.
            let _ = store.write(records::member_record(node_id));
        }
    }

    /// Returns whether `node_id` is known to belong to this group, also from before a restart.
    pub(crate) fn is_known_member(&self, node_id: u64) -> bool {
        self.store().is_some_and(|store| records::is_known_member(&store, node_id))
    }

    /// Returns whether the process with the random id `incarnation` has already identified itself
    /// as member `node_id` of this group.
    pub(crate) fn is_known_incarnation(&self, node_id: u64, incarnation: &Bytes) -> bool {
        let known_members = self.known_members.lock();
        !incarnation.is_empty() && known_members.get(&node_id) == Some(incarnation)
    }

    /// Returns whether the log is running, and its store accepts new work.
    pub(crate) fn has_disk_space(&self) -> bool {
        self.store().is_some_and(|store| store.check_disk_space().is_ok())
    }

    fn store(&self) -> Option<Store> {
        self.store.lock().clone()
    }

    /// Queues a message without checking its sender, or drops it if the queue is full. Returns
    /// whether the log is still running.
    pub fn message(&self, message: Vec<u8>) -> bool {
        self.queue.push_message(PeerMessage { from: None, message })
    }

    /// Like [`Inbox::message`], but the message is rejected unless it names `node_id` as its
    /// sender.
    pub fn message_from(&self, node_id: u64, message: Vec<u8>) -> bool {
        self.queue.push_message(PeerMessage { from: Some(node_id), message })
    }

    /// Returns whether the log is still running.
    pub fn is_running(&self) -> bool {
        !self.queue.is_closed()
    }

    /// Waits until the log has ended.
    pub async fn ended(&self) {
        self.queue.ended().await;
    }

    /// Reports that the process of `node_id` is gone: its connection broke and reconnecting was
    /// refused. If it was the leader, this node campaigns without waiting for the election timeout.
    pub fn lost(&self, node_id: u64) {
        // Ignore the error if the log has stopped.
        let _ = self.queue.push_command(Command::Lost { node_id });
    }

    /// Reports that messages to `node_id` may have been lost.
    pub fn unreachable(&self, node_id: u64) {
        let _ = self.queue.push_command(Command::Unreachable { node_id });
    }

    /// Reports that the group's committed membership at log index `index` does not include this
    /// node.
    pub(crate) fn absent_at(&self, index: u64) {
        let _ = self.queue.push_command(Command::Absent { index });
    }

    /// Starts receiving a snapshot with its first frame.
    ///
    /// # Errors
    /// The snapshot is invalid for this node, or another snapshot is being received. The sender
    /// retries.
    pub fn begin_state(&self, first_frame: &[u8]) -> Result<StateInbox, StateError> {
        let store = self.store().ok_or(StateError::Ended)?;
        let mut incoming_snapshot = self.incoming_snapshot.lock();
        if incoming_snapshot.strong_count() > 0 {
            return Err(StateError::Busy);
        }
        let mut spool = Spool::begin(&store, &self.config, self.group(), first_frame)?;
        let guard = Arc::new(());
        *incoming_snapshot = Arc::downgrade(&guard);
        spool.exclusive_guard = Some(guard);
        Ok(StateInbox { inbox: self.clone(), spool: Some(spool) })
    }
}

/// An incoming snapshot. Dropping it early aborts the transfer.
#[derive(Debug)]
pub struct StateInbox {
    inbox: Inbox,
    spool: Option<Spool>,
}

impl StateInbox {
    /// Writes the next frame to a file. On the last frame, passes the snapshot to the log and
    /// returns `true`.
    ///
    /// # Errors
    /// The frame is damaged or out of order, or could not be written.
    pub fn add(&mut self, frame: &[u8]) -> Result<bool, StateError> {
        let spool = self.spool.as_mut().ok_or(StateError::Ended)?;
        let is_complete = spool.add(frame)?;
        if is_complete && let Some(spool) = self.spool.take() {
            self.inbox
                .queue
                .push_command(Command::Snapshot(spool))
                .map_err(|_| StateError::Ended)?;
        }
        Ok(is_complete)
    }
}
