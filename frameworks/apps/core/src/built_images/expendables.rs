//! The images that give way to new work, and the calls that tell their holders.
//!
//! Only an agent knows when its disk needs room, and it cannot wait for the scheduler then. So each
//! holder gets its list beforehand. The list lapses unless it is renewed, because an agent that the
//! scheduler cannot reach would not learn that a rollback needs such an image again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_builds::{BuiltImage, EXPENDABLE_LEASE};
use mezzo_types::{AgentId, Now};

use super::records::{ImageRecord, ImageRecords};
use crate::timers::Timers;

/// Time between two lists. Their answers also show which images have given way.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(EXPENDABLE_LEASE.as_secs() / 4);
/// Time after a failed call, while the agent's list may name an image that is needed again.
const RETRY_DELAY: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Expendables {
    images: BTreeSet<BuiltImage>,
    /// The images among those of which a copy has given way.
    displaced: BTreeSet<BuiltImage>,
    /// The agents whose list may name an image that is needed again, each with the monotonic time
    /// at which that list lapses.
    misinformed: BTreeMap<AgentId, u64>,
    /// The next list of each agent.
    timers: Timers<AgentId>,
    /// The agents with a running call. A second call could overtake it.
    calling: BTreeSet<AgentId>,
    /// The agents among those whose list has changed meanwhile.
    outdated: BTreeSet<AgentId>,
}

impl Expendables {
    pub fn contains(&self, image: &BuiltImage) -> bool {
        self.images.contains(image)
    }

    /// Returns the records in the order in which their images give way.
    pub fn oldest_first<'a>(
        &self,
        records: &'a ImageRecords,
        images: impl Iterator<Item = &'a BuiltImage>,
    ) -> Vec<&'a ImageRecord> {
        let images = images.filter(|image| self.contains(image));
        let mut found = Vec::from_iter(images.filter_map(|image| records.get(image)));
        found.sort_by_key(|record| record.built_at);
        found
    }

    pub fn iter(&self) -> impl Iterator<Item = &BuiltImage> {
        self.images.iter()
    }

    pub fn set(&mut self, now: Now, record: &ImageRecord, is_expendable: bool) {
        if self.contains(&record.image) == is_expendable {
            return;
        }

        if is_expendable {
            self.images.insert(record.image.clone());
        } else {
            self.forget(&record.image);
        }
        for agent in record.agents() {
            if is_expendable { self.renew(now, agent) } else { self.correct(now, agent) }
        }
    }

    /// Renews a list that may name a needed image. Failed calls are soon repeated.
    pub fn correct(&mut self, now: Now, agent: AgentId) {
        self.misinformed.insert(agent.clone(), now.plus(EXPENDABLE_LEASE));
        self.renew(now, agent);
    }

    /// Notes that an agent has lost its copy of an image.
    pub fn note_loss(&mut self, image: &BuiltImage) {
        if self.contains(image) {
            self.displaced.insert(image.clone());
        }
    }

    /// Returns the number of copies to restore if an image is expendable. Only its last copy is
    /// replaced, and not even that once a copy has given way: a new copy would displace the next
    /// image, which would then be copied in turn.
    pub fn wanted_copies(&self, image: &BuiltImage) -> Option<usize> {
        self.contains(image).then(|| usize::from(!self.displaced.contains(image)))
    }

    pub fn forget(&mut self, image: &BuiltImage) {
        self.images.remove(image);
        self.displaced.remove(image);
    }

    /// Sends an agent its list as soon as possible.
    pub fn renew(&mut self, now: Now, agent: AgentId) {
        self.timers.bring_forward(agent, now.mono_ns);
    }

    /// Returns an agent that must get its list now. [`end_call`](Self::end_call) must follow.
    pub fn pop_due(&mut self, now: Now) -> Option<AgentId> {
        while let Some(agent) = self.timers.pop_due(now) {
            if self.calling.insert(agent.clone()) {
                return Some(agent);
            }
            self.outdated.insert(agent);
        }
        None
    }

    pub fn end_call(&mut self, now: Now, agent: AgentId, has_failed: bool, records: &ImageRecords) {
        self.calling.remove(&agent);
        if self.outdated.remove(&agent) {
            return self.renew(now, agent);
        }

        let lapse_ns = self.misinformed.remove(&agent).filter(|time| !now.reached(*time));
        if let Some(lapse_ns) = lapse_ns
            && has_failed
        {
            self.misinformed.insert(agent.clone(), lapse_ns);
            self.timers.bring_forward(agent, now.plus(RETRY_DELAY));
        } else if records.on_agent(&agent).any(|image| self.contains(image)) {
            self.timers.bring_forward(agent, now.plus(RENEWAL_INTERVAL));
        }
    }

    pub fn poll_timeout(&self) -> Option<u64> {
        self.timers.next_deadline()
    }
}
