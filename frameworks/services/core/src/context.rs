//! The surroundings of a service while it handles an input.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mezzo_journal::{Journal, Outages};
use mezzo_proto::v1;
use mezzo_types::{AgentId, Now, OfferId};

use crate::ids::{OwnerId, VolumeId};
use crate::ledger::Ledger;
use crate::node::Node;
use crate::records::Unreadable;
use crate::unmanaged::Unmanaged;
use crate::{Config, Effect, Service, StorageVersion};

pub(crate) type Engine = mezzo_instances::Engine<OwnerId, VolumeId>;
pub(crate) type Services = BTreeMap<String, Service>;

pub(crate) struct Context {
    pub config: Config,
    pub now: Now,
    pub engine: Engine,
    /// All services, except the service that is being changed.
    pub services: Services,
    pub ledger: Ledger,
    pub journal: Journal,
    pub outages: Outages,
    /// The services whose roles the framework lacks.
    pub unlisted: BTreeSet<String>,
    pub unreadable: BTreeMap<String, Unreadable>,
    /// True if the masters were ever restored from a backup, so that an unknown task may be wanted.
    pub was_restored: bool,
    /// The backup storages that the shell has reported, by role. `None` if the role has no storage.
    pub storages: BTreeMap<String, Option<StorageVersion>>,
    /// The unanswered inverse offers.
    pub drains: BTreeMap<AgentId, Drain>,
    /// Number of events that have changed the problems of agents.
    pub problem_changes: u64,
    pub effects: VecDeque<Effect>,
    /// The earliest deadline that the service waits for, or `u64::MAX`. Not a `Cell`, because
    /// readers share the scheduler.
    pub wake_at_ns: AtomicU64,
}

pub(crate) struct Drain {
    pub offer: OfferId,
    window_unix_ns: Range<i64>,
}

impl From<&v1::InverseOffer> for Drain {
    fn from(offer: &v1::InverseOffer) -> Drain {
        let start = offer.unavailability.start.nanoseconds;
        let end = offer
            .unavailability
            .duration
            .map_or(i64::MAX, |length| start.saturating_add(length.nanoseconds));
        // The window of a graceful drain begins at its deadline, which is too late.
        Drain {
            offer: (&offer.id).into(),
            window_unix_ns: if offer.draining() { 0..end } else { start..end },
        }
    }
}

impl Context {
    pub fn call(&mut self, call: v1::scheduler::Call) {
        self.effects.push_back(Effect::Call(call));
    }

    pub fn unmanaged(&self) -> Unmanaged<'_> {
        Unmanaged(&self.engine.holds)
    }

    /// Returns whether a monotonic deadline has passed. If not, the service settles again at that
    /// time.
    pub fn is_due(&self, deadline_ns: u64) -> bool {
        let is_due = self.now.reached(deadline_ns);
        if !is_due {
            self.wake_at(deadline_ns);
        }
        is_due
    }

    pub fn wake_at(&self, deadline_ns: u64) {
        self.wake_at_ns.fetch_min(deadline_ns, Ordering::Relaxed);
    }

    pub fn take_deadline(&mut self) -> Option<u64> {
        Some(std::mem::replace(self.wake_at_ns.get_mut(), u64::MAX))
            .filter(|deadline| *deadline < u64::MAX)
    }

    /// Converts a time of the wall clock to a monotonic deadline.
    pub fn deadline(&self, unix_ns: i64) -> u64 {
        self.now.plus(Duration::from_nanos(
            unix_ns.saturating_sub(self.now.unix_ns).try_into().unwrap_or(0),
        ))
    }

    /// Returns whether a node must leave its agent now.
    pub fn is_draining(&self, node: &Node) -> bool {
        let window = node
            .agent()
            .and_then(|agent| self.drains.get(agent))
            .map(|drain| &drain.window_unix_ns);
        node.condition.shutting_down
            || window.is_some_and(|window| {
                self.is_due(self.deadline(window.start)) && !self.is_due(self.deadline(window.end))
            })
    }
}
