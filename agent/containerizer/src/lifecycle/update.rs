//! Changes of the resources of a running container.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mezzo_types::{ContainerId, Resources};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sys::stat::{Mode, fstat};

use crate::accounts::AccountOwner;
use crate::isolators::{BoxError, ContainerDemand};
use crate::mailbox::Update;
use crate::pauses::Scope;
use crate::sandbox::FileOwner;
use crate::shared::Shared;
use crate::volumes::{self, LinkError, VolumeError};
use crate::{Container, Process};

/// Failure to change the resources of a container, apart from the failures of isolators and
/// plugins.
#[derive(Debug, thiserror::Error)]
pub(super) enum UpdateError {
    #[error("the container's cgroup has not been created, or was already removed")]
    NoCgroup,
    #[error("the container was removed")]
    Removed,
    #[error("the container has no sandbox")]
    NoSandbox,
    #[error(
        "an executor with an image cannot receive further persistent volumes; start a new executor"
    )]
    VolumesWithImage,
    #[error("could not open {0}")]
    OpenSandbox(PathBuf, #[source] Errno),
    #[error(transparent)]
    Locate(#[from] VolumeError),
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("could not mount a persistent volume")]
    Mount(#[source] io::Error),
}

impl Update {
    pub(super) fn has_volumes(&self) -> bool {
        !self.resources.persistent_volumes().is_empty()
    }

    /// Mounts new volumes and sets the new limits. Makes short blocking calls, and awaits the
    /// `update` step of each isolator.
    pub(super) async fn apply(self, shared: Arc<Shared>, id: ContainerId) -> Result<(), BoxError> {
        // A new volume makes the container a writer, which must not happen during a pause.
        let _ticket = if self.has_volumes() {
            let scope = Scope::new([id.clone()], self.resources.iter());
            Some(shared.pauses.gate.enter(scope).await)
        } else {
            None
        };

        let container = shared.containers.get(&id).ok_or(UpdateError::NoCgroup)?;
        if container.has_image() {
            // Refuse new volumes for a container with an image. The task controls all paths in its
            // image, so mounting there after the launch is unsafe.
            if !container.demand.resources.contains(&self.resources.persistent_volumes()) {
                return Err(UpdateError::VolumesWithImage.into());
            }
        } else if self.has_volumes() {
            let sandbox = container.sandbox.as_ref().ok_or(UpdateError::NoSandbox)?;
            link_volumes(&shared, sandbox, &self.resources)?;
            mount_volumes(&shared, container.process, &self.resources)?;
        }

        let demand = ContainerDemand::new(self.resources, &BTreeMap::new())?
            .with_gpus(shared.gpus().gpus_of(&id))?;
        let ContainerDemand { privileged, own_network, .. } = container.demand;
        let pod_ports = container.demand.pod_ports.clone();
        let demand = ContainerDemand { privileged, own_network, pod_ports, ..demand };
        let grant = shared.grant(&id, &demand)?;
        let container = Container { demand, ..Arc::unwrap_or_clone(container) };

        shared.isolators.update(&container).await?;
        shared.device_access.limit(&container.cgroup, &grant.devices)?;
        let owner = AccountOwner {
            framework: self.framework,
            task: self.executor.as_str().into(),
            container: id,
        };
        shared.accounts.admit(owner, &container.cgroup, &grant)?;

        let container = shared.containers.insert(container);
        Ok(shared.config.plugins.update(container.id.as_str(), &container.demand.resources).await?)
    }
}

/// Links a new task's volumes into the sandbox on behalf of the sandbox's owner, the executor's
/// user. Keeps existing links.
fn link_volumes(shared: &Shared, sandbox: &Path, resources: &Resources) -> Result<(), UpdateError> {
    let open_error = |errno| UpdateError::OpenSandbox(sandbox.to_owned(), errno);
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let directory = open(sandbox, flags, Mode::empty()).map_err(open_error)?;
    let stat = fstat(&directory).map_err(open_error)?;
    let owner = FileOwner { uid: stat.st_uid, gid: stat.st_gid };
    let claimed = volumes::claim(&shared.config.work_dir, resources, owner)?;
    Ok(volumes::link(&directory, &claimed, owner)?)
}

/// Mounts the persistent volumes of a new task into the running container of its executor. Without
/// these mounts, the container sees only the volumes that it was launched with.
fn mount_volumes(
    shared: &Shared,
    process: Option<Process>,
    resources: &Resources,
) -> Result<(), UpdateError> {
    let process = process.map(Process::open).transpose().map_err(UpdateError::Mount)?;
    // If the container has no process, there is nothing to mount. Its exit is reported separately.
    let Some(process) = process.flatten() else { return Ok(()) };
    for volume in resources.persistent_volumes().iter() {
        let location = volumes::locate(&shared.config.work_dir, volume)?;
        volumes::mount_into_container(&location.path, &shared.config.volume_roots, &process)
            .map_err(UpdateError::Mount)?;
    }
    Ok(())
}
