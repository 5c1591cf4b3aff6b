//! The order in which ports are chosen.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use mezzo_types::{AgentId, Now, Ranges};

use crate::OfferPool;

/// Start of the port range that agents offer by default. Lower ports are used last, because tasks
/// ask for them by number, and other programs on the host may listen on them.
const FIRST_DYNAMIC_PORT: u64 = 31000;
/// End of the port range that agents offer by default. The rotation skips these ports while it has
/// other dynamic ports, because a stateful node needs the same ports wherever it moves.
pub const STATEFUL_PORTS: RangeInclusive<u64> = 31901..=32000;
/// Lowest port to which the rotation descends. The ports below are those of well-known services.
const FIRST_UNPRIVILEGED_PORT: u64 = 1024;
/// Maximum number of agents whose position is remembered: twice the size of the largest tested
/// cluster.
const AGENTS_MAX: usize = 100_000;

/// Makes [`OfferPool::take`] go through each agent's ports in turn, so that a freed port stays
/// unused for long. A proxy with an outdated address then gets a refused connection instead of
/// reaching another task.
#[derive(Debug, Default)]
pub struct PortRotation {
    last_ports: BTreeMap<AgentId, u16>,
}

impl PortRotation {
    /// Lets `pool` continue after the agent's last port. For an unknown agent, the time selects the
    /// position, so that a restarted scheduler does not repeat the ports of its predecessor.
    pub fn resume(&self, pool: &mut OfferPool, now: Now) {
        let known = self.last_ports.get(&pool.agent().id).copied();
        pool.last_port = known.or_else(|| {
            let free = pool.remaining().ports();
            let first = lowest_from(&free, FIRST_DYNAMIC_PORT)?;
            let mut last = free.iter().last()?.1;
            if STATEFUL_PORTS.contains(&last) {
                last = first.max(STATEFUL_PORTS.start() - 1);
            }
            let microseconds = now.unix_ns.unsigned_abs() / 1000;
            (first + microseconds % (last - first + 1)).try_into().ok()
        });
    }

    /// Remembers the last port that was taken from `pool`.
    pub fn record(&mut self, pool: &OfferPool) {
        let Some(port) = pool.last_port else { return };
        if self.last_ports.len() >= AGENTS_MAX {
            // Most entries belong to agents that are gone.
            self.last_ports.clear();
        }
        self.last_ports.insert(pool.agent().id.clone(), port);
    }
}

/// Returns the free port that follows `last`: upward among the dynamic ports, or else downward
/// below them.
pub(crate) fn next_port(free: &Ranges, last: Option<u16>) -> Option<u16> {
    let last = last.map_or(0, u64::from);
    let next = FIRST_DYNAMIC_PORT.max(last + 1);
    let port = lowest_stateless_from(free, next)
        .or_else(|| lowest_stateless_from(free, FIRST_DYNAMIC_PORT))
        .or_else(|| lowest_from(free, next))
        .or_else(|| lowest_from(free, FIRST_DYNAMIC_PORT))
        .or_else(|| highest_below(free, last).filter(|port| *port >= FIRST_UNPRIVILEGED_PORT))
        .or_else(|| highest_below(free, FIRST_DYNAMIC_PORT))?;
    port.try_into().ok()
}

fn lowest_stateless_from(free: &Ranges, start: u64) -> Option<u64> {
    let port = lowest_from(free, start)?;
    if STATEFUL_PORTS.contains(&port) {
        return lowest_from(free, STATEFUL_PORTS.end() + 1);
    }
    Some(port)
}

fn lowest_from(free: &Ranges, start: u64) -> Option<u64> {
    let (begin, _) = free.iter().find(|(_, end)| *end >= start)?;
    Some(begin.max(start)).filter(|port| *port <= u64::from(u16::MAX))
}

fn highest_below(free: &Ranges, limit: u64) -> Option<u64> {
    let (_, end) = free.iter().take_while(|(begin, _)| *begin < limit).last()?;
    Some(end.min(limit - 1))
}
