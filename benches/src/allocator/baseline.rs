//! The allocator's baseline: a minimal DRF allocator with three numbers per agent and one heap of
//! framework shares. It has no roles, filters, reservations or resource names.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::{Duration, Instant};

/// Amounts of CPUs, memory and disk, in this order.
type Amounts = [i64; 3];

/// An offer of one agent to one framework.
struct Offer {
    agent: u32,
    framework: u32,
    amounts: Amounts,
}

/// The baseline allocator, for a cluster of identical agents.
pub struct BaselineAllocator {
    agents: Vec<Amounts>,
    allocated: Vec<Amounts>,
    total: Amounts,
    offers: Vec<Offer>,
}

impl BaselineAllocator {
    pub fn new(agents: usize, frameworks: usize) -> Self {
        let per_agent = [24_000, 4_096_000, 4_096_000];
        BaselineAllocator {
            agents: vec![per_agent; agents],
            allocated: vec![[0; 3]; frameworks],
            total: per_agent.map(|amount| amount * agents as i64),
            offers: Vec::with_capacity(agents),
        }
    }

    /// Offers each agent to the framework that currently has the smallest share.
    pub fn cycle(&mut self) -> Duration {
        self.allocated.fill([0; 3]);
        self.offers.clear();

        let begin = Instant::now();
        let mut shares: BinaryHeap<_> =
            (0..self.allocated.len() as u32).map(|framework| Reverse((0, framework))).collect();
        for (agent, amounts) in self.agents.iter().enumerate() {
            let Some(mut smallest_share) = shares.peek_mut() else { break };
            let framework = smallest_share.0.1;
            let allocated = &mut self.allocated[framework as usize];
            for (sum, amount) in allocated.iter_mut().zip(amounts) {
                *sum += amount;
            }
            smallest_share.0.0 = share(allocated, &self.total);
            self.offers.push(Offer { agent: agent as u32, framework, amounts: *amounts });
        }
        let time = begin.elapsed();

        // Read the offers, so that the compiler cannot optimize them away.
        let checksum =
            |offer: &Offer| u64::from(offer.agent ^ offer.framework) ^ offer.amounts[0] as u64;
        std::hint::black_box(self.offers.iter().map(checksum).sum::<u64>());
        time
    }
}

/// Returns the dominant share in units of 2^-40.
fn share(allocated: &Amounts, total: &Amounts) -> u64 {
    let parts = allocated.iter().zip(total);
    parts
        .map(|(allocated, total)| (((*allocated as u128) << 40) / *total as u128) as u64)
        .max()
        .unwrap_or(0)
}
