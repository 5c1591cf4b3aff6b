//! Finds and removes a cluster's processes, cgroups and pinned eBPF programs. They are matched by
//! names unique to the cluster, so nothing else on the machine is touched.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use mezzo_agent_sys::BpfMap;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::directory::Directory;
use crate::timeouts::scaled_timeout;
use crate::wait::Wait;

const TIMEOUT_S: u64 = 20;

/// Finds and removes what one cluster leaves on the machine. Recognises the cluster by its
/// directory, which appears in the command lines of its processes, and by the name of its root
/// cgroup.
#[derive(Debug, Clone)]
pub(crate) struct Leftovers {
    directory: PathBuf,
    pub(crate) cgroup: String,
}

impl Leftovers {
    pub(crate) fn of(directory: &Directory) -> Leftovers {
        Leftovers { directory: directory.path().to_owned(), cgroup: directory.name() }
    }

    /// Returns the PIDs of the cluster's processes, including tasks and launcher. Leaves out
    /// zombies, because the machine's PID 1 may take seconds to reap them.
    pub(crate) fn processes(&self) -> Vec<i32> {
        let mut pids = BTreeSet::new();
        for root in self.roots() {
            collect_members(&root, &mut pids);
        }

        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let all = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        pids.extend(all.filter(|pid| self.is_in_command_line(*pid)));

        pids.remove(&std::process::id().cast_signed());
        pids.into_iter().collect()
    }

    fn is_in_command_line(&self, pid: i32) -> bool {
        let read = |name| std::fs::read(format!("/proc/{pid}/{name}")).unwrap_or_default();
        let command = read("cmdline");
        // `mezzo-memory` shares the master's address space, and so its command line. It exits when
        // the master does.
        String::from_utf8_lossy(&command).contains(&*self.directory.to_string_lossy())
            && read("comm") != b"mezzo-memory\n"
    }

    /// Returns the cluster's root cgroups in every hierarchy where they exist.
    pub(crate) fn roots(&self) -> Vec<PathBuf> {
        let base = Path::new("/sys/fs/cgroup");
        let entries = std::fs::read_dir(base).into_iter().flatten().flatten();
        let hierarchies = entries.map(|entry| entry.path()).chain([base.to_owned()]);
        let names = [self.cgroup.clone(), format!("{}-revocable", self.cgroup)];
        let groups =
            hierarchies.flat_map(|hierarchy| names.each_ref().map(|name| hierarchy.join(name)));
        groups.filter(|group| group.is_dir()).collect()
    }

    /// Returns the container cgroups: all children of the cluster's root cgroups, except the
    /// launcher's cgroup.
    pub(crate) fn containers(&self) -> Vec<PathBuf> {
        let children = |root: PathBuf| std::fs::read_dir(root).into_iter().flatten().flatten();
        self.roots()
            .into_iter()
            .flat_map(children)
            .map(|entry| entry.path())
            .filter(|path| path.is_dir() && !path.ends_with("launcher"))
            .collect()
    }

    /// Returns the cluster's cgroups that are frozen or being frozen.
    pub(crate) fn frozen_groups(&self) -> Vec<PathBuf> {
        let mut frozen = Vec::new();
        for root in self.roots() {
            collect_frozen(&root, &mut frozen);
        }
        frozen
    }

    /// Kills the cluster's processes and removes its cgroups and pinned eBPF objects.
    pub(crate) fn remove(&self) {
        let wait = Wait { timeout: scaled_timeout(TIMEOUT_S), ..Wait::default() };
        // A process that survives must not prevent the rest of the cleanup.
        let _ = wait.until("the cluster's processes to end", || {
            let remaining = self.processes();
            for pid in &remaining {
                // The process may have exited in the meantime.
                let _ = kill(Pid::from_raw(*pid), Signal::SIGKILL);
            }
            ensure!(remaining.is_empty(), "these processes remain: {remaining:?}");
            Ok(())
        });

        for root in self.roots() {
            remove_group(&root);
        }
        remove_pins(&self.pin_dir());
    }

    /// Returns the number of entries in the eBPF map in which the agent keeps the usage counters of
    /// containers.
    pub(crate) fn ebpf_container_count(&self) -> usize {
        let layouts = std::fs::read_dir(self.pin_dir()).into_iter().flatten().flatten();
        let count = |layout: std::fs::DirEntry| {
            let mut entries = 0;
            let map = BpfMap::open(&layout.path().join("COUNTERS")).ok()?;
            map.visit_entries(|_, _| entries += 1).ok()?;
            Some(entries)
        };
        layouts.filter_map(count).sum()
    }

    /// Returns the directory in which the agent pins its eBPF programs and maps.
    pub(crate) fn pin_dir(&self) -> PathBuf {
        Path::new("/sys/fs/bpf/mezzo").join(self.cgroup.replace('_', "__").replace('.', "_d"))
    }
}

/// Adds the processes of a cgroup tree to `pids`.
fn collect_members(group: &Path, pids: &mut BTreeSet<i32>) {
    let members = std::fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    // A process of another PID namespace is listed as 0, which `kill` takes for a process group.
    pids.extend(members.lines().filter_map(|line| line.parse().ok()).filter(|pid: &i32| *pid > 0));

    let entries = std::fs::read_dir(group).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        collect_members(&entry.path(), pids);
    }
}

/// Adds the frozen cgroups of a tree to `frozen`.
fn collect_frozen(group: &Path, frozen: &mut Vec<PathBuf>) {
    if std::fs::read(group.join("cgroup.freeze")).is_ok_and(|value| value == b"1\n") {
        frozen.push(group.to_owned());
    }

    let entries = std::fs::read_dir(group).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        collect_frozen(&entry.path(), frozen);
    }
}

/// Removes the eBPF objects that are pinned below `pin_dir`, which detaches the programs. `pin_dir`
/// has one subdirectory for each format version of the eBPF maps.
fn remove_pins(pin_dir: &Path) {
    let list = |directory: &Path| std::fs::read_dir(directory).into_iter().flatten().flatten();
    for layout in list(pin_dir) {
        for pin in list(&layout.path()) {
            let _ = std::fs::remove_file(pin.path());
        }
        let _ = std::fs::remove_dir(layout.path());
    }
    let _ = std::fs::remove_dir(pin_dir);
}

/// Removes a cgroup tree, children first. Retries because a cgroup stays busy briefly after its
/// last process is killed.
fn remove_group(group: &Path) {
    let entries = std::fs::read_dir(group).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        remove_group(&entry.path());
    }

    let wait = Wait { timeout: Duration::from_secs(2), ..Wait::default() };
    let _ = wait.until("the removal of a cgroup", || {
        ensure!(std::fs::remove_dir(group).is_ok() || !group.is_dir(), "the cgroup is busy");
        Ok(())
    });
}
