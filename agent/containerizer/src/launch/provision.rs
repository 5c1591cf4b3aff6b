//! The launch steps that only containers with images need: protecting the images from garbage collection, creating the
//! writable layer and creating the user namespace.
//!
//! This work runs on a second thread while the sandbox and the cgroup are created, so it does not delay the start.

use std::hash::{BuildHasher, RandomState};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use mezzo_agent_container::{HOST_ID_OF_ROOT, LaunchStage, MAPPED_IDS, namespace_owner};
use mezzo_agent_sys::create_user_namespace;
use mezzo_types::ContainerId;
use tokio::task::{self, JoinHandle};

use super::LaunchError;
use super::prepare::Launch;
use crate::provisioner::Provisioner;
use crate::sandbox::Owner;
use crate::shared::Shared;

/// The background job that prepares a container's images and user namespace. Call [`finish`](Self::finish) even if the
/// launch fails. Otherwise the job could still be creating files while the container is being removed.
#[must_use]
pub(super) struct Provisioning(Option<JoinHandle<Result<Option<OwnedFd>, LaunchError>>>);

impl Provisioning {
    pub(super) fn start(shared: &Arc<Shared>, id: &ContainerId, launch: &Arc<Launch>) -> Self {
        Provisioning((!launch.images.is_empty()).then(|| {
            let (shared, id, launch) = (Arc::clone(shared), id.clone(), Arc::clone(launch));
            task::spawn_blocking(move || provision(&shared.provisioner, &id, &launch))
        }))
    }

    /// Waits for the background job. Returns the container's user namespace, if it has its own.
    pub(super) async fn finish(self) -> Result<Option<OwnedFd>, LaunchError> {
        match self.0 {
            Some(work) => work.await?,
            None => Ok(None),
        }
    }
}

fn provision(
    provisioner: &Provisioner,
    id: &ContainerId,
    Launch { request, images }: &Launch,
) -> Result<Option<OwnedFd>, LaunchError> {
    let failed = LaunchError::at(LaunchStage::Image);
    provisioner.hold(id, images).map_err(&failed)?;
    if request.image.is_some() {
        let root = if request.has_user_namespace() { HOST_ID_OF_ROOT } else { 0 };
        provisioner.create_root_layer(id, Owner { uid: root, gid: root }).map_err(&failed)?;
    }
    request.has_user_namespace().then(user_namespace).transpose()
}

/// Creates a user namespace for one container. Containers do not share a user namespace, so that the capabilities of
/// one container give it no power over another.
fn user_namespace() -> Result<OwnedFd, LaunchError> {
    // Choose the user id that owns the namespace at random, so that the agent need not remember which ids are in use.
    // If two containers get the same owner, they merely share the kernel's per-user limits, such as the number of
    // inotify instances.
    let owner = namespace_owner(RandomState::new().hash_one(()) as u32);
    create_user_namespace(owner, HOST_ID_OF_ROOT, MAPPED_IDS).map_err(|error| LaunchError {
        stage: LaunchStage::Isolate,
        message: format!(
            "could not create a user namespace: {error}; check `sysctl user.max_user_namespaces`"
        ),
    })
}
