//! Bugs that the simulation's tests enable one at a time, to verify that the simulation detects
//! them.
//!
//! They need the feature `deliberate-bugs`, which no product crate enables. Without the feature,
//! [`is_on`] is constant `false` and the bugs are compiled out. With it, the process must still
//! enable a bug explicitly, per thread.

/// A bug that tests can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Allocator: ignores the resources already in use on a registering agent.
    AllocatorForgetsUse,
    /// Allocator: decline filters never expire.
    AllocatorKeepsFilters,
    /// Allocator: offers reserved resources to every role.
    AllocatorIgnoresReservations,
    /// Allocator: preempts tasks of roles that are not preemptible.
    AllocatorPreemptsAnyRole,
    /// Master: sends a task to its agent before the replicated log has committed the record that
    /// the task is on that agent.
    MasterLaunchesEarly,
    /// Master: acknowledges a terminal update to the agent while the master's persistent record
    /// still places the task on that agent.
    MasterAcknowledgesEarly,
    /// Master: acknowledges an update to the agent on forwarding it, without waiting for the
    /// framework.
    MasterAcknowledgesOnForward,
    /// Master: does not detect a launch that never reached its agent.
    MasterIgnoresLostLaunch,
    /// Master: admits an agent that has already seen a leader of a later term.
    MasterAdmitsLaterTerms,
    /// Master: forgets kills that were requested while the agent was disconnected.
    MasterForgetsKills,
    /// Master: does not kill the tasks of a removed framework.
    MasterLeavesOrphans,
    /// Master: confirms a subscription before the log has committed it.
    MasterSubscribesEarly,
    /// Master: writes the placements of a COMMIT as one command per agent.
    MasterSplitsCommits,
    /// Master: frees the resources of a shrinking task before the agent has answered.
    MasterShrinksEarly,
    /// Agent: does not recover pending updates after a restart.
    AgentForgetsUpdates,
    /// Agent: treats running containers as orphans after a restart.
    AgentOrphansRunningContainers,
    /// Agent: launches a task before checkpointing it.
    AgentLaunchesBeforeCheckpoint,
    /// Agent: deletes a volume's data before checkpointing its destruction.
    AgentRemovesEarly,
    /// Agent: does not notice that the host rebooted, and recovers as if only the agent process had
    /// restarted.
    AgentIgnoresReboots,
    /// Agent: evicts the newest container, even if the container is not revocable.
    AgentEvictsRegularTasks,
    /// Agent: starts a container before the evicted containers have ended.
    AgentLaunchesBeforeEviction,
    /// Updates: sends the newest update of a stream first.
    UpdatesOutOfOrder,
    /// Updates: does not resend in-flight updates after a reconnection.
    UpdatesNotResent,
    /// Log: sends a vote before it is on disk.
    LogForgetsVotes,
    /// Log: a node acknowledges entries to the leader, or the leader counts its own entries as
    /// stored, before they are on disk.
    LogConfirmsUnsynced,
    /// Log: a node votes for every candidate, so one term can have two leaders.
    LogVotesTwice,
    /// Log: installs a received snapshot in two writes instead of one atomic write: first raft's
    /// hard state, then the snapshot's data.
    LogInstallsInTwoWrites,
    /// Log: a node does not persist membership changes.
    LogForgetsMembers,
    /// Log: a leader answers reads without asking a majority whether it still leads.
    LogReadsWithoutQuorum,
}

#[cfg(feature = "deliberate-bugs")]
mod switch {
    use std::cell::Cell;

    use super::Bug;

    thread_local! {
        static ON: Cell<Option<Bug>> = const { Cell::new(None) };
    }

    /// Returns whether `bug` is enabled on this thread.
    pub fn is_on(bug: Bug) -> bool {
        ON.get() == Some(bug)
    }

    /// Enables `bug` on this thread and disables any other bug.
    pub fn switch(bug: Option<Bug>) {
        ON.set(bug);
    }
}

#[cfg(feature = "deliberate-bugs")]
pub use switch::{is_on, switch};

/// Always returns false, because the feature is disabled.
#[cfg(not(feature = "deliberate-bugs"))]
#[inline(always)]
pub const fn is_on(_bug: Bug) -> bool {
    false
}
