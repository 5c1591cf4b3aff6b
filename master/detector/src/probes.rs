//! The probes that are planned or running.

use std::net::SocketAddr;

use mezzo_types::{AgentId, IdMap, Now};

use crate::schedule::Schedule;

/// Maximum number of concurrent probes. Each probe takes up to three file descriptors. Further
/// probes wait, and silent agents go first.
pub(crate) const PROBES_MAX: usize = 1000;

/// A request to find out whether the machine at `address` runs.
#[derive(Debug)]
pub struct Probe {
    pub address: SocketAddr,
    pub(crate) agent: AgentId,
    pub(crate) start: Now,
    number: u64,
}

/// The result of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The machine accepted or refused a connection.
    Alive,
    /// The machine did not answer, or no route leads to it.
    Dead,
    /// This master was stalled or short of resources, so the probe must be repeated.
    Unknown,
}

/// The probes of all agents. An agent has at most one probe that is planned, or whose result
/// counts.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    /// Probes of silent agents. They go first, because all agents need a port check after an
    /// election.
    pub(crate) of_silent: Schedule,
    /// Probes that find out whether a connected agent can be probed at all.
    pub(crate) port_checks: Schedule,
    /// The numbers of the running probes that were not cancelled.
    awaited: IdMap<AgentId, u64>,
    running_count: usize,
    last_number: u64,
}

impl Probes {
    pub(crate) fn cancel(&mut self, agent: &AgentId) {
        self.of_silent.remove(agent);
        self.port_checks.remove(agent);
        self.awaited.swap_remove(agent);
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        if self.running_count >= PROBES_MAX {
            return None;
        }
        self.of_silent.earliest_ns().into_iter().chain(self.port_checks.earliest_ns()).min()
    }

    /// Takes the next agent whose probe may start now.
    pub(crate) fn pop_due(&mut self, now: Now) -> Option<AgentId> {
        if self.running_count >= PROBES_MAX {
            return None;
        }
        let (_, agent) = self.of_silent.pop_due(now).or_else(|| self.port_checks.pop_due(now))?;
        Some(agent)
    }

    pub(crate) fn start(&mut self, now: Now, agent: AgentId, address: SocketAddr) -> Probe {
        self.running_count += 1;
        self.last_number += 1;
        self.awaited.insert(agent.clone(), self.last_number);
        Probe { address, agent, start: now, number: self.last_number }
    }

    /// Ends a probe. Returns false if it was cancelled.
    pub(crate) fn finish(&mut self, probe: &Probe) -> bool {
        self.running_count -= 1;
        let is_awaited = self.awaited.get(&probe.agent) == Some(&probe.number);
        if is_awaited {
            self.awaited.swap_remove(&probe.agent);
        }
        is_awaited
    }
}
