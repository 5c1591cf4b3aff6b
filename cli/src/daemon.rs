//! The daemons, and the commands that work on their files. This module needs Linux and the feature
//! `daemons`.
//!
//! | module | purpose |
//! |---|---|
//! | `master`, `agent`, `schedulers` | `mezzo master`, `mezzo agent`, `mezzo app-scheduler`, `mezzo service-scheduler` |
//! | `router` | `mezzo router`, and the worker process that finishes its requests |
//! | `dev`, `dev_ports`, `rootless` | `mezzo dev`, all daemons in one process |
//! | `signals`, `variables` | signal handling, and environment variables for flags |
//! | `repair` | `mezzo master repair`, `mezzo agent repair` |
//! | `registry` | `mezzo log`: inspection, backup and restore of the replicated log |
//! | `key_archive` | the keys of a master's machine, beside a backup |
//! | `masters_backup` | `mezzo backup masters`: such backups in a bucket |
//! | `certs`, `secret` | `mezzo certs`, `mezzo hash-secret` |
//! | `doctor` | `mezzo doctor`, the checks of this machine |

pub(crate) mod agent;
pub(crate) mod certs;
pub(crate) mod dev;
mod dev_owners;
mod dev_ports;
pub(crate) mod doctor;
mod key_archive;
pub(crate) mod master;
pub(crate) mod masters_backup;
pub(crate) mod registry;
mod repair;
mod rootless;
pub(crate) mod router;
pub(crate) mod schedulers;
pub(crate) mod secret;
mod signals;
mod variables;

use std::net::SocketAddr;
use std::os::unix::process::{CommandExt, parent_id};

use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use nix::sys::stat::{Mode, umask};

pub(crate) use self::signals::Signals;
use crate::arguments::Command;
use crate::cluster::ClusterCommand;
use crate::output::failure::Failure;
use crate::output::print_text;

/// The variable in which `mezzo cluster … --foreground` passes its pid to the daemons.
pub(crate) const SUPERVISOR_VARIABLE: &str = "MEZZO_SUPERVISOR_PID";

/// Same values as `OOMScoreAdjust` in the packaged systemd units. A scheduler or a router must be
/// killed before a master or an agent.
const DAEMON_OOM_SCORE: &str = "-900";
const SCHEDULER_OOM_SCORE: &str = "-500";

/// Permissions that a daemon removes from new files. Private files and directories are created with
/// stricter modes.
const UMASK: Mode = Mode::S_IWGRP.union(Mode::S_IWOTH);

/// Prepares this process for `command`. Call it before any thread starts, because existing threads
/// would keep their privileges.
pub(crate) fn prepare_process(command: &Command) -> Result<(), Failure> {
    mezzo_fault_points::arm().map_err(|error| Failure::of(&error))?;
    set_umask(command);
    lower_oom_score(command);
    if is_daemon(command) {
        mezzo_agent_sys::grow_descriptor_table();
    }
    give_up_privileges(command)?;
    end_with_supervisor(command)
}

/// Makes the kernel kill a daemon whose supervisor is killed. The daemon would otherwise block the
/// next start.
fn end_with_supervisor(command: &Command) -> Result<(), Failure> {
    if !is_daemon(command) {
        return Ok(());
    }
    let Ok(supervisor) = std::env::var(SUPERVISOR_VARIABLE) else { return Ok(()) };

    set_pdeathsig(Signal::SIGKILL)
        .map_err(|error| Failure::from_error("could not set the parent-death signal", &error))?;
    if supervisor == parent_id().to_string() {
        Ok(())
    } else {
        Err(Failure::new("the `mezzo cluster` command that started this daemon has ended"))
    }
}

/// Prints that the daemon is ready, and releases the memory that only its start needed.
fn announce(address: SocketAddr) {
    // Ignore write errors: the parent process may have closed stdout.
    let _ = print_text(&format!("ready {address}\n"));
    if let Err(error) = mezzo_agent_sys::release_free_memory() {
        tracing::warn!(%error, "could not make the allocator release free memory");
    }
}

/// Re-executes this program with the same arguments. Returns only on failure.
pub(crate) fn reexec() -> Failure {
    let error = match std::env::current_exe() {
        Ok(program) => std::process::Command::new(program).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    };
    Failure::from_error("could not re-execute mezzo to restart it", &error)
}

fn is_daemon(command: &Command) -> bool {
    matches!(
        command,
        Command::Master(_)
            | Command::Agent(_)
            | Command::AppScheduler(_)
            | Command::ServiceScheduler(_)
            | Command::Router(_)
            | Command::Dev(_)
            // This step runs the agent for the last time.
            | Command::Cluster(ClusterCommand::ResetStep(_))
    )
}

/// Replaces the inherited umask if this process is a daemon. A looser umask would let other users
/// write to its files and cgroups, and a stricter umask would lock tasks out of their sandboxes and
/// volumes.
fn set_umask(command: &Command) {
    // `mezzo cluster` creates directories for the daemons.
    if is_daemon(command) || matches!(command, Command::Cluster(_)) {
        umask(UMASK);
    }
}

/// Lowers `oom_score_adj` if this process is a daemon, so that the OOM killer picks other processes
/// first. This matters because tasks can exhaust the host's memory with allocations that their
/// cgroup limit does not cover, such as netlink socket queues. Does nothing if an operator has
/// already set a score.
fn lower_oom_score(command: &Command) {
    if !is_daemon(command) {
        return;
    }

    let wanted = match command {
        Command::AppScheduler(_) | Command::ServiceScheduler(_) | Command::Router(_) => {
            SCHEDULER_OOM_SCORE
        }
        _ => DAEMON_OOM_SCORE,
    };
    let path = "/proc/self/oom_score_adj";
    if std::fs::read_to_string(path).is_ok_and(|score| score.trim() == "0") {
        // Only root may lower the score; for other users it stays unchanged.
        let _ = std::fs::write(path, wanted);
    }
}

/// Drops the privileges that an agent does not need, if this process will run an agent.
fn give_up_privileges(command: &Command) -> Result<(), Failure> {
    match command {
        Command::Agent(_) | Command::Dev(_) | Command::Cluster(ClusterCommand::ResetStep(_)) => {
            mezzo_agent::give_up_privileges().map_err(|error| Failure::of(&error))
        }
        _ => Ok(()),
    }
}
