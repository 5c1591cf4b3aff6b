//! The rules for absolute paths, which mean paths of the agents.
//!
//! A writable path that no agent allows becomes a volume. It is refused if it is read-only, looks
//! like a file, or belongs to the system. While an agent is down, such a new volume needs
//! `--empty`. A path that a deployed service mounts as a host path stays a host path.
//!
//! `/etc/localtime` and `/etc/timezone` are always the agent's files, read-only, and are skipped if
//! missing. `/dev/null`, `/dev/zero`, `/dev/random` and `/dev/urandom` can be mounted at any path.

use mezzo_types::allows_host_path;

use crate::mount::Mount;
use crate::path_name::PathName;
use crate::project::ComposeProject;

/// Returns whether a volume must stand in for a writable path.
pub(crate) fn needs_volume(project: &ComposeProject<'_>, path: &PathName) -> bool {
    !path.is_of_system()
        && !is_in_use(project, path)
        && agents_allowing(project, path, false) == Some(0)
}

/// Warns of a mount whose data could stay behind on an agent, or that the scheduler's dry run
/// cannot check.
pub(crate) fn check(project: &ComposeProject<'_>, path: &PathName, mount: &Mount<'_>) {
    let origin = &mount.origin;
    match agents_allowing(project, path, mount.is_read_only) {
        None => origin.warn(format!(
            "instances start only on an agent that has {path} in its --allowed-host-paths"
        )),
        Some(count @ 2..) if !mount.is_read_only => origin.warn(format!(
            "{path} is a path of any of {count} agents, and its data does not follow an instance; \
             use a named volume, unless the agents share the path or a constraint chooses the agent"
        )),
        Some(_) => {}
    }
}

/// A host path stays a host path while its agent is missing, because a volume would start empty.
fn is_in_use(project: &ComposeProject<'_>, path: &PathName) -> bool {
    project.deployed.host_paths().any(|used| {
        let overlaps = used.contains(path) || path.contains(&used);
        // A monitor that mounts / says nothing about the data of other services.
        used == *path || (overlaps && !used.is_of_system() && !path.is_of_system())
    })
}

fn agents_allowing(
    project: &ComposeProject<'_>,
    path: &PathName,
    is_read_only: bool,
) -> Option<usize> {
    let agents = project.options.allowed_host_paths.as_ref()?;
    Some(agents.iter().filter(|paths| allows_host_path(paths, path.as_str(), is_read_only)).count())
}
