//! Probes and results of health checks and general checks.

use std::time::Duration;

use mezzo_proto::v1;
use mezzo_types::FrameworkId;
use v1::network_info::Protocol;

/// A request to probe a container once.
#[derive(Clone, Debug)]
pub struct Check {
    pub framework: FrameworkId,
    pub kind: CheckKind,
    pub probe: Probe,
    pub timeout: Option<Duration>,
}

/// The purposes for which the agent probes a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CheckKind {
    /// A health check (`TaskInfo.health_check`). Repeated failures kill the task.
    Health,
    /// A general check (`TaskInfo.check`). Its result is only reported, and never kills the task.
    Check,
    /// The entry of `lifecycle.health_checks` with this index.
    FurtherHealth(u8),
    /// `lifecycle.readiness_check`, which runs until it passes.
    Readiness,
    /// `lifecycle.pre_stop`, which runs once before the stop signal.
    PreStop,
}

impl CheckKind {
    /// The kinds that run on a schedule.
    pub const PERIODIC: [CheckKind; 10] = [
        CheckKind::Health,
        CheckKind::Check,
        CheckKind::Readiness,
        CheckKind::FurtherHealth(0),
        CheckKind::FurtherHealth(1),
        CheckKind::FurtherHealth(2),
        CheckKind::FurtherHealth(3),
        CheckKind::FurtherHealth(4),
        CheckKind::FurtherHealth(5),
        CheckKind::FurtherHealth(6),
    ];

    /// Returns whether failures of this kind make a task unhealthy.
    pub fn is_health(self) -> bool {
        matches!(self, CheckKind::Health | CheckKind::FurtherHealth(_))
    }

    /// Returns the definition of a task's health check or readiness check.
    pub fn definition(self, task: &v1::TaskInfo) -> Option<&v1::HealthCheck> {
        let lifecycle = task.lifecycle.as_ref();
        match self {
            CheckKind::Health => task.health_check.as_ref(),
            CheckKind::FurtherHealth(index) => lifecycle?.health_checks.get(usize::from(index)),
            CheckKind::Readiness => lifecycle?.readiness_check.as_ref(),
            CheckKind::Check | CheckKind::PreStop => None,
        }
    }

    /// Returns the task's probe of this kind, if it has a valid one.
    pub fn probe(self, task: &v1::TaskInfo) -> Option<Probe> {
        match self {
            CheckKind::Check => Probe::from_check(task.check.as_ref()?),
            CheckKind::PreStop => task.lifecycle.as_ref()?.pre_stop.clone().map(Probe::Command),
            _ => Probe::from_health_check(self.definition(task)?),
        }
    }
}

/// A probe that runs inside the task's namespaces.
#[derive(Clone, Debug, PartialEq)]
pub enum Probe {
    /// Runs a command in the task's container.
    Command(v1::CommandInfo),
    /// Sends an HTTP GET request to the task over the loopback interface.
    Http {
        https: bool,
        ipv6: bool,
        port: u16,
        /// Path of the request; begins with a slash.
        path: String,
        /// False if the status of the first response is the outcome.
        follows_redirects: bool,
    },
    /// Connect over the loopback interface.
    Tcp { ipv6: bool, port: u16 },
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckOutcome {
    /// The command exited with this code, 0 to 255.
    Exited(i32),
    /// The HTTP status code.
    HttpStatus(u16),
    /// `true` if the TCP connection was established.
    Connected(bool),
    /// The probe timed out, was killed by a signal or got no response. Counts as a failure of the
    /// check.
    Failed(String),
    /// The agent could not run the probe, or a resource that all tasks share was exhausted. Does
    /// not count as a failure of the check.
    Unavailable(String),
}

/// The reason why a check has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckFailure<'a> {
    #[error("the command exited with status {0}")]
    Exited(i32),
    #[error("the HTTP response has status {0}")]
    HttpStatus(u16),
    #[error("the TCP connection failed")]
    NotConnected,
    /// See [`CheckOutcome::Failed`].
    #[error("{0}")]
    NoResult(&'a str),
}

impl CheckOutcome {
    /// Returns `Some(Ok(()))` if the check passed, and `Some(Err(reason))` if it failed. Returns
    /// `None` if the agent could not run the check.
    pub fn verdict(&self) -> Option<Result<(), CheckFailure<'_>>> {
        Some(match self {
            CheckOutcome::Exited(0) | CheckOutcome::HttpStatus(200..=399) => Ok(()),
            CheckOutcome::Connected(true) => Ok(()),
            CheckOutcome::Exited(code) => Err(CheckFailure::Exited(*code)),
            CheckOutcome::HttpStatus(code) => Err(CheckFailure::HttpStatus(*code)),
            CheckOutcome::Connected(false) => Err(CheckFailure::NotConnected),
            CheckOutcome::Failed(message) => Err(CheckFailure::NoResult(message)),
            CheckOutcome::Unavailable(_) => return None,
        })
    }
}

impl Probe {
    /// Returns the probe that a health check defines, or `None` if the definition is invalid.
    /// Masters of this release reject tasks with such a definition.
    pub fn from_health_check(check: &v1::HealthCheck) -> Option<Probe> {
        use v1::health_check::Type;
        match check.r#type() {
            Type::Command => Some(Probe::Command(check.command.clone()?)),
            Type::Http => {
                let http = check.http.as_ref()?;
                Some(Probe::Http {
                    https: http.scheme() == "https",
                    ipv6: http.protocol() == Protocol::IPv6,
                    port: port(http.port)?,
                    path: path(http.path()),
                    follows_redirects: http.follow_redirects(),
                })
            }
            Type::Tcp => {
                let tcp = check.tcp.as_ref()?;
                Some(Probe::Tcp { ipv6: tcp.protocol() == Protocol::IPv6, port: port(tcp.port)? })
            }
            Type::Unknown => None,
        }
    }

    /// Like [`from_health_check`](Self::from_health_check), for a general check (`TaskInfo.check`).
    pub fn from_check(check: &v1::CheckInfo) -> Option<Probe> {
        use v1::check_info::Type;
        match check.r#type() {
            Type::Command => Some(Probe::Command(check.command.as_ref()?.command.clone())),
            Type::Http => {
                let http = check.http.as_ref()?;
                let port = port(http.port)?;
                let path = path(http.path());
                Some(Probe::Http { https: false, ipv6: false, port, path, follows_redirects: true })
            }
            Type::Tcp => Some(Probe::Tcp { ipv6: false, port: port(check.tcp.as_ref()?.port)? }),
            Type::Unknown => None,
        }
    }
}

fn port(number: u32) -> Option<u16> {
    u16::try_from(number).ok().filter(|port| *port > 0)
}

fn path(path: &str) -> String {
    if path.starts_with('/') { path.to_owned() } else { format!("/{path}") }
}
