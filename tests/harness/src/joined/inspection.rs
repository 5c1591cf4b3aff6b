//! Questions that a machine's command line answers about the cluster.

use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;
use std::process::Output;

use anyhow::{Context, Result, ensure};

use super::Machine;
use crate::wait::retry;
use crate::wire::Host;

/// Number of lines of each machine's log in the report of a failure.
const LOG_LINES: usize = 30;

impl Machine {
    /// Waits for a leading master, and returns the address of its machine.
    pub fn leading_master(&self) -> Result<Ipv4Addr> {
        let address = self.wait_for_cell("masters", ("state", "leading"), "address")?;
        Ok(*address.parse::<SocketAddrV4>()?.ip())
    }

    /// Waits for a leading app scheduler, and returns the address of its machine.
    pub fn leading_scheduler(&self) -> Result<Ipv4Addr> {
        let url = self.wait_for_cell("frameworks", ("name", "marathon"), "webui_url")?;
        let ip = url.split(['/', ':']).find_map(|part| part.parse().ok());
        ip.with_context(|| format!("found no IP address in {url}"))
    }

    /// Waits until this machine's agent and schedulers know a new user. The leading master tells
    /// them only after it has answered.
    pub fn wait_for_user(&self, name: &str) -> Result<()> {
        for (daemon, directory) in
            [("agent", "agent"), ("app-scheduler", "marathon"), ("service-scheduler", "services")]
        {
            if self.pid(daemon).is_none() {
                continue;
            }

            let path = self.config_dir().join(directory).join("roster.json");
            retry(&format!("the user {name} in {}", path.display()), || {
                let roster = fs::read_to_string(&path)?;
                ensure!(roster.contains(&format!("{name:?}")), "the roster is {roster}");
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Returns the network namespace of a task on this machine whose id begins with `prefix`.
    pub fn network_of_task(&self, prefix: &str) -> Result<Host> {
        let inits = self.inits();
        let init = inits.iter().find(|init| init.task.starts_with(prefix));
        Host::of_process(init.with_context(|| format!("found no task {prefix} in {inits:?}"))?.pid)
    }

    /// Returns the latest sandbox of a task on this machine, without asking a daemon.
    pub fn sandbox_of(&self, task: &str) -> Result<PathBuf> {
        let entries = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten();
        entries(self.agent_work_dir().join("slaves"))
            .flat_map(|agent| entries(agent.path().join("frameworks")))
            .map(|framework| framework.path().join("executors").join(task).join("runs/latest"))
            .find(|sandbox| sandbox.exists())
            .with_context(|| format!("found no sandbox of {task} on {}", self.ip()))
    }

    /// Describes the state of the cluster and the logs of its `machines`, for the report of a
    /// failure.
    pub fn diagnosis<'a>(&self, machines: impl IntoIterator<Item = &'a Machine>) -> String {
        let mut text = String::new();
        for machine in machines {
            let log = machine.log();
            let lines = Vec::from_iter(log.lines());
            let tail = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            text += &format!("log of {}:\n{tail}\n\n", machine.ip());
        }

        for command in [&["status"][..], &["ps", "--all"], &["app", "ls"]] {
            // `mezzo status` prints its report also when it fails.
            let Ok(Output { stdout, stderr, .. }) = self.mezzo(command) else {
                continue;
            };
            let output = String::from_utf8_lossy(&stdout) + String::from_utf8_lossy(&stderr);
            text += &format!("mezzo {}:\n{output}\n", command.join(" "));
        }
        text
    }

    /// Waits for the row of `mezzo LIST` whose `key` has this `value`, and returns its `column`.
    fn wait_for_cell(
        &self,
        list: &str,
        (key, value): (&str, &str),
        column: &str,
    ) -> Result<String> {
        retry(&format!("a row of `mezzo {list}` with the {key} {value}"), || {
            let rows = self.rows(&[list])?;
            let row = rows.iter().find(|row| row[key] == value);
            let cell = row.and_then(|row| row[column].as_str());
            cell.map(str::to_owned).with_context(|| format!("{rows:#?}"))
        })
    }
}
