//! Measures the cost of plugins. Each result is a ratio to a cluster without plugins, in alternating rounds.

mod launches;
mod policy;
mod server;

use anyhow::Result;

use crate::conditions::Conditions;
use crate::launch::{Sizes, runtime};
use crate::result::{Baseline, Goal, Measurement, median};

pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let rounds = if sizes.quick { 3 } else { 15 };
    runtime()?.block_on(launches::measure(rounds, sizes.batch, report))?;
    policy::measure(rounds, report)
}

/// The result of each round with the plugin, and without it.
#[derive(Default)]
struct Samples {
    with: Vec<f64>,
    without: Vec<f64>,
}

impl Samples {
    fn ratio(&self, name: &'static str, goal: Goal, subject: &str) -> Result<Measurement> {
        let (rounds, with, without) = (self.with.len(), median(&self.with), median(&self.without));
        Ok(Measurement {
            name,
            value: Baseline::paired(&self.with, &self.without).ratio,
            unit: "x",
            goal: Some(goal),
            baseline: None,
            conditions: Conditions::now()?,
            note: format!(
                "{subject}: {with:.2}, and {without:.2} without plugins; median of {rounds} rounds"
            ),
        })
    }
}
