//! A list of steps, each timed, with one summary at the end.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// Runs steps in order and records their results.
#[derive(Default)]
pub struct Steps {
    results: Vec<(String, Duration, Result<()>)>,
}

impl Steps {
    /// Runs a step, even if earlier steps failed, and returns whether it succeeded.
    pub fn run(&mut self, name: &str, step: impl FnOnce() -> Result<()>) -> bool {
        println!("\n== {name}");
        let start = Instant::now();
        let outcome = step();
        if let Err(error) = &outcome {
            eprintln!("error: {error:#}");
        }
        let succeeded = outcome.is_ok();
        self.results.push((name.to_owned(), start.elapsed(), outcome));
        succeeded
    }

    /// Prints the summary.
    ///
    /// # Errors
    /// When a step failed. The error repeats each failed step and its reason, so that they appear
    /// at the end of the log.
    pub fn finish(self) -> Result<()> {
        println!("\n== summary");
        for (name, duration, outcome) in &self.results {
            let seconds = duration.as_secs_f64();
            let mark = if outcome.is_ok() { "ok    " } else { "FAILED" };
            println!("{mark}  {seconds:>8.1} s  {name}");
        }

        let failed = self.results.iter().filter_map(|(name, _, outcome)| {
            let error = outcome.as_ref().err()?;
            Some(format!("{name}: {error:#}"))
        });
        let failed = Vec::from_iter(failed);
        if !failed.is_empty() {
            bail!("{}", failed.join("\n"));
        }
        Ok(())
    }
}
