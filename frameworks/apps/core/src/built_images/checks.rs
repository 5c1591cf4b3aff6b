//! The times at which the scheduler compares its records with the master's agents and their disks.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_types::{AgentId, Now};

use super::calls::{Calls, ImageAnswer, ImageCall, ImageWork};
use super::directory::{AgentChange, AgentDirectory};
use crate::encoding::hashed_name;
use crate::store::{Snapshot, Store, Table};
use crate::timers::Timers;

/// Time between two lists of a holder's images. Only a list shows that a copy is damaged.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Time for which a failed call, or a call of the previous leader, may continue on its agent. The
/// client of a build repeats its request within this time.
const SETTLING_TIME: Duration = Duration::from_secs(120);
/// Minimum time between two requests for the master's list of agents.
const LISTING_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct HolderChecks {
    /// False until agents may have images. A cluster without builds gets no calls.
    is_active: bool,
    /// The agents whose images have been listed since their last return.
    checked: BTreeSet<AgentId>,
    /// The agents whose images any leader has ever listed. They are stored.
    known: BTreeSet<AgentId>,
    /// The next list of each agent's images.
    timers: Timers<AgentId>,
    /// The monotonic time at which the calls of the previous leader have ended.
    settled_ns: u64,
    /// True if the master must be asked for its agents.
    needs_listing: bool,
    /// The earliest monotonic time for that request.
    next_listing_ns: u64,
}

impl HolderChecks {
    pub fn new(now: Now) -> HolderChecks {
        HolderChecks {
            is_active: false,
            checked: BTreeSet::new(),
            known: BTreeSet::new(),
            timers: Timers::default(),
            settled_ns: now.plus(SETTLING_TIME),
            needs_listing: false,
            next_listing_ns: now.mono_ns,
        }
    }

    /// Returns whether an earlier leader has listed the images of any agent.
    pub fn restore(&mut self, snapshot: &mut Snapshot) -> bool {
        let ids = snapshot.read::<String>(Table::CheckedAgents);
        self.known = ids.into_iter().map(AgentId::from).collect();
        !self.known.is_empty()
    }

    /// Begins to list the images of all agents, unless that has begun.
    pub fn activate(&mut self, now: Now, directory: &AgentDirectory) {
        if std::mem::replace(&mut self.is_active, true) {
            return;
        }

        self.needs_listing |= directory.listed().is_none();
        for agent in directory.agents() {
            self.check_at_once(now, agent.clone());
        }
    }

    /// Returns whether the records agree with the agent's disk, as far as a list can show that.
    pub fn is_checked(&self, agent: &AgentId) -> bool {
        self.checked.contains(agent)
    }

    /// Returns whether no client of the previous leader can still ask for an unknown image.
    pub fn is_settled(&self, now: Now) -> bool {
        now.reached(self.settled_ns)
    }

    pub fn ask_for_agents(&mut self) {
        self.needs_listing = true;
    }

    pub fn check_at_once(&mut self, now: Now, agent: AgentId) {
        if self.is_active {
            self.timers.bring_forward(agent, now.mono_ns);
        }
    }

    pub fn note_change(&mut self, now: Now, change: &AgentChange) {
        if change.has_returned {
            self.checked.remove(&change.agent);
            self.check_at_once(now, change.agent.clone());
        }
    }

    /// Notes a successful list. Returns true for the first list of an agent in this cluster.
    pub fn note_list(&mut self, agent: &AgentId, store: &mut Store) -> bool {
        self.checked.insert(agent.clone());

        let is_first = self.known.insert(agent.clone());
        if is_first {
            store.put(Table::CheckedAgents, hashed_name(agent), &agent.as_str());
        }
        is_first
    }

    /// Forgets the agents that have left the cluster.
    pub fn forget_gone_agents(&mut self, directory: &AgentDirectory, store: &mut Store) {
        for agent in self.known.extract_if(.., |agent| directory.get(agent).is_none()) {
            store.delete(Table::CheckedAgents, hashed_name(&agent));
            self.checked.remove(&agent);
        }
    }

    /// Schedules the list that follows a call.
    pub fn note_answer(
        &mut self,
        now: Now,
        ImageCall { agent, work }: &ImageCall,
        result: &Result<ImageAnswer, String>,
    ) {
        let deadline = match result {
            Ok(ImageAnswer::Lacking) => now.mono_ns,
            _ if matches!(work, ImageWork::SetExpendable(_)) => return,
            Err(_) => now.plus(SETTLING_TIME),
            Ok(_) if !self.is_settled(now) => self.settled_ns,
            Ok(ImageAnswer::Listed { images, .. }) if images.is_empty() => return,
            Ok(_) => now.plus(CHECK_INTERVAL),
        };
        self.timers.bring_forward(agent.clone(), deadline);
    }

    /// Starts the lists that are due. An agent that does not answer is checked when it returns.
    pub fn start_due_lists(&mut self, now: Now, directory: &AgentDirectory, calls: &mut Calls) {
        while let Some(agent) = self.timers.pop_due(now) {
            if directory.state(&agent).serves() {
                calls.list(agent);
            }
        }
    }

    /// Returns true if the master must be asked for its agents now.
    pub fn take_due_listing(&mut self, now: Now) -> bool {
        let is_due = self.needs_listing && now.reached(self.next_listing_ns);
        if is_due {
            self.needs_listing = false;
            self.next_listing_ns = now.plus(LISTING_PAUSE);
        }
        is_due
    }

    pub fn poll_timeout(&self) -> Option<u64> {
        let listing = self.needs_listing.then_some(self.next_listing_ns);
        listing.into_iter().chain(self.timers.next_deadline()).min()
    }
}
