//! Progress for logs. Without a terminal, nextest prints either nothing or a line for each test.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::cargo;

/// Minimum time between two lines for passed tests.
const INTERVAL: Duration = Duration::from_secs(10);

/// Runs nextest and prints its output, with only a sample of the passed tests. Each of these lines
/// has the number of finished tests.
///
/// # Errors
/// When nextest cannot be started or does not succeed.
pub fn run(mut nextest: Command) -> Result<()> {
    nextest.args(["--status-level=pass", "--show-progress=counter", "--color=never"]);
    let command_line = cargo::format_command(&nextest);
    println!("$ {command_line}");
    let mut child = nextest.stderr(Stdio::piped()).spawn().context("cannot start nextest")?;
    let output = child.stderr.take().context("nextest has no stderr")?;

    let mut sampler = Sampler::default();
    // The output of a failed test need not be UTF-8.
    for line in BufReader::new(output).split(b'\n') {
        let line = line.context("cannot read the output of nextest")?;
        let line = String::from_utf8_lossy(&line);
        if sampler.shows(&line, Instant::now()) {
            eprintln!("{line}");
        }
    }

    let status = child.wait().context("cannot wait for nextest")?;
    ensure!(status.success(), "nextest ended with {status}");
    Ok(())
}

#[derive(Default)]
struct Sampler {
    last_pass: Option<Instant>,
}

impl Sampler {
    fn shows(&mut self, line: &str, now: Instant) -> bool {
        if !line.trim_start().starts_with("PASS [") {
            return true;
        }

        let is_due = self.last_pass.is_none_or(|last| now - last >= INTERVAL);
        if is_due {
            self.last_pass = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_all_failures_and_one_pass_per_interval() {
        let pass = "        PASS [   0.012s] (  1/200) mezzo-types ids::parses";
        let start = Instant::now();
        let mut sampler = Sampler::default();

        assert!(sampler.shows(pass, start));
        assert!(!sampler.shows(pass, start + INTERVAL / 2));
        assert!(sampler.shows(&pass.replace("PASS", "FAIL"), start + INTERVAL / 2));
        assert!(sampler.shows(pass, start + INTERVAL));
    }
}
