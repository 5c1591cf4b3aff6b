//! `gang-whole`: one call launches all tasks of a gang, and they run in part only for a bounded
//! time. A task that has succeeded is not missing.
//!
//! That time is 30 s, or until 180 s after the last fault.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::v1::scheduler::Call;

use super::Invariant;
use super::ranks::{Ranks, State, gang_size, gang_tasks};
use crate::fact::Fact;
use crate::world::MS;

/// Time in which a healthy cluster starts the other tasks of an attempt, or kills them.
const PARTIAL_MAX_NS: u64 = 30_000 * MS;
/// The same time after a fault, which may cut an agent off for 90 s.
pub(crate) const PARTIAL_AFTER_FAULT_MAX_NS: u64 = 180_000 * MS;

#[derive(Default)]
pub(super) struct GangWhole {
    ranks: Ranks,
    now_ns: u64,
    /// The time until which the latest fault excuses a partial attempt.
    excused_until_ns: u64,
    /// The attempts that run in part, and the time at which that began.
    partial: BTreeMap<usize, u64>,
}

impl Invariant for GangWhole {
    fn name(&self) -> &'static str {
        "gang-whole"
    }

    fn observe(&mut self, fact: &Fact<'_>) -> Result<(), String> {
        if self.ranks.observe(fact) {
            self.find_partial_attempts();
        }

        match *fact {
            Fact::FrameworkCalls { call, .. } => check_call(call),
            Fact::Fault => {
                self.excused_until_ns = self.now_ns + PARTIAL_AFTER_FAULT_MAX_NS;
                Ok(())
            }
            Fact::Step { now_ns, .. } => {
                self.now_ns = now_ns;
                self.check_partial_attempts()
            }
            _ => Ok(()),
        }
    }
}

impl GangWhole {
    fn find_partial_attempts(&mut self) {
        let ranks = || self.ranks.iter().map(|(_, rank)| rank);
        let running = ranks().filter(|rank| rank.is_running()).map(|rank| rank.attempt);
        let running = BTreeSet::from_iter(running);

        let mut partial = BTreeMap::new();
        for rank in ranks().filter(|rank| running.contains(&rank.attempt)) {
            if rank.state == State::Missing {
                let since_ns = self.partial.get(&rank.attempt).copied().unwrap_or(self.now_ns);
                partial.insert(rank.attempt, since_ns);
            }
        }
        self.partial = partial;
    }

    fn check_partial_attempts(&self) -> Result<(), String> {
        for (&attempt, since_ns) in &self.partial {
            let partial_ns = self.now_ns - since_ns;
            if partial_ns <= PARTIAL_MAX_NS || self.now_ns <= self.excused_until_ns {
                continue;
            }

            let ranks = self.ranks.iter().filter(|(_, rank)| rank.attempt == attempt);
            let running = ranks.filter(|(_, rank)| rank.is_running()).map(|(task, _)| task);
            return Err(format!(
                "{:?} have run for {} ms without the rest of their gang",
                Vec::from_iter(running),
                partial_ns / MS
            ));
        }
        Ok(())
    }
}

fn check_call(call: &Call) -> Result<(), String> {
    let count = gang_tasks(call).count();
    match gang_tasks(call).find(|task| gang_size(task) != Some(count)) {
        Some(task) => Err(format!("{} starts in a call of {count} tasks", task.task_id.value)),
        None => Ok(()),
    }
}
