//! Baselines for the launch benchmarks: two minimal implementations, which do only the unavoidable
//! kernel work, and a rival.
//!
//! Each minimal implementation is a single-threaded child process that runs rounds on request, so
//! that the baseline and Mezzo can alternate within one run.
//!
//! - `spawn`: vfork and exec, without isolation.
//! - `container`: a minimal hand-written container.
//! - [`Crun`]: `crun run`, a container runtime written in C.

mod container;
mod crun;
mod spawn;

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};

pub use crun::Crun;

/// The program that the baselines and Mezzo's tasks run.
const PROGRAM: &str = "/usr/bin/true";

/// Timings of one round, in which the baseline launches one program and waits for it to exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Round {
    /// Time until the program was executed.
    pub exec: Duration,
    /// Time until the program had exited and was cleaned up.
    pub lifetime: Duration,
}

/// A child process that runs a baseline: a minimal implementation of a launch.
pub struct BaselineProcess {
    child: Child,
    commands: Option<ChildStdin>,
    replies: BufReader<ChildStdout>,
}

impl BaselineProcess {
    /// Starts the child process that runs the baseline `name`: `spawn` or `container`.
    ///
    /// # Errors
    /// When the process cannot be started.
    pub fn start(name: &str) -> Result<BaselineProcess> {
        let executable =
            std::env::current_exe().context("cannot find the path of this executable")?;
        let mut command = Command::new(executable);
        command.args(["baseline", name]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child =
            command.spawn().with_context(|| format!("cannot start the baseline `{name}`"))?;
        let replies = child.stdout.take().context("the baseline's stdout is not piped")?;
        let commands = child.stdin.take();
        Ok(BaselineProcess { child, commands, replies: BufReader::new(replies) })
    }

    /// Runs the baseline `count` times in sequence, and returns the timings of each round.
    ///
    /// # Errors
    /// A round failed. The child process prints the reason to stderr.
    pub fn rounds(&mut self, count: usize) -> Result<Vec<Round>> {
        let commands = self.commands.as_mut().context("the baseline's stdin is not piped")?;
        writeln!(commands, "{count}").context("cannot write to the baseline")?;
        (0..count).map(|_| self.read_round()).collect()
    }

    fn read_round(&mut self) -> Result<Round> {
        let mut line = String::new();
        self.replies.read_line(&mut line).context("cannot read from the baseline")?;
        let mut numbers = line.split_whitespace().map(str::parse);
        let (Some(Ok(exec)), Some(Ok(lifetime))) = (numbers.next(), numbers.next()) else {
            bail!("the baseline failed with output {line:?}");
        };
        Ok(Round { exec: Duration::from_nanos(exec), lifetime: Duration::from_nanos(lifetime) })
    }
}

impl Drop for BaselineProcess {
    fn drop(&mut self) {
        // Closing stdin makes the child exit.
        self.commands = None;
        let _ = self.child.wait();
    }
}

/// The main loop of the baseline's child process. Each line on stdin gives a number of rounds to
/// run, where a round launches one program. Prints the timings of each round on a line of its own.
///
/// # Errors
/// The name is unknown, or a round fails.
pub fn serve(name: &str) -> Result<()> {
    let round: &mut dyn FnMut() -> Result<Round> = match name {
        "spawn" => &mut spawn::round,
        "container" => {
            let mut container = container::MinimalContainer::new()?;
            return serve_rounds(&mut || container.round());
        }
        _ => bail!("unknown baseline `{name}`"),
    };
    serve_rounds(round)
}

fn serve_rounds(round: &mut dyn FnMut() -> Result<Round>) -> Result<()> {
    let mut output = std::io::stdout().lock();
    for line in std::io::stdin().lock().lines() {
        let count: usize = line.context("cannot read from stdin")?.trim().parse()?;
        for _ in 0..count {
            let Round { exec, lifetime } = round()?;
            writeln!(output, "{} {}", exec.as_nanos(), lifetime.as_nanos())?;
            output.flush()?;
        }
    }
    Ok(())
}
