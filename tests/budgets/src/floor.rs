//! Separates the costs of an operation from work that only coincides with it.

use std::collections::VecDeque;

use anyhow::Result;

use crate::Counts;

/// Number of runs in a floor. A timer or a growing table rarely disturbs that many runs in a row.
const RUNS: usize = 4;

/// The lowest value of each count in the latest runs of an operation.
///
/// Timers, cold caches and growing tables add to some runs, while a regression adds to all runs.
/// Older runs are forgotten, so that a run that was counted too early does no lasting harm.
#[derive(Debug, Default)]
pub struct Floor {
    runs: VecDeque<Counts>,
}

impl Floor {
    /// Replaces the oldest run with a new `run`, and returns the floor. The first call makes all
    /// runs.
    ///
    /// # Errors
    /// A run fails.
    pub fn measure(&mut self, mut run: impl FnMut() -> Result<Counts>) -> Result<Counts> {
        self.runs.pop_front();
        while self.runs.len() < RUNS {
            let counts = run()?;
            println!("run: {counts}");
            self.runs.push_back(counts);
        }

        let lowest = |name| self.runs.iter().map(|counts| counts.get(name)).min().unwrap_or(0);
        Ok(self.runs[0].iter().map(|(name, _)| (name, lowest(name))).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_each_minimum_from_the_latest_runs() {
        let counts = |(opens, mounts)| Counts::from_iter([("opens", opens), ("mounts", mounts)]);
        let mut runs = [(0, 9), (7, 3), (5, 4), (8, 4), (6, 4)].into_iter().map(counts);
        let mut floor = Floor::default();
        let mut measure = || floor.measure(|| Ok(runs.next().unwrap())).unwrap();

        assert_eq!(measure(), counts((0, 3)));
        assert_eq!(measure(), counts((5, 3)));
    }
}
