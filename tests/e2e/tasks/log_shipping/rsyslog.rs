//! An rsyslog that accepts mutual TLS, TCP and a Unix socket. It discards the output of tasks named
//! `flood`.

use std::collections::BTreeMap;
use std::fs;
use std::process::{Child, Command};

use anyhow::{Context, Result};
use mezzo_tests_harness::HttpsSite;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;

pub struct Rsyslog {
    directory: TempDir,
    process: Option<Child>,
}

impl Rsyslog {
    /// Writes the configuration, and a self-signed certificate for both sides.
    pub fn prepare() -> Result<Rsyslog> {
        let rsyslog = Rsyslog { directory: tempfile::tempdir()?, process: None };
        let config = include_str!("rsyslog.conf").replace("DIRECTORY/", &rsyslog.path(""));
        fs::write(rsyslog.path("rsyslog.conf"), config)?;
        fs::write(rsyslog.path("identity.pem"), HttpsSite::generate("127.0.0.1")?.pem())?;
        Ok(rsyslog)
    }

    pub fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.directory.path().display())
    }

    pub fn start(&mut self) -> Result<()> {
        let arguments = ["-n", "-iNONE", "-f", &self.path("rsyslog.conf")];
        self.process = Some(Command::new("rsyslogd").args(arguments).spawn()?);
        Ok(())
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        let process = self.process.as_ref().context("rsyslog does not run")?;
        Ok(kill(Pid::from_raw(process.id().try_into()?), signal)?)
    }

    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Returns the position and the text of each message of a task's stream, including duplicates.
    fn messages(&self, task: &str, stream: &str) -> Vec<(u64, String)> {
        let parse = |line: &str| {
            let message: Value = serde_json::from_str(line).ok()?;
            let labels = &message["labels"]["mezzo@32473"];
            let position = labels["position"].as_str()?.parse().ok()?;
            let text = message["text"].as_str()?.to_owned();
            (labels["task_name"] == task && labels["stream"] == stream).then_some((position, text))
        };
        fs::read_to_string(self.path("tasks.json"))
            .unwrap_or_default()
            .lines()
            .filter_map(parse)
            .collect()
    }

    /// Returns the lines of a task's stream in their order, without duplicates.
    pub fn lines(&self, task: &str, stream: &str) -> Vec<String> {
        BTreeMap::from_iter(self.messages(task, stream)).into_values().collect()
    }
}

impl Drop for Rsyslog {
    fn drop(&mut self) {
        self.kill();
    }
}
