//! `memory-fits`: regular and revocable containers together never request more memory than their
//! agent has. `limits-enforced` covers the agents on which no container borrows memory.

use mezzo_types::Resources;

use super::Invariant;
use crate::fact::Fact;

#[derive(Default)]
pub(super) struct MemoryFits;

impl Invariant for MemoryFits {
    fn name(&self) -> &'static str {
        "memory-fits"
    }

    fn observe(&mut self, fact: &Fact<'_>) -> Result<(), String> {
        let Fact::HostLoad { agent, total, running } = fact else { return Ok(()) };
        let total = Resources::from_proto(total).unwrap_or_default().mem_mb();
        if running.mem_mb() <= total || running.revocable().mem_mb().is_zero() {
            return Ok(());
        }
        Err(format!("host {agent} has {total} MB, but its containers have {running}"))
    }
}
