//! Benchmark results and statistics.

use std::time::Duration;

use anyhow::Result;
use serde_json::json;

use crate::conditions::Conditions;

/// One benchmark result.
pub struct Measurement {
    pub name: &'static str,
    pub value: f64,
    pub unit: &'static str,
    /// The target, or `None` for a purely informative figure.
    pub goal: Option<Goal>,
    /// The result of the baseline (a minimal implementation or a rival), measured in the same run
    /// and in the same unit.
    pub baseline: Option<Baseline>,
    pub conditions: Conditions,
    pub note: String,
}

/// The target for a figure.
#[derive(Clone, Copy)]
pub enum Goal {
    AtMost(f64),
    AtLeast(f64),
}

/// The reference result that Mezzo's result is compared with. It comes from a minimal
/// implementation of the same work, or from a competing system.
pub struct Baseline {
    pub value: f64,
    /// The median of the per-round ratios.
    pub ratio: f64,
}

impl Baseline {
    /// Computes the baseline from Mezzo's `samples` and the `reference` samples. Samples with the
    /// same index were measured in the same round.
    ///
    /// # Panics
    /// If there are no samples.
    pub fn paired(samples: &[f64], reference: &[f64]) -> Baseline {
        let ratios = samples.iter().zip(reference).map(|(ours, theirs)| ours / theirs);
        Baseline { value: median(reference), ratio: median(&Vec::from_iter(ratios)) }
    }
}

impl Measurement {
    /// Formats the measurement as one line of JSON.
    pub fn to_json_line(&self) -> String {
        let (goal, met) = match self.goal {
            Some(Goal::AtMost(goal)) => (Some(format!("<= {goal}")), Some(self.value <= goal)),
            Some(Goal::AtLeast(goal)) => (Some(format!(">= {goal}")), Some(self.value >= goal)),
            None => (None, None),
        };
        json!({
            "name": self.name,
            "value": rounded(self.value),
            "unit": self.unit,
            "goal": goal,
            "met": met,
            "baseline": self.baseline.as_ref().map(|baseline| rounded(baseline.value)),
            "ratio": self.baseline.as_ref().map(|baseline| rounded(baseline.ratio)),
            "class": self.conditions.class,
            "load": rounded(self.conditions.load),
            "note": self.note,
        })
        .to_string()
    }
}

/// The result of each round with a feature, and without it.
#[derive(Default)]
pub struct Samples {
    pub with: Vec<f64>,
    pub without: Vec<f64>,
}

impl Samples {
    /// Returns the median of the rounds' ratios. `subject` and `reference` describe the two sides
    /// in the note.
    pub fn ratio(
        &self,
        name: &'static str,
        goal: Goal,
        subject: &str,
        reference: &str,
    ) -> Result<Measurement> {
        let rounds = self.with.len();
        let with = median(&self.with);
        let without = median(&self.without);
        Ok(Measurement {
            name,
            value: Baseline::paired(&self.with, &self.without).ratio,
            unit: "x",
            goal: Some(goal),
            baseline: None,
            conditions: Conditions::now()?,
            note: format!(
                "{subject}: {with:.2}, and {without:.2} {reference}; median of {rounds} rounds"
            ),
        })
    }
}

/// A sorted sample of durations.
#[derive(Default)]
pub struct Times(Vec<Duration>);

impl FromIterator<Duration> for Times {
    fn from_iter<T: IntoIterator<Item = Duration>>(times: T) -> Times {
        let mut times = Vec::from_iter(times);
        times.sort_unstable();
        Times(times)
    }
}

impl Times {
    pub fn add(&mut self, time: Duration) {
        let index = self.0.partition_point(|other| *other < time);
        self.0.insert(index, time);
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the given `quantile`, from 0 to 1, in milliseconds.
    ///
    /// # Panics
    /// If the sample is empty.
    pub fn quantile_ms(&self, quantile: f64) -> f64 {
        let last = self.0.len() - 1;
        let index = (quantile * last as f64).round() as usize;
        self.0[index.min(last)].as_secs_f64() * 1e3
    }
}

/// Returns the median; the upper middle value for an even count.
///
/// # Panics
/// If `values` is empty.
pub fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

fn rounded(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_ignore_insertion_order() {
        let mut times = Times::default();
        for ms in [5, 1, 4, 2, 3] {
            times.add(Duration::from_millis(ms));
        }
        assert_eq!([0.0, 0.5, 1.0].map(|quantile| times.quantile_ms(quantile)), [1.0, 3.0, 5.0]);
        let times = Times::from_iter([5, 1, 3].map(Duration::from_millis));
        assert_eq!([0.0, 0.5, 1.0].map(|quantile| times.quantile_ms(quantile)), [1.0, 3.0, 5.0]);
    }

    #[test]
    fn ratio_is_median_of_per_round_ratios() {
        // The second round simulates a busy machine, which slows both sides by the same factor.
        let paired = Baseline::paired(&[2.0, 20.0, 4.0], &[1.0, 10.0, 4.0]);
        assert_eq!((paired.value, paired.ratio), (4.0, 2.0));
    }

    #[test]
    fn result_line_reports_whether_goal_was_met() {
        let mut measurement = Measurement {
            name: "a/b",
            value: 2.0,
            unit: "ms",
            goal: Some(Goal::AtMost(3.0)),
            baseline: Some(Baseline { value: 0.5, ratio: 4.0 }),
            conditions: Conditions { class: "normal".to_owned(), load: 0.25 },
            note: String::new(),
        };
        let line = measurement.to_json_line();
        assert!(line.contains(r#""met":true"#) && line.contains(r#""ratio":4.0"#), "{line}");
        assert!(line.contains(r#""class":"normal","load":0.25"#), "{line}");

        measurement.goal = Some(Goal::AtLeast(3.0));
        assert!(measurement.to_json_line().contains(r#""goal":">= 3","met":false"#));

        measurement.goal = None;
        assert!(measurement.to_json_line().contains(r#""goal":null,"met":null"#));
    }
}
