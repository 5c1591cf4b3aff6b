//! The schedulers that come with Mezzo.

use std::fmt::{self, Display};

use crate::ServerKind;

/// The names of a built-in scheduler. Displays as a phrase, such as `app scheduler`.
#[derive(Debug, PartialEq, Eq)]
pub struct SchedulerKind {
    /// Default name of the framework, and the principal of its certificate.
    pub name: &'static str,
    /// The name that `mezzo certs` adds to the host names in the certificate of that principal.
    pub certificate_name: &'static str,
    /// The subcommand of `mezzo` that starts the scheduler.
    pub command: &'static str,
    pub default_port: u16,
    pub server: ServerKind,
}

impl SchedulerKind {
    pub const APPS: &Self = &Self {
        name: "marathon",
        certificate_name: "marathon.mezzo",
        command: "marathon",
        default_port: 8080,
        server: ServerKind::Scheduler,
    };
    pub const SERVICES: &Self = &Self {
        name: "services",
        certificate_name: "services.mezzo",
        command: "service-scheduler",
        default_port: 8090,
        server: ServerKind::ServiceScheduler,
    };
}

impl Display for SchedulerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.server.fmt(f)
    }
}
