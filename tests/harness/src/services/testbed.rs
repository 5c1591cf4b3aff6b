//! The commands and faults that every cluster for stateful services offers: [`ServiceTestbed`].

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::processes::{environment_variable, parent};
use crate::{Wait, output, scaled_timeout};

/// Plans take seconds or minutes, and their servers need the processors.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// A cluster with a service scheduler. A `node` is an element of the `nodes` in a service's
/// [`status`](Self::status).
pub trait ServiceTestbed {
    /// Runs `action` in the network namespace of the clients, which does not resolve the names of
    /// nodes.
    fn as_client<T: Send>(&self, action: impl FnOnce() -> T + Send) -> T;

    /// Returns a temporary directory that clients and tasks without an image can read.
    fn directory(&self) -> &Path;

    /// Runs `mezzo` with the words of `line`, as the owner of the services.
    fn try_mezzo(&self, line: &str) -> Result<Output>;

    /// Like [`mezzo`](Self::mezzo), with the right to manage agents.
    fn mezzo_as_operator(&self, line: &str) -> Result<String>;

    /// Kills the scheduler with SIGKILL, and waits for its successor.
    fn crash_scheduler(&mut self) -> Result<()>;

    /// Cuts a node's agent off from all other hosts, or connects it again.
    fn isolate(&self, node: &Value, is_isolated: bool) -> Result<()>;

    /// Destroys a node's agent with its tasks and its disk, and marks the agent as gone.
    fn destroy_agent(&mut self, node: &Value) -> Result<()>;

    /// Returns the ends of the logs of daemons and tasks, for the report of a failure.
    fn logs(&self) -> String;

    /// Like [`try_mezzo`](Self::try_mezzo), for a command that must succeed. Returns its stdout.
    fn mezzo(&self, line: &str) -> Result<String> {
        let output = self.try_mezzo(line)?;
        ensure!(
            output.status.success(),
            "mezzo {line}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Returns the status of a service, as the API reports it.
    fn status(&self, name: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.mezzo(&format!("service status {name} --output json"))?)?)
    }

    /// Returns `{"endpoints": {NAME: VALUE}, "files": {NAME: TEXT}}`, with passwords.
    fn endpoints(&self, name: &str) -> Result<Value> {
        Ok(serde_json::from_str(
            &self.mezzo(&format!("service endpoints {name} --secrets --output json"))?,
        )?)
    }

    /// Returns the value of one endpoint of a service.
    fn endpoint(&self, name: &str, endpoint: &str) -> Result<String> {
        let all = self.endpoints(name)?;
        let value = all["endpoints"][endpoint].as_str();
        Ok(value.with_context(|| format!("{name} has no endpoint {endpoint}"))?.to_owned())
    }

    /// Waits up to ten minutes for a status that satisfies `condition`. Fails at once if a plan
    /// fails.
    fn wait_for(&self, name: &str, condition: impl Fn(&Value) -> bool) -> Result<Value> {
        let start = Instant::now();
        let mut reported = Value::Null;
        let wait = Wait { timeout: scaled_timeout(600), pause_max: PAUSE_MAX };
        let outcome = wait.until(&format!("the expected state of {name}"), || {
            let status = match self.status(name) {
                Ok(status) if !condition(&status) => status,
                outcome => return Ok(outcome),
            };

            if status["reasons"] != reported {
                reported = status["reasons"].clone();
                eprintln!("{name} after {} s: {reported}", start.elapsed().as_secs());
            }
            let mut plans = status["plans"].as_array().into_iter().flatten();
            if status["state"] == "failed" || plans.any(|plan| plan["state"] == "failed") {
                return Ok(Err(anyhow!("{name} has failed: {status}")));
            }
            bail!("the status is {status}")
        });
        outcome.and_then(|outcome| outcome).map_err(|error| anyhow!("{error:#}\n{}", self.logs()))
    }

    /// Waits until all plans have ended, and all nodes are ready or stopped on purpose.
    fn wait_until_ready(&self, name: &str) -> Result<Value> {
        self.wait_for(name, |status| status["state"] == "ready")
    }

    /// Returns the processes of a node.
    fn processes(&self, node: &Value) -> Result<Vec<Pid>> {
        let id = node["id"].as_str().context("the node has no volume")?;
        let entries = fs::read_dir("/proc")?.flatten();
        let all: Vec<i32> =
            entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        let has_id = |pid: &i32| environment_variable(*pid, "NODE_ID").as_deref() == Some(id);
        let marked = BTreeSet::from_iter(all.iter().copied().filter(has_id));

        // PostgreSQL overwrites its environment with its title, so ancestors count too.
        let belongs = |pid: &i32| {
            let mut lineage = std::iter::successors(Some(*pid), |pid| parent(*pid));
            lineage.any(|pid| marked.contains(&pid))
        };
        Ok(all.into_iter().filter(belongs).map(Pid::from_raw).collect())
    }

    /// Sends a signal to all processes of a node.
    fn signal(&self, node: &Value, signal: Signal) -> Result<()> {
        let pids = self.processes(node)?;
        ensure!(
            pids.into_iter().filter(|pid| kill(*pid, signal).is_ok()).count() > 0,
            "{node} has no process"
        );
        Ok(())
    }
}

/// Returns the ends of the most recently written logs below the `directories`.
pub(super) fn recent_logs<'a>(directories: impl Iterator<Item = &'a Path>) -> String {
    let script = "find \"$@\" -name volumes -prune -o -type f -size +0 \\( -name 'std???' -o -name '[a-z]*.log' \\) \
                  -printf '%T@ %p\\n' | sort -n | tail -n 12 | cut -d' ' -f2- | xargs -rd'\\n' tail -n 15 | cut -c-300";
    output(Command::new("sh").args(["-c", script, "sh"]).args(directories))
        .map(|output| String::from_utf8_lossy(&output.stdout).into_owned())
        .unwrap_or_default()
}
