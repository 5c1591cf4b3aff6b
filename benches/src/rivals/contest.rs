//! [`Contest`]: Mezzo and one rival, which is the baseline, run the same workload.

use anyhow::{Context, Result};

use super::figure::Figure;
use super::network;
use super::round::{self, Sample, Start, Workload};
use super::system::System;
use crate::conditions::Conditions;
use crate::result::{Baseline, Measurement, median};

pub struct Contest {
    pub ours: Side,
    pub theirs: Side,
    pub workload: Workload,
    /// The figures to report, each with the name of its row.
    pub rows: &'static [(&'static str, Figure)],
}

impl Contest {
    /// Measures both sides, and reports the rows.
    ///
    /// # Errors
    /// A system cannot be started, or a task does not run.
    pub fn run(mut self, report: &mut dyn FnMut(Measurement)) -> Result<()> {
        let conditions = Conditions::now()?;
        network::isolated(|| self.take_turns())?;

        for &(name, figure) in self.rows {
            report(self.row(name, figure, &conditions));
        }
        Ok(())
    }

    /// Runs one system at a time. Each goes first in every other round.
    fn take_turns(&mut self) -> Result<()> {
        let mut sides = [&mut self.ours, &mut self.theirs];
        for _ in 0..self.workload.rounds {
            for side in &mut sides {
                side.measure(&self.workload)?;
            }
            sides.reverse();
        }
        Ok(())
    }

    fn row(&self, name: &'static str, figure: Figure, conditions: &Conditions) -> Measurement {
        let values = self.ours.values(figure);
        let baseline = Baseline::paired(&values, &self.theirs.values(figure));
        Measurement {
            name,
            value: median(&values),
            unit: figure.unit(),
            goal: figure.goal(baseline.value),
            baseline: Some(baseline),
            conditions: conditions.clone(),
            note: format!(
                "{}; median of {} rounds; {}; {}",
                figure.description(&self.workload),
                values.len(),
                self.ours.setup,
                self.theirs.setup
            ),
        }
    }
}

/// A system, and its samples in the order of the rounds.
pub struct Side {
    setup: String,
    start: Box<Start>,
    samples: Vec<Sample>,
}

impl Side {
    /// `setup` describes the system's configuration in the notes of the results.
    pub fn new<S: System + 'static>(
        setup: &str,
        start: impl Fn() -> Result<S> + Send + 'static,
    ) -> Side {
        let start = move || -> Result<Box<dyn System>> { Ok(Box::new(start()?)) };
        Side { setup: setup.to_owned(), start: Box::new(start), samples: Vec::new() }
    }

    fn measure(&mut self, workload: &Workload) -> Result<()> {
        let sample = round::measure(&*self.start, workload);
        let sample = sample.with_context(|| format!("cannot measure {}", self.setup))?;
        eprintln!("  {}: {sample:.1?}", self.setup);
        self.samples.push(sample);
        Ok(())
    }

    fn values(&self, figure: Figure) -> Vec<f64> {
        self.samples.iter().map(|sample| figure.value(sample)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::launch::Sizes;
    use crate::rivals::mezzo::Mezzo;

    fn side(rates: [f64; 3]) -> Side {
        let samples =
            rates.map(|tasks_per_second| Sample { tasks_per_second, ..Sample::default() });
        Side { samples: Vec::from(samples), ..Side::new("a system", Mezzo::start) }
    }

    #[test]
    fn rival_sets_baseline_and_goal() {
        let contest = Contest {
            ours: side([4.0, 36.0, 8.0]),
            theirs: side([1.0, 9.0, 2.0]),
            workload: Workload::of(&Sizes::FULL),
            rows: &[],
        };
        let figure = Figure::Throughput { goal_ratio: Some(5.0) };
        let conditions = Conditions { class: "normal".to_owned(), load: 0.0 };

        let line = contest.row("rate", figure, &conditions).to_json_line();
        let expected = r#""goal":">= 10","met":false,"baseline":2.0,"ratio":4.0"#;
        assert!(line.contains(expected), "{line}");
    }
}
