//! `apps`: the speed and size of the app scheduler.
//!
//! - `start`: many instances of one app, compared with a bare framework.
//! - `updates`: rolling updates and replacements, compared with Nomad.
//! - `scale`: many apps on simulated agents, running or sleeping; a replacement among many agents.
//! - `wake`: the first request to a sleeping app, compared with Podman.
//! - `notify`: the message about a failed job, compared with Prometheus and Alertmanager.
//! - `volume`: writes into a project's volume, compared with a plain directory.
//! - `deployer`: the client of the scheduler.

mod deployer;
pub mod notify;
pub mod scale;
pub mod start;
pub mod updates;
pub mod volume;
pub mod wake;

use crate::conditions::Conditions;
use crate::result::{Baseline, Goal, Measurement, median};

/// Returns the median of `times_ms`, with the goal of at most `factor` times the median of
/// `baseline_ms`.
fn compare(
    name: &'static str,
    [times_ms, baseline_ms]: &[Vec<f64>; 2],
    factor: f64,
    conditions: &Conditions,
    note: &str,
) -> Measurement {
    let baseline = Baseline::paired(times_ms, baseline_ms);
    Measurement {
        name,
        value: median(times_ms),
        unit: "ms",
        goal: Some(Goal::AtMost((baseline.value * factor * 100.0).round() / 100.0)),
        baseline: Some(baseline),
        conditions: conditions.clone(),
        note: format!(
            "{note}; median, n = {}; the goal is {factor} x the baseline",
            times_ms.len()
        ),
    }
}

/// Returns the duration of `work` in milliseconds.
fn time_ms<T>(work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<f64> {
    let begin = std::time::Instant::now();
    work()?;
    Ok(begin.elapsed().as_secs_f64() * 1e3)
}
