//! `deterministic`: the state machines of master, agent and allocator produce the same outputs for
//! the same inputs and seed.

use crate::run::Outcome;

/// Calls `run` twice and compares the traces. `run` must keep its full trace.
///
/// # Errors
/// Returns the first line that differs.
pub fn check(run: impl Fn() -> Outcome) -> Result<(), String> {
    check_same_trace(&[run(), run()])
}

/// Checks that two runs have the same trace.
///
/// # Errors
/// Returns the first line that differs.
pub fn check_same_trace(runs: &[Outcome; 2]) -> Result<(), String> {
    let [first, second] = runs;
    let seed = first.seed;
    let lines = |index: usize| runs[index].trace.full_text().unwrap_or_default();
    if lines(0) == lines(1) && first.trace.hash() == second.trace.hash() {
        return Ok(());
    }

    let first_difference = lines(0).lines().zip(lines(1).lines()).find(|(a, b)| a != b);
    Err(match first_difference {
        Some((a, b)) => format!(
            "seed {seed} is not deterministic: the first run has `{a}` where the second has `{b}`"
        ),
        None => format!("seed {seed}: one trace is longer than the other"),
    })
}
