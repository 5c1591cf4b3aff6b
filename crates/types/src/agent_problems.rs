//! Faults of a machine that keep new tasks from starting or working safely there.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use mezzo_proto::v1;
use mezzo_proto::v1::agent_problem::Kind;

use crate::{CLUSTER_NETWORK, NetworkMode};

/// Maximum number of the problems of one agent, which the master keeps in memory and sends to
/// schedulers. It drops further problems.
const PROBLEMS_MAX: usize = 7;
/// Length to which the master cuts the message of a problem.
const MESSAGE_BYTES_MAX: usize = 1024;
/// Length to which the master cuts the name of a problem's network.
const NETWORK_BYTES_MAX: usize = 64;

/// The part of a machine that has a problem. Displays as a clause, such as
/// `the disk is nearly full`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    /// The agent refuses new tasks without a persistent volume, because its disk is nearly full.
    Disk,
    /// The agent refuses all new tasks, because the disk of its store is full.
    FullDisk,
    /// The network with this name is broken.
    Network(String),
    /// The network with this name has a fault, but should still get new tasks.
    DegradedNetwork(String),
    /// A task can bind the ports that the agent offers to other tasks.
    UnprotectedPorts,
    /// The machine is short of memory, and tasks use more than they have requested.
    Memory,
    /// A build or a pull has failed for lack of disk space. Smaller work may still fit.
    NoRoom,
}

impl ProblemKind {
    /// Returns whether a new task with this network should avoid the agent.
    pub fn excludes(&self, network: &NetworkMode) -> bool {
        match self {
            Self::Disk | Self::FullDisk => true,
            Self::Network(name) if name == CLUSTER_NETWORK => network.joins_cluster(),
            Self::Network(name) => network.networks().iter().any(|joined| joined.name == *name),
            Self::DegradedNetwork(_) | Self::UnprotectedPorts | Self::Memory | Self::NoRoom => {
                false
            }
        }
    }
}

impl fmt::Display for ProblemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk => write!(f, "the disk is nearly full"),
            Self::FullDisk => write!(f, "the disk is full"),
            Self::Network(name) => write!(f, "the network '{name}' is broken"),
            Self::DegradedNetwork(name) => write!(f, "the network '{name}' is degraded"),
            Self::UnprotectedPorts => write!(f, "the offered ports are not protected"),
            Self::Memory => write!(f, "memory is short"),
            Self::NoRoom => write!(f, "an image has not fit on the disk"),
        }
    }
}

/// The problems of one agent, each with a message that gives the cause and the remedy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentProblems(BTreeMap<ProblemKind, Arc<str>>);

impl AgentProblems {
    /// Reads an untrusted report. Skips unknown kinds, cuts the report to its limits, and makes its
    /// text safe to print.
    pub fn from_proto(reported: &[v1::AgentProblem]) -> Self {
        let mut problems = Self::default();
        for problem in reported.iter().take(PROBLEMS_MAX) {
            let network = printable(problem.network(), NETWORK_BYTES_MAX);
            let kind = match problem.kind() {
                Kind::Unknown => continue,
                Kind::Disk => ProblemKind::Disk,
                Kind::FullDisk => ProblemKind::FullDisk,
                Kind::Network => ProblemKind::Network(network),
                Kind::DegradedNetwork => ProblemKind::DegradedNetwork(network),
                Kind::UnprotectedPorts => ProblemKind::UnprotectedPorts,
                Kind::Memory => ProblemKind::Memory,
                Kind::NoRoom => ProblemKind::NoRoom,
            };
            problems.set(kind, Some(&printable(problem.message(), MESSAGE_BYTES_MAX)));
        }
        problems
    }

    /// Returns the problems as messages of the API.
    pub fn to_proto(&self) -> Vec<v1::AgentProblem> {
        let problems = self.iter().map(|(kind, message)| {
            let (kind, network) = match kind {
                ProblemKind::Disk => (Kind::Disk, None),
                ProblemKind::FullDisk => (Kind::FullDisk, None),
                ProblemKind::Network(name) => (Kind::Network, Some(name.clone())),
                ProblemKind::DegradedNetwork(name) => (Kind::DegradedNetwork, Some(name.clone())),
                ProblemKind::UnprotectedPorts => (Kind::UnprotectedPorts, None),
                ProblemKind::Memory => (Kind::Memory, None),
                ProblemKind::NoRoom => (Kind::NoRoom, None),
            };
            v1::AgentProblem { kind: Some(kind as i32), network, message: Some(message.to_owned()) }
        });
        problems.collect()
    }

    /// Records a problem, or its end if `message` is `None`. Returns whether that is a change.
    pub fn set(&mut self, kind: ProblemKind, message: Option<&str>) -> bool {
        let former = match message {
            Some(message) => self.0.insert(kind, message.into()),
            None => self.0.remove(&kind),
        };
        former.as_deref() != message
    }

    /// Returns the message of a problem.
    pub fn get(&self, kind: &ProblemKind) -> Option<&str> {
        self.0.get(kind).map(AsRef::as_ref)
    }

    /// Returns the problem for which the agent refuses a launch. The agent and the schedulers both
    /// decide with this function. A task with volumes cannot go to another agent, so it may use the
    /// reserve of a nearly full disk.
    pub fn refusal(&self, has_volumes: bool) -> Option<(ProblemKind, &str)> {
        let find = |kind: ProblemKind| self.get(&kind).map(|message| (kind, message));
        let full = find(ProblemKind::FullDisk);
        if has_volumes { full } else { full.or_else(|| find(ProblemKind::Disk)) }
    }

    /// Gives all problems the same message.
    pub fn replace_messages(&mut self, message: &str) {
        for former in self.0.values_mut() {
            *former = message.into();
        }
    }

    /// Returns the problems with their messages.
    pub fn iter(&self) -> impl Iterator<Item = (&ProblemKind, &str)> {
        self.0.iter().map(|(kind, message)| (kind, &**message))
    }

    /// Returns whether the agent has no problem.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Returns the start of `text`, without the characters that could control a terminal or reorder a
/// line.
fn printable(text: &str, bytes_max: usize) -> String {
    let is_unsafe = |character: char| !character.is_ascii_graphic() && !character.is_alphanumeric();
    text[..text.floor_char_boundary(bytes_max)].replace(is_unsafe, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostile_report_is_bounded_and_printable() {
        let problem = |number| v1::AgentProblem {
            kind: Some(if number == 0 { 99 } else { Kind::Network as i32 }),
            network: Some(format!("{number}\n{}", "n".repeat(5000))),
            message: Some(format!("\x1b[2J\u{202e}{}", "é".repeat(5000))),
        };

        let problems = AgentProblems::from_proto(&Vec::from_iter((0..100).map(problem)));
        let reported = problems.to_proto();
        assert_eq!(reported.len(), PROBLEMS_MAX - 1);
        let network = reported[0].network();
        let message = reported[0].message();
        assert!(network.starts_with("1 n") && network.len() <= NETWORK_BYTES_MAX);
        assert!(message.starts_with(" [2J é") && message.len() <= MESSAGE_BYTES_MAX);
        assert_eq!(AgentProblems::from_proto(&reported), problems);
    }
}
