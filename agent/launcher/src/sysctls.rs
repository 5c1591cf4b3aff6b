//! Sets the kernel parameters of a container's own namespaces.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use mezzo_agent_container::ProcessSpec;

use crate::child::errno_of;
use crate::failure::{Failure, Step};
use crate::file_systems::print_error;
use crate::launch::ExecPlan;
use crate::request_error::RequestError;

/// Refuses a parameter that would be written to a namespace of the host.
pub(crate) fn check(spec: &ProcessSpec) -> Result<(), RequestError> {
    for name in spec.sysctls.keys() {
        let is_own = if name.starts_with("net.") { spec.join_network } else { spec.ipc_namespace };
        if !is_own {
            return Err(RequestError::SysctlNeedsNamespace(name.clone()));
        }
    }
    Ok(())
}

/// Writes the parameters. Call it in the container's namespaces, while the host's `/proc` is
/// visible: `/proc/sys` always shows the namespaces of the caller.
pub(crate) fn apply(plan: &ExecPlan) -> Result<(), Failure> {
    for (name, value) in &plan.spec.sysctls {
        let path = Path::new("/proc/sys").join(name.replace('.', "/"));
        let Err(error) = fs::write(path, value) else { continue };

        // A kernel without IPv6 has nothing to disable.
        if error.kind() != ErrorKind::NotFound || !name.starts_with("net.ipv6.") {
            print_error(plan, format_args!("cannot set {name} to {value}: {error}"));
            return Err(Failure::new(Step::Sysctl, errno_of(&error)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameter_needs_its_own_namespace() {
        for (name, is_network) in [("net.core.somaxconn", true), ("kernel.shmmax", false)] {
            let spec = |join_network: bool| ProcessSpec {
                sysctls: [(name.to_owned(), "1".to_owned())].into(),
                join_network,
                ipc_namespace: !join_network,
                ..ProcessSpec::default()
            };
            assert!(check(&spec(is_network)).is_ok() && check(&spec(!is_network)).is_err());
        }
    }
}
