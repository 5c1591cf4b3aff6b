//! The input queue of the log's thread: proposals, messages from other nodes, and commands.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::watch;

use crate::effect::Recipient;
use crate::error::ProposeError;
use crate::membership::MembershipChange;
use crate::spool::Spool;

/// Maximum payload size of one proposal. A payload must fit into one message between masters, with
/// room to spare.
pub const MAX_PAYLOAD_BYTES: usize = 16 << 20;

/// Maximum number of queued proposals, and of their payload bytes. These limits are reached only if
/// the disk cannot keep up.
pub const MAX_QUEUED: usize = 65_536;
pub const MAX_QUEUED_BYTES: usize = 64 << 20;

/// Target size in bytes of the proposals that the log's thread takes from the queue at once. They
/// are written in one store batch and share one disk sync.
const ROUND_BYTES: usize = 4 << 20;

/// Maximum number of queued messages from other nodes, and of their bytes. Raft resends dropped
/// messages.
const MAX_MESSAGES: usize = 4096;
const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// Maximum number of queued commands, mostly reads.
const MAX_COMMANDS: usize = 65_536;

#[derive(Debug, PartialEq, Eq)]
pub struct Proposal {
    pub token: u64,
    pub payload: Vec<u8>,
}

/// A message from another node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PeerMessage {
    /// The sender according to the transport, if known.
    pub from: Option<u64>,
    pub message: Vec<u8>,
}

/// A request to the log's thread other than a proposal.
#[derive(Debug)]
pub(crate) enum Command {
    Read {
        token: u64,
    },
    Change {
        token: u64,
        change: MembershipChange,
    },
    Transfer {
        token: u64,
        node_id: u64,
    },
    /// Start an election.
    Campaign,
    /// The connection to node `node_id` broke, and reconnecting was refused.
    Lost {
        node_id: u64,
    },
    /// Messages to node `node_id` were lost.
    Unreachable {
        node_id: u64,
    },
    /// Another node reports that the committed membership at log index `index` does not include
    /// this node.
    Absent {
        index: u64,
    },
    /// A snapshot was received in full.
    Snapshot(Spool),
}

/// The outcome of sending a snapshot.
#[derive(Debug)]
pub(crate) struct StateSent {
    pub recipient: Recipient,
    pub is_complete: bool,
}

/// The inputs that the log's thread takes from the queue at once and processes as one round.
#[derive(Debug, Default)]
pub(crate) struct Work {
    pub proposals: Vec<Proposal>,
    pub messages: Vec<PeerMessage>,
    /// Outcomes of finished snapshot transfers. Process them before `messages`, because raft must
    /// learn that a transfer has ended before it sees the recipient's response to the snapshot.
    pub sent_snapshots: Vec<StateSent>,
    pub commands: Vec<Command>,
    /// Number of the latest batch from raft-rs (a `Ready`) that has been synced in the background.
    /// `None` if that number has not changed.
    pub synced_ready_number: Option<u64>,
    /// The application's applied index, if it has changed.
    pub applied: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    state: Mutex<State>,
    wake: Condvar,
    /// Signals async waiters when the queue is closed.
    ended: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct State {
    proposals: VecDeque<Proposal>,
    bytes: usize,
    messages: Vec<PeerMessage>,
    message_bytes: usize,
    sent_snapshots: Vec<StateSent>,
    commands: Vec<Command>,
    synced_ready_number: Option<u64>,
    applied: Option<u64>,
    closed: bool,
}

impl State {
    fn is_idle(&self) -> bool {
        self.proposals.is_empty()
            && self.messages.is_empty()
            && self.sent_snapshots.is_empty()
            && self.commands.is_empty()
            && self.synced_ready_number.is_none()
    }
}

impl Queue {
    pub fn propose(&self, proposal: Proposal) -> Result<(), ProposeError> {
        let bytes = proposal.payload.len();
        if bytes == 0 {
            return Err(ProposeError::Empty);
        }
        if bytes > MAX_PAYLOAD_BYTES {
            return Err(ProposeError::TooLarge { bytes, limit: MAX_PAYLOAD_BYTES });
        }

        let mut state = self.state.lock();
        if state.closed {
            return Err(ProposeError::Stopped);
        }
        if state.proposals.len() >= MAX_QUEUED || state.bytes + bytes > MAX_QUEUED_BYTES {
            return Err(ProposeError::Full);
        }

        // The log's thread sleeps only while the queue is empty, so only an input to an empty queue
        // has to wake it.
        let was_idle = state.is_idle();
        state.bytes += bytes;
        state.proposals.push_back(proposal);
        self.wake(state, was_idle);
        Ok(())
    }

    fn wake(&self, state: MutexGuard<'_, State>, was_idle: bool) {
        drop(state);
        if was_idle {
            self.wake.notify_one();
        }
    }

    /// Queues a message from another node, or drops it if the queue is full. Returns whether the
    /// log is still running.
    pub fn push_message(&self, incoming: PeerMessage) -> bool {
        let mut state = self.state.lock();
        if state.closed {
            return false;
        }

        let bytes = state.message_bytes + incoming.message.len();
        if state.messages.len() < MAX_MESSAGES && bytes <= MAX_MESSAGE_BYTES {
            let was_idle = state.is_idle();
            state.message_bytes = bytes;
            state.messages.push(incoming);
            self.wake(state, was_idle);
        }
        true
    }

    /// Queues a request that was made through a [`Log`](crate::Log) method, such as a read or a
    /// membership change. Fails if [`MAX_COMMANDS`] commands are already queued.
    pub fn request(&self, command: Command) -> Result<(), ProposeError> {
        if self.state.lock().commands.len() >= MAX_COMMANDS {
            return Err(ProposeError::Full);
        }
        self.push_command(command)
    }

    /// Queues a command without checking the queue's limit. The transport uses this to report a
    /// lost connection or lost messages. Those reports need no limit, because each peer causes only
    /// a few.
    pub fn push_command(&self, command: Command) -> Result<(), ProposeError> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(ProposeError::Stopped);
        }
        let was_idle = state.is_idle();
        state.commands.push(command);
        self.wake(state, was_idle);
        Ok(())
    }

    /// Queues the outcome of a snapshot transfer for the log's thread. `is_complete` is true if the
    /// whole snapshot was sent. Does nothing if the log has stopped. These outcomes need no queue
    /// limit, because each node has at most one transfer at a time.
    pub fn state_sent(&self, recipient: Recipient, is_complete: bool) {
        let mut state = self.state.lock();
        if !state.closed {
            let was_idle = state.is_idle();
            state.sent_snapshots.push(StateSent { recipient, is_complete });
            self.wake(state, was_idle);
        }
    }

    /// Tells the log's thread that a background sync has finished: all writes up to the raft
    /// `Ready` with this `number` are durable.
    pub fn mark_synced(&self, number: u64) {
        let mut state = self.state.lock();
        let was_idle = state.is_idle();
        state.synced_ready_number = state.synced_ready_number.max(Some(number));
        self.wake(state, was_idle);
    }

    /// Records the index of the last entry that the application has applied. Does not wake the
    /// log's thread: the index only allows old entries to be compacted, which can wait until the
    /// thread has other work.
    pub fn applied(&self, index: u64) {
        let mut state = self.state.lock();
        state.applied = state.applied.max(Some(index));
    }

    /// Waits for inputs, and then takes all queued inputs, but only about [`ROUND_BYTES`] of
    /// proposals. Returns an empty [`Work`] if no input arrives within `max_wait`. Returns `None`
    /// once the queue is closed.
    pub fn take(&self, max_wait: Option<Duration>) -> Option<Work> {
        let mut state = self.state.lock();
        let is_idle = |state: &mut State| state.is_idle() && !state.closed;
        if let Some(max_wait) = max_wait {
            self.wake.wait_while_for(&mut state, is_idle, max_wait);
        } else {
            self.wake.wait_while(&mut state, is_idle);
        }
        if state.closed {
            return None;
        }

        state.message_bytes = 0;
        let mut work = Work {
            proposals: Vec::new(),
            messages: std::mem::take(&mut state.messages),
            sent_snapshots: std::mem::take(&mut state.sent_snapshots),
            commands: std::mem::take(&mut state.commands),
            synced_ready_number: state.synced_ready_number.take(),
            applied: state.applied.take(),
        };

        let mut bytes = 0;
        while bytes < ROUND_BYTES {
            let Some(proposal) = state.proposals.pop_front() else { break };
            bytes += proposal.payload.len();
            work.proposals.push(proposal);
        }
        state.bytes -= bytes;
        Some(work)
    }

    /// Returns whether [`Queue::take`] would have to wait.
    pub fn is_idle(&self) -> bool {
        self.state.lock().is_idle()
    }

    /// Waits until the queue is closed.
    pub async fn ended(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.ended.subscribe().wait_for(|ended| *ended).await;
    }

    pub fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Closes the queue: discards the queued inputs and rejects new inputs.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.proposals.clear();
        state.bytes = 0;
        state.messages.clear();
        state.message_bytes = 0;
        let commands = std::mem::take(&mut state.commands);
        drop(state);
        drop(commands);
        self.wake.notify_all();
        self.ended.send_replace(true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proposal(token: u64, bytes: usize) -> Proposal {
        Proposal { token, payload: vec![1; bytes] }
    }

    #[test]
    fn batches_proposals_up_to_round_size() {
        let queue = Queue::default();
        for token in 0..3 {
            queue.propose(proposal(token, ROUND_BYTES / 2)).expect("the queue should have room");
        }
        queue.applied(7);
        queue.applied(5);

        let work = queue.take(None).expect("open");
        assert_eq!(
            work.proposals.iter().map(|proposal| proposal.token).collect::<Vec<_>>(),
            [0, 1]
        );
        assert_eq!(work.applied, Some(7));

        let work = queue.take(None).expect("open");
        assert_eq!((work.proposals.len(), work.applied), (1, None));
    }

    #[test]
    fn rejects_proposals_with_reason() {
        let queue = Queue::default();
        assert_eq!(queue.propose(proposal(0, 0)), Err(ProposeError::Empty));
        let too_large =
            ProposeError::TooLarge { bytes: MAX_PAYLOAD_BYTES + 1, limit: MAX_PAYLOAD_BYTES };
        assert_eq!(queue.propose(proposal(0, MAX_PAYLOAD_BYTES + 1)), Err(too_large));

        for token in 0..4 {
            queue.propose(proposal(token, MAX_PAYLOAD_BYTES)).expect("the queue should have room");
        }
        assert_eq!(queue.propose(proposal(4, 1)), Err(ProposeError::Full));

        assert_eq!(queue.take(None).expect("open").proposals.len(), 1);
        queue.propose(proposal(4, 1)).expect("the queue should have room again");

        queue.close();
        assert_eq!(queue.propose(proposal(5, 1)), Err(ProposeError::Stopped));
        assert!(queue.take(None).is_none());
    }

    #[test]
    fn the_number_of_waiting_proposals_is_bounded() {
        let queue = Queue::default();
        for token in 0..MAX_QUEUED as u64 {
            queue.propose(proposal(token, 1)).expect("the queue should have room");
        }
        assert_eq!(queue.propose(proposal(0, 1)), Err(ProposeError::Full));
    }
}
