//! Seeds of tier 3, in which both real schedulers share the cluster.

use std::time::Duration;

use mezzo_tests_sim::apps::{ACTIONS, Feature, run};
use mezzo_tests_sim::invariants::deterministic;
use mezzo_tests_sim::{Outcome, STEPS, fresh_seeds};

/// Number of seeds within which each action and each feature must have had an effect.
const COVERAGE_SEEDS: u64 = 60;

/// Patterns of lines in a trace, in which `*` stands for any text.
const EFFECTS: &[&str] = &[
    "master * suspects",
    "Apps loads * from a backup",
    "Services loads * from a backup",
    "< Apps: ACCEPT * GROW_VOLUME",
    "< Apps: ACCEPT * DESTROY",
    "< Services: ACCEPT * GROW_VOLUME",
    "< Services: ACCEPT * DESTROY",
    "Apps < INVERSE_OFFERS",
    "Services < INVERSE_OFFERS",
    ".gate.* runs in",
    "-migration-step.* runs in",
    "the masters find the secret",
    "the routers report on 3 instances",
    "a routed request wakes",
];

/// Patterns of lines after the faults. A run in which no roles compete is always fair.
const CALM_EFFECTS: &[&str] =
    &["CONTAINER_PREEMPTED", "framework 0 < RESCIND", "PutOperations", "sends Drain"];

fn passing_run(seed: u64, keep_trace: bool) -> Outcome {
    let outcome = run(seed, STEPS, keep_trace);
    if let Some(report) = outcome.report() {
        panic!("{report}");
    }
    outcome
}

pub(crate) fn has_line(trace: &str, pattern: &str) -> bool {
    let (first, second) = pattern.split_once('*').unwrap_or((pattern, ""));
    trace.lines().any(|line| line.contains(first) && line.contains(second))
}

/// Part of the suite `seeds`.
mod thousand_seeds {
    #[test]
    fn first_half_passes() {
        for seed in 0..500 {
            super::passing_run(seed, false);
        }
    }

    #[test]
    fn second_half_passes() {
        for seed in 500..1000 {
            super::passing_run(seed, false);
        }
    }
}

#[test]
fn fresh_seeds_pass() {
    let mut count = 0;
    for seed in fresh_seeds(Duration::from_secs(40)) {
        passing_run(seed, false);
        count += 1;
    }
    assert!(count > 0, "no seed was tried");
}

#[test]
fn same_seed_gives_same_trace() {
    for seed in 3..5 {
        deterministic::check(|| run(seed, STEPS, true))
            .unwrap_or_else(|difference| panic!("{difference}"));
    }
}

#[test]
fn fixed_seeds_pass_and_reach_every_action_and_feature() {
    let mut missing = Vec::from_iter(EFFECTS.iter().map(ToString::to_string));
    missing.extend(ACTIONS.iter().map(|(action, ..)| format!("{action:?}: done")));
    missing.extend(Feature::ALL.map(|feature| format!("{}.* runs in", feature.suffix())));
    let mut missing_when_calm = CALM_EFFECTS.to_vec();

    for seed in 0..COVERAGE_SEEDS {
        let trace = passing_run(seed, true).trace;
        let text = trace.full_text().unwrap();
        let (_, calm) = text.split_once("fault injection has ended").unwrap();

        missing.retain(|pattern| !has_line(text, pattern));
        missing_when_calm.retain(|pattern| !has_line(calm, pattern));
        if missing.is_empty() && missing_when_calm.is_empty() {
            return;
        }
    }
    panic!("no trace contains {missing:?}, or after the faults {missing_when_calm:?}");
}

/// A run without spares always passes `suspicion-harmless`.
#[test]
fn false_alarms_start_and_kill_spares() {
    let trace = run(4, STEPS, true).trace;
    for fragment in ["KILLED", "UNREACHABLE"] {
        assert!(trace.full_text().unwrap().contains(fragment), "the trace lacks `{fragment}`");
    }
}
