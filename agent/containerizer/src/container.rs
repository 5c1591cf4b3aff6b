//! The [`Container`] type that is passed to isolators, and the table of all containers.

use std::collections::HashMap;
use std::io;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;

use mezzo_agent_container::{Namespaces, Tenant, limit_owner};
use mezzo_agent_sys::in_mount_namespace;
use mezzo_types::ContainerId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::Process;
use crate::cgroups::ContainerCgroup;
use crate::isolators::ContainerDemand;

/// Root file system of containers without an image.
pub(crate) const HOST_ROOTFS: &str = "/";

/// A container, from the creation of its cgroup until the removal of its cgroup.
#[derive(Clone, Debug)]
pub struct Container {
    pub id: ContainerId,
    /// The container's principal and role. Both are empty for an orphan.
    pub tenant: Tenant,
    /// The container's resources and limits. After an agent restart, this field lacks the CPU and
    /// memory limits and the seccomp setting of a recovered container.
    pub demand: ContainerDemand,
    pub cgroup: ContainerCgroup,
    /// Absolute path on the host. `None` for an orphan: a container that was found without a
    /// record.
    pub sandbox: Option<PathBuf>,
    /// `/` for a container on the host's file system. For a container with an image, the path of
    /// its writable layer, which exists once the container has a process.
    pub rootfs: PathBuf,
    pub namespaces: Namespaces,
    /// The container's first process (its init). `None` before the process exists and after it has
    /// ended.
    pub process: Option<Process>,
}

impl Container {
    /// Returns whether the container has an image as its root file system.
    pub fn has_image(&self) -> bool {
        self.rootfs.as_os_str() != HOST_ROOTFS
    }

    /// Returns whether the container counts towards the limits of an ancestor instead of having its
    /// own limits.
    pub fn is_subcontainer(&self) -> bool {
        limit_owner(self.id.as_str()).is_some()
    }

    /// Runs `work` as root in the container's mount namespace, and blocks meanwhile.
    ///
    /// A task controls the files that its user can write, so `work` must not follow symbolic links
    /// there.
    ///
    /// # Errors
    /// Fails if `work` fails, if the container has no process, or if it shares the host's mounts.
    pub fn in_mount_namespace<T: Send>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
        if !self.namespaces.mount {
            return Err(io::Error::other(
                "the container has no mount namespace; add namespaces/mount to --isolation",
            ));
        }
        let process = self.process.map(Process::open).transpose()?.flatten();
        let process = process.ok_or_else(|| io::Error::other("the container is not running"))?;
        in_mount_namespace(process.as_fd(), work)
    }
}

/// All containers that have a cgroup. A lookup returns an immutable snapshot of the container, so
/// the mutex is not held while an isolator works on that container.
#[derive(Debug, Default)]
pub(crate) struct Containers {
    by_id: Mutex<HashMap<ContainerId, Arc<Container>>>,
    started: Notify,
}

impl Containers {
    /// Adds a container, or replaces the container with the same id.
    pub(crate) fn insert(&self, container: Container) -> Arc<Container> {
        let container = Arc::new(container);
        self.by_id.lock().insert(container.id.clone(), Arc::clone(&container));
        container
    }

    pub(crate) fn get(&self, id: &ContainerId) -> Option<Arc<Container>> {
        self.by_id.lock().get(id).cloned()
    }

    pub(crate) fn set_process(&self, id: &ContainerId, process: Option<Process>) {
        if let Some(container) = self.by_id.lock().get_mut(id) {
            Arc::make_mut(container).process = process;
        }
        if process.is_some() {
            self.started.notify_one();
        }
    }

    /// Waits until a container has got a process since the previous call. Supports only one caller.
    pub(crate) async fn next_start(&self) {
        self.started.notified().await;
    }

    pub(crate) fn ids(&self) -> Vec<ContainerId> {
        self.by_id.lock().keys().cloned().collect()
    }

    /// Returns the containers that have a process and their own limits.
    pub(crate) fn running(&self) -> Vec<Arc<Container>> {
        let by_id = self.by_id.lock();
        let running = by_id.values().filter(|container| container.process.is_some());
        running.filter(|container| !container.is_subcontainer()).cloned().collect()
    }

    pub(crate) fn remove(&self, id: &ContainerId) {
        self.by_id.lock().remove(id);
    }
}
