//! Seeds that every change must pass: a fixed set, and fresh seeds so that each run of the suite `seeds` explores new cases.

use std::time::Duration;

use mezzo_tests_sim::{STEPS, fresh_seeds, invariants::deterministic, run, suspicions};

/// Number of fixed seeds, which every test run simulates.
const FIXED_SEEDS: u64 = 300;
/// Time budget for seeds that are derived from the clock, and so differ in every test run.
const FRESH_TIME: Duration = Duration::from_secs(40);

fn assert_passes(seed: u64) {
    if let Some(report) = run(seed, STEPS, false).report() {
        panic!("{report}");
    }
}

#[test]
fn fixed_seeds_pass() {
    (0..FIXED_SEEDS).for_each(assert_passes);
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
    for seed in 0..20 {
        suspicions::check_invisible(seed).unwrap_or_else(|difference| panic!("{difference}"));
    }
}

/// Checks that the runs exercise faults and do real work, because a run that exercises nothing always passes.
#[test]
fn runs_cover_expected_faults_and_outcomes() {
    let runs = Vec::from_iter((0..60).map(|seed| run(seed, STEPS, true)));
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
