//! Keeps the user and the privileges of a subcontainer within those that its parent was launched
//! with. No master sees such a launch, and the parent's processes are no source of truth, because
//! the task controls them.

use std::io;

use mezzo_agent_container::{ContainerSpec, HOST_ID_OF_ROOT, ProcessSpec, host_id};
use mezzo_agent_launcher::CommandContext;
use mezzo_types::{ContainerError, ContainerRequest, SeccompRequest, capability_bit};

use super::{User, UserError};
use crate::isolators::IsolationPlan;
use crate::{Container, Process};

/// The settings that a subcontainer takes from its parent.
pub(super) struct Inheritance {
    init: Process,
    context: CommandContext,
    shares_processes: bool,
}

impl Inheritance {
    /// Refuses the settings that are out of the parent's reach, and adapts `request` to the parent.
    pub(super) fn new(
        parent: &Container,
        init: Process,
        context: CommandContext,
        request: &mut ContainerRequest,
    ) -> Result<Self, ContainerError> {
        request.check_nested()?;
        // In a nested container, `share_pid_namespace` refers to the parent instead of the host.
        let shares_processes = std::mem::take(&mut request.host_pid_namespace);

        let is_root = parent.demand.privileged || context.uid == 0;
        let rules = [
            (
                request.image.is_none() && parent.has_image(),
                "needs an image if its parent has an image",
            ),
            (
                request.image.is_none() && shares_processes,
                "needs an image to share its parent's PID namespace",
            ),
            (
                request.privileged && !parent.demand.privileged,
                "can be privileged only if its parent is privileged",
            ),
            (
                request.is_root_equivalent() && !is_root,
                "can have the privileges of root only if its parent has them",
            ),
            (
                request.seccomp != SeccompRequest::Default,
                "has its parent's seccomp profile; remove that setting",
            ),
            (
                !request.io_limits.is_unlimited(),
                "shares its parent's I/O limits; remove that setting",
            ),
        ];
        if let Some((_, rule)) = rules.into_iter().find(|(is_broken, _)| *is_broken) {
            return Err(refusal(rule));
        }

        request.hostname = request.hostname.take().or_else(|| context.hostname.clone());
        Ok(Inheritance { init, context, shares_processes })
    }

    /// Returns the subcontainer's user: the parent's user, unless the parent is root and the
    /// request names a user. `resolved` is the user that a task with the same request would get.
    pub(super) fn user(
        &self,
        spec: &ContainerSpec,
        request: &ContainerRequest,
        resolved: Result<User, UserError>,
    ) -> Result<User, UserError> {
        let parent = &self.context;
        let needs_mapping = request.has_user_namespace() && !parent.user_namespace;
        let map =
            |id| if needs_mapping { host_id(id).ok_or(UserError::Unmapped(id)) } else { Ok(id) };
        let uid = map(parent.uid)?;
        let gid = map(parent.gid)?;
        let groups = parent.groups.iter().copied().map(map).collect::<Result<_, _>>()?;

        let is_named = request.overrides.user.is_some()
            || spec.command().is_some_and(|command| command.user.is_some());
        match resolved {
            _ if is_named && matches!(parent.uid, 0 | HOST_ID_OF_ROOT) => resolved,
            Ok(user) if user.uid == uid => Ok(User { gid, groups, ..user }),
            _ if is_named => Err(UserError::NotOfParent { name: resolved?.name }),
            _ => Ok(User { name: spec.user.clone(), uid, gid, groups, home: "/".to_owned() }),
        }
    }

    /// Limits the capabilities, system calls and resource limits of `process` to the parent's.
    pub(super) fn restrict(
        &self,
        request: &ContainerRequest,
        process: &mut ProcessSpec,
    ) -> Result<(), ContainerError> {
        let parent = &self.context;
        let is_root = matches!(parent.uid, 0 | HOST_ID_OF_ROOT);
        let effective = if is_root { parent.capabilities } else { parent.ambient_capabilities };
        if request.capabilities.bounding_set(0) & !parent.capabilities != 0
            || process.ambient_capabilities & !effective != 0
        {
            return Err(refusal("can have only capabilities that its parent has"));
        }

        if let Some(confinement) = &mut process.confinement {
            confinement.capabilities &= parent.capabilities;
            confinement.no_new_privileges |= parent.no_new_privileges;
        }
        process.system_calls = parent.system_calls.to_vec();
        process.use_zygote = false;

        for limit in &parent.rlimits {
            match process.rlimits.iter().find(|own| own.resource == limit.resource) {
                Some(own) if own.hard > limit.hard => {
                    return Err(refusal("cannot raise an rlimit of its parent"));
                }
                Some(_) => {}
                None => process.rlimits.push(*limit),
            }
        }
        Ok(())
    }

    /// Adds the parent's PID namespace to `plan`, if the request shares it. The user namespace is
    /// then shared too, so that tools can inspect the parent's processes.
    pub(super) fn join_namespaces(&self, plan: &mut IsolationPlan) -> io::Result<()> {
        if !self.shares_processes {
            return Ok(());
        }

        plan.parent_pid_namespace = Some(self.init.open_namespace("pid_for_children")?);
        plan.process.join_pid_namespace = true;
        plan.process.pid_namespace = false;
        plan.process.nested_pid_namespace = false;

        // With `SYS_ADMIN`, the parent could use binfmt_misc to replace the new init, which is in
        // the host's PID namespace.
        let is_admin =
            capability_bit("SYS_ADMIN").is_some_and(|bit| self.context.capabilities & bit != 0);
        if self.context.user_namespace && !is_admin {
            plan.parent_user_namespace = Some(self.init.open_namespace("user")?);
        }
        Ok(())
    }
}

fn refusal(rule: &str) -> ContainerError {
    ContainerError::new("invalid nested container", format!("it {rule}"))
}
