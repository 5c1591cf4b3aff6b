//! Runs the [`Masters`], each with its own network namespace and disk.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use mezzo_tests_harness::{Disk, Network, Speed, Throttle, binary};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::request::request;

/// Number of masters. They use the first hosts of the network.
pub const MASTERS: usize = 3;
const PORT: u16 = 5050;
/// Disk size in MiB: several times what the log and the registry need in this test.
const DISK_MIB: u64 = 128;
/// Timeout for a request to a master, sent from that master's own host. A master that takes longer
/// counts as busy.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The master processes. On drop, they are killed and their disks removed.
pub struct Masters {
    members: Vec<Member>,
    network: Arc<Network>,
    directory: PathBuf,
}

struct Member {
    process: Option<Child>,
    /// Limits the speed of the master's disk. Drop it before waiting for the process to exit,
    /// because a throttled write can delay the exit.
    throttle: Option<Throttle>,
    disk: Disk,
}

/// The status of a master, according to its metrics.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct MasterStatus {
    pub is_leader: bool,
    pub term: u64,
    /// Number of connected agents.
    pub agents: u64,
}

impl Masters {
    /// Starts all masters, which bootstrap a new cluster.
    pub fn start(network: Arc<Network>, directory: &Path) -> Result<Self> {
        let member = |number: usize| {
            let disk = Disk::mount(&directory.join(format!("master-{number}")), DISK_MIB)?;
            Ok(Member { process: None, throttle: None, disk })
        };
        let members = (0..MASTERS).map(member).collect::<Result<_>>()?;

        let mut masters = Masters { members, network, directory: directory.to_owned() };
        for number in 0..MASTERS {
            masters.respawn(number)?;
        }
        Ok(masters)
    }

    pub fn address(number: usize) -> SocketAddr {
        (Network::address(number), PORT).into()
    }

    /// Returns all addresses in the format of `--master` and `--initial-cluster`.
    pub fn addresses() -> String {
        let addresses = (0..MASTERS).map(|number| Self::address(number).to_string());
        addresses.collect::<Vec<_>>().join(",")
    }

    /// Returns the directory of a master's store.
    pub fn store(&self, number: usize) -> PathBuf {
        self.members[number].disk.path().join("store")
    }

    /// Starts a master without waiting for it.
    pub fn respawn(&mut self, number: usize) -> Result<()> {
        let log = File::options().create(true).append(true).open(self.log_path(number));
        let member = &mut self.members[number];
        let mut command = Command::new(binary("mezzo")?);
        command.args(["master", "--insecure", "--root-submissions"]);
        command.arg("--ip").arg(Network::address(number).to_string());
        command.arg("--port").arg(PORT.to_string());
        command.arg("--initial-cluster").arg(Self::addresses());
        command.arg("--work-dir").arg(member.disk.path());
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log.context("cannot open the log file")?);

        let child = self.network.host(number).run(|| command.spawn());
        member.process = Some(child.context("cannot start a master")?);
        Ok(())
    }

    pub fn signal(&self, number: usize, signal: Signal) -> Result<()> {
        let process = self.members[number].process.as_ref();
        let process = process.with_context(|| format!("master {number} is not running"))?;
        kill(Pid::from_raw(i32::try_from(process.id())?), signal)
            .with_context(|| format!("cannot send {signal} to master {number}"))
    }

    /// Kills a master with SIGKILL.
    pub fn kill(&mut self, number: usize) -> Result<()> {
        self.signal(number, Signal::SIGKILL)?;
        if let Some(mut process) = self.members[number].process.take() {
            process.wait().context("cannot wait for a master")?;
        }
        Ok(())
    }

    /// Throttles a master's disk.
    pub fn slow_down(&mut self, number: usize, speed: Speed) -> Result<()> {
        let member = &mut self.members[number];
        let process = member.process.as_ref().context("the master is not running")?;
        let throttle = Throttle::attach(i32::try_from(process.id())?, &member.disk)?;
        throttle.set(speed)?;
        member.throttle = Some(throttle);
        Ok(())
    }

    pub fn speed_up(&mut self, number: usize) {
        self.members[number].throttle = None;
    }

    pub fn disk(&self, number: usize) -> &Disk {
        &self.members[number].disk
    }

    /// Returns index and exit status of a master that has exited on its own, if any.
    pub fn find_exited(&mut self) -> Result<Option<(usize, ExitStatus)>> {
        for (number, member) in self.members.iter_mut().enumerate() {
            let Some(process) = &mut member.process else { continue };
            if let Some(status) = process.try_wait().context("cannot wait for a master")? {
                return Ok(Some((number, status)));
            }
        }
        Ok(None)
    }

    /// Queries a master's status from its own host, so that partitions do not matter.
    pub fn query_status(&self, number: usize) -> Option<MasterStatus> {
        let address = Self::address(number);
        let get_metrics = || request(address, "/metrics/snapshot", None, REQUEST_TIMEOUT);
        let response = self.network.host(number).run(get_metrics).ok()?;
        let metrics: Value = serde_json::from_str(&response.body).ok()?;
        let metric = |name: &str| metrics.get(name).and_then(Value::as_f64);
        Some(MasterStatus {
            is_leader: metric("master/elected")? == 1.0,
            term: metric("registrar/log/term")? as u64,
            // Default to 0 if the metric is missing. Agents connect only to the leader.
            agents: metric("master/slaves_active").unwrap_or_default() as u64,
        })
    }

    /// Returns the leader, if there is exactly one and all masters respond with the same term.
    pub fn leader(&self) -> Option<(usize, MasterStatus)> {
        let statuses = (0..MASTERS).map(|number| self.query_status(number));
        let statuses = statuses.collect::<Option<Vec<_>>>()?;
        let mut leaders = statuses.iter().enumerate().filter(|(_, status)| status.is_leader);
        let (leader, status) = leaders.next()?;
        let agree =
            leaders.next().is_none() && statuses.iter().all(|other| other.term == status.term);
        agree.then_some((leader, *status))
    }

    /// Returns the terms that each master led, according to its log file.
    pub fn terms(&self) -> Vec<Vec<u64>> {
        let terms = |number| {
            let log = std::fs::read_to_string(self.log_path(number)).unwrap_or_default();
            let leader_lines = log.lines().filter(|line| line.contains("leading and serving"));
            let term = |line: &str| {
                let (_, rest) = line.split_once("term=")?;
                rest.split(' ').next()?.parse().ok()
            };
            leader_lines.filter_map(term).collect()
        };
        (0..MASTERS).map(terms).collect()
    }

    /// Returns the last lines of each master's log.
    pub fn logs(&self) -> String {
        let mut text = String::new();
        for number in 0..MASTERS {
            let log = std::fs::read_to_string(self.log_path(number)).unwrap_or_default();
            let lines = Vec::from_iter(log.lines());
            for line in &lines[lines.len().saturating_sub(30)..] {
                text.push_str(&format!("\n  master {number}: {line}"));
            }
        }
        text
    }

    pub fn log_path(&self, number: usize) -> PathBuf {
        self.directory.join(format!("master-{number}.log"))
    }
}

impl Drop for Masters {
    fn drop(&mut self) {
        for member in &mut self.members {
            member.throttle = None;
            if let Some(mut process) = member.process.take() {
                // Ignore errors, because the master may have exited already.
                let _ = process.kill();
                let _ = process.wait();
            }
        }
    }
}
