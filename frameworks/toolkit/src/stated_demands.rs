//! The lists that a scheduler sends in the call DEMAND.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mezzo_proto::v1::scheduler::{Call, Demand};
use mezzo_types::Now;
use prost::Message;

use crate::{WaitingTask, calls};

/// The master's limit on the demands of one role.
const STATED_MAX: usize = 32;
/// Interval at which the oldest stated demand of a role makes way for an unstated demand. A demand
/// thus stays for over five minutes, which matters because the master's wait before a preemption
/// starts again with each new demand.
const TURN: Duration = Duration::from_secs(10);

/// An encoded demand without `max_offers`. Unlike the message, it can be the key of a map.
type Encoding = Arc<[u8]>;

/// The demands of all waiters, such as apps, by role. Equal demands are stated once. If a role has
/// more demands than the master accepts, they take turns, so that a demand that cannot be met
/// blocks no other demand for ever.
///
/// A list limits the role's offers if it describes the needs of all waiters.
#[derive(Debug)]
pub struct StatedDemands<W> {
    by_waiter: BTreeMap<W, Waiter>,
    by_role: BTreeMap<String, RoleDemands>,
    /// Roles whose lists may have to be sent.
    changed: BTreeSet<String>,
    /// End of the current turn, while a role has too many demands.
    turn_ends_ns: Option<u64>,
}

#[derive(Debug)]
struct Waiter {
    role: String,
    encodings: Vec<Encoding>,
    needs_all_offers: bool,
}

#[derive(Debug, Default)]
struct RoleDemands {
    entries: BTreeMap<Encoding, Entry>,
    /// The demands by position. The first demands are stated.
    queue: BTreeMap<u64, (Encoding, Demand)>,
    /// Number of waiters that need the offers of all agents.
    unlimited_waiters: usize,
    /// The list that was sent last, unless the master may have forgotten that list.
    stated: Option<List>,
}

#[derive(Debug, PartialEq)]
struct List {
    /// The demands, each with its `max_offers`.
    demands: Vec<(Encoding, Option<u32>)>,
    limits_offers: bool,
}

#[derive(Debug)]
struct Entry {
    position: u64,
    waiters: usize,
}

impl<W> Default for StatedDemands<W> {
    fn default() -> Self {
        StatedDemands {
            by_waiter: BTreeMap::new(),
            by_role: BTreeMap::new(),
            changed: BTreeSet::new(),
            turn_ends_ns: None,
        }
    }
}

impl<W: Ord + Clone> StatedDemands<W> {
    /// Replaces the demands of a waiter. A demand that stays keeps its position.
    /// `needs_all_offers` says that the waiter can use an offer that fits none of its demands.
    pub fn set(
        &mut self,
        now: Now,
        waiter: &W,
        role: &str,
        demands: Vec<Demand>,
        needs_all_offers: bool,
    ) {
        if demands.is_empty() && !needs_all_offers {
            self.remove(waiter);
            return;
        }

        let list = self.by_role.entry(role.to_owned()).or_default();
        let encodings = demands.into_iter().map(|demand| list.add(demand)).collect();
        list.unlimited_waiters += usize::from(needs_all_offers);

        self.remove(waiter);
        let entry = Waiter { role: role.to_owned(), encodings, needs_all_offers };
        self.by_waiter.insert(waiter.clone(), entry);
        self.changed.insert(role.to_owned());

        if self.by_role.get(role).is_some_and(RoleDemands::takes_turns) {
            self.turn_ends_ns.get_or_insert(now.plus(TURN));
        }
    }

    /// Withdraws the demands of a waiter.
    pub fn remove(&mut self, waiter: &W) {
        let Some(Waiter { role, encodings, needs_all_offers }) = self.by_waiter.remove(waiter)
        else {
            return;
        };
        let Some(list) = self.by_role.get_mut(&role) else { return };

        list.unlimited_waiters -= usize::from(needs_all_offers);
        for encoding in &encodings {
            list.remove(encoding);
        }
        self.changed.insert(role);
    }

    /// Returns whether a waiter has demands.
    pub fn contains(&self, waiter: &W) -> bool {
        self.by_waiter.get(waiter).is_some_and(|waiter| !waiter.encodings.is_empty())
    }

    /// Returns the tasks of all waiters, stated or not.
    pub fn tasks(&self) -> impl Iterator<Item = (&W, WaitingTask)> {
        self.by_waiter.iter().flat_map(move |(waiter, Waiter { role, encodings, .. })| {
            encodings.iter().filter_map(move |encoding| {
                let list = self.by_role.get(role)?;
                let (_, demand) = list.queue.get(&list.entries.get(encoding)?.position)?;
                Some((waiter, WaitingTask::new(role, demand)))
            })
        })
    }

    /// Repeats all lists. Call this after each SUBSCRIBE and UPDATE_FRAMEWORK, which can end
    /// demands.
    pub fn restate(&mut self) {
        for (role, list) in &mut self.by_role {
            list.stated = None;
            self.changed.insert(role.clone());
        }
    }

    /// Returns the end of the current turn in monotonic nanoseconds. Call
    /// [`poll_call`](Self::poll_call) at that time.
    pub fn poll_timeout(&self) -> Option<u64> {
        self.turn_ends_ns
    }

    /// Returns the next list that has changed. Send all lists before the ACCEPT calls of the same
    /// round, because the master may preempt again as soon as an offer is used.
    pub fn poll_call(&mut self, now: Now) -> Option<Call> {
        if self.turn_ends_ns.take_if(|end_ns| now.reached(*end_ns)).is_some() {
            self.begin_turn(now);
        }

        while let Some(role) = self.changed.pop_first() {
            let Some(list) = self.by_role.get_mut(&role) else { continue };
            let demands = list.take_change();
            let limits_offers = list.limits_offers();
            if list.queue.is_empty() && limits_offers {
                self.by_role.remove(&role);
            }
            if let Some(demands) = demands {
                return Some(calls::demand(role, demands, limits_offers));
            }
        }
        None
    }

    fn begin_turn(&mut self, now: Now) {
        for (role, list) in self.by_role.iter_mut().filter(|(_, list)| list.takes_turns()) {
            list.rotate();
            self.changed.insert(role.clone());
            self.turn_ends_ns = Some(now.plus(TURN));
        }
    }
}

impl RoleDemands {
    fn takes_turns(&self) -> bool {
        self.queue.len() > STATED_MAX
    }

    fn limits_offers(&self) -> bool {
        self.unlimited_waiters == 0 && !self.takes_turns()
    }

    fn next_position(&self) -> u64 {
        self.queue.last_key_value().map_or(0, |(position, _)| position + 1)
    }

    fn add(&mut self, mut demand: Demand) -> Encoding {
        let max_offers = demand.max_offers.take();
        let encoding = Encoding::from(demand.encode_to_vec());

        if let Some(entry) = self.entries.get_mut(&encoding) {
            entry.waiters += 1;
            // The number only grows, so that a launch does not cause another call.
            if let Some((_, shared)) = self.queue.get_mut(&entry.position) {
                shared.max_offers =
                    shared.max_offers.zip(max_offers).map(|(old, new)| old.max(new));
            }
        } else {
            let position = self.next_position();
            self.entries.insert(encoding.clone(), Entry { position, waiters: 1 });
            self.queue.insert(position, (encoding.clone(), Demand { max_offers, ..demand }));
        }
        encoding
    }

    fn remove(&mut self, encoding: &Encoding) {
        let Some(entry) = self.entries.get_mut(encoding) else { return };
        entry.waiters -= 1;
        if entry.waiters == 0 {
            self.queue.remove(&entry.position);
            self.entries.remove(encoding);
        }
    }

    /// Moves the first demand to the end of the queue.
    fn rotate(&mut self) {
        let position = self.next_position();
        let Some((_, (encoding, demand))) = self.queue.pop_first() else { return };
        if let Some(entry) = self.entries.get_mut(&encoding) {
            entry.position = position;
        }
        self.queue.insert(position, (encoding, demand));
    }

    /// Returns the list to send, unless the master has it.
    fn take_change(&mut self) -> Option<Vec<Demand>> {
        let first = || self.queue.values().take(STATED_MAX);
        let keys = first().map(|(encoding, demand)| (encoding.clone(), demand.max_offers));
        let list = Some(List { demands: keys.collect(), limits_offers: self.limits_offers() });
        if list == self.stated {
            return None;
        }

        let demands = first().map(|(_, demand)| demand.clone()).collect();
        self.stated = list;
        Some(demands)
    }
}
