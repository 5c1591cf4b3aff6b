//! The limits of a journal.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_limits::Budget;

use crate::Entry;

/// Number of facts and ended problems that each role keeps: months of a team's usual work. Beyond
/// it, the more numerous sort loses its oldest entry. The cluster's own events count as one more
/// role.
pub(crate) const ROLE_ENTRIES_MAX: usize = 1000;

/// Maximum number of a role's open problems. As many ended problems outlast any number of facts, so
/// no end is lost if all problems end at once.
pub(crate) const ROLE_PROBLEMS_MAX: usize = ROLE_ENTRIES_MAX / 2;

/// Number of open problems beyond which a role gets only an equal share.
const PROBLEMS_MAX: usize = 2000;

/// Size of all facts and ended problems, about 10,000 entries. The journal thus fits into the part
/// of the masters' store that apps and services cannot fill. Beyond the limit, the largest role
/// loses an entry.
const BYTES_MAX: usize = 8 << 20;

/// Estimated size of a stored entry without its texts.
const ENTRY_BYTES: usize = 700;

/// A top-level role, or `None` for the cluster.
pub(crate) type Role = Option<String>;

/// Counts the entries of each role, and chooses the entries to drop.
pub(crate) struct Retention {
    open: Budget<Role>,
    histories: BTreeMap<Role, History>,
    bytes: Budget<Role>,
}

/// The sequences of a role's entries that may be dropped.
#[derive(Default)]
struct History {
    facts: BTreeSet<u64>,
    ended: BTreeSet<u64>,
}

impl Retention {
    pub fn new() -> Retention {
        Retention {
            open: Budget::shared(PROBLEMS_MAX, ROLE_PROBLEMS_MAX),
            histories: BTreeMap::new(),
            bytes: Budget::default(),
        }
    }

    pub fn has_room_for_problem(&self, role: &Role) -> bool {
        self.open.fits(role, 1)
    }

    pub fn newest_fact(&self, role: &Role) -> Option<u64> {
        self.histories.get(role)?.facts.last().copied()
    }

    pub fn add(&mut self, entry: &Entry) {
        if entry.is_open() {
            self.open.take(&entry.role, 1);
        } else {
            let history = self.histories.entry(entry.role.clone()).or_default();
            history.list_of(entry).insert(entry.sequence);
            self.bytes.take(&entry.role, size(entry));
        }
    }

    pub fn remove(&mut self, entry: &Entry) {
        if entry.is_open() {
            self.open.release(&entry.role, 1);
        } else if let Some(history) = self.histories.get_mut(&entry.role) {
            history.list_of(entry).remove(&entry.sequence);
            self.bytes.release(&entry.role, size(entry));
            if history.len() == 0 {
                self.histories.remove(&entry.role);
            }
        }
    }

    /// Returns the sequence of an entry that must go, after `role` has got an entry.
    pub fn excess(&self, role: &Role) -> Option<u64> {
        if let Some(history) = self.histories.get(role)
            && history.len() > ROLE_ENTRIES_MAX
        {
            return history.least_needed();
        }
        if self.bytes.total() <= BYTES_MAX {
            return None;
        }

        let (_, largest) = self.histories.iter().max_by_key(|(role, _)| self.bytes.usage(role))?;
        largest.least_needed()
    }
}

impl History {
    fn len(&self) -> usize {
        self.facts.len() + self.ended.len()
    }

    fn list_of(&mut self, entry: &Entry) -> &mut BTreeSet<u64> {
        if entry.problem.is_some() { &mut self.ended } else { &mut self.facts }
    }

    /// Returns the oldest entry of the longer list, so that a flood displaces only its own kind.
    fn least_needed(&self) -> Option<u64> {
        let longer = if self.ended.len() > self.facts.len() { &self.ended } else { &self.facts };
        longer.first().copied()
    }
}

fn size(entry: &Entry) -> usize {
    let Entry { role, subject, summary, hint, author, problem, .. } = entry;
    let optional = [role, &subject.role, hint, author].into_iter().flatten();
    let of_problem = problem.iter().flat_map(|known| known.resolution.iter().chain([&known.key]));
    let texts = optional.chain(of_problem).chain([&subject.name, summary]);
    ENTRY_BYTES + texts.map(String::len).sum::<usize>()
}
