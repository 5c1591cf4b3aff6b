//! Turns a child of the launcher from root into the user of a container.
//!
//! The first process of a container and its health checks go through the same steps, so that a
//! check has no more privileges than its task.

use std::os::fd::BorrowedFd;

use mezzo_agent_container::{HOST_ID_OF_ROOT, ProcessSpec, ResourceLimit, id_in_container};
use mezzo_agent_sys::{
    bound_capabilities, filter_system_calls, join_new_session_keyring,
    keep_capabilities_across_exec, set_inheritable_capabilities, set_resource_limit,
};
use nix::errno::Errno;
use nix::sched::{CloneFlags, setns};
use nix::sys::prctl::{set_dumpable, set_keepcaps, set_no_new_privs};
use nix::unistd::{Gid, Uid, geteuid, setgroups, setresgid, setresuid};

use crate::child::errno_of;
use crate::failure::{Failure, Step};
use crate::protocol::CAP_KILL;

/// The bit of `CAP_SETUID` in a capability set.
const CAP_SETUID: u64 = 1 << 7;

/// Returns whether init needs `CAP_KILL` in addition to the capabilities of its command. Without
/// that capability, init cannot signal a command that has changed its user.
///
/// Setuid programs count only in an image. A task must not be able to signal the host's setuid
/// programs through init.
pub(crate) fn init_needs_kill(spec: &ProcessSpec) -> bool {
    if spec.uid == if spec.user_namespace { HOST_ID_OF_ROOT } else { 0 } {
        return spec.capabilities() & CAP_KILL == 0;
    }
    let can_change_user = spec.ambient_capabilities & CAP_SETUID != 0
        || (spec.rootfs.is_some() && !spec.no_new_privileges());
    can_change_user && spec.ambient_capabilities & CAP_KILL == 0
}

/// Identity and restrictions of a process. The fields are those of [`ProcessSpec`].
#[derive(Debug)]
pub(crate) struct Credentials<'a> {
    pub uid: u32,
    pub gid: u32,
    pub groups: &'a [u32],
    /// The user namespace to enter, given as a namespace descriptor or as the pidfd of a process in
    /// that namespace.
    pub user_namespace: Option<BorrowedFd<'a>>,
    pub rlimits: &'a [ResourceLimit],
    /// Capability bounding set: bit N for capability N.
    pub capabilities: u64,
    /// May exceed the bounding set; see [`init_needs_kill`].
    pub ambient_capabilities: u64,
    pub system_calls: &'a [u8],
    pub no_new_privileges: bool,
}

impl Credentials<'_> {
    /// Applies the limits, restrictions and user and group ids to this process. The order of the
    /// steps matters, because later steps give up privileges that earlier steps need.
    pub fn apply(&self) -> Result<(), Failure> {
        let failed_at = |step| move |errno| Failure::new(step, errno);
        let io_failed_at = |step| move |error| Failure::new(step, errno_of(&error));

        if self.user_namespace.is_some() || !self.rlimits.is_empty() {
            // Make this process non-dumpable. It has a copy of the launcher's memory, with the
            // environments of all containers, which the task must not read through ptrace or a core
            // dump.
            set_dumpable(false).map_err(failed_at(Step::Limits))?;
        }
        // The inherited keyring has the keys of the session that started the agent, and all tasks
        // would share it.
        join_new_session_keyring().map_err(io_failed_at(Step::Confinement))?;
        for ResourceLimit { resource, soft, hard } in self.rlimits {
            set_resource_limit(*resource, *soft, *hard).map_err(io_failed_at(Step::Limits))?;
        }

        // A rootless launcher has no privileges to give up.
        if self.uid != 0 && self.uid == geteuid().as_raw() && self.user_namespace.is_none() {
            return set_no_new_privs().map_err(failed_at(Step::Confinement));
        }

        if let Some(namespace) = self.user_namespace {
            setns(namespace, CloneFlags::CLONE_NEWUSER).map_err(failed_at(Step::UserNamespace))?;
        }
        if self.ambient_capabilities & !self.capabilities != 0 {
            set_inheritable_capabilities(self.ambient_capabilities)
                .map_err(io_failed_at(Step::Confinement))?;
        }
        // Limit the capabilities only now, because entering a user namespace resets the bounding
        // set to all capabilities.
        bound_capabilities(self.capabilities).map_err(io_failed_at(Step::Confinement))?;
        if !self.system_calls.is_empty() {
            filter_system_calls(self.system_calls).map_err(io_failed_at(Step::SystemCalls))?;
        }

        if self.ambient_capabilities != 0 {
            set_keepcaps(true).map_err(failed_at(Step::Confinement))?;
        }
        self.change_ids()?;
        if self.ambient_capabilities != 0 {
            keep_capabilities_across_exec(self.ambient_capabilities)
                .map_err(io_failed_at(Step::Confinement))?;
        }
        if self.no_new_privileges {
            set_no_new_privs().map_err(failed_at(Step::Confinement))?;
        }
        Ok(())
    }

    fn change_ids(&self) -> Result<(), Failure> {
        let failed_at = |step| move |errno| Failure::new(step, errno);
        let local_id = |host_id: u32| match self.user_namespace {
            Some(_) => id_in_container(host_id).ok_or(Errno::EINVAL),
            None => Ok(host_id),
        };

        let groups = self.groups.iter().map(|group| local_id(*group).map(Gid::from_raw));
        let groups = groups.collect::<Result<Vec<_>, _>>();
        groups.and_then(|groups| setgroups(&groups)).map_err(failed_at(Step::Groups))?;
        let gid = local_id(self.gid).map(Gid::from_raw);
        gid.and_then(|gid| setresgid(gid, gid, gid)).map_err(failed_at(Step::Gid))?;
        let uid = local_id(self.uid).map(Uid::from_raw);
        uid.and_then(|uid| setresuid(uid, uid, uid)).map_err(failed_at(Step::Uid))
    }
}
