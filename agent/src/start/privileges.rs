//! Drops the privileges that the agent, the launcher and tasks do not need.

use std::io;

use mezzo_agent_containerizer::isolators::parse_capabilities;
use mezzo_agent_containerizer::seccomp::{Filter, ProfileError};
use mezzo_agent_sys::{
    bound_capabilities, filter_system_calls, filters_system_calls, limit_capabilities,
};

/// Capabilities that the agent needs to unpack images, and to create, inspect and confine
/// containers.
const REQUIRED: &str = "BPF,CHOWN,DAC_OVERRIDE,DAC_READ_SEARCH,FOWNER,FSETID,KILL,LINUX_IMMUTABLE,MKNOD,NET_ADMIN,NET_BIND_SERVICE,\
                   PERFMON,SETFCAP,SETGID,SETPCAP,SETUID,SYS_ADMIN,SYS_CHROOT,SYS_PTRACE,SYS_RESOURCE,SYSLOG";

/// Capabilities that the agent always removes from its bounding set: kernel modules, raw I/O, the
/// clock, reboot, audit and MAC policy. The list is not configurable, because a change would not
/// reach `mezzo-launcher`: that process keeps running across agent restarts, with the bounding set
/// that it inherited at its start.
const FORBIDDEN: &str = "AUDIT_CONTROL,AUDIT_READ,BLOCK_SUSPEND,MAC_ADMIN,MAC_OVERRIDE,SYS_BOOT,SYS_MODULE,SYS_PACCT,SYS_RAWIO,\
                         SYS_TIME,WAKE_ALARM";

/// Failure to drop privileges.
#[derive(Debug, thiserror::Error)]
pub enum PrivilegesError {
    #[error("could not drop capabilities that the agent does not need")]
    Capabilities(#[source] io::Error),
    #[error("could not install the agent's seccomp filter")]
    SystemCalls(#[source] io::Error),
    #[error(transparent)]
    Filter(#[from] ProfileError),
}

/// Permanently drops the privileges that neither the agent nor its children need. Call it before
/// starting threads, because existing threads keep their privileges. Does nothing unless run as
/// root.
///
/// # Errors
/// Fails if the kernel or libseccomp rejects the change.
pub fn give_up_privileges() -> Result<(), PrivilegesError> {
    if !nix::unistd::geteuid().is_root() {
        return Ok(());
    }

    // Install the seccomp filter before dropping capabilities, because installing it needs a
    // capability. An agent that re-executed itself already has the filter.
    if !filters_system_calls() {
        let filter = Filter::for_agent()?;
        filter_system_calls(filter.program()).map_err(PrivilegesError::SystemCalls)?;
    }

    let mask = |names| parse_capabilities(names).unwrap_or_default();
    bound_capabilities(!mask(FORBIDDEN))
        .and_then(|()| limit_capabilities(mask(REQUIRED)))
        .map_err(PrivilegesError::Capabilities)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capability_lists_are_valid_and_disjoint() {
        let [required, forbidden] =
            [REQUIRED, FORBIDDEN].map(|names| parse_capabilities(names).expect("known"));
        assert_eq!((required.count_ones(), forbidden.count_ones()), (21, 11));
        assert_eq!(required & forbidden, 0);
    }
}
