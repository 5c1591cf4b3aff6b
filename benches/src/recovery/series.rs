//! Repeats an experiment, and turns its samples into results.

use std::fmt::Debug;
use std::time::Duration;

use anyhow::Result;

use crate::conditions::Conditions;
use crate::launch::Sizes;
use crate::result::{Goal, Measurement, median};

const ROUNDS: u32 = 5;

/// The position of a round's fault between two heartbeats, from 0 to 1.
///
/// A fault right after a heartbeat takes longest to detect, so the rounds spread their faults
/// evenly.
#[derive(Clone, Copy)]
pub struct Phase(f64);

impl Phase {
    /// Waits for this share of the interval between two heartbeats.
    pub fn wait(self, heartbeat_interval: Duration) {
        std::thread::sleep(heartbeat_interval.mul_f64(self.0));
    }
}

/// The samples of all rounds of an experiment.
pub struct Series<T> {
    samples: Vec<T>,
    conditions: Conditions,
}

impl<T: Debug> Series<T> {
    /// Runs five rounds, or one round in a quick run.
    pub fn measure(sizes: &Sizes, mut round: impl FnMut(Phase) -> Result<T>) -> Result<Self> {
        let rounds = if sizes.quick { 1 } else { ROUNDS };
        let conditions = Conditions::now()?;
        let mut samples = Vec::new();
        for number in 1..=rounds {
            let sample = round(Phase((f64::from(number) - 0.5) / f64::from(rounds)))?;
            eprintln!("  round {number}: {sample:.2?}");
            samples.push(sample);
        }
        Ok(Self { samples, conditions })
    }

    /// Returns one time of each round, in seconds.
    pub fn seconds(&self, time: impl Fn(&T) -> Duration) -> Vec<f64> {
        self.samples.iter().map(|sample| time(sample).as_secs_f64()).collect()
    }

    /// Returns the median of one time of the rounds.
    pub fn row(
        &self,
        name: &'static str,
        time: impl Fn(&T) -> Duration,
        goal_s: f64,
        note: &str,
    ) -> Measurement {
        let seconds = self.seconds(time);
        Measurement {
            name,
            value: median(&seconds),
            unit: "s",
            goal: Some(Goal::AtMost(goal_s)),
            baseline: None,
            conditions: self.conditions.clone(),
            note: format!("{note}; median, n = {}; {}", seconds.len(), range(&seconds)),
        }
    }
}

/// Describes the shortest and the longest time.
pub fn range(seconds: &[f64]) -> String {
    let shortest = seconds.iter().copied().fold(f64::INFINITY, f64::min);
    let longest = seconds.iter().copied().fold(0.0, f64::max);
    format!("{shortest:.1} to {longest:.1} s")
}
