//! Simulates groups of masters with the real replicated log (tier 2). These seeds must pass after
//! every change to the log, the store or the registry.

use std::time::Duration;

use mezzo_tests_sim::invariants::deterministic;
use mezzo_tests_sim::masters::{Disks, run};
use mezzo_tests_sim::{Outcome, STEPS, fresh_seeds};

/// Number of fixed seeds, which every test run simulates.
const FIXED_SEEDS: u64 = 40;
/// Time budget for seeds that are derived from the clock, and so differ in every test run.
const FRESH_TIME: Duration = Duration::from_secs(20);

fn assert_passes(seed: u64) -> Outcome {
    let outcome = run(seed, STEPS, false, Disks::Faulty);
    if let Some(report) = outcome.report() {
        panic!("{report}");
    }
    outcome
}

fn assert_enough_work(work: u64, runs: u64) {
    assert!(work > 50 * runs, "clients received only {work} responses in {runs} runs");
}

/// Checks that the simulated disks behave like real RocksDB: the same seed must give the same trace
/// on both.
fn assert_same_trace_on_rocksdb(seed: u64) {
    let outcomes = [Disks::Healthy, Disks::Real].map(|disks| run(seed, STEPS, true, disks));
    deterministic::check_same_trace(&outcomes).unwrap_or_else(|difference| panic!("{difference}"));
}

/// Part of the suite `seeds`.
mod more_seeds {
    use super::*;

    #[test]
    fn fixed_seeds_pass() {
        const SEEDS: u64 = 100;
        let work = (0..SEEDS).map(|seed| assert_passes(seed).work).sum();
        assert_enough_work(work, SEEDS);
    }

    #[test]
    fn simulated_disks_and_rocksdb_give_same_trace() {
        for seed in 0..5 {
            assert_same_trace_on_rocksdb(seed);
        }
    }
}

#[test]
fn fresh_seeds_pass() {
    let count = fresh_seeds(FRESH_TIME).map(assert_passes).count();
    println!("{count} fresh seeds passed");
    assert!(count > 0, "no seed was tried within {FRESH_TIME:?}");
}

#[test]
fn same_seed_gives_same_trace() {
    for seed in 0..5 {
        deterministic::check(|| run(seed, STEPS, true, Disks::Faulty))
            .unwrap_or_else(|difference| panic!("{difference}"));
    }
}

#[test]
fn simulated_disks_and_rocksdb_give_same_trace() {
    assert_same_trace_on_rocksdb(0);
}

/// Also checks that the runs exercise faults and do real work, because a run that exercises nothing
/// always passes.
#[test]
fn fixed_seeds_pass_and_cover_expected_faults() {
    let runs = Vec::from_iter((0..FIXED_SEEDS).map(|seed| run(seed, STEPS, true, Disks::Faulty)));
    if let Some(report) = runs.iter().find_map(Outcome::report) {
        panic!("{report}");
    }

    assert_enough_work(runs.iter().map(|run| run.work).sum(), FIXED_SEEDS);

    let traces = runs.iter().filter_map(|run| run.trace.full_text()).collect::<String>();
    let expected = [
        "loses its power, 0 unsynced",
        "crashes during an operation",
        "its disk fails",
        "ended, complete: true",
        "ended, complete: false",
        "asked for Promote",
        "fault: Partition",
        "fault: AllLosePower",
        "fault: DiskFull",
    ];
    for fragment in expected {
        assert!(traces.contains(fragment), "no trace contains `{fragment}`");
    }
}
