//! Changes of the resources of a running container.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use mezzo_types::{ContainerId, Resources};
use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;

use crate::accounts::AccountOwner;
use crate::isolators::{BoxError, ContainerDemand};
use crate::mailbox::Update;
use crate::sandbox::FileOwner;
use crate::shared::Shared;
use crate::volumes;
use crate::{Container, Process, chain};

impl Update {
    pub(super) fn has_volumes(&self) -> bool {
        !self.resources.persistent_volumes().is_empty()
    }

    /// Mounts new volumes and sets the new limits. Makes short blocking calls, and awaits the `update` step of each
    /// isolator.
    pub(super) async fn apply(self, shared: Arc<Shared>, id: ContainerId) -> Result<(), BoxError> {
        let container = shared
            .containers
            .get(&id)
            .ok_or("the container's cgroup has not been created, or was already removed")?;
        if container.has_image() {
            // Refuse new volumes for a container with an image. The task controls all paths in its image, so mounting
            // there after the launch is unsafe.
            if !container.demand.resources.contains(&self.resources.persistent_volumes()) {
                return Err("an executor with an image cannot receive further persistent volumes; start a new executor".into());
            }
        } else if self.has_volumes() {
            let sandbox = container.sandbox.as_ref().ok_or("the container has no sandbox")?;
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

/// Links a new task's volumes into the sandbox on behalf of the sandbox's owner, the executor's user. Keeps existing
/// links.
fn link_volumes(shared: &Shared, sandbox: &Path, resources: &Resources) -> Result<(), String> {
    let open_error =
        |e: &dyn std::error::Error| format!("could not open {}: {e}", sandbox.display());
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let directory = File::from(open(sandbox, flags, Mode::empty()).map_err(|e| open_error(&e))?);
    let metadata = directory.metadata().map_err(|e| open_error(&e))?;
    let owner = FileOwner { uid: metadata.uid(), gid: metadata.gid() };
    volumes::claim(&shared.config.work_dir, resources, owner)
        .and_then(|claimed| volumes::link(&directory, &claimed, owner))
        .map_err(|e| chain(&e))
}

/// Mounts the persistent volumes of a new task into the running container of its executor. Without these mounts, the
/// container sees only the volumes that it was launched with.
fn mount_volumes(
    shared: &Shared,
    process: Option<Process>,
    resources: &Resources,
) -> Result<(), String> {
    let mount_error =
        |error: std::io::Error| format!("could not mount a persistent volume: {error}");
    // If the container has no process, there is nothing to mount. Its exit is reported separately.
    let Some(process) = process.map(Process::open).transpose().map_err(mount_error)?.flatten()
    else {
        return Ok(());
    };
    for volume in resources.persistent_volumes().iter() {
        let location = volumes::locate(&shared.config.work_dir, volume).map_err(|e| chain(&e))?;
        volumes::mount_into_container(&location.path, &shared.config.volume_roots, &process)
            .map_err(mount_error)?;
    }
    Ok(())
}
