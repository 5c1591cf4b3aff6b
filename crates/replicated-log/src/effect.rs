//! Actions that the raft node returns to the code that drives it: the log's thread or a simulation.

use crate::event::LogEvent;

/// An action for the driver of a [`Node`](crate::node::Node). Effects must be executed in order.
#[derive(Debug)]
pub enum Effect {
    Event(LogEvent),

    /// Send an encoded raft message to node `to`. The state that it depends on is already durable.
    /// Raft tolerates lost, duplicated and delayed messages.
    Send {
        to: u64,
        message: Vec<u8>,
    },

    /// Send a snapshot to another node. The snapshot travels as a separate stream of frames, which
    /// the `source` module builds, and not in a raft message. Report the outcome to
    /// [`Node::state_sent`](crate::node::Node::state_sent).
    SendState(Recipient),
}

/// The receiver, sender and term of a snapshot transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recipient {
    pub to: u64,
    pub from: u64,
    /// The leader's term. A receiver with a higher term rejects the snapshot.
    pub term: u64,
}

/// A callback that receives effects.
pub type Emit<'a> = &'a mut dyn FnMut(Effect);
