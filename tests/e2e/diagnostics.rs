//! `mezzo status`, `mezzo doctor`, and the checks of daemons at their start. Each test causes a
//! real fault.

mod connections;
mod host;
mod silence;
mod startup;
mod status;

use std::process::{Command, Output};

use anyhow::{Context, Result};
use mezzo_tests_harness::{Cluster, binary, output};
use serde_json::Value;

/// The JSON output of `mezzo status` or `mezzo doctor`.
#[derive(Debug)]
pub(crate) struct Report(Vec<Value>);

impl Report {
    /// Parses the output, and checks the exit code.
    fn parse(output: &Output) -> Result<Report> {
        let findings = serde_json::from_slice(&output.stdout);
        let report = Report(findings.with_context(|| format!("{output:?}"))?);
        assert_eq!(output.status.code(), Some(report.has_errors().into()), "{report:#?}");
        Ok(report)
    }

    fn has_errors(&self) -> bool {
        self.0.iter().any(|finding| finding["level"] == "error")
    }

    fn find(&self, check: &str, level: &str, message: &str) -> Option<&Value> {
        let mut findings =
            self.0.iter().filter(|finding| finding["check"] == check && finding["level"] == level);
        findings.find(|finding| finding["message"].to_string().contains(message))
    }

    /// Requires a finding whose message and remedy contain these texts.
    #[track_caller]
    pub(crate) fn assert(&self, check: &str, level: &str, message: &str, remedy: &str) {
        let finding = self.find(check, level, message);
        assert!(
            finding.is_some_and(|finding| finding["remedy"].to_string().contains(remedy)),
            "{self:#?}"
        );
    }
}

/// Runs `env WRAPPER… mezzo doctor -- DAEMON…`.
fn doctor(wrapper: &[&str], daemon: &[&str]) -> Result<Report> {
    let mut command = Command::new("env");
    command.args(wrapper).arg(binary("mezzo")?).args(["doctor", "--output=json", "--"]);
    Report::parse(&output(command.args(daemon))?)
}

/// Checks the cluster's agent, which has these additional `flags`.
pub(crate) fn check_agent(cluster: &Cluster, flags: &[&str]) -> Result<Report> {
    let (_, port) = cluster.agent_address().rsplit_once(':').context("the address has no port")?;
    let work_dir = format!("--work-dir={}", cluster.agent_work_dir().display());
    let agent = [
        "agent",
        "--master",
        cluster.address(),
        "--port",
        port,
        "--cgroups-root",
        cluster.cgroup(),
        &work_dir,
    ];
    doctor(&[], &[&agent, flags].concat())
}
