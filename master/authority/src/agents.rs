//! The agents in the masters' registry, by machine.

use std::collections::HashMap;
use std::time::Duration;

use mezzo_enrollment::{Holder, Machine, Member};

/// An agent's description of itself in its registration.
#[derive(Debug, Clone, Copy)]
pub struct AgentClaim<'a> {
    pub hostname: &'a str,
    pub ip: &'a str,
    /// True if the agent has an id, and may therefore have tasks.
    pub is_returning: bool,
}

/// The state of an agent id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    Connected,
    /// The agent is silent, disconnected or unreachable, and may return.
    Absent,
    /// The agent was marked gone at this time since 1970.
    Gone(Duration),
}

/// A snapshot of the registry's agents.
#[derive(Debug, Default)]
pub struct Agents {
    by_principal: HashMap<String, Vec<(String, Presence)>>,
    by_host: HashMap<String, Vec<(String, Presence)>>,
}

impl Agents {
    /// Adds an agent. It belongs to the machine whose key has registered it, because `host` may
    /// have passed to another machine since. The host decides only without a machine's principal.
    pub fn insert(&mut self, principal: Option<String>, host: &str, id: &str, presence: Presence) {
        let agent = (id.to_owned(), presence);
        if let Some(principal) = principal
            && Holder::daemon_with(&principal) == Some(Holder::Agent)
        {
            self.by_principal.entry(principal).or_default().push(agent);
        } else if let Ok(host) = Machine::canonical_host(host) {
            self.by_host.entry(host).or_default().push(agent);
        }
    }

    /// Returns the id and state of each agent of `member`.
    pub(crate) fn of(&self, member: &Member) -> Vec<&(String, Presence)> {
        let with_key = self.by_principal.get(&Holder::Agent.principal(member.principal_name()));
        let with_host = member.machine.hosts.iter().filter_map(|host| self.by_host.get(host));
        with_host.chain(with_key).flatten().collect()
    }

    /// Returns whether a new machine may take the names of `member`.
    pub(crate) fn is_replaceable(&self, member: &Member) -> bool {
        let mut is_gone = member.is_gone;
        for (_, presence) in self.of(member) {
            let Presence::Gone(since) = presence else { return false };
            // An agent that was gone before the join or move belonged to an earlier machine.
            is_gone |= *since > member.arrived_at();
        }
        // A master or a router may still run beside an agent that is gone.
        is_gone && member.keys.keys().all(|holder| *holder == Holder::Agent)
    }
}
