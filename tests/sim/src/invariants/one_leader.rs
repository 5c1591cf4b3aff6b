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
    accepted_terms: BTreeMap<usize, u64>,
    /// The highest term that each agent has reported to a master.
    reported_terms: BTreeMap<usize, u64>,
}

impl Invariant for OneLeader {
    fn name(&self) -> &'static str {
        "one-leader"
    }

    fn observe(&mut self, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::BecameLeader { term, .. } => {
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
                let accepted = self.accepted_terms.entry(*agent).or_default();
                if *term < *accepted {
                    return Err(format!(
                        "agent {agent} accepts a master of term {term}, although it has \
                         seen term {accepted}"
                    ));
                }
                *accepted = *term;
            }
            // An agent that leaves forgets its identity and its term.
            Fact::AgentLeaves { agent } => {
                self.accepted_terms.remove(agent);
                self.reported_terms.remove(agent);
            }
            Fact::SentToMaster { agent, message: ToMaster::Register(register), .. } => {
                self.reported_terms.insert(*agent, register.highest_term);
            }
            Fact::SentToAgent { agent, term, message: ToAgent::Registered(_), .. } => {
                let reported = self.reported_terms.get(agent).copied().unwrap_or_default();
                // A master must not admit an agent whose `reported` term is higher than the
                // master's own term. Skip the check if that report is outdated, because the agent
                // has since registered with a master of an even higher term (`accepted`).
                let accepted = self.accepted_terms.get(agent).copied().unwrap_or_default();
                if reported > *term && accepted <= reported {
                    return Err(format!(
                        "the master of term {term} admits an agent that has seen term {reported}"
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
