//! The reasons why an instance does not fit an offer.

use std::fmt;

use mezzo_types::{ProblemKind, ResourceName, Scalar, UnmetNeed};

/// One reason why an instance does not fit an offer. Displays as a phrase, such as
/// `not enough cpus (needs 4, offered 1.5)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mismatch {
    /// The offer was made to another role.
    Role { needed: String, offered: String },
    /// The agent violates a constraint.
    Constraint {
        constraint: String,
        /// The agent's value of the constraint's field.
        value: Option<String>,
        /// Number of placed instances with that value.
        instances: u32,
    },
    /// The offer has too little of a scalar resource, such as `cpus`.
    Scalar { name: ResourceName, needed: Scalar, offered: Scalar },
    /// The offer has too few ports.
    Ports { needed: u64, offered: u64 },
    /// The offer lacks a fixed port.
    Port(u16),
    /// No disk can hold a new volume. `offered_mb` is the size of the largest suitable disk.
    Volume { container_path: String, needed_mb: Scalar, offered_mb: Scalar },
    /// New volumes would exceed the share of the agent's disk that their top-level role may hold.
    DiskShare { needed_mb: u64, room_mb: u64 },
    /// The offer lacks the instance's existing volumes.
    Reservation,
    /// The agent lacks this driver of external volumes, or does not grant it to the role.
    VolumeDriver(String),
    /// The agent does not allow this host path, or allows it only for reading.
    HostPath(String),
    /// The agent does not allow a setting of the container.
    Container(UnmetNeed),
    /// The agent is, or will soon be, under maintenance.
    Maintenance,
    /// The agent reports a fault of its machine. `message` gives the cause and the remedy.
    Problem { kind: ProblemKind, message: String },
    /// A rule of the scheduler itself forbids the launch. The text is the phrase.
    Policy(&'static str),
}

impl Mismatch {
    /// Returns the name of the reason in Marathon's `/v2/queue`.
    pub fn marathon_reason(&self) -> &'static str {
        match self {
            Self::Role { .. } => "UnfulfilledRole",
            Self::Constraint { .. }
            | Self::Problem { .. }
            | Self::VolumeDriver(_)
            | Self::HostPath(_)
            | Self::Container(_)
            | Self::Policy(_) => "UnfulfilledConstraint",
            Self::Scalar { name, .. } if *name == ResourceName::CPUS => "InsufficientCpus",
            Self::Scalar { name, .. } if *name == ResourceName::MEM => "InsufficientMemory",
            Self::Scalar { name, .. } if *name == ResourceName::GPUS => "InsufficientGpus",
            Self::Scalar { .. } | Self::Volume { .. } | Self::DiskShare { .. } => {
                "InsufficientDisk"
            }
            Self::Ports { .. } | Self::Port(_) => "InsufficientPorts",
            Self::Reservation => "NoCorrespondingReservationFound",
            Self::Maintenance => "AgentMaintenance",
        }
    }

    /// Returns the part of the phrase that is the same for all agents.
    pub fn cause(&self) -> String {
        match self {
            Self::Role { needed, .. } => format!("no offer for the role {needed}"),
            Self::Constraint { constraint, .. } => format!("constraint {constraint} is not met"),
            Self::Scalar { name, .. } => format!("not enough {name}"),
            Self::Ports { .. } => "not enough ports".to_owned(),
            Self::Port(port) => format!("port {port} is not offered"),
            Self::Volume { container_path, .. } => {
                format!("no disk for the volume {container_path}")
            }
            Self::DiskShare { .. } => "not enough room in the team's share of the disk".to_owned(),
            Self::Reservation => "the instance's volumes are not offered".to_owned(),
            Self::VolumeDriver(name) => format!("the volume driver {name} is not offered"),
            Self::HostPath(path) => format!("the host path {path} is not allowed"),
            Self::Container(unmet) => unmet.to_string(),
            Self::Maintenance => "maintenance is scheduled".to_owned(),
            Self::Problem { kind, .. } => kind.to_string(),
            Self::Policy(phrase) => (*phrase).to_owned(),
        }
    }

    /// Returns the next step for the user, as a sentence.
    pub fn remedy(&self) -> Option<&'static str> {
        Some(match self {
            Self::Role { .. } => "Check the role's quota and the agents' reservations.",
            Self::Constraint { .. } => "Relax the constraint, or add an agent that meets it.",
            Self::Scalar { .. } | Self::Ports { .. } => {
                "Ask for less, stop other tasks, or add a larger agent."
            }
            Self::Port(_) => "Let Mezzo choose the host port, or stop the task that holds it.",
            Self::Volume { .. } => "Ask for a smaller volume, or add an agent with such a disk.",
            Self::DiskShare { .. } => {
                "Ask for smaller volumes, remove unused volumes, or add an agent."
            }
            Self::Reservation => "Bring back the agent that has the volumes.",
            Self::VolumeDriver(_) => {
                "Grant the driver to the role in the agent's --volume-drivers."
            }
            Self::HostPath(_) => "Add the path to an agent's --allowed-host-paths.",
            Self::Container(unmet) => unmet.need.remedy(),
            Self::Maintenance => "Wait until the maintenance has ended, or cancel it.",
            Self::Problem { .. } | Self::Policy(_) => return None,
        })
    }

    /// Returns the needed amount, the offered amount and their unit, if the mismatch is a shortage.
    pub(crate) fn amounts(&self) -> Option<(f64, f64, &'static str)> {
        match self {
            Self::Scalar { name, needed, offered } => {
                let is_size = [ResourceName::MEM, ResourceName::DISK].contains(name);
                Some((needed.to_f64(), offered.to_f64(), if is_size { " MiB" } else { "" }))
            }
            Self::Ports { needed, offered } => Some((*needed as f64, *offered as f64, "")),
            Self::DiskShare { needed_mb, room_mb } => {
                Some((*needed_mb as f64, *room_mb as f64, " MiB"))
            }
            Self::Volume { needed_mb, offered_mb, .. } => {
                Some((needed_mb.to_f64(), offered_mb.to_f64(), " MiB"))
            }
            _ => None,
        }
    }

    /// Returns the amounts of a shortage, or the message of a problem. `verb` precedes the offered
    /// amount.
    pub(crate) fn detail(&self, verb: &str) -> Option<String> {
        if let Self::Problem { message, .. } = self {
            return Some(message.clone());
        }
        let (needed, offered, unit) = self.amounts()?;
        Some(format!("needs {needed}{unit}, {verb} {offered}{unit}"))
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.cause())?;
        if let Some(detail) = self.detail("offered") {
            return write!(f, " ({detail})");
        }
        let Self::Constraint { value, instances, .. } = self else { return Ok(()) };
        match (value, instances) {
            (None, _) => write!(f, " (the agent lacks the field)"),
            (Some(value), 0) => write!(f, " (the value is {value})"),
            (Some(value), 1) => write!(f, " ({value} has 1 instance)"),
            (Some(value), _) => write!(f, " ({value} has {instances} instances)"),
        }
    }
}
