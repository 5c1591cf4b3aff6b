//! What the agent itself can do, and with it the launcher and every task: no more than they need.

use std::io;

use mezzo_agent_containerizer::isolators::capabilities;
use mezzo_agent_containerizer::seccomp::{Filter, ProfileError};
use mezzo_agent_sys::{
    bound_capabilities, filter_system_calls, filters_system_calls, limit_capabilities,
};

/// What containers are made, looked into and guarded with.
const OWN: &str = "BPF,CHOWN,DAC_OVERRIDE,DAC_READ_SEARCH,FOWNER,FSETID,KILL,LINUX_IMMUTABLE,MKNOD,NET_ADMIN,NET_BIND_SERVICE,\
                   PERFMON,SETGID,SETPCAP,SETUID,SYS_ADMIN,SYS_CHROOT,SYS_PTRACE,SYS_RESOURCE,SYSLOG";

/// What no task gets either, whatever the operator allows: modules, raw devices, the clock and the machine's end, its audit and its
/// rules. Always the same, for the launcher keeps what the agent had that started it.
const OF_NOBODY: &str = "AUDIT_CONTROL,AUDIT_READ,BLOCK_SUSPEND,MAC_ADMIN,MAC_OVERRIDE,SYS_BOOT,SYS_MODULE,SYS_PACCT,SYS_RAWIO,\
                         SYS_TIME,WAKE_ALARM";

/// Why the agent keeps what it should not have.
#[derive(Debug, thiserror::Error)]
pub enum PrivilegesError {
    #[error("could not give up capabilities that the agent does not need")]
    Capabilities(#[source] io::Error),
    #[error("could not give up system calls that the agent does not need")]
    SystemCalls(#[source] io::Error),
    #[error(transparent)]
    Filter(#[from] ProfileError),
}

/// Gives up for ever what neither the agent nor anything that it starts needs. To be called by root before there are other threads,
/// which would keep what they have; for others it does nothing.
///
/// # Errors
/// The kernel refuses, or libseccomp does.
pub fn give_up_privileges() -> Result<(), PrivilegesError> {
    if !nix::unistd::geteuid().is_root() {
        return Ok(());
    }
    // First, for it needs a capability. An agent that has started again in the same process has its filter.
    if !filters_system_calls() {
        let filter = Filter::of_agent()?;
        filter_system_calls(filter.program()).map_err(PrivilegesError::SystemCalls)?;
    }
    let known = |names| capabilities(names).unwrap_or_default();
    bound_capabilities(!known(OF_NOBODY))
        .and_then(|()| limit_capabilities(known(OWN)))
        .map_err(PrivilegesError::Capabilities)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_agent_knows_its_capabilities() {
        let [own, of_nobody] = [OWN, OF_NOBODY].map(|names| capabilities(names).expect("known"));
        assert_eq!((own.count_ones(), of_nobody.count_ones()), (20, 11));
        assert_eq!(own & of_nobody, 0);
    }
}
