//! The mechanisms of scheduling. Each experiment compares a cluster that uses a mechanism with a
//! cluster that does not.
//!
//! - `commits`: optimistic offers and gangs, on simulated agents.
//! - `client`: the framework of those experiments.
//! - `lending`: revocable resources, preemption and nested quotas.
//! - `resize`: the effect and the latency of a resize.

mod client;
pub mod commits;
pub mod lending;
pub mod resize;

use anyhow::Result;

use crate::conditions::Conditions;
use crate::result::{Baseline, Goal, Measurement, median};

/// The callback that receives each measurement.
type Report<'a> = &'a mut dyn FnMut(Measurement);

/// Returns the median ratio of pairs of samples in `unit`, the first with the mechanism and the
/// second without it.
fn ratio(name: &'static str, goal: Goal, pairs: &[[f64; 2]], unit: &str) -> Result<Measurement> {
    let [with, without] = [0, 1].map(|side| Vec::from_iter(pairs.iter().map(|pair| pair[side])));
    Ok(Measurement {
        name,
        value: Baseline::paired(&with, &without).ratio,
        unit: "x",
        goal: Some(goal),
        baseline: None,
        conditions: Conditions::now()?,
        note: format!(
            "{:.2} against {:.2} {unit}; rounds: {}",
            median(&with),
            median(&without),
            pairs.len()
        ),
    })
}
