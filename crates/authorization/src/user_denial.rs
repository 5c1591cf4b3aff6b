//! Denials in the words of people, who know commands and roles but not the names of ACLs.

use std::fmt;

use crate::grant::top_level_group;
use crate::permission_set::Scope;
use crate::{Action, PermissionSet};

const ADMINISTRATOR: &str = "an administrator";
const OWNERS: &str = "an administrator, or a developer of that role";

/// The activity that a developer or viewer was denied, and the people who may perform it.
pub(crate) struct UserDenial<'a> {
    pub(crate) set: PermissionSet,
    pub(crate) action: Action,
    pub(crate) object: Option<&'a str>,
}

impl UserDenial<'_> {
    /// Returns the words that follow the activity, and the people to ask.
    fn limit_and_helpers(&self) -> (String, &'static str) {
        let Some(scope) = self.set.scope(self.action) else {
            let is_for_developers = PermissionSet::Developer.scope(self.action).is_some();
            let helpers =
                if is_for_developers { "an administrator or a developer" } else { ADMINISTRATOR };
            return (String::new(), helpers);
        };

        match (scope, self.object) {
            (Scope::Apps, None | Some("/")) => (" for the whole cluster".to_owned(), ADMINISTRATOR),
            (Scope::Apps, Some(id)) => match top_level_group(id) {
                Some(role) => (format!(" of the role '{role}'"), OWNERS),
                None => (format!(" that belong to no role's group, such as '{id}'"), ADMINISTRATOR),
            },
            (Scope::Roles, None) => (" in all roles".to_owned(), ADMINISTRATOR),
            (Scope::Roles, Some(role)) => (format!(" in the role '{role}'"), OWNERS),
            (Scope::InRoles | Scope::OwnOrInRoles, _) | (Scope::Containers, None) => {
                (" in another role".to_owned(), OWNERS)
            }
            // The object does not tell whether the role or the Unix user was the obstacle.
            (Scope::Containers, Some(user)) => (
                format!(" as the Unix user '{user}' in the requested role"),
                "an administrator for that Unix user or role",
            ),
            (Scope::Own, _) => {
                (" that a scheduler or another user has made".to_owned(), ADMINISTRATOR)
            }
            (Scope::Endpoints, Some(path)) => (format!(" at '{path}'"), ADMINISTRATOR),
            (Scope::Endpoints | Scope::All, _) => (String::new(), ADMINISTRATOR),
        }
    }
}

impl fmt::Display for UserDenial<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (limit, helpers) = self.limit_and_helpers();
        write!(f, "may not {}{limit}; ask {helpers}", activity(self.action))
    }
}

fn activity(action: Action) -> &'static str {
    use Action as A;

    match action {
        A::RegisterFrameworks | A::RunTasks => "run tasks",
        A::ReserveResources => "reserve resources",
        A::UnreserveResources => "release reservations",
        A::CreateVolumes => "create volumes",
        A::ResizeVolumes => "resize volumes",
        A::DestroyVolumes => "delete volumes",
        A::CreateBlockDisks | A::CreateMountDisks => "create disks",
        A::DestroyBlockDisks | A::DestroyMountDisks | A::DestroyRawDisks => "delete disks",
        A::TeardownFrameworks => "stop tasks or frameworks",
        A::ResizeTasks => "resize tasks",
        A::UpdateWeights => "change weights",
        A::GetQuotas => "view quotas",
        A::UpdateQuotas => "change quotas",
        A::GetEndpoints => "read statistics",
        A::ViewRoles => "view resources",
        A::ViewFrameworks => "view frameworks",
        A::ViewTasks | A::ViewExecutors | A::ViewContainers => "view tasks",
        A::ViewFlags => "view the settings of daemons",
        A::SetLogLevel => "change the log level",
        A::AccessSandboxes | A::AttachContainersOutput => "read the output or files of tasks",
        A::AccessMesosLogs => "read the logs of daemons",
        A::RegisterAgents => "register agents",
        A::DrainAgents => "drain agents",
        A::DeactivateAgents => "deactivate agents",
        A::ReactivateAgents => "reactivate agents",
        A::MarkAgentsGone => "remove agents",
        A::UpdateMaintenanceSchedules => "schedule maintenance",
        A::GetMaintenanceSchedules | A::GetMaintenanceStatuses => "view maintenance",
        A::StartMaintenances => "start maintenance",
        A::StopMaintenances => "stop maintenance",
        A::LaunchNestedContainersAsUser
        | A::LaunchNestedContainersUnderParentWithUser
        | A::LaunchNestedContainerSessionsAsUser
        | A::LaunchNestedContainerSessionsUnderParentWithUser
        | A::AttachContainersInput => "enter tasks",
        A::KillNestedContainers | A::WaitNestedContainers | A::RemoveNestedContainers => {
            "manage the containers of tasks"
        }
        A::LaunchStandaloneContainers
        | A::KillStandaloneContainers
        | A::WaitStandaloneContainers
        | A::RemoveStandaloneContainers
        | A::ViewStandaloneContainers => "use standalone containers",
        A::ModifyResourceProviderConfigs | A::MarkResourceProvidersGone => {
            "change resource providers"
        }
        A::ViewResourceProviders => "view resource providers",
        A::PruneImages => "manage the images of agents",
        A::ViewApps => "view apps",
        A::ManageApps => "manage apps",
        A::ViewServices => "view services",
        A::ViewServiceSecrets => "read the passwords of services",
        A::ManageServices => "manage services",
        A::ForceServices => "force changes of services",
        A::UploadServicePackages => "upload service packages",
        A::StoreState => "use the stored state of frameworks",
        A::ManageSecrets => "manage secrets",
        A::ManageMasters => "manage the masters",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AccessDenied, AclDecision, Reason};

    fn message(set: PermissionSet, action: Action, object: Option<&str>) -> String {
        let decision = AclDecision { is_allowed: false, action, reason: Reason::Grant(set) };
        let object = object.map(str::to_owned);
        AccessDenied { principal: Some("ann".to_owned()), object, decision }.to_string()
    }

    #[test]
    fn denial_names_the_activity_and_the_people_to_ask() {
        let developer = |action, object| message(PermissionSet::Developer, action, object);
        assert_eq!(
            developer(Action::DrainAgents, None),
            "Not authorized: the developer 'ann' may not drain agents; ask an administrator"
        );
        assert!(developer(Action::ManageApps, Some("/blog/web")).ends_with(
            "manage apps of the role 'blog'; ask an administrator, or a developer of that role"
        ));
        assert!(
            message(PermissionSet::Viewer, Action::ManageApps, Some("/blog/web"))
                .ends_with("may not manage apps; ask an administrator or a developer")
        );
    }

    #[test]
    fn only_daemons_are_told_the_names_of_actions_and_principals() {
        for &action in Action::ALL {
            let object = action.objects().ends_with("principals").then_some("marathon");
            for set in [PermissionSet::Developer, PermissionSet::Viewer] {
                let text = message(set, action, object);
                assert!(!text.contains('_') && !text.contains("marathon"), "{text}");
            }
            assert!(message(PermissionSet::Scheduler, action, object).contains(action.name()));
        }
    }
}
