//! Seeds that every change must pass: a fixed set, and fresh seeds so that each run of the suite
//! `seeds` explores new cases.

use std::time::Duration;

use mezzo_tests_sim::{Outcome, STEPS, fresh_seeds, invariants::deterministic, run, suspicions};

/// Number of fixed seeds, which every test run simulates.
const FIXED_SEEDS: u64 = 60;
/// A seed in which the master preempts a task, which is rare in this tier. If a change shifts the
/// random numbers, search the output of `cargo xtask sim --seed N --trace` for `Preempt`.
const PREEMPTION_SEED: u64 = 149;
/// Time budget for seeds that are derived from the clock, and so differ in every test run.
const FRESH_TIME: Duration = Duration::from_secs(40);

fn assert_passes(seed: u64) {
    if let Some(report) = run(seed, STEPS, false).report() {
        panic!("{report}");
    }
}

fn assert_suspicions_are_invisible(seed_count: u64) {
    for seed in 0..seed_count {
        suspicions::check_invisible(seed).unwrap_or_else(|difference| panic!("{difference}"));
    }
}

/// Part of the suite `seeds`.
mod more_seeds {
    #[test]
    fn fixed_seeds_pass() {
        for seed in 0..300 {
            super::assert_passes(seed);
        }
    }

    #[test]
    fn suspicions_change_nothing_for_mesos_frameworks() {
        super::assert_suspicions_are_invisible(20);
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
    for seed in 0..10 {
        deterministic::check(|| run(seed, STEPS, true))
            .unwrap_or_else(|difference| panic!("{difference}"));
    }
}

#[test]
fn suspicions_change_nothing_for_mesos_frameworks() {
    assert_suspicions_are_invisible(5);
}

/// Also checks that the runs exercise faults and do real work, because a run that exercises nothing
/// always passes.
#[test]
fn fixed_seeds_pass_and_cover_expected_faults() {
    let seeds = (0..FIXED_SEEDS).chain([PREEMPTION_SEED]);
    let runs = Vec::from_iter(seeds.map(|seed| run(seed, STEPS, true)));
    if let Some(report) = runs.iter().find_map(Outcome::report) {
        panic!("{report}");
    }

    let launches = runs.iter().map(|run| run.work).sum::<u64>();
    assert!(launches > 200, "only {launches} launches in {} runs", runs.len());

    let traces = runs.iter().filter_map(|run| run.trace.full_text()).collect::<String>();
    let expected = [
        "FINISHED",
        "KILLED",
        "DROPPED",
        "GONE",
        "UNREACHABLE",
        "LOST",
        "loses power",
        "fault: MasterDeposed",
        "ShutdownFramework",
        "RunTaskGroup",
        "Refused",
        "Unregister",
        "RESCIND",
        "RevocableTotal",
        "DEMAND",
        "Preempt ",
        "CONTAINER_PREEMPTED",
        "COMMIT_RESULT",
        "EndResize",
        "OPERATION_FINISHED",
        "OPERATION_FAILED",
        "GONE_BY_OPERATOR",
        "fault: AgentGrows",
        "fault: AgentDiskFull",
        "fault: MasterDiskFull",
    ];
    for fragment in expected {
        assert!(traces.contains(fragment), "no trace contains `{fragment}`");
    }
}
