//! The handle of a running log.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use mezzo_store::Store;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::config::Config;
use crate::error::{ProposeError, StartError};
use crate::events::{self, Events};
use crate::membership::MembershipChange;
use crate::node::Node;
use crate::queue::{Command, Proposal, Queue};
use crate::records;
use crate::status::{Leadership, Status};
use crate::transport::{Inbox, Transport};
use crate::worker::Worker;

/// Handle of a running log. When the last clone is dropped, the log's thread finishes its current
/// batch of work and stops.
#[derive(Debug, Clone)]
pub struct Log {
    handle: Arc<Handle>,
}

#[derive(Debug)]
struct Handle {
    inbox: Inbox,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.inbox.queue.close();
    }
}

impl Log {
    /// Opens or creates a single-node log in `store`, and starts its thread.
    ///
    /// `applied` is the index of the last [`LogEvent::Committed`](crate::LogEvent::Committed) that
    /// the application has applied to the same store, or 0. Later entries are delivered again,
    /// followed by [`LogEvent::Leader`](crate::LogEvent::Leader).
    ///
    /// # Errors
    /// The stored log belongs to another node or does not match the state; see [`StartError`].
    pub fn start(
        store: Store,
        config: &Config,
        applied: u64,
    ) -> Result<(Self, Events), StartError> {
        Self::start_with(store, config, applied, |_| Box::new(NoTransport))
    }

    /// Like [`Log::start`], for a group that has or may get several nodes. `transport` builds the
    /// transport from the [`Inbox`] for incoming messages.
    ///
    /// # Errors
    /// See [`Log::start`].
    pub fn start_with(
        store: Store,
        config: &Config,
        applied: u64,
        transport: impl FnOnce(Inbox) -> Box<dyn Transport>,
    ) -> Result<(Self, Events), StartError> {
        let node = Node::open(store.clone(), config, applied)?;
        let inbox = Inbox {
            queue: Arc::new(Queue::default()),
            status: Arc::new(Mutex::new(node.status())),
            config: Arc::new(config.clone()),
            founding_tag: node.founding_tag(),
            incarnation: *uuid::Uuid::new_v4().as_bytes(),
            group: Arc::new(watch::Sender::new(node.group())),
            membership: Arc::new(watch::Sender::new(node.membership())),
            leadership: Arc::default(),
            store: Arc::new(Mutex::new(Some(store))),
            incoming_snapshot: Arc::default(),
            known_members: Arc::default(),
            peer_metadata: Arc::new(watch::Sender::new(BTreeMap::new())),
        };

        let (sender, events) = events::channel();
        let worker = Worker::new(node, inbox.clone(), transport(inbox.clone()), sender);
        std::thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || worker.run())
            .map_err(StartError::Thread)?;
        Ok((Self { handle: Arc::new(Handle { inbox }) }, events))
    }

    /// Returns the node id of the log in `store`, if the store has a log.
    ///
    /// # Errors
    /// The log's records are unreadable or inconsistent.
    pub fn node_id(store: &Store) -> Result<Option<u64>, StartError> {
        let Some(state) = records::load_state(store)? else { return Ok(None) };
        // The record of the node id is optional in a single-node log, whose only voter is this
        // node.
        Ok(state.node.or(state.conf_state.voters.first().copied()))
    }

    /// Returns whether the log in `store` is known to have committed entries.
    ///
    /// # Errors
    /// The log's records are unreadable or inconsistent.
    pub fn has_committed_entries(store: &Store) -> Result<bool, StartError> {
        Ok(records::load_state(store)?.is_some_and(|state| state.hard_state.commit > 0))
    }

    /// Returns the inbox, to which a transport delivers messages from other nodes.
    pub fn inbox(&self) -> Inbox {
        self.handle.inbox.clone()
    }

    fn queue(&self) -> &Queue {
        &self.handle.inbox.queue
    }

    /// Proposes a payload without blocking. Proposals from one thread keep their order.
    ///
    /// The outcome is an event with the caller-chosen `token`:
    /// [`LogEvent::Committed`](crate::LogEvent::Committed),
    /// [`LogEvent::Dropped`](crate::LogEvent::Dropped) or, rarely,
    /// [`LogEvent::Uncertain`](crate::LogEvent::Uncertain).
    ///
    /// # Errors
    /// The log has stopped, its queue is full, or the payload is empty or too large. No event
    /// follows.
    pub fn propose(&self, token: u64, payload: Vec<u8>) -> Result<(), ProposeError> {
        self.queue().propose(Proposal { token, payload })
    }

    /// Requests a linearizable read. [`LogEvent::ReadIndex`](crate::LogEvent::ReadIndex) with this
    /// `token` follows once all entries committed before this call are delivered. On failure,
    /// `Dropped` follows.
    ///
    /// # Errors
    /// The log has stopped, or its queue is full. No event follows.
    pub fn read_index(&self, token: u64) -> Result<(), ProposeError> {
        self.queue().request(Command::Read { token })
    }

    /// Requests a membership change. The outcome is [`LogEvent::Members`](crate::LogEvent::Members)
    /// or `Dropped`, with this `token`.
    ///
    /// # Errors
    /// The log has stopped, or its queue is full. No event follows.
    pub fn change_members(&self, token: u64, change: MembershipChange) -> Result<(), ProposeError> {
        self.queue().request(Command::Change { token, change })
    }

    /// Requests a leadership transfer to `node_id`.
    /// [`LogEvent::NotLeader`](crate::LogEvent::NotLeader) follows on success, and `Dropped` with
    /// this `token` if the transfer cannot start. A transfer that times out causes no event.
    ///
    /// # Errors
    /// The log has stopped, or its queue is full. No event follows.
    pub fn transfer_leader(&self, token: u64, node_id: u64) -> Result<(), ProposeError> {
        self.queue().request(Command::Transfer { token, node_id })
    }

    /// Starts an election. Needed only if [`Config::campaigns`] disables automatic elections. Nodes
    /// with a newer log or an active leader refuse their vote. Watch [`Log::leadership`] for the
    /// result.
    ///
    /// # Errors
    /// The log has stopped, or its queue is full.
    pub fn campaign(&self) -> Result<(), ProposeError> {
        self.queue().request(Command::Campaign)
    }

    /// Returns a watch on this node's role and the known leader.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.handle.inbox.leadership.subscribe()
    }

    /// Reports that the application has applied entries up to `index` to the store, so that the log
    /// may compact them. An unsynced write is enough.
    pub fn applied(&self, index: u64) {
        self.queue().applied(index);
    }

    /// Returns a watch on the latest [`Config::metadata`] of each node that has connected since
    /// this node started.
    pub fn peer_metadata(&self) -> watch::Receiver<BTreeMap<u64, Bytes>> {
        self.handle.inbox.peer_metadata.subscribe()
    }

    /// Returns the status that the log's thread published last.
    pub fn status(&self) -> Status {
        self.handle.inbox.status.lock().clone()
    }
}

/// The transport of a single-node group. It sends nothing.
struct NoTransport;

impl Transport for NoTransport {
    fn send(&self, _to: u64, _message: Vec<u8>) {}

    fn open_state(&self, _to: u64) -> Option<Box<dyn crate::transport::StateSink>> {
        None
    }
}
