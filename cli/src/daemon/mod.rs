//! The daemons: `mezzo master`, `mezzo agent`, the schedulers, and all at once as `mezzo dev`.

pub(crate) mod agent;
pub(crate) mod dev;
mod dev_ports;
pub(crate) mod master;
mod repair;
pub(crate) mod schedulers;
mod variables;

use nix::sys::stat::{Mode, umask};

use crate::arguments::Command;
use crate::failure::Failure;

/// Same value as `OOMScoreAdjust` in the packaged systemd units.
const DAEMON_OOM_SCORE: &str = "-900";

/// Permissions that a daemon removes from new files. Private files and directories are created with stricter modes.
const UMASK: Mode = Mode::S_IWGRP.union(Mode::S_IWOTH);

fn is_daemon(command: &Command) -> bool {
    matches!(
        command,
        Command::Master(_)
            | Command::Agent(_)
            | Command::Marathon(_)
            | Command::ServiceScheduler(_)
            | Command::Dev(_)
    )
}

/// Replaces the inherited umask if this process is a daemon. A looser umask would let other users write to its files
/// and cgroups, and a stricter umask would lock tasks out of their sandboxes and volumes.
pub(crate) fn set_umask(command: &Command) {
    if is_daemon(command) {
        umask(UMASK);
    }
}

/// Lowers `oom_score_adj` if this process is a daemon, so that the OOM killer picks other processes first. This matters
/// because tasks can exhaust the host's memory with allocations that their cgroup limit does not cover, such as netlink
/// socket queues. Does nothing if an operator has already set a score.
pub(crate) fn lower_oom_score(command: &Command) {
    if !is_daemon(command) {
        return;
    }
    let path = "/proc/self/oom_score_adj";
    if std::fs::read_to_string(path).is_ok_and(|score| score.trim() == "0") {
        // Only root may lower the score; for other users it stays unchanged.
        let _ = std::fs::write(path, DAEMON_OOM_SCORE);
    }
}

/// Drops the privileges that an agent does not need, if this process will run an agent.
pub(crate) fn give_up_privileges(command: &Command) -> Result<(), Failure> {
    match command {
        Command::Agent(_) | Command::Dev(_) => {
            mezzo_agent::give_up_privileges().map_err(|error| Failure::of(&error))
        }
        _ => Ok(()),
    }
}
