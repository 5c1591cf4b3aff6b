//! Runs the log's baselines in `baseline.c`, which append to one local file or to three replicas
//! over loopback.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};

const SOURCE: &str = include_str!("baseline.c");

/// The running `baseline.c` program, which is compiled when the benchmark starts.
pub struct BaselineLog {
    child: Child,
    commands: Option<ChildStdin>,
    replies: BufReader<ChildStdout>,
}

impl BaselineLog {
    /// Compiles and starts the baseline program `baseline.c`. It writes records of `bytes` bytes to
    /// files in `dir`.
    ///
    /// # Errors
    /// There is no C compiler, or the program does not start.
    pub fn start(dir: &Path, bytes: usize) -> Result<BaselineLog> {
        let source = dir.join("baseline.c");
        let program = dir.join("baseline");
        std::fs::write(&source, SOURCE).context("cannot write the baseline's source")?;
        let compiled = Command::new("cc").arg("-O2").arg("-o").args([&program, &source]).status();
        if !compiled.context("cannot start the C compiler")?.success() {
            bail!("the baseline cannot be compiled");
        }

        let mut command = Command::new(&program);
        command.arg(dir).arg(bytes.to_string()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().context("cannot start the baseline")?;
        let replies = child.stdout.take().context("the baseline's stdout is not piped")?;
        let commands = child.stdin.take();
        Ok(BaselineLog { child, commands, replies: BufReader::new(replies) })
    }

    /// Appends `count` records to one file, and syncs after each record.
    ///
    /// # Errors
    /// The baseline program failed. It prints the reason to stderr.
    pub fn append_single(&mut self, count: usize) -> Result<Vec<Duration>> {
        self.run_command("raw", count)
    }

    /// Like [`BaselineLog::append_single`], but replicates to three files and waits for two of
    /// them.
    ///
    /// # Errors
    /// See [`BaselineLog::append_single`].
    pub fn append_replicated(&mut self, count: usize) -> Result<Vec<Duration>> {
        self.run_command("group", count)
    }

    fn run_command(&mut self, kind: &str, count: usize) -> Result<Vec<Duration>> {
        let commands = self.commands.as_mut().context("the baseline's stdin is not piped")?;
        writeln!(commands, "{kind} {count}")
            .context("cannot send input to the baseline program")?;
        let mut line = String::new();
        let mut read_latency = || {
            line.clear();
            self.replies.read_line(&mut line).context("cannot read from the baseline")?;
            let latency_ns = line.trim().parse().context("the baseline failed")?;
            Ok(Duration::from_nanos(latency_ns))
        };
        (0..count).map(|_| read_latency()).collect()
    }
}

impl Drop for BaselineLog {
    fn drop(&mut self) {
        // Closing stdin makes the baseline program exit. The replicas that it started exit when
        // their connections to it close.
        self.commands = None;
        let _ = self.child.wait();
    }
}
