//! Tells the reboot of an agent's machine from a clone of its disk. Both claim the agent's id with
//! a new boot id, and the master ends the agent's tasks if it admits such a claim.

use std::net::IpAddr;
use std::time::Duration;

use mezzo_types::Now;

use super::Agent;
use crate::refusal::{Refusal, conflict};

/// Time that an agent gets to answer after another boot has claimed its id. A suspicion alone is
/// not enough, because it can be false.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The evidence that a clone claims an agent's id. A new leader starts without evidence.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Clones {
    #[default]
    Unknown,
    /// Another boot has claimed the id, and the agent has sent no message since.
    Possible { claimed_at_ns: u64 },
    /// The agent has sent a message after such a claim, so two machines have its id.
    Proven,
}

impl Clones {
    /// Notes a message on the agent's connection.
    pub(super) fn agent_answered(&mut self) {
        if matches!(self, Clones::Possible { .. }) {
            *self = Clones::Proven;
        }
    }

    /// Returns the evidence that outlasts a registration of the agent.
    pub(super) fn inherited(self) -> Self {
        if self == Clones::Proven { self } else { Clones::Unknown }
    }
}

/// Refuses another boot at another address while the known boot may still run. The refused agent
/// tries again, so a machine that has really rebooted only has to wait.
pub(super) fn check_boot(
    now: Now,
    agent: &mut Agent,
    is_suspect: bool,
    boot_id: &str,
    peer: Option<IpAddr>,
) -> Result<(), Refusal> {
    // A claim from the same address counts as a reboot. Behind a NAT gateway it could be a clone,
    // but waiting would delay every machine after a power loss.
    if agent.boot_id == boot_id || agent.peer == peer || agent.is_unreachable() {
        return Ok(());
    }

    // A closed connection is not enough: a waiting clone would take the id at the next election, or
    // at the next restart of the original's agent.
    match agent.clones {
        Clones::Unknown => agent.clones = Clones::Possible { claimed_at_ns: now.mono_ns },
        Clones::Possible { claimed_at_ns } => {
            if is_suspect && now.since(claimed_at_ns) >= ANSWER_TIMEOUT {
                return Ok(());
            }
        }
        Clones::Proven => {}
    }

    let address = agent.peer.map(|peer| format!(" at {}", peer.to_canonical())).unwrap_or_default();
    Err(conflict!(
        "agent '{}' may still run{address}: if this machine has rebooted, wait until the master \
         notices that; if its disk is a copy, stop the copy's agent, move its work directory away, \
         and start that agent again",
        agent.id
    ))
}
