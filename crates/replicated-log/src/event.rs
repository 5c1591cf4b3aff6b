//! Events that the log delivers to the application, the state machine that uses the log.

use std::sync::mpsc;

use crate::error::LogError;

/// An event of the log. Events are delivered in order.
#[derive(Debug)]
pub enum LogEvent {
    /// This node is the leader in `term`. All entries committed in earlier terms have been
    /// delivered.
    ///
    /// The application can use `term` as a fencing token: if the leader puts the term into every
    /// message, receivers can recognize a deposed leader by its lower term and reject its messages.
    Leader { term: u64 },

    /// This node is not the leader. Sent again whenever the known `leader` changes.
    NotLeader { leader: Option<u64> },

    /// An entry is committed and will never be lost or changed. Indexes increase, with gaps for
    /// raft's internal entries. `token` is the token passed to
    /// [`Log::propose`](crate::Log::propose), if this process proposed the entry.
    Committed { index: u64, term: u64, payload: Vec<u8>, token: Option<u64> },

    /// The proposal, read or membership change with this token was dropped and will never take
    /// effect.
    Dropped { token: u64, reason: DropReason },

    /// The proposal with this token may or may not be committed. This happens if a snapshot was
    /// installed ([`LogEvent::Restored`]), if this node was removed ([`LogEvent::Removed`]), or if
    /// it has had no leader for 32 election timeouts. After a snapshot, the application must look
    /// for the proposal's effect in the restored state.
    Uncertain { token: u64 },

    /// A linearizable read is ready. `index` covers every write acknowledged before the call to
    /// [`Log::read_index`](crate::Log::read_index), and all entries up to `index` have been
    /// delivered. An application that applies events in order may now serve the read from its
    /// state.
    ReadIndex { token: u64, index: u64 },

    /// The membership has changed. `token` is the token passed to
    /// [`Log::change_members`](crate::Log::change_members), if this node requested the change.
    Members { voters: Vec<u64>, learners: Vec<u64>, token: Option<u64> },

    /// This node was removed from the group. It receives no more entries and never leads again, so
    /// its log can be stopped.
    Removed,

    /// The log is waiting to install a snapshot. The application must flush its pending writes,
    /// stop writing, and call [`StateHold::release`]; [`LogEvent::Restored`] follows. Dropping the
    /// hold instead stops the log without installing the snapshot.
    Restoring { hold: StateHold },

    /// A snapshot up to and including `index` is installed. The application must discard its
    /// in-memory state and reload it from the store. Later entries follow.
    Restored { index: u64 },

    /// The log has failed; no events follow. The outcome of pending proposals is unknown until a
    /// restart.
    Failed { error: LogError },
}

/// Keeps the log from replacing the application's state with a snapshot until the application calls
/// [`release`](Self::release).
#[derive(Debug)]
#[must_use = "the replicated log stops if the hold is dropped without calling `release`"]
pub struct StateHold {
    released: mpsc::Sender<()>,
}

impl StateHold {
    /// Returns a new [`StateHold`], and a function that blocks until the application releases that
    /// hold. The function fails if the hold is dropped without being released.
    pub(crate) fn new() -> (Self, impl FnOnce() -> Result<(), ()>) {
        let (released, receiver) = mpsc::channel();
        (Self { released }, move || receiver.recv().map_err(|_| ()))
    }

    /// Lets the log replace the state. The application must not read or write the state again until
    /// it receives [`LogEvent::Restored`].
    pub fn release(self) {
        // Ignore the error: sending fails only if the log has stopped and no longer waits for the
        // release.
        let _ = self.released.send(());
    }
}

/// Reason why a request was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DropReason {
    /// This node was not the leader when it processed the request, or lost leadership before a read
    /// was confirmed.
    #[error("this node is not the leader")]
    NotLeader,
    /// This node lost leadership, and another leader overwrote the entry.
    #[error(
        "this node lost the leadership, and the new leader overwrote the uncommitted log entry"
    )]
    Overwritten,
    /// This node is transferring leadership.
    #[error("the leadership is being transferred to another node")]
    HandingOver,
    /// Too many requests are in flight, because the other nodes are not keeping up.
    #[error("too many requests are waiting for confirmation by a majority of the nodes")]
    Full,
    #[error("another membership change is in progress")]
    ChangeUnderWay,
    #[error("the node is already a member of the group")]
    AlreadyMember,
    #[error("the node cannot be promoted to a voter: it is not a member, or is already a voter")]
    NotLearner,
    #[error("the node is not a member of the group")]
    NotMember,
    #[error("the new member cannot vote yet, because it has not caught up with the leader's log")]
    NotCaughtUp,
    /// The request would remove the current leader. That is not allowed, because raft requires the
    /// leader to be a member of the group.
    #[error("the leader cannot be removed; hand over the leadership first")]
    IsLeader,
    #[error("the only voting member cannot be removed")]
    LastVoter,
    #[error("the group already has the maximum of {} members", crate::config::MAX_MEMBERS)]
    TooManyMembers,
    /// Leadership can be transferred only to an active voter.
    #[error("the node cannot become the leader: it is not a voter, or is not responding")]
    CannotLead,
    /// A node cannot be added, because the log was started without
    /// [`Config::state`](crate::Config::state) and so cannot send snapshots.
    #[error(
        "internal error: the log cannot send snapshots to new nodes, because the program did not \
         specify which data to replicate (Config::state)"
    )]
    StateUnknown,
}
