//! Seeds of tier 5, in which volumes of both kinds are copied, replaced and chosen.

use mezzo_tests_sim::apps::{DATA_ACTIONS, run_data};
use mezzo_tests_sim::invariants::deterministic;
use mezzo_tests_sim::{Outcome, STEPS};

use crate::apps::has_line;

/// Number of seeds within which each action and each of the [`EFFECTS`] must have occurred.
const COVERAGE_SEEDS: u64 = 40;

/// Patterns of lines in a trace, in which `*` stands for any text.
const EFFECTS: &[&str] = &[
    "Project backup: succeeded",
    "Instance backup: succeeded",
    "Project restore: succeeded",
    "Instance restore: succeeded",
    "Project move: succeeded",
    "Instance move: succeeded",
    "Project import: succeeded",
    "Project export: succeeded",
    "Project Data(Choose): done",
    "Instance Data(Choose): done",
    "Project * the records do not show which volume",
    "Instance * the records do not show which volume",
];

fn passing_run(seed: u64, keep_trace: bool) -> Outcome {
    let outcome = run_data(seed, STEPS, keep_trace);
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
    deterministic::check(|| run_data(1, STEPS, true))
        .unwrap_or_else(|difference| panic!("{difference}"));
}

#[test]
fn fixed_seeds_pass_and_reach_every_action_and_effect() {
    let mut missing = Vec::from_iter(EFFECTS.iter().map(ToString::to_string));
    missing.extend(DATA_ACTIONS.iter().map(|(action, _)| format!("{action:?}: done")));

    for seed in 0..COVERAGE_SEEDS {
        let trace = passing_run(seed, true).trace;
        missing.retain(|pattern| !has_line(trace.full_text().unwrap(), pattern));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no trace contains {missing:?}");
}
