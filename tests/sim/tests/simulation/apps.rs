//! Seeds of tier 3, in which the real app scheduler shares the cluster between roles.

use std::time::Duration;

use mezzo_tests_sim::apps::run;
use mezzo_tests_sim::invariants::deterministic;
use mezzo_tests_sim::{STEPS, fresh_seeds};

fn assert_passes(seed: u64) {
    if let Some(report) = run(seed, STEPS, false).report() {
        panic!("{report}");
    }
}

/// Part of the suite `seeds`.
mod thousand_seeds {
    #[test]
    fn first_half_passes() {
        for seed in 0..500 {
            super::assert_passes(seed);
        }
    }

    #[test]
    fn second_half_passes() {
        for seed in 500..1000 {
            super::assert_passes(seed);
        }
    }
}

#[test]
fn fresh_seeds_pass() {
    let count = fresh_seeds(Duration::from_secs(40)).map(assert_passes).count();
    assert!(count > 0, "no seed was tried");
}

#[test]
fn same_seed_gives_same_trace() {
    for seed in 0..5 {
        deterministic::check(|| run(seed, STEPS, true))
            .unwrap_or_else(|difference| panic!("{difference}"));
    }
}

/// Also checks that the roles compete, because a run in which nothing competes always passes.
#[test]
fn fixed_seeds_pass_and_evict_after_the_faults() {
    let mut calm = String::new();
    for seed in 0..20 {
        let outcome = run(seed, STEPS, true);
        if let Some(report) = outcome.report() {
            panic!("{report}");
        }

        let text = outcome.trace.full_text().unwrap_or_default();
        calm.push_str(text.split_once("fault injection has ended").unwrap().1);
    }
    for fragment in ["CONTAINER_PREEMPTED", "framework 0 < RESCIND", "PutOperations", "sends Drain"]
    {
        assert!(calm.contains(fragment), "no trace contains `{fragment}` after the faults");
    }
}

/// A run without spares always passes `suspicion-harmless`.
#[test]
fn false_alarms_start_and_kill_spares() {
    let trace = run(4, STEPS, true).trace;
    for fragment in ["KILLED", "UNREACHABLE"] {
        assert!(trace.full_text().unwrap().contains(fragment), "the trace lacks `{fragment}`");
    }
}
