//! The addresses that the filters of absent peers may still admit, without I/O.
//!
//! An agent that is down or cut off keeps its filters, so they would admit the next owner of a
//! listed address. They list only addresses that were in use when the agent lost the master. The
//! quarantine for one peer therefore does not grow, however long the peer stays away.
//!
//! A container that gets a listed address nevertheless is a *borrower*. A [`Fence`] keeps its
//! packets from these peers.
//!
//! The protection begins with the master's mark, so it does not cover the first 2 to 10 s of an
//! absence. An agent that stays registered while its stream of updates keeps failing gets no mark
//! at all. Only the order of the free list protects in these cases, and a reboot loses that order.
//!
//! No launch fails because of a quarantine. A new or reinstalled machine does not know the earlier
//! owners of its addresses, so all its containers are fenced from the peers that were absent when
//! it joined.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use ipnet::Ipv4Net;
use mezzo_types::ClusterRange;
use serde::{Deserialize, Serialize};

/// Minimum time between two ticks of the clock.
const TICK: Duration = Duration::from_secs(1);

/// Number of ticks in which the news of an absence arrives. The master needs at most 10 s.
const NOTICE_TICKS: u64 = 30;

/// Number of addresses in an agent's subnet.
const SUBNET_SIZE: u32 = 1 << (32 - ClusterRange::SUBNET_PREFIX_LEN);

/// The oldest and the newest absence that concern an address.
type Absences = RangeInclusive<u64>;

/// Identifies an address by its number in the subnet, and an absence by a growing serial number.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Quarantine {
    /// The absence of each peer, by the peer's subnet. `None` until the master's first word.
    peers: Option<BTreeMap<Ipv4Net, u64>>,
    listed: BTreeMap<u32, Absences>,
    /// The absences in which the running container's address stands for an earlier owner.
    borrowed: BTreeMap<u32, Absences>,
    /// The tick of each release in the last [`NOTICE_TICKS`].
    recent: BTreeMap<u32, u64>,
    /// Ticks only when a container starts. Unlike real time, it therefore stands still while this
    /// agent is itself without a master, and cannot learn of an absence.
    clock: u64,
    #[serde(skip)]
    last_tick: Option<Instant>,
}

/// The risk of giving an address to a new container. The smallest risk is the best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Risk {
    /// True if a peer that has only just lost the master may list the address.
    is_recent: bool,
    /// The peer that has been absent for the longest time is the least likely to run tasks.
    newest_absence: Option<u64>,
}

/// The containers that must not send to some subnets.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Fence {
    pub borrowers: BTreeSet<u32>,
    pub subnets: BTreeSet<Ipv4Net>,
}

impl Quarantine {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn is_listed(&self, number: u32) -> bool {
        self.listed.contains_key(&number)
    }

    pub(super) fn risk(&self, number: u32) -> Risk {
        Risk {
            is_recent: self.recent.contains_key(&number),
            newest_absence: self.listed.get(&number).map(|absences| *absences.end()),
        }
    }

    pub(super) fn fence(&self) -> Fence {
        let spans = BTreeSet::from_iter(self.borrowed.values().map(|it| (*it.start(), *it.end())));

        let mut subnets = BTreeSet::new();
        for (subnet, absence) in self.peers.iter().flatten() {
            if spans.iter().any(|(oldest, newest)| (oldest..=newest).contains(&absence)) {
                subnets.insert(*subnet);
            }
        }
        Fence { borrowers: self.borrowed.keys().copied().collect(), subnets }
    }

    pub(super) fn take(&mut self, number: u32, now: Instant) {
        if self.last_tick.is_none_or(|last| now >= last + TICK) {
            self.last_tick = Some(now);
            self.clock += 1;
            self.recent.retain(|_, released| self.clock <= *released + NOTICE_TICKS);
        }

        if let Some(absences) = self.listed.get(&number) {
            self.borrowed.insert(number, absences.clone());
        }
    }

    pub(super) fn release(&mut self, number: u32) {
        self.borrowed.remove(&number);
        self.recent.insert(number, self.clock);
    }

    /// Returns `None` until the first call of [`set_absent_peers`](Self::set_absent_peers).
    pub(super) fn absent_peers(&self) -> Option<BTreeSet<Ipv4Net>> {
        Some(self.peers.as_ref()?.keys().copied().collect())
    }

    /// Replaces the absent peers. `leased` are the addresses of the running containers.
    pub(super) fn set_absent_peers(&mut self, absent: &BTreeSet<Ipv4Net>, leased: &BTreeSet<u32>) {
        let has_history = self.peers.is_some();
        let peers = self.peers.get_or_insert_default();

        peers.retain(|subnet, _| absent.contains(subnet));
        let lasting = BTreeSet::from_iter(peers.values().copied());
        narrow(&mut self.listed, &lasting);
        narrow(&mut self.borrowed, &lasting);
        if peers.len() == absent.len() {
            return;
        }

        let absence = lasting.last().map_or(0, |newest| newest + 1);
        for subnet in absent {
            peers.entry(*subnet).or_insert(absence);
        }

        for number in 0..SUBNET_SIZE {
            let is_recent = self.recent.contains_key(&number);
            let is_leased = leased.contains(&number);
            // A reinstalled machine keeps its subnet, but not the records of its addresses.
            if is_recent || is_leased || !has_history {
                extend(&mut self.listed, number, absence);
            }
            // The address has changed hands before the news of the absence arrived.
            if is_recent && is_leased {
                extend(&mut self.borrowed, number, absence);
            }
        }
    }
}

fn extend(addresses: &mut BTreeMap<u32, Absences>, number: u32, newest: u64) {
    let oldest = addresses.get(&number).map_or(newest, |absences| *absences.start());
    addresses.insert(number, oldest..=newest);
}

/// Keeps only the `lasting` absences, and the addresses that they concern.
fn narrow(addresses: &mut BTreeMap<u32, Absences>, lasting: &BTreeSet<u64>) {
    addresses.retain(|_, absences| {
        let mut within = lasting.range(absences.clone());
        let Some(oldest) = within.next() else { return false };
        *absences = *oldest..=*within.next_back().unwrap_or(oldest);
        true
    });
}
