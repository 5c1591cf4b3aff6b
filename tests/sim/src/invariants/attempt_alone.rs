//! `attempt-alone`: tasks of two attempts of a gang never run at the same time, unless the master
//! has lost the agent of the earlier task.

use std::collections::BTreeMap;

use mezzo_master_core::Registry;
use mezzo_proto::storage::v1::agent_record::State;
use mezzo_types::AgentId;

use super::Invariant;
use super::ranks::{Rank, Ranks, gang_tasks};
use crate::fact::Fact;

#[derive(Default)]
pub(super) struct AttemptAlone {
    ranks: Ranks,
    /// For each agent of a rank, the latest attempt before the master last lost that agent.
    lost_attempts: BTreeMap<AgentId, usize>,
}

impl Invariant for AttemptAlone {
    fn name(&self) -> &'static str {
        "attempt-alone"
    }

    fn observe(&mut self, fact: &Fact<'_>) -> Result<(), String> {
        self.ranks.observe(fact);
        match *fact {
            Fact::FrameworkCalls { call, .. } => {
                for task in gang_tasks(call) {
                    self.lost_attempts.entry((&task.agent_id).into()).or_default();
                }
            }
            Fact::Committed { registry, .. } => self.note_lost_agents(registry),
            Fact::CommandStarted { key, .. } => return self.check_start(&key.1),
            _ => {}
        }
        Ok(())
    }
}

impl AttemptAlone {
    fn note_lost_agents(&mut self, registry: &Registry) {
        for (agent, attempt) in &mut self.lost_attempts {
            if registry.agents.get(agent).is_none_or(|record| record.state() != State::Admitted) {
                *attempt = self.ranks.attempts();
            }
        }
    }

    fn check_start(&self, task: &str) -> Result<(), String> {
        let Some(started) = self.ranks.get(task) else { return Ok(()) };
        for (other_task, other) in self.ranks.iter().filter(|(_, other)| other.is_running()) {
            // A delayed launch can also start after its successor.
            let earlier = if other.attempt < started.attempt { other } else { started };
            if other.job == started.job
                && other.attempt != started.attempt
                && !self.is_lost(earlier)
            {
                return Err(format!("{task} starts while {other_task} of another attempt runs"));
            }
        }
        Ok(())
    }

    fn is_lost(&self, rank: &Rank) -> bool {
        rank.attempt <= self.lost_attempts[&rank.agent]
    }
}
