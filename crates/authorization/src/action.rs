//! The actions that ACLs control.

use std::fmt;
use std::str::FromStr;

/// Defines each action with the name of its ACL and the name of the object field in its rules.
macro_rules! actions {
    ($($action:ident $list:literal $objects:literal,)*) => {
        /// An action that needs authorization. All are named after Mesos' ACLs, except those for
        /// resizing tasks, for apps, for the state of frameworks, for secrets and for masters,
        /// which Mesos lacks.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Action { $($action,)* }

        impl Action {
            /// All actions.
            pub const ALL: &[Action] = &[$(Action::$action,)*];

            const fn names(self) -> (&'static str, &'static str) {
                match self { $(Action::$action => ($list, $objects),)* }
            }
        }
    };
}

actions! {
    RegisterFrameworks "register_frameworks" "roles",
    RunTasks "run_tasks" "users",
    ReserveResources "reserve_resources" "roles",
    UnreserveResources "unreserve_resources" "reserver_principals",
    CreateVolumes "create_volumes" "roles",
    ResizeVolumes "resize_volumes" "roles",
    DestroyVolumes "destroy_volumes" "creator_principals",
    CreateBlockDisks "create_block_disks" "roles",
    DestroyBlockDisks "destroy_block_disks" "roles",
    CreateMountDisks "create_mount_disks" "roles",
    DestroyMountDisks "destroy_mount_disks" "roles",
    DestroyRawDisks "destroy_raw_disks" "roles",
    TeardownFrameworks "teardown_frameworks" "framework_principals",
    ResizeTasks "resize_tasks" "framework_principals",
    UpdateWeights "update_weights" "roles",
    GetQuotas "get_quotas" "roles",
    UpdateQuotas "update_quotas" "roles",
    GetEndpoints "get_endpoints" "paths",
    ViewRoles "view_roles" "roles",
    ViewFrameworks "view_frameworks" "users",
    ViewTasks "view_tasks" "users",
    ViewExecutors "view_executors" "users",
    ViewFlags "view_flags" "flags",
    SetLogLevel "set_log_level" "level",
    AccessSandboxes "access_sandboxes" "users",
    AccessMesosLogs "access_mesos_logs" "logs",
    RegisterAgents "register_agents" "agents",
    DrainAgents "drain_agents" "agents",
    DeactivateAgents "deactivate_agents" "agents",
    ReactivateAgents "reactivate_agents" "agents",
    MarkAgentsGone "mark_agents_gone" "agents",
    UpdateMaintenanceSchedules "update_maintenance_schedules" "machines",
    GetMaintenanceSchedules "get_maintenance_schedules" "machines",
    StartMaintenances "start_maintenances" "machines",
    StopMaintenances "stop_maintenances" "machines",
    GetMaintenanceStatuses "get_maintenance_statuses" "machines",
    LaunchNestedContainersAsUser "launch_nested_containers_as_user" "users",
    LaunchNestedContainersUnderParentWithUser "launch_nested_containers_under_parent_with_user" "users",
    LaunchNestedContainerSessionsAsUser "launch_nested_container_sessions_as_user" "users",
    LaunchNestedContainerSessionsUnderParentWithUser
        "launch_nested_container_sessions_under_parent_with_user" "users",
    KillNestedContainers "kill_nested_containers" "users",
    WaitNestedContainers "wait_nested_containers" "users",
    RemoveNestedContainers "remove_nested_containers" "users",
    AttachContainersInput "attach_containers_input" "users",
    AttachContainersOutput "attach_containers_output" "users",
    ViewContainers "view_containers" "users",
    LaunchStandaloneContainers "launch_standalone_containers" "users",
    KillStandaloneContainers "kill_standalone_containers" "users",
    WaitStandaloneContainers "wait_standalone_containers" "users",
    RemoveStandaloneContainers "remove_standalone_containers" "users",
    ViewStandaloneContainers "view_standalone_containers" "users",
    ModifyResourceProviderConfigs "modify_resource_provider_configs" "resource_providers",
    MarkResourceProvidersGone "mark_resource_providers_gone" "resource_providers",
    ViewResourceProviders "view_resource_providers" "resource_providers",
    PruneImages "prune_images" "images",
    ViewApps "view_apps" "apps",
    ManageApps "manage_apps" "apps",
    ViewServices "view_services" "services",
    ViewServiceSecrets "view_service_secrets" "services",
    ManageServices "manage_services" "services",
    ForceServices "force_services" "services",
    UploadServicePackages "upload_service_packages" "services",
    StoreState "store_state" "namespaces",
    ManageSecrets "manage_secrets" "roles",
    ManageMasters "manage_masters" "masters",
}

impl Action {
    /// Returns the name of the action's ACL.
    pub const fn name(self) -> &'static str {
        self.names().0
    }

    /// Returns the name of the object field in the action's rules, such as `roles` or `users`.
    pub const fn objects(self) -> &'static str {
        self.names().1
    }

    /// Returns whether `permissive` does not cover the action. ACLs that predate the secret store
    /// must not let every principal choose the passwords of other roles.
    pub const fn needs_rule(self) -> bool {
        self.is_container_api() || matches!(self, Action::ManageSecrets)
    }

    /// Returns whether the action belongs to the agent's container API, which `permissive` does not
    /// cover. A command in another principal's task would bypass most other rules, such as those of
    /// `run_tasks` and `access_sandboxes`.
    pub const fn is_container_api(self) -> bool {
        matches!(
            self,
            Action::LaunchNestedContainersAsUser
                | Action::LaunchNestedContainersUnderParentWithUser
                | Action::LaunchNestedContainerSessionsAsUser
                | Action::LaunchNestedContainerSessionsUnderParentWithUser
                | Action::KillNestedContainers
                | Action::WaitNestedContainers
                | Action::RemoveNestedContainers
                | Action::AttachContainersInput
                | Action::AttachContainersOutput
                | Action::LaunchStandaloneContainers
                | Action::KillStandaloneContainers
                | Action::WaitStandaloneContainers
                | Action::RemoveStandaloneContainers
                | Action::ViewStandaloneContainers
        )
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// No action has this name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "unknown ACL action '{0}'; valid actions are: {valid}",
    valid = valid_names()
)]
pub struct UnknownAction(pub String);

fn valid_names() -> String {
    Vec::from_iter(Action::ALL.iter().map(|action| action.name())).join(", ")
}

impl FromStr for Action {
    type Err = UnknownAction;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let found = Action::ALL.iter().copied().find(|action| action.name() == name);
        found.ok_or_else(|| UnknownAction(name.to_owned()))
    }
}
