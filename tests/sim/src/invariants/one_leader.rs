//! `one-leader`: messages from a leader with an outdated term are always rejected.

use std::collections::BTreeMap;

use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;

use super::Invariant;
use crate::fact::Fact;

#[derive(Default)]
pub(super) struct OneLeader {
    term: u64,
    /// The highest term that each agent has accepted.
    seen: BTreeMap<usize, u64>,
    /// The highest term that each agent has reported to a master.
    told: BTreeMap<usize, u64>,
}

impl Invariant for OneLeader {
    fn name(&self) -> &'static str {
        "one-leader"
    }

    fn see(&mut self, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Leads { term, .. } => {
                if *term <= self.term {
                    return Err(format!(
                        "a master became leader in term {term}, although term {} was \
                         already reached",
                        self.term
                    ));
                }
                self.term = *term;
            }
            Fact::Registered { agent, term } => {
                let seen = self.seen.entry(*agent).or_default();
                if *term < *seen {
                    return Err(format!(
                        "agent {agent} accepts a master of term {term}, although it has \
                         seen term {seen}"
                    ));
                }
                *seen = *term;
            }
            // An agent that leaves forgets its identity and its term.
            Fact::Leaves { agent } => {
                self.seen.remove(agent);
                self.told.remove(agent);
            }
            Fact::Reports { agent, message: ToMaster::Register(register), .. } => {
                self.told.insert(*agent, register.highest_term);
            }
            Fact::Ordered { agent, term, message: ToAgent::Registered(_), .. } => {
                let told = self.told.get(agent).copied().unwrap_or_default();
                // A master must not admit an agent whose reported term (`told`) is higher than the master's own term.
                // Skip the check if that report is outdated, because the agent has since registered with a master of an
                // even higher term (`seen`).
                let seen = self.seen.get(agent).copied().unwrap_or_default();
                if told > *term && seen <= told {
                    return Err(format!(
                        "the master of term {term} admits an agent that has seen term {told}"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
