//! Kills and restarts the processes of a cluster. A restart does not wait for the daemon to be
//! ready, because the test may have configured the daemon to crash during startup.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use anyhow::{Context, Result};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::cluster::Cluster;
use crate::leftovers::Leftovers;

/// One of the two daemons that an operator starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Daemon {
    Master,
    Agent,
}

/// The init process of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Init {
    pub pid: i32,
    pub task: String,
}

/// The executable of each running daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Programs {
    pub master: Option<PathBuf>,
    pub agent: Option<PathBuf>,
}

impl Cluster {
    /// Restarts a daemon on its previous port without waiting for it.
    pub fn respawn(&mut self, daemon: Daemon, environment: &[(&str, &str)]) -> Result<()> {
        let (mut command, log) = match daemon {
            Daemon::Master => self.master_command()?,
            Daemon::Agent => self.agent_command()?,
        };
        command.envs(environment.iter().copied()).stderr(log);
        let child = command.spawn().with_context(|| format!("cannot start the {daemon:?}"))?;
        match daemon {
            Daemon::Master => self.master = Some(child),
            Daemon::Agent => self.agent = Some(child),
        }
        Ok(())
    }

    /// Returns the daemon's exit status, or `None` if it is still running. Returns a successful
    /// status if the daemon was never started or its exit has already been collected.
    pub fn try_wait(&mut self, daemon: Daemon) -> Result<Option<ExitStatus>> {
        let child = match daemon {
            Daemon::Master => &mut self.master,
            Daemon::Agent => &mut self.agent,
        };
        let Some(running) = child else { return Ok(Some(ExitStatus::default())) };
        let exit_status = running.try_wait().context("cannot wait for a daemon")?;
        if exit_status.is_some() {
            *child = None;
        }
        Ok(exit_status)
    }

    /// Returns the executable of each running daemon.
    pub fn programs(&self) -> Programs {
        let program = |child: &Option<std::process::Child>| {
            std::fs::read_link(format!("/proc/{}/exe", child.as_ref()?.id())).ok()
        };
        Programs { master: program(&self.master), agent: program(&self.agent) }
    }

    /// Returns the launcher's PID, if it is running.
    pub fn launcher(&self) -> Option<i32> {
        self.launcher_processes("mezzo-launcher").next()
    }

    /// Returns the PIDs of the processes named `process_name` in the launcher's cgroup, oldest
    /// first. The name is `mezzo-launcher`, or `mezzo-zygote` for the launcher's helper process
    /// that forks containers.
    fn launcher_processes(&self, process_name: &str) -> impl Iterator<Item = i32> {
        let groups = self.leftovers.roots().into_iter().map(|root| root.join("launcher"));
        // A newly forked container briefly has the same process name as its parent. To exclude it,
        // skip processes in a nested PID namespace and sort by age.
        let matching = groups.flat_map(|group| processes(&group)).filter(|pid| {
            name(*pid).as_deref() == Some(process_name) && !is_in_nested_pid_namespace(*pid)
        });
        let by_age: BTreeSet<_> = matching.map(|pid| (start_time(pid), pid)).collect();
        by_age.into_iter().map(|(_, pid)| pid)
    }

    /// Kills the launcher with SIGKILL. Returns false if it was not running.
    pub fn kill_launcher(&self) -> Result<bool> {
        let Some(pid) = self.launcher() else { return Ok(false) };
        kill_process(pid)
    }

    /// Kills the zygote, which forks the containers, with SIGKILL. Returns false if it was not
    /// running.
    pub fn kill_zygote(&self) -> Result<bool> {
        let Some(pid) = self.launcher_processes("mezzo-zygote").next() else { return Ok(false) };
        kill_process(pid)
    }

    /// Returns the init processes of all containers.
    pub fn inits(&self) -> Vec<Init> {
        inits(&self.leftovers)
    }

    /// Kills a container's init with SIGKILL. Returns false if it had already exited.
    pub fn kill_init(&self, init: &Init) -> Result<bool> {
        kill_process(init.pid)
    }

    /// Lists what ended tasks have leaked: processes, cgroups, mounts below the cluster's
    /// directory, files with a container's exit status, and eBPF map entries. Call this after all
    /// tasks have ended and been cleaned up. The daemons, the launcher and its four zygotes do not
    /// count as leaks.
    pub fn leaks(&self) -> Vec<String> {
        let daemons = [&self.master, &self.agent].into_iter().flatten();
        let mut expected_pids: Vec<i32> =
            daemons.filter_map(|child| i32::try_from(child.id()).ok()).collect();
        expected_pids.extend(self.launcher());
        expected_pids.extend(self.launcher_processes("mezzo-zygote").take(4));
        let processes = self.leftovers.processes().into_iter().filter(|pid| {
            // Ignore zombies: reaping them is up to the machine's PID 1.
            !expected_pids.contains(pid) && state(*pid).is_some_and(|state| state != 'Z')
        });
        let mut leaks: Vec<String> = processes
            .map(|pid| format!("process {pid}: {}", name(pid).unwrap_or_default()))
            .collect();

        let groups = self.leftovers.containers();
        leaks.extend(groups.iter().map(|group| format!("control group {}", group.display())));

        let mut mounts = self.directory.mounts();
        mounts.retain(|point| *point != self.directory.masters_disk());
        leaks.extend(mounts.iter().map(|point| format!("mount {}", point.display())));

        let exits = std::fs::read_dir(self.directory().join("run").join("exits"));
        let exits = exits.into_iter().flatten().flatten();
        leaks.extend(exits.map(|entry| format!("exit file {}", entry.path().display())));

        let ebpf_entries = self.leftovers.ebpf_container_count();
        if ebpf_entries > 0 {
            leaks.push(format!("{ebpf_entries} entries in the eBPF counter map"));
        }
        leaks
    }

    /// Returns the directories of all sandboxes that the agent has not yet removed.
    pub fn sandboxes(&self) -> Vec<PathBuf> {
        let mut found = Vec::new();
        collect_sandboxes(&self.agent_work_dir(), &mut found);
        found
    }
}

/// Returns the init processes of an agent's containers.
pub(crate) fn inits(leftovers: &Leftovers) -> Vec<Init> {
    let mut inits = Vec::new();
    for pid in leftovers.containers().iter().flat_map(|group| processes(group)) {
        let is_listed = inits.iter().any(|init: &Init| init.pid == pid);
        if is_listed || name(pid).as_deref() != Some("mezzo-init") {
            continue;
        }
        if let Some(task) = environment_variable(pid, "MESOS_TASK_ID") {
            inits.push(Init { pid, task });
        }
    }

    inits.sort_unstable_by_key(|init| init.pid);
    inits
}

fn collect_sandboxes(directory: &Path, found: &mut Vec<PathBuf>) {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        if directory.ends_with("runs") {
            found.push(entry.path());
        } else {
            collect_sandboxes(&entry.path(), found);
        }
    }
}

/// Sends SIGKILL. Returns false if the process had already exited.
fn kill_process(pid: i32) -> Result<bool> {
    match kill(Pid::from_raw(pid), Signal::SIGKILL) {
        Ok(()) => Ok(true),
        Err(Errno::ESRCH) => Ok(false),
        Err(errno) => Err(errno).with_context(|| format!("cannot kill process {pid}")),
    }
}

fn processes(group: &Path) -> Vec<i32> {
    let procs = std::fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    procs.lines().filter_map(|line| line.parse().ok()).collect()
}

fn name(pid: i32) -> Option<String> {
    let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
    Some(name.trim_end().to_owned())
}

/// Returns true if the process is in a nested PID namespace.
fn is_in_nested_pid_namespace(pid: i32) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let pids = status.lines().find_map(|line| line.strip_prefix("NSpid:"));
    pids.is_some_and(|pids| pids.split_whitespace().count() > 1)
}

/// Returns the fields of `/proc/<pid>/stat` that follow the process name, starting with field 3.
fn stat_fields(pid: i32) -> Option<Vec<String>> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, rest) = stat.rsplit_once(')')?;
    Some(rest.split_whitespace().map(str::to_owned).collect())
}

fn state(pid: i32) -> Option<char> {
    stat_fields(pid)?.first()?.chars().next()
}

pub(crate) fn parent(pid: i32) -> Option<i32> {
    stat_fields(pid)?.get(1)?.parse().ok()
}

/// Returns the start time of a process, in clock ticks since boot.
fn start_time(pid: i32) -> u64 {
    let ticks = stat_fields(pid).and_then(|fields| fields.get(19)?.parse().ok());
    ticks.unwrap_or(u64::MAX)
}

pub(crate) fn environment_variable(pid: i32, wanted: &str) -> Option<String> {
    let environment = std::fs::read(format!("/proc/{pid}/environ")).ok()?;
    let mut variables = environment.split(|byte| *byte == 0).map(String::from_utf8_lossy);
    variables.find_map(|variable| {
        let (name, value) = variable.split_once('=')?;
        (name == wanted).then(|| value.to_owned())
    })
}
