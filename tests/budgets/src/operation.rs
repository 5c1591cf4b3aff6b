//! The rule by which an operation keeps its budget.

use std::collections::BTreeSet;
use std::env::{self, consts::ARCH};
use std::ops::RangeInclusive;
use std::path::Path;
use std::{fs, thread};

use anyhow::{Context, Result, bail};

use crate::Counts;
use crate::budgets::{Budget, Budgets, RECORD_COMMAND};

const ABOVE_PERCENT_MAX: u64 = 3;
/// A larger gain must be recorded, or a later regression could use it up unnoticed.
const BELOW_PERCENT_MAX: u64 = 10;
/// Ends the name of a count that grows on a slow machine. On other platforms all counts are rough.
const ROUGH_SUFFIX: &str = ".rough";
/// A rough count may be twice its budget plus this number, which leaves room above small budgets.
const ROUGH_MARGIN: u64 = 10;

/// Number of measurements of real daemons after which a count has missed its budget. The first
/// measurement usually fits.
const ATTEMPTS_MAX: usize = 30;
/// Number of measurements of real daemons whose median becomes the budget.
const RECORDED_MEASUREMENTS: usize = 11;

/// An operation that has a budget.
#[derive(Debug)]
pub struct Operation {
    name: String,
    platform: String,
    attempts_max: usize,
}

impl Operation {
    /// Returns an operation without I/O, whose counts are the same in every measurement.
    pub fn of_cores(name: &str) -> Self {
        Self { name: format!("cores/{name}"), platform: ARCH.to_owned(), attempts_max: 1 }
    }

    /// Returns an operation of real processes, whose counts depend on the kernel and on timing.
    ///
    /// # Errors
    /// The kernel's release or the number of CPUs cannot be read.
    pub fn of_daemons(name: &str) -> Result<Self> {
        let release = fs::read_to_string("/proc/sys/kernel/osrelease")
            .context("cannot read the kernel's release")?;
        let version = Vec::from_iter(release.trim().split('.').take(2)).join(".");
        let cgroups = if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() { 2 } else { 1 };
        let cpus = thread::available_parallelism().context("cannot count the CPUs")?;

        let platform = format!("{ARCH}, Linux {version}, cgroup v{cgroups}, {cpus} CPUs");
        Ok(Self { name: format!("daemons/{name}"), platform, attempts_max: ATTEMPTS_MAX })
    }

    /// Calls `measure` until each count has met its budget once. With `MEZZO_RECORD=1`, records a
    /// new budget instead. A count whose name ends in `.rough` has only a wide upper limit.
    ///
    /// # Errors
    /// A count misses its budget in every attempt, the operation has no budget, or `measure` fails.
    pub fn check(self, mut measure: impl FnMut() -> Result<Counts>) -> Result<()> {
        if env::var_os("MEZZO_RECORD").is_none() {
            return self.compare(Budgets::read()?.of(&self.name)?, measure);
        }

        let count = RECORDED_MEASUREMENTS.min(self.attempts_max);
        let measurements = (0..count).map(|_| measure()).collect::<Result<Vec<_>>>()?;
        let budget = Budget { platform: self.platform, counts: medians(&measurements) };
        Budgets::record(&self.name, budget)
    }

    fn compare(&self, budget: &Budget, mut measure: impl FnMut() -> Result<Counts>) -> Result<()> {
        let mut measurements = Vec::new();
        loop {
            let counts = measure()?;
            println!("{} on {}: {counts}", self.name, self.platform);
            measurements.push(counts);

            let misses = self.describe_misses(budget, &measurements);
            if misses.is_empty() {
                return Ok(());
            }
            if measurements.len() == self.attempts_max {
                bail!(
                    "{} misses its budget:\n{}\nIf you intend this change, run \
                     `{RECORD_COMMAND}`, and explain each higher budget in the commit message.",
                    self.name,
                    misses.join("\n")
                );
            }
        }
    }

    /// Returns a line for each count that fits in none of the `measurements`.
    fn describe_misses(&self, budget: &Budget, measurements: &[Counts]) -> Vec<String> {
        let medians = medians(measurements);
        let mut misses = Vec::new();
        for name in names([&budget.counts, &medians]) {
            let allowed = self.allowed_range(budget, name);
            if !measurements.iter().any(|counts| allowed.contains(&counts.get(name))) {
                let (min, max) = allowed.into_inner();
                misses.push(format!("  {name} is {}; must be {min} to {max}", medians.get(name)));
            }
        }
        misses
    }

    fn allowed_range(&self, budget: &Budget, name: &str) -> RangeInclusive<u64> {
        let count = budget.counts.get(name);
        if budget.platform != self.platform || name.ends_with(ROUGH_SUFFIX) {
            return 0..=2 * count + ROUGH_MARGIN;
        }

        let min = count - count * BELOW_PERCENT_MAX / 100;
        let max = count + count * ABOVE_PERCENT_MAX / 100;
        min..=max
    }
}

fn names<'a>(all: impl IntoIterator<Item = &'a Counts>) -> BTreeSet<&'a str> {
    all.into_iter().flat_map(|counts| counts.iter()).map(|(name, _)| name).collect()
}

fn medians(measurements: &[Counts]) -> Counts {
    let mut medians = Counts::default();
    for name in names(measurements) {
        let mut values = Vec::from_iter(measurements.iter().map(|counts| counts.get(name)));
        values.sort_unstable();
        medians.add(name, values[values.len() / 2]);
    }
    medians
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares pairs of calls and syncs with a budget of 100 calls on `platform`.
    fn fits(platform: &str, measurements: &[(u64, u64)]) -> bool {
        let counts = |&(calls, syncs)| Counts::from_iter([("calls", calls), ("syncs", syncs)]);
        let budget = Budget { platform: platform.to_owned(), counts: counts(&(100, 0)) };
        let operation =
            Operation { attempts_max: measurements.len(), ..Operation::of_cores("launch") };

        let mut measurements = measurements.iter().map(counts);
        operation.compare(&budget, || Ok(measurements.next().unwrap())).is_ok()
    }

    #[test]
    fn allows_three_percent_more_and_ten_percent_less() {
        let results = [0, 89, 90, 103, 104].map(|calls| fits(ARCH, &[(calls, 0)]));
        assert_eq!(results, [false, false, true, true, false]);
    }

    #[test]
    fn each_count_must_fit_once() {
        assert!(fits(ARCH, &[(150, 0), (100, 1)]));
        assert!(!fits(ARCH, &[(100, 1), (100, 1)]));
    }

    #[test]
    fn other_platform_has_only_a_wide_upper_limit() {
        let results = [1, 210, 211].map(|calls| fits("other", &[(calls, 1)]));
        assert_eq!(results, [true, true, false]);
    }
}
