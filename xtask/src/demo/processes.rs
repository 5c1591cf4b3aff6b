//! Process information from `/proc`, independent of Mezzo's reports.

use std::path::Path;
use std::time::Duration;

/// A process, identified by its pid and start time because pids are reused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    pub pid: i32,
    /// Start time, in clock ticks since boot.
    pub start_time_ticks: u64,
    /// CPU time so far, in clock ticks.
    cpu_ticks: u64,
}

impl Process {
    /// Returns `None` if the process does not exist or is a zombie.
    pub fn from_pid(pid: i32) -> Option<Process> {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The name, in parentheses, may itself contain spaces and parentheses.
        let (_, after_name) = stat.rsplit_once(") ")?;
        let fields = Vec::from_iter(after_name.split(' '));
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        if matches!(fields.first(), Some(&"Z" | &"X")) {
            return None;
        }
        Some(Process { pid, start_time_ticks: field(22)?, cpu_ticks: field(14)? + field(15)? })
    }

    pub fn is_same(&self, other: &Process) -> bool {
        (self.pid, self.start_time_ticks) == (other.pid, other.start_time_ticks)
    }

    pub fn cpu_time(&self) -> Duration {
        // USER_HZ is 100 in every Linux ABI.
        Duration::from_millis(self.cpu_ticks * 10)
    }
}

/// Returns the shell processes that have this argument.
pub fn shells_with_argument(argument: &str) -> Vec<Process> {
    let is_match = |pid: i32| {
        let command = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let mut parts = command.split(|byte| *byte == 0);
        let is_shell = parts.next().is_some_and(|program| program.ends_with(b"sh"));
        is_shell && parts.any(|part| part == argument.as_bytes())
    };
    pids().into_iter().filter(|pid| is_match(*pid)).filter_map(Process::from_pid).collect()
}

/// Returns the pids in the cgroups called `name` and in their descendants.
pub fn in_cgroup(name: &str) -> Vec<i32> {
    let has_component = |line: &str| {
        line.splitn(3, ':').nth(2).is_some_and(|path| path.split('/').any(|part| part == name))
    };
    let is_in_cgroup = |pid: &i32| {
        let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        groups.lines().any(has_component)
    };
    pids().into_iter().filter(is_in_cgroup).collect()
}

/// Returns the pids of the processes that have a path below `directory` among their arguments.
pub fn with_path_below(directory: &Path) -> Vec<i32> {
    let directory = directory.as_os_str().as_encoded_bytes();
    let own_pid = i32::try_from(std::process::id()).unwrap_or(0);
    let mentions_directory = |pid: &i32| {
        let command = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        command.windows(directory.len()).any(|window| window == directory)
    };
    pids().into_iter().filter(|pid| *pid != own_pid).filter(mentions_directory).collect()
}

fn pids() -> Vec<i32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_own_process() {
        let pid = i32::try_from(std::process::id()).unwrap();
        let process = Process::from_pid(pid).unwrap();
        assert!(process.is_same(&Process::from_pid(pid).unwrap()));
        assert!(process.start_time_ticks > 0);
        assert!(pids().contains(&pid));
        assert_eq!(Process::from_pid(-1), None);
        assert!(in_cgroup("no-such-group").is_empty());
    }
}
