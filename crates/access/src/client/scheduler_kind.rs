//! The schedulers that come with Mezzo.

use std::fmt::{self, Display};

use mezzo_authorization::Action;

use crate::ServerKind;

/// The names and permissions of a built-in scheduler. Displays as a phrase, such as
/// `app scheduler`.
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
    /// The permissions for the scheduler's own API.
    api_actions: &'static [Action],
}

impl SchedulerKind {
    pub const APPS: &Self = &Self {
        name: "marathon",
        certificate_name: "marathon.mezzo",
        command: "app-scheduler",
        default_port: 8080,
        server: ServerKind::Scheduler,
        api_actions: &[Action::ViewApps, Action::ManageApps, Action::ViewFlags],
    };
    pub const SERVICES: &Self = &Self {
        name: "services",
        certificate_name: "services.mezzo",
        command: "service-scheduler",
        default_port: 8090,
        server: ServerKind::ServiceScheduler,
        api_actions: &[
            Action::ViewServices,
            Action::ViewServiceSecrets,
            Action::ManageServices,
            Action::ForceServices,
            Action::UploadServicePackages,
        ],
    };

    /// Returns the permissions that a caller needs for a role before a scheduler runs the caller's
    /// tasks in that role.
    pub fn role_actions(has_volumes: bool) -> &'static [Action] {
        if has_volumes {
            &[Action::RegisterFrameworks, Action::ReserveResources, Action::CreateVolumes]
        } else {
            &[Action::RegisterFrameworks]
        }
    }

    /// Returns the permissions that the scheduler checks. A scheduler without ACLs serves a relayed
    /// request only if the caller has these permissions for all objects.
    pub fn actions(&self) -> Vec<Action> {
        let shared = [Action::RunTasks, Action::ResizeVolumes, Action::ViewFrameworks];
        [self.api_actions, &shared, Self::role_actions(true)].concat()
    }
}

impl Display for SchedulerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.server.fmt(f)
    }
}
