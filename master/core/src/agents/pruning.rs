//! The lists of unreachable and gone agents are pruned by age and by number, as Mesos prunes its
//! registry.
//!
//! The master thereby forgets that an agent was marked gone, so that agent can return with its id
//! and its tasks.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_proto::storage::v1::RemoveAgent;
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_types::{AgentId, Now};

use crate::effect::ViewChange;
use crate::master::Master;
use crate::timers::Timer;

/// Maximum number of agents that one pass prunes from each list. This avoids blocking the event
/// loop and writing a huge log entry. Another pass follows shortly if more remain.
const PASS_MAX: usize = 1000;

/// Delay before the next pass when more agents remain to be pruned.
const NEXT_PASS_DELAY: Duration = Duration::from_millis(100);

impl Master {
    pub(crate) fn schedule_pruning(&mut self, now: Now) {
        let due = now.plus(self.config.registry_gc_interval);
        self.timers.set(due, Timer::RegistryGc);
    }

    /// Prunes the agents that exceed the age or count limit, and idle frameworks that only agents
    /// have reported.
    pub(crate) fn prune_registry(&mut self, now: Now) {
        self.agents.prune_budgets(now);
        let unreachable = self.entries_to_prune(now, self.agents.unreachable());
        let gone = self.entries_to_prune(now, self.agents.gone());
        let has_more = unreachable.len() == PASS_MAX || gone.len() == PASS_MAX;

        for (_, id) in unreachable {
            self.forget_agent(now, &id);
        }
        for (_, id) in gone {
            self.agents.unban(&id);
            self.output.persist(CommandKind::RemoveAgent(RemoveAgent { agent_id: id.to_string() }));
            self.output.view(ViewChange::AgentRemoved(id));
        }
        self.prune_unclaimed_frameworks(now);

        if has_more {
            self.timers.set(now.plus(NEXT_PASS_DELAY), Timer::RegistryGc);
        } else {
            self.schedule_pruning(now);
        }
    }

    fn entries_to_prune(&self, now: Now, list: &BTreeSet<(i64, AgentId)>) -> Vec<(i64, AgentId)> {
        let max_age_ns =
            i64::try_from(self.config.registry_max_agent_age.as_nanos()).unwrap_or(i64::MAX);
        let cutoff_unix_ns = now.unix_ns.saturating_sub(max_age_ns);
        let surplus = list.len().saturating_sub(self.config.registry_max_agent_count);
        list.iter()
            .enumerate()
            .take(PASS_MAX)
            .take_while(|(index, (since, _))| *index < surplus || *since < cutoff_unix_ns)
            .map(|(_, entry)| entry.clone())
            .collect()
    }
}
