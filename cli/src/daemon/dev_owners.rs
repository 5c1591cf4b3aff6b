//! The users that `mezzo dev` admits.

use std::env;

use mezzo_access::Owners;
use mezzo_agent_containerizer::cgroups::{CgroupMounts, REVOCABLE_SUFFIX, Version};

use crate::output::failure::Failure;

/// Returns root and the user of `sudo`, without the tasks below the agent's `cgroups_root`.
pub(super) fn under_root(cgroups_root: &str) -> Result<Owners, Failure> {
    const PROBLEM: &str = "cannot keep tasks and other users from controlling the cluster";
    const HINT: &str = "add --tls to require certificates, or --open if you trust them all";

    let hierarchies = CgroupMounts::probe().map_err(|error| Failure::of(&error))?.hierarchies;
    let Some(v2) = hierarchies.iter().find(|hierarchy| hierarchy.version == Version::V2) else {
        return Err(Failure::new(format!("{PROBLEM}: cgroup v2 is not mounted")).hint(HINT));
    };
    let roots =
        ["", REVOCABLE_SUFFIX].map(|suffix| v2.mount_point.join([cgroups_root, suffix].concat()));

    let sudo_user = env::var("SUDO_UID").ok().and_then(|uid| uid.parse().ok());
    Owners::without_tasks(sudo_user, v2.mount_point.clone(), roots.into())
        .map_err(|error| Failure::from_error(PROBLEM, &error).hint(HINT))
}
