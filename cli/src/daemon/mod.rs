//! The daemons: `mezzo master`, `mezzo agent`, and both at once as `mezzo dev`.

pub(crate) mod agent;
pub(crate) mod dev;
pub(crate) mod master;
mod repair;
mod variables;

use crate::arguments::Command;
use crate::failure::Failure;

/// Same value as `OOMScoreAdjust` in the packaged systemd units.
const DAEMON_OOM_SCORE: &str = "-900";

/// Makes the OOM killer prefer other processes to a daemon. Tasks can exhaust the host's memory through
/// unaccounted allocations, such as netlink socket queues. Keeps a value that an operator has set.
pub(crate) fn lower_oom_score(command: &Command) {
    if !matches!(command, Command::Master(_) | Command::Agent(_) | Command::Dev(_)) {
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
