//! The ready sets of permissions; `docs/operate/by-hand.md` describes them for operators.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{Action, GrantError};

/// The permissions that one kind of user or daemon needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PermissionSet {
    /// May do everything.
    Admin,
    /// Runs, sees, reads, enters and stops the tasks, apps and services of some roles.
    Developer,
    /// Sees tasks, apps and services, but not their files or passwords.
    Viewer,
    /// Joins and leaves the group of masters.
    Master,
    /// Registers as an agent.
    Agent,
    /// Runs tasks on behalf of other principals.
    Scheduler,
}

/// The objects on which a permission set allows an action.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Scope {
    All,
    /// The granted roles themselves.
    Roles,
    /// Objects in the granted roles.
    InRoles,
    /// Containers in the granted roles that have at most the privileges of a granted Unix user.
    Containers,
    /// Apps in the top-level groups that are named after the granted roles.
    Apps,
    /// Objects that the principal has created.
    Own,
    /// Objects that the principal has created, and objects in the granted roles.
    OwnOrInRoles,
    /// Endpoints that only read, and that reveal nothing about other roles.
    Endpoints,
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::All => "all objects",
            Self::Roles | Self::InRoles => "the principal's roles",
            Self::Containers => "the principal's roles and Unix users",
            Self::Apps => "the group /ROLE of each of the principal's roles",
            Self::Own => "the principal's own reservations and volumes",
            Self::OwnOrInRoles => "the principal's frameworks and the tasks of its roles",
            Self::Endpoints => "statistics about the principal's roles",
        })
    }
}

impl PermissionSet {
    /// The sets that are meant for people.
    pub const FOR_USERS: [Self; 3] = [Self::Admin, Self::Developer, Self::Viewer];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Admin => "admin",
            Self::Developer => "developer",
            Self::Viewer => "viewer",
            Self::Master => "master",
            Self::Agent => "agent",
            Self::Scheduler => "scheduler",
        }
    }

    /// Returns `None` if the set does not include `action`.
    pub(crate) fn scope(self, action: Action) -> Option<Scope> {
        match self {
            Self::Admin => Some(Scope::All),
            Self::Developer => viewing(action).or(launching(action)).or(managing(action)),
            Self::Viewer => viewing(action),
            Self::Master => (action == Action::ManageMasters).then_some(Scope::All),
            Self::Agent => (action == Action::RegisterAgents).then_some(Scope::All),
            Self::Scheduler => match action {
                // A scheduler checks the Unix user against the permissions of its caller.
                Action::RunTasks | Action::StoreState => Some(Scope::All),
                // A scheduler asks the master why a task gets no offers.
                Action::ViewFrameworks | Action::ViewRoles | Action::GetQuotas => Some(Scope::All),
                // After a restore of the masters, a scheduler looks up the tasks that its records
                // lack.
                Action::ViewTasks | Action::ViewExecutors => Some(Scope::All),
                // Autoscaling reads the CPU use of tasks from their agents.
                Action::ViewContainers => Some(Scope::All),
                // The app scheduler imports the service scheduler's journal.
                Action::ViewServices => Some(Scope::All),
                // The master's metrics show the state of its disk and of its certificate.
                Action::GetEndpoints => Some(Scope::Endpoints),
                _ => launching(action),
            },
        }
    }
}

fn viewing(action: Action) -> Option<Scope> {
    Some(match action {
        Action::ViewFrameworks
        | Action::ViewTasks
        | Action::ViewExecutors
        | Action::ViewContainers
        | Action::ViewServices => Scope::InRoles,
        Action::ViewRoles | Action::GetQuotas => Scope::Roles,
        Action::ViewApps => Scope::Apps,
        Action::GetEndpoints => Scope::Endpoints,
        Action::GetMaintenanceSchedules | Action::GetMaintenanceStatuses => Scope::All,
        _ => return None,
    })
}

fn launching(action: Action) -> Option<Scope> {
    Some(match action {
        Action::RegisterFrameworks
        | Action::ReserveResources
        | Action::CreateVolumes
        | Action::ResizeVolumes => Scope::Roles,
        Action::UnreserveResources | Action::DestroyVolumes => Scope::Own,
        Action::RunTasks => Scope::Containers,
        _ => return None,
    })
}

fn managing(action: Action) -> Option<Scope> {
    Some(match action {
        Action::TeardownFrameworks | Action::ResizeTasks => Scope::OwnOrInRoles,
        Action::AccessSandboxes
        | Action::AttachContainersOutput
        | Action::WaitNestedContainers
        | Action::KillNestedContainers
        | Action::RemoveNestedContainers
        | Action::ManageServices
        | Action::ViewServiceSecrets
        | Action::ForceServices => Scope::InRoles,
        Action::AttachContainersInput
        | Action::LaunchNestedContainersAsUser
        | Action::LaunchNestedContainersUnderParentWithUser
        | Action::LaunchNestedContainerSessionsAsUser
        | Action::LaunchNestedContainerSessionsUnderParentWithUser => Scope::Containers,
        Action::ManageApps => Scope::Apps,
        Action::ManageSecrets => Scope::Roles,
        _ => return None,
    })
}

impl fmt::Display for PermissionSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Parses the name of a set [for users](Self::FOR_USERS).
impl FromStr for PermissionSet {
    type Err = GrantError;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let found = Self::FOR_USERS.into_iter().find(|set| set.name() == name);
        found.ok_or_else(|| GrantError::UnknownSet(name.to_owned()))
    }
}
