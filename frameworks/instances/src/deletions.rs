//! Reservations whose volumes must be destroyed when they are offered.
//!
//! Marathon destroys every volume whose instance it does not know. The engine needs a request, so
//! restoring the masters from an older backup deletes no data.
//!
//! A request with a persistence id destroys only that volume, because the volumes that a project
//! has taken over from an instance share one reservation. A service, whose user waits, also ends a
//! request when DESTROY has finished.
//!
//! After a restore, a service drops the requests of the backup. An app keeps them, because its next
//! instance would otherwise get the volume that a user has wiped.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use mezzo_toolkit::OfferPool;
use mezzo_types::{AgentId, Now, Resources};

use crate::demands::Probe;

/// Maximum number of requests. Requests for agents that never return would otherwise accumulate.
/// Beyond the limit, the volumes of one instance stay.
const DELETIONS_MAX: usize = 100_000;
/// A reservation counts as destroyed when its agent's offers have lacked it for this time. A single
/// offer proves nothing, because a task or another offer may still hold the reservation.
const ABSENCE: Duration = Duration::from_secs(600);
/// Minimum pause before the same operations are repeated. An agent with a full disk refuses them,
/// and the master then offers their resources again at once.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of agents whose offers are demanded at once. Owners need the other demands. More
/// agents take turns.
const PROBED_AGENTS_MAX: usize = 8;

/// The request to destroy the volumes of one reservation, with their data.
#[derive(Clone, Debug)]
pub struct Deletion<O> {
    pub owner: O,
    /// The role whose offers have the reservation.
    pub role: String,
    /// The agent on which the reservation was last seen.
    pub agent: AgentId,
}

struct Entry<O> {
    deletion: Deletion<O>,
    absent_since_ns: Option<u64>,
    /// The time and the resources of the last operations.
    last_attempt: Option<(u64, Resources)>,
}

pub(crate) struct Deletions<O, R> {
    by_reservation: BTreeMap<R, Entry<O>>,
    by_agent: BTreeMap<AgentId, BTreeSet<R>>,
    last_probed: Option<AgentId>,
}

impl<O, R: Ord + Clone> Deletions<O, R> {
    pub fn new() -> Self {
        Deletions { by_reservation: BTreeMap::new(), by_agent: BTreeMap::new(), last_probed: None }
    }

    pub fn get(&self, id: &R) -> Option<&Deletion<O>> {
        self.by_reservation.get(id).map(|entry| &entry.deletion)
    }

    pub fn on_agent(&self, agent: &AgentId) -> impl Iterator<Item = &R> + use<'_, O, R> {
        self.by_agent.get(agent).into_iter().flatten()
    }

    /// Returns the request that must make room for a new request, if the table is full.
    pub fn next_to_evict(&self) -> Option<&R> {
        if self.by_reservation.len() < DELETIONS_MAX {
            None
        } else {
            self.by_reservation.keys().next()
        }
    }

    /// Adds a request for a reservation that has no request.
    pub fn insert(&mut self, id: R, deletion: Deletion<O>) {
        self.by_agent.entry(deletion.agent.clone()).or_default().insert(id.clone());
        self.by_reservation
            .insert(id, Entry { deletion, absent_since_ns: None, last_attempt: None });
    }

    pub fn remove(&mut self, id: &R) -> Option<Deletion<O>> {
        let Entry { deletion, .. } = self.by_reservation.remove(id)?;
        if let Some(ids) = self.by_agent.get_mut(&deletion.agent)
            && ids.remove(id)
            && ids.is_empty()
        {
            self.by_agent.remove(&deletion.agent);
        }
        Some(deletion)
    }

    /// Notes that a reservation still exists. Returns true if its request named another agent: an
    /// agent that leaves the cluster and joins again keeps its reservations, but gets a new id.
    pub fn note_presence(&mut self, id: &R, agent: &AgentId) -> bool {
        let Some(entry) = self.by_reservation.get_mut(id) else { return false };
        entry.absent_since_ns = None;

        let has_moved = entry.deletion.agent != *agent;
        if has_moved && let Some(deletion) = self.remove(id) {
            self.insert(id.clone(), Deletion { agent: agent.clone(), ..deletion });
        }
        has_moved
    }

    /// Notes an attempt to destroy the `offered` part of a reservation. Returns false if the same
    /// attempt has just failed.
    pub fn begin_attempt(&mut self, now: Now, id: &R, offered: Resources) -> bool {
        let Some(entry) = self.by_reservation.get_mut(id) else { return false };
        if let Some((tried_ns, tried)) = &entry.last_attempt
            && now.since(*tried_ns) < RETRY_PAUSE
            && *tried == offered
        {
            return false;
        }

        entry.last_attempt = Some((now.mono_ns, offered));
        true
    }

    /// Returns the offers that would bring overdue requests closer to their end. The agents take
    /// turns, because some may never be offered.
    pub fn next_probes(&mut self, now: Now) -> Vec<Probe> {
        let start = self.last_probed.take().map_or(Bound::Unbounded, Bound::Excluded);
        let turns =
            self.by_agent.range::<AgentId, _>((start, Bound::Unbounded)).chain(&self.by_agent);

        let mut probes = BTreeSet::new();
        for (agent, ids) in turns.take(self.by_agent.len().min(PROBED_AGENTS_MAX)) {
            self.last_probed = Some(agent.clone());
            for entry in ids.iter().filter_map(|id| self.by_reservation.get(id)) {
                if entry.absent_since_ns.is_none_or(|since| now.since(since) >= ABSENCE) {
                    probes
                        .insert(Probe { agent: agent.clone(), role: entry.deletion.role.clone() });
                }
            }
        }
        Vec::from_iter(probes)
    }

    /// Returns the reservations that the offers of this agent and role have lacked for [`ABSENCE`].
    pub fn find_absent(&mut self, now: Now, offer: &OfferPool) -> Vec<R> {
        let mut absent = Vec::new();
        for id in self.by_agent.get(&offer.agent().id).into_iter().flatten() {
            if let Some(entry) = self.by_reservation.get_mut(id)
                && entry.deletion.role == offer.role()
                && now.since(*entry.absent_since_ns.get_or_insert(now.mono_ns)) >= ABSENCE
            {
                absent.push(id.clone());
            }
        }
        absent
    }
}
