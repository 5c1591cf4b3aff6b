//! Seeds of tier 4, in which gangs compete for the cluster.

use mezzo_tests_sim::apps::{GANG_ACTIONS, run_gangs};
use mezzo_tests_sim::invariants::deterministic;
use mezzo_tests_sim::{Outcome, STEPS};

use crate::apps::has_line;

/// Number of seeds within which each action and each of the [`EFFECTS`] must have occurred.
const COVERAGE_SEEDS: u64 = 30;

/// Patterns of lines in a trace, in which `*` stands for any text.
const EFFECTS: &[&str] = &[
    "COMMIT_RESULT * placed",
    "< Apps: ACCEPT * RESERVE",
    "< Apps: ACCEPT * UNRESERVE",
    "-gang.* CONTAINER_PREEMPTED",
    "-gang.* UNREACHABLE",
];

fn passing_run(seed: u64, keep_trace: bool) -> Outcome {
    let outcome = run_gangs(seed, STEPS, keep_trace);
    if let Some(report) = outcome.report() {
        panic!("{report}");
    }
    outcome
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
fn same_seed_gives_same_trace() {
    // This seed is short, and still has a reservation.
    deterministic::check(|| run_gangs(6, STEPS, true))
        .unwrap_or_else(|difference| panic!("{difference}"));
}

#[test]
fn fixed_seeds_pass_and_reach_every_action_and_effect() {
    let mut missing = Vec::from_iter(EFFECTS.iter().map(ToString::to_string));
    missing.extend(GANG_ACTIONS.iter().map(|(action, ..)| format!("{action:?}: done")));

    for seed in 0..COVERAGE_SEEDS {
        let trace = passing_run(seed, true).trace;
        missing.retain(|pattern| !has_line(trace.full_text().unwrap(), pattern));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no trace contains {missing:?}");
}
