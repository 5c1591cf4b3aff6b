//! ACL checks for frameworks, and for operators who act on frameworks or resources. The master's
//! API layer authorizes all other operator calls, including reads.

use std::collections::BTreeSet;

use mezzo_authorization::{AccessDenied, Acls, Action, Object};
use mezzo_proto::v1;
use mezzo_types::{
    ContainerRequest, Resource, ResourceOperation, Resources, TaskId, UNRESERVED_ROLE, is_pod,
};

use crate::frameworks::Framework;
use crate::refusal::{Refusal, invalid};

/// Stores the authenticated principal in the `FrameworkInfo`, where agents and executors read it.
///
/// # Errors
/// Fails if the framework claims a different principal.
pub(crate) fn put_principal(
    info: &mut v1::FrameworkInfo,
    principal: Option<&str>,
) -> Result<(), Refusal> {
    let Some(actual) = principal else { return Ok(()) };
    if let Some(claimed) = info.principal.as_deref().filter(|claimed| *claimed != actual) {
        return Err(invalid!(
            "framework_info.principal is '{claimed}' but the caller is authenticated as '{actual}': both must be equal"
        ));
    }
    info.principal = Some(actual.to_owned());
    Ok(())
}

/// Checks whether the operator `principal` may apply `action` to `framework`, or to its `task`.
/// `framework` is `None` if it is unknown. An operator that may neither do that nor view the
/// framework gets the same denial as for an unknown framework, which does not name the owner.
pub(crate) fn may_manage(
    acls: &Acls,
    action: Action,
    principal: Option<&str>,
    framework: Option<&Framework>,
    task: Option<&TaskId>,
) -> Result<(), AccessDenied> {
    if let Some(framework) = framework {
        let owner = framework.acl_principal();
        let role = task.and_then(|id| framework.tasks().get(id)).map(|task| task.role.as_str());
        let object = Object { role, ..Object::named(Some(owner.unwrap_or_default())) };
        let result = acls.check_on(principal, action, object);
        let roles = framework.roles().iter().map(String::as_str);
        if result.is_ok() || acls.allow_framework(principal, &framework.info().user, owner, roles) {
            return result;
        }
    }
    acls.check_all(principal, action)
}

impl Framework {
    /// Returns the principal for ACL checks: the authenticated principal, or else the claimed
    /// principal.
    ///
    /// A framework acts only after it has subscribed, so a claim grants permissions only if the
    /// masters require no authentication. An agent's claim merely keeps other tenants from tearing
    /// a restored framework down.
    pub(crate) fn acl_principal(&self) -> Option<&str> {
        self.info().principal.as_deref()
    }

    /// Checks whether the framework may subscribe to these roles.
    pub(crate) fn may_use_roles(
        &self,
        acls: &Acls,
        roles: &BTreeSet<String>,
    ) -> Result<(), AccessDenied> {
        may_subscribe(acls, self.acl_principal(), roles)
    }

    /// Checks whether the framework may launch the task on an agent with the resources `total`.
    /// `executor` is the executor of its task group, if any.
    pub(crate) fn may_run(
        &self,
        acls: &Acls,
        role: &str,
        task: &v1::TaskInfo,
        executor: Option<&v1::ExecutorInfo>,
        total: &Resources,
    ) -> Result<(), AccessDenied> {
        let executor_resources = task.executor.iter().flat_map(|executor| &executor.resources);
        self.may_use_volumes(acls, task.resources.iter().chain(executor_resources), total)?;
        // A task of a pod runs in its own container.
        let executor = task.executor.as_ref().or(executor).filter(|executor| !is_pod(executor));
        let commands = [task.command.as_ref(), executor.and_then(|e| e.command.as_ref())];
        let user = commands.into_iter().flatten().find_map(|command| command.user.as_deref());
        let container = executor.map_or(&task.container, |executor| &executor.container);
        self.may_run_as(acls, role, user, container.as_ref())
    }

    /// Checks whether the framework may start a task group's executor, whose user can differ from
    /// the tasks' users.
    pub(crate) fn may_start(
        &self,
        acls: &Acls,
        role: &str,
        executor: &v1::ExecutorInfo,
        total: &Resources,
    ) -> Result<(), AccessDenied> {
        self.may_use_volumes(acls, &executor.resources, total)?;
        if is_pod(executor) {
            // A pod has no process, and so no user.
            return Ok(());
        }
        let user = executor.command.as_ref().and_then(|command| command.user.as_deref());
        self.may_run_as(acls, role, user, executor.container.as_ref())
    }

    /// Checks whether the framework may run a task as `user`. If the container has the privileges
    /// of root, the framework needs the permission to run tasks as root, regardless of `user`.
    fn may_run_as(
        &self,
        acls: &Acls,
        role: &str,
        user: Option<&str>,
        container: Option<&v1::ContainerInfo>,
    ) -> Result<(), AccessDenied> {
        // A parse error can be ignored here, because validation rejects such a container later.
        let request = ContainerRequest::parse(container).unwrap_or_default();
        let task = if request.is_root_equivalent() {
            Object::new("root", role)
        } else {
            Object::new(user.unwrap_or(&self.info().user), role)
                .unprivileged(request.has_user_namespace())
        };
        acls.check_on(self.acl_principal(), Action::RunTasks, task)
    }

    /// Checks whether the framework may use the persistent volumes among `resources`. As in Mesos,
    /// the volumes of `eng` are also offered to `eng/web`. A principal that is confined to
    /// `eng/web` must not get their data, so it needs the permission to subscribe to `eng`, unless
    /// it created the volume.
    fn may_use_volumes<'a>(
        &self,
        acls: &Acls,
        resources: impl IntoIterator<Item = &'a v1::Resource>,
        total: &Resources,
    ) -> Result<(), AccessDenied> {
        let principal = self.acl_principal();
        for resource in resources {
            if let Some(role) = volume_role(resource)
                && !self.roles().contains(role)
                && !is_creator(principal, resource, total)
            {
                acls.check(principal, Action::RegisterFrameworks, Some(role))?;
            }
        }
        Ok(())
    }

    /// Checks whether the framework may apply the operation to an agent with the resources `total`.
    pub(crate) fn may_apply_operation(
        &self,
        acls: &Acls,
        operation: &ResourceOperation,
        total: &Resources,
    ) -> Result<(), AccessDenied> {
        may_apply_operation(acls, self.acl_principal(), operation, total)
    }
}

/// Returns the role of a persistent volume, or `None` for any other resource.
fn volume_role(resource: &v1::Resource) -> Option<&str> {
    resource.disk.as_ref()?.persistence.as_ref()?;
    Some(resource.reservations.last().map_or(resource.role(), |top| top.role()))
}

/// Returns whether `principal` created `volume`. Reads the creator from `total`, the agent's
/// resources, because the request could name a false creator.
fn is_creator(principal: Option<&str>, volume: &v1::Resource, total: &Resources) -> bool {
    let Ok(volume) = Resource::from_proto(volume) else { return false };
    let existing = total.find_alike(&Resource { allocation_role: None, ..volume });
    existing.is_some_and(|existing| creator_of(existing) == principal)
}

/// Returns the principal that created a volume, if the volume names one.
fn creator_of(volume: &Resource) -> Option<&str> {
    volume.disk.as_ref()?.persistence.as_ref()?.principal.as_deref()
}

/// Checks whether `principal` may subscribe a framework to the roles.
pub(crate) fn may_subscribe(
    acls: &Acls,
    principal: Option<&str>,
    roles: &BTreeSet<String>,
) -> Result<(), AccessDenied> {
    acls.check_each(principal, Action::RegisterFrameworks, roles.iter().map(String::as_str))
}

/// Checks whether `principal` may apply the operation to an agent with the resources `total`.
pub(crate) fn may_apply_operation(
    acls: &Acls,
    principal: Option<&str>,
    operation: &ResourceOperation,
    total: &Resources,
) -> Result<(), AccessDenied> {
    let check = |action, object: &str| acls.check(principal, action, Some(object));
    let role =
        |resource: &Resource| resource.reservation_role().unwrap_or(UNRESERVED_ROLE).to_owned();

    match operation {
        ResourceOperation::Reserve { source, resources } => {
            // Replacing a reservation requires permission to unreserve the old reservation.
            let removed = reservations_not_in(source, resources);
            for (_, reserver) in &removed {
                check(Action::UnreserveResources, reserver)?;
            }

            // If no reservation is removed, check every resource. `added` omits a reservation that
            // is also in `source`, and is empty if `source` equals `resources`.
            if removed.is_empty() {
                for resource in resources.iter() {
                    check(Action::ReserveResources, &role(resource))?;
                }
            }
            let added = reservations_not_in(resources, source);
            for (role, _) in &added {
                check(Action::ReserveResources, role)?;
            }
        }
        ResourceOperation::Unreserve { resources } => {
            for resource in resources.iter() {
                let reserver =
                    resource.reservations.last().and_then(|top| top.principal.as_deref());
                check(Action::UnreserveResources, reserver.unwrap_or_default())?;
            }
        }
        ResourceOperation::Create { volumes } => {
            for volume in volumes.iter() {
                check(Action::CreateVolumes, &role(volume))?;
            }
        }
        ResourceOperation::Destroy { volumes } => {
            for volume in volumes.unallocated().iter() {
                may_destroy(acls, principal, volume, total)?;
            }
        }
        ResourceOperation::Grow { volume, .. } | ResourceOperation::Shrink { volume, .. } => {
            check(Action::ResizeVolumes, &role(volume))?;
        }
    }
    Ok(())
}

/// Checks whether `principal` may destroy `volume` on an agent with the resources `total`. The
/// denial is the same for every volume, so it reveals neither the creator nor whether the volume
/// exists.
fn may_destroy(
    acls: &Acls,
    principal: Option<&str>,
    volume: &Resource,
    total: &Resources,
) -> Result<(), AccessDenied> {
    // Read the volume's creator from the agent's resources, not from the request. Volumes compare
    // equal regardless of their creator, so the request could name a false creator.
    let existing = total.find_alike(volume).or_else(|| {
        // The volume does not exist. Do not hide that from a caller that may create the volume,
        // because a CREATE would reveal it anyway. For such a caller, check the creator that the
        // request names.
        let role = volume.reservation_role().unwrap_or(UNRESERVED_ROLE);
        acls.allow(principal, Action::CreateVolumes, Some(role)).then_some(volume)
    });

    let is_allowed = existing.is_some_and(|existing| {
        acls.allow(
            principal,
            Action::DestroyVolumes,
            Some(creator_of(existing).unwrap_or_default()),
        )
    });
    if is_allowed { Ok(()) } else { acls.check_all(principal, Action::DestroyVolumes) }
}

/// Returns whether an operator call of `principal` may rescind offers to `role` in order to apply
/// the operation.
pub(crate) fn may_rescind(
    acls: &Acls,
    principal: Option<&str>,
    operation: &ResourceOperation,
    role: &str,
) -> bool {
    let for_role = |action| acls.allow(principal, action, Some(role));
    // The ACLs for UNRESERVE and DESTROY name principals, so they cannot be checked against `role`.
    // The caller needs either that permission for all principals, or the permission to RESERVE or
    // CREATE for `role`.
    match operation {
        ResourceOperation::Reserve { .. } => for_role(Action::ReserveResources),
        ResourceOperation::Unreserve { .. } => {
            for_role(Action::ReserveResources)
                || acls.allow_all(principal, Action::UnreserveResources)
        }
        ResourceOperation::Create { .. } => for_role(Action::CreateVolumes),
        ResourceOperation::Destroy { .. } => {
            for_role(Action::CreateVolumes) || acls.allow_all(principal, Action::DestroyVolumes)
        }
        ResourceOperation::Grow { .. } | ResourceOperation::Shrink { .. } => {
            for_role(Action::ResizeVolumes)
        }
    }
}

/// Returns the role and principal of every reservation that is in `resources` but not in `others`.
/// Reservations with different labels are different reservations.
fn reservations_not_in(resources: &Resources, others: &Resources) -> BTreeSet<(String, String)> {
    let others =
        BTreeSet::from_iter(others.iter().flat_map(|resource| resource.reservations.iter()));
    resources
        .iter()
        .flat_map(|resource| resource.reservations.iter())
        .filter(|level| !others.contains(level))
        .map(|level| {
            (level.role.to_string(), level.principal.as_deref().unwrap_or_default().to_owned())
        })
        .collect()
}
