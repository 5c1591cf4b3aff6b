//! The core's timers, in an ordered set with O(log n) operations.

use std::collections::BTreeSet;

use mezzo_types::{AgentId, FrameworkId, OfferId};

use crate::input::{LinkId, StreamId};

/// The event that a timer triggers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The next HEARTBEAT event on a framework's stream is due.
    Heartbeat(StreamId),
    /// The next ping on an agent's connection is due.
    Ping(LinkId),
    /// The framework did not come back within its failover timeout.
    Failover(FrameworkId),
    /// The agent did not come back within the reregister timeout.
    Reregister(AgentId),
    /// The time for agents to reregister after a master failover has expired.
    Recovery,
    /// The rate limit allows the next queued agent to be marked unreachable.
    Removal,
    /// The next pruning of the registry's lists of unreachable and gone agents is due.
    RegistryGc,
    /// The offer timeout expired.
    OfferTimeout(OfferId),
    /// The period (`refuse_seconds`) during which the framework gets no new inverse offer for this
    /// agent has ended.
    InverseOffer(AgentId, FrameworkId),
    /// The time for frameworks to move their tasks off a draining agent has expired.
    MoveDeadline(AgentId),
    /// A rate limit (`--rate-limits`) allows the next framework call in its queue to run. The
    /// number is the index of that rate limit.
    Throttle(usize),
}

/// Timers by due time (monotonic nanoseconds).
#[derive(Debug, Default)]
pub(crate) struct Timers {
    by_due: BTreeSet<(u64, Timer)>,
}

impl Timers {
    pub(crate) fn set(&mut self, due_ns: u64, timer: Timer) {
        self.by_due.insert((due_ns, timer));
    }

    pub(crate) fn cancel(&mut self, due_ns: u64, timer: Timer) {
        self.by_due.remove(&(due_ns, timer));
    }

    pub(crate) fn has(&self, due_ns: u64, timer: Timer) -> bool {
        self.by_due.contains(&(due_ns, timer))
    }

    pub(crate) fn next_due(&self) -> Option<u64> {
        self.by_due.first().map(|(due, _)| *due)
    }

    /// Takes the next timer that is due at `now_ns`.
    pub(crate) fn pop_due(&mut self, now_ns: u64) -> Option<Timer> {
        if self.next_due()? > now_ns {
            return None;
        }
        self.by_due.pop_first().map(|(_, timer)| timer)
    }
}
