//! Fetches the URIs of a container into its sandbox, or into a directory that it shares with other
//! containers.

use std::path::Path;

use mezzo_agent_container::{ContainerSpec, LaunchStage, Mount, MountSource, path_bytes};
use mezzo_agent_fetcher::SharedRequest;
use mezzo_agent_sys::FileAccess;
use tokio_util::sync::CancellationToken;

use super::prepare::Services;
use super::pull::fetch_reporter;
use super::{LaunchError, User};

/// Mount point of the shared directory, in the sandbox.
const SHARED_FILES: &str = "shared-files";

/// Returns the read-only mount of the files, if they are shared. Blocks.
pub(super) fn fetch(
    services: &Services<'_>,
    spec: &ContainerSpec,
    user: &User,
    sandbox: &Path,
    cancellation: &CancellationToken,
) -> Result<Option<Mount>, LaunchError> {
    let Services { fetcher, provisioner, events, .. } = services;
    let user = FileAccess { uid: user.uid, gid: user.gid, groups: &user.groups };
    let tenant = &spec.tenant();
    let mut report = fetch_reporter(spec, events);

    if !spec.has_shared_uris() {
        let uris = spec.uris().iter().enumerate().map(|(done, uri)| {
            report(done);
            uri
        });
        fetcher
            .fetch(uris, sandbox, Some(user), tenant, cancellation)
            .map_err(LaunchError::at_stage(LaunchStage::Fetch))?;
        return Ok(None);
    }

    provisioner.register(&spec.container_id);
    let holder = spec.container_id.as_str();
    let request = SharedRequest { holder, uris: spec.uris(), user, tenant };
    let directory = fetcher
        .fetch_shared(provisioner.images(), request, report, cancellation)
        .map_err(LaunchError::at_stage(LaunchStage::Fetch))?;
    Ok(Some(Mount::new(SHARED_FILES, MountSource::Path(path_bytes(directory)), true)))
}
