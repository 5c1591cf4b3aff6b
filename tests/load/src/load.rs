//! Controls the framework process and checks the updates that it received: [`Load`].

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::journal::Reader;
use crate::task;
use crate::verdict::{Evidence, Tally, Verdict};

/// Maximum number of unfinished tasks and violations to show in an error message.
const MAX_SHOWN: usize = 20;

/// A task workload on a cluster. Dropping it kills the framework process.
pub struct Load {
    /// Directory for the framework's log and journal, and for the file in which tasks record their
    /// start.
    directory: PathBuf,
    masters: String,
    seed: u64,
    process: Option<Child>,
    reader: Reader,
    verdict: Verdict,
    evidence: Evidence,
}

impl Load {
    /// Creates `directory` without starting the framework.
    pub fn prepare(directory: PathBuf, masters: &str, seed: u64) -> Result<Self> {
        std::fs::create_dir(&directory).context("cannot create the load's directory")?;
        Ok(Load {
            reader: Reader::new(&directory.join("journal")),
            directory,
            masters: masters.to_owned(),
            seed,
            process: None,
            verdict: Verdict::new(seed),
            evidence: Evidence::default(),
        })
    }

    /// Returns the path of `name` in the framework's directory. Callers may store their own files
    /// there.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Returns the path and the file name of three files: the framework's log, the framework's
    /// journal of launches and status updates, and the witness file, in which each task records its
    /// start.
    pub fn files(&self) -> [(PathBuf, String); 3] {
        ["framework.log", "journal", "witness"].map(|name| (self.path(name), name.to_owned()))
    }

    /// Starts or restarts the framework. This runs the current executable with a subcommand that
    /// [`Harness`](crate::Harness) handles.
    pub fn start(&mut self) -> Result<()> {
        let log = File::options().create(true).append(true).open(self.path("framework.log"));
        let log = log.context("cannot open the log file")?;
        let executable =
            std::env::current_exe().context("cannot find the path of this executable")?;
        let mut command = Command::new(executable);
        command.arg("framework").args(["--master", &self.masters]);
        command.arg("--directory").arg(&self.directory).args(["--seed", &self.seed.to_string()]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.process = Some(command.spawn().context("cannot start the framework")?);
        Ok(())
    }

    /// Returns true if the framework was started and has not been killed since.
    pub fn is_started(&self) -> bool {
        self.process.is_some()
    }

    /// Kills the framework with SIGKILL. Returns false if it was not started.
    pub fn kill(&mut self) -> Result<bool> {
        let Some(mut process) = self.process.take() else { return Ok(false) };
        process.kill().context("cannot kill the framework")?;
        process.wait().context("cannot wait for the framework")?;
        Ok(true)
    }

    /// Records that the test will kill the init of this task's container. Call this before the
    /// kill, or the task's failure may count as a violation.
    pub fn expect_init_kill(&mut self, task: &str) {
        self.evidence.init_killed.insert(task.to_owned());
    }

    /// Reads new journal entries.
    ///
    /// # Errors
    /// Fails if the framework has exited with an error.
    pub fn read_journal(&mut self) -> Result<()> {
        for entry in self.reader.read()? {
            self.verdict.apply(entry);
        }
        if let Some(process) = &mut self.process
            && let Some(status) = process.try_wait().context("cannot wait for the framework")?
        {
            ensure!(status.success(), "the framework exited unexpectedly with {status}");
        }
        Ok(())
    }

    /// Returns the id of a task that runs until the load stops, unless the test kills its init.
    pub fn long_running_task() -> String {
        // The other long-running tasks share a pod, and end together.
        task::id(0)
    }

    /// Returns the number of tasks that have ended.
    pub fn ended(&self) -> usize {
        self.verdict.ended()
    }

    /// Returns the number of tasks that finished successfully.
    pub fn finished(&self) -> usize {
        self.verdict.finished()
    }

    /// Tells the framework to stop launching tasks and to kill the long-running tasks. Does not
    /// wait: [`is_settled`](Self::is_settled) returns true once all tasks have ended.
    pub fn stop(&self) -> Result<()> {
        File::create(self.path("stop")).context("cannot stop the load").map(drop)
    }

    pub fn is_settled(&self) -> bool {
        self.verdict.settled()
    }

    /// Checks the updates that the framework received against the witness file, in which each task
    /// records its start.
    ///
    /// # Errors
    /// Fails if a guarantee was violated. If `is_final` is set, also fails if a task has not ended.
    pub fn check_guarantees(&mut self, is_final: bool) -> Result<()> {
        let before = self.witness();
        self.read_journal()?;
        let after = self.witness();
        self.evidence.read_witness(&before, &after);
        let violations = self.verdict.violations(&self.evidence, is_final);
        ensure!(violations.is_empty(), "guarantees were violated:\n  {}", violations.join("\n  "));
        Ok(())
    }

    /// Returns the content of the witness file, to which each task appends its id when it starts.
    fn witness(&self) -> String {
        std::fs::read_to_string(self.path("witness")).unwrap_or_default()
    }

    /// Lists unfinished tasks and violations, for a timeout message.
    pub fn describe_unfinished(&self) -> String {
        let mut violations = self.verdict.violations(&self.evidence, true);
        violations.truncate(MAX_SHOWN);
        violations.join("\n  ")
    }

    pub fn tally(&self) -> Tally {
        self.verdict.tally(&self.evidence)
    }

    /// Returns the last lines of the framework's log.
    pub fn logs(&self) -> String {
        let text = std::fs::read_to_string(self.path("framework.log")).unwrap_or_default();
        let lines = Vec::from_iter(text.lines());
        let tail = &lines[lines.len().saturating_sub(30)..];
        tail.iter().map(|line| format!("\n  framework: {line}")).collect()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        // Ignore the error, because the framework may have exited already.
        let _ = self.kill();
    }
}
