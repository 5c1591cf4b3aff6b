//! A simulated host. Its containers keep running while the agent is down, and their exit status is
//! recorded.

use std::collections::BTreeMap;
use std::fmt;

use mezzo_agent_container::{CommandExit, ObservedState};
use mezzo_agent_core::CpuSample;
use mezzo_proto::v1;
use mezzo_types::{ContainerId, Resources};

/// A text that releases have in a variable, and that each failed launch quotes.
pub(crate) const PASSWORD: &str = "hunter2";

/// The behaviour of a simulated task's command. The framework encodes it in the task's
/// `command.value`, and the simulated host parses it from there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Behaviour {
    /// Run time. If unset, the command runs until it is killed.
    pub run_time_ms: Option<u64>,
    pub exit_code: i32,
    /// True if the command exits on SIGTERM.
    pub exits_on_sigterm: bool,
}

impl Behaviour {
    /// A pod exists until it is destroyed.
    pub(crate) const POD: Self =
        Behaviour { run_time_ms: None, exit_code: 0, exits_on_sigterm: false };

    pub fn to_command(self) -> v1::CommandInfo {
        v1::CommandInfo { value: Some(self.to_string()), ..v1::CommandInfo::default() }
    }

    /// Parses the behaviour from the task's command string. If the string cannot be parsed, the
    /// simulated command exits at once with code 0.
    pub fn from_task(task: &v1::TaskInfo) -> Self {
        // A service passes its command as the last argument of a script.
        let value = match &task.command {
            Some(command) => command.arguments.last().map_or(command.value(), String::as_str),
            None => "",
        };
        let mut words = value.split(' ');
        let mut word = || words.next().unwrap_or_default();
        let run_time_ms = match word() {
            "-" => None,
            ms => Some(ms.parse().unwrap_or(0)),
        };
        let exit_code = word().parse().unwrap_or(0);
        Behaviour { run_time_ms, exit_code, exits_on_sigterm: word() != "false" }
    }
}

impl fmt::Display for Behaviour {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let run_time = self.run_time_ms.map_or("-".to_owned(), |ms| ms.to_string());
        write!(formatter, "{run_time} {} {}", self.exit_code, self.exits_on_sigterm)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// The launch request was sent to the launcher.
    Requested,
    /// The command never started and never will.
    NeverStarted,
    Running,
    /// The command has ended, but the report of its exit waits for the cleanup.
    CleaningUp(CommandExit),
    Ended(CommandExit),
}

#[derive(Debug)]
pub(crate) struct Container {
    pub(crate) key: (String, String),
    pub(crate) resources: Resources,
    pub(crate) viewed_volumes: Resources,
    pub(crate) behaviour: Behaviour,
    pub(crate) is_pod: bool,
    pub(crate) command: Command,
    pub(crate) pid: i32,
    pub(crate) cpu: CpuSample,
    /// SIGTERM arrived before the command had started.
    pub(crate) got_early_sigterm: bool,
    pub(crate) exceeded_memory_limit: bool,
    /// True if the container's processes and cgroups are gone. The file with its exit status
    /// remains.
    pub(crate) destroyed: bool,
}

impl Container {
    pub(crate) fn is_running(&self) -> bool {
        self.command == Command::Running
    }
}

/// The containers and volumes of one machine.
#[derive(Debug, Default)]
pub(crate) struct Host {
    pub(crate) containers: BTreeMap<ContainerId, Container>,
    /// Number of writes to each volume directory, by role and persistence id.
    pub(crate) volumes: BTreeMap<(String, String), u64>,
    next_pid: i32,
}

impl Host {
    /// Removes all containers. Volumes stay on disk.
    pub(crate) fn clear(&mut self) {
        self.containers.clear();
    }

    pub(crate) fn start(&mut self, id: &ContainerId) -> Option<i32> {
        let container = self.containers.get_mut(id)?;
        if container.command != Command::Requested {
            return None;
        }
        self.next_pid += 1;
        container.pid = 1000 + self.next_pid;
        container.command = Command::Running;
        Some(container.pid)
    }

    /// Ends a command, and begins its cleanup. Returns false if it was not running.
    pub(crate) fn end(&mut self, id: &ContainerId, exit: CommandExit) -> bool {
        match self.containers.get_mut(id) {
            Some(container) if container.is_running() => {
                container.command = Command::CleaningUp(exit);
                true
            }
            _ => false,
        }
    }

    /// Returns the exit of a command whose cleanup is in progress.
    pub(crate) fn delayed_exit(&self, id: &ContainerId) -> Option<CommandExit> {
        match self.containers.get(id)?.command {
            Command::CleaningUp(exit) => Some(exit),
            _ => None,
        }
    }

    /// Ends the cleanup of a command, and returns its exit.
    pub(crate) fn finish_cleanup(&mut self, id: &ContainerId) -> Option<CommandExit> {
        let exit = self.delayed_exit(id)?;
        self.containers.get_mut(id)?.command = Command::Ended(exit);
        Some(exit)
    }

    pub(crate) fn start_time(pid: i32) -> u64 {
        u64::try_from(pid).unwrap_or(0) * 10
    }

    /// Returns the containers as a recovering agent finds them. Launches still in progress are
    /// cancelled.
    pub(crate) fn observe(&mut self) -> BTreeMap<ContainerId, ObservedState> {
        let mut observed = BTreeMap::new();
        for (id, container) in &mut self.containers {
            if container.command == Command::Requested {
                container.command = Command::NeverStarted;
            }

            let limitation = container.exceeded_memory_limit.then(limitation);
            let state = match container.command {
                Command::Requested | Command::NeverStarted => ObservedState::NotStarted,
                Command::Running => ObservedState::Running {
                    pid: container.pid,
                    start_time_ticks: Host::start_time(container.pid),
                    limitation,
                },
                Command::CleaningUp(_) => ObservedState::Launching,
                Command::Ended(exit) => ObservedState::Ended { exit, limitation },
            };
            observed.insert(id.clone(), state);
        }
        observed
    }
}

/// Returns the limitation reported for a container that exceeded its memory limit.
pub(crate) fn limitation() -> mezzo_agent_container::Limitation {
    mezzo_agent_container::Limitation {
        reason: v1::task_status::Reason::ContainerLimitationMemory,
        message: "memory limit exceeded".to_owned(),
        resources: Vec::new(),
        memory_limit_bytes: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn behaviour_round_trips_through_command() {
        for run_time_ms in [None, Some(70)] {
            let behaviour = Behaviour { run_time_ms, exit_code: 3, exits_on_sigterm: false };
            let task = v1::TaskInfo { command: Some(behaviour.to_command()), ..Default::default() };
            assert_eq!(Behaviour::from_task(&task), behaviour);
        }
        let no_command = v1::TaskInfo::default();
        let exits_at_once =
            Behaviour { run_time_ms: Some(0), exit_code: 0, exits_on_sigterm: true };
        assert_eq!(Behaviour::from_task(&no_command), exits_at_once);
    }
}
