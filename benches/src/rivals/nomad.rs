//! Nomad: a server and a client in one process, in development mode.

mod with_docker;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::http_get;
use serde_json::{Value, json};
use tempfile::TempDir;

pub use self::with_docker::NomadWithDocker;
use super::client::Endpoint;
use super::daemon::Daemon;
use super::system::{SHELL, System, TASK_MEMORY_MIB};

/// Describes how Nomad is configured. The text appears in the note of each benchmark result.
pub const SETUP: &str = "Nomad 1.11 without isolation (raw_exec), with its state in memory";

const ADDRESS: &str = "127.0.0.1:4646";

pub struct Nomad {
    daemon: Daemon,
    jobs: usize,
    collects_logs: bool,
}

impl Nomad {
    /// Starts the Nomad that is installed in `prefix`, and waits until its node is ready.
    pub fn start(prefix: &Path) -> Result<Nomad> {
        let daemon = start_agent(prefix, Daemon::directory()?, &["-dev"])?;
        daemon.until_ready(|| {
            // Pass `stale`, which lets Nomad answer without a leader. Otherwise Nomad would delay
            // the response until it has elected a leader.
            let nodes = http_get(ADDRESS, "/v1/nodes?stale")?;
            ensure!(nodes.contains(r#""Status":"ready""#), "no node is ready: {nodes}");
            Ok(())
        })?;
        Ok(Nomad { daemon, jobs: 0, collects_logs: true })
    }

    /// Turns off the process that collects the output of each submitted task.
    pub fn without_logs(self) -> Nomad {
        Nomad { collects_logs: false, ..self }
    }

    /// Creates or updates a service job, and waits until its deployment has succeeded. Versions
    /// count from 0.
    pub fn deploy_service(&self, script: &str, count: usize, version: usize) -> Result<()> {
        let mut job = job(0, script, count);
        job["Type"] = json!("service");
        let group = &mut job["TaskGroups"][0];
        group["RestartPolicy"] = json!({"Attempts": 100, "Delay": 0, "Mode": "fail"});
        // Times are in nanoseconds. `Stagger` must not be zero.
        group["Update"] = json!({"MaxParallel": 1, "HealthCheck": "task_states", "MinHealthyTime": 0, "Stagger": 1});

        Endpoint::new(ADDRESS, "/v1/jobs").post(&json!({"Job": job}))?;
        self.daemon.until_ready(|| {
            // Ask rarely, so that the requests do not slow Nomad down.
            std::thread::sleep(Duration::from_millis(250));
            let deployment = http_get(ADDRESS, "/v1/job/job-0/deployment")?;
            let is_current = deployment.contains(&format!(r#""JobVersion":{version},"#));
            ensure!(
                is_current && deployment.contains(r#""Status":"successful""#),
                "unfinished: {deployment}"
            );
            Ok(())
        })
    }
}

impl System for Nomad {
    fn submit(&mut self, script: &str, count: usize) -> Result<()> {
        self.jobs += 1;
        let mut job = job(self.jobs, script, count);
        job["TaskGroups"][0]["Tasks"][0]["LogConfig"]["Disabled"] = json!(!self.collects_logs);
        Endpoint::new(ADDRESS, "/v1/jobs").post(&json!({"Job": job}))
    }

    fn logs(&self) -> String {
        self.daemon.logs()
    }
}

/// Starts `nomad agent` of the installation in `prefix`, with the settings of `agent.hcl`.
pub fn start_agent(prefix: &Path, directory: TempDir, flags: &[&str]) -> Result<Daemon> {
    let config = directory.path().join("agent.hcl");
    std::fs::write(&config, include_str!("nomad/agent.hcl")).context("cannot write agent.hcl")?;
    // Run Nomad as an ordinary user in a user namespace. As root, Nomad requires cgroups, and would
    // use the same cgroup names as any other Nomad on the machine.
    let mut command = Command::new("unshare");
    command.args(["--map-user=65534", "--map-group=65534"]).arg(prefix.join("bin/nomad"));
    command.args(["agent", "-config"]).arg(config).args(flags);
    Daemon::start(&command, directory)
}

/// Returns a batch job. Retries are disabled, because a task that ran twice would count twice.
fn job(number: usize, script: &str, count: usize) -> Value {
    json!({
        "ID": format!("job-{number}"),
        "Type": "batch",
        "TaskGroups": [{
            "Name": "bench",
            "Count": count,
            "RestartPolicy": {"Attempts": 0, "Mode": "fail"},
            "ReschedulePolicy": {"Attempts": 0, "Unlimited": false},
            "EphemeralDisk": {"SizeMB": 10},
            "Tasks": [{
                "Name": "bench",
                "Driver": "raw_exec",
                "Config": {"command": SHELL, "args": ["-c", script]},
                "Resources": {"CPU": 100, "MemoryMB": TASK_MEMORY_MIB},
                "LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1},
            }],
        }],
    })
}
