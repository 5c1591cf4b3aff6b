//! The launch steps that only containers with images need: protecting the images from garbage
//! collection, creating the writable layer and obtaining a user namespace.
//!
//! This work runs on a second thread while the first thread creates the sandbox, so it does not
//! delay the start. The second thread has less to do, so it also creates the container's cgroup. A
//! launch without images uses only one thread, which costs less CPU time.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use mezzo_agent_container::{HOST_ID_OF_ROOT, LaunchStage};
use mezzo_types::ContainerId;
use tokio::sync::oneshot;

use super::LaunchError;
use super::prepare::ValidatedLaunch;
use crate::blocking;
use crate::cgroups::{Cgroups, ContainerCgroup};
use crate::host::user_namespace::UserNamespaces;
use crate::provisioner::Provisioner;
use crate::sandbox::FileOwner;

/// A result that the background job will send; `None` if the job does not produce this result.
type PendingResult<T> = Option<oneshot::Receiver<Result<T, LaunchError>>>;

/// The background job that prepares a container with images. Call [`finish`](Self::finish) even if
/// the launch fails. Otherwise the job could still be creating the cgroup or files while the
/// container is being removed.
#[derive(Default)]
#[must_use]
pub(super) struct ProvisionJob {
    cgroup: PendingResult<ContainerCgroup>,
    user_namespace: PendingResult<Option<OwnedFd>>,
}

impl ProvisionJob {
    /// Starts the job. The job creates the container's cgroup only if it is given `cgroups`.
    pub(super) fn start(
        provisioner: &Arc<Provisioner>,
        user_namespaces: &Arc<UserNamespaces>,
        cgroups: Option<&Arc<Cgroups>>,
        id: &ContainerId,
        launch: &Arc<ValidatedLaunch>,
    ) -> Self {
        if launch.images.is_empty() {
            return ProvisionJob::default();
        }

        let (cgroup_sender, cgroup) = cgroups.map(|_| oneshot::channel()).unzip();
        let (namespace_sender, user_namespace) = oneshot::channel();
        let provisioner = Arc::clone(provisioner);
        let user_namespaces = Arc::clone(user_namespaces);
        let cgroups = cgroups.cloned();
        let id = id.clone();
        let launch = Arc::clone(launch);

        blocking::spawn(move || {
            // Ignore failed sends: if the agent is stopping, the launch no longer waits for the
            // results.
            if let Some((cgroups, cgroup_sender)) = cgroups.zip(cgroup_sender) {
                let cgroup = cgroups.create_as(id.as_str(), launch.is_revocable);
                let _ =
                    cgroup_sender.send(cgroup.map_err(LaunchError::at_stage(LaunchStage::Isolate)));
            }
            let _ = namespace_sender.send(provision(&provisioner, &user_namespaces, &id, &launch));
            if launch.request.has_user_namespace() {
                user_namespaces.refill();
            }
        });

        ProvisionJob { cgroup, user_namespace: Some(user_namespace) }
    }

    /// Waits for the container's cgroup. Returns `None` if the caller must create the cgroup.
    pub(super) async fn cgroup(&mut self) -> Result<Option<ContainerCgroup>, LaunchError> {
        receive(self.cgroup.take()).await
    }

    /// Waits for all work on this container. Returns the container's user namespace, if it has its
    /// own.
    pub(super) async fn finish(self) -> Result<Option<OwnedFd>, LaunchError> {
        Ok(receive(self.user_namespace).await?.flatten())
    }
}

async fn receive<T>(pending: PendingResult<T>) -> Result<Option<T>, LaunchError> {
    let Some(receiver) = pending else { return Ok(None) };
    let result = receiver.await.map_err(|_| LaunchError {
        stage: LaunchStage::Image,
        message: "internal error of the agent while it prepared the container's images".to_owned(),
    })?;
    result.map(Some)
}

fn provision(
    provisioner: &Provisioner,
    user_namespaces: &UserNamespaces,
    id: &ContainerId,
    ValidatedLaunch { request, images, .. }: &ValidatedLaunch,
) -> Result<Option<OwnedFd>, LaunchError> {
    let image_error = LaunchError::at_stage(LaunchStage::Image);
    provisioner.hold(id, images).map_err(&image_error)?;
    if request.image.is_some() {
        let root = if request.has_user_namespace() { HOST_ID_OF_ROOT } else { 0 };
        provisioner
            .create_root_layer(id, FileOwner { uid: root, gid: root })
            .map_err(&image_error)?;
    }

    if !request.has_user_namespace() {
        return Ok(None);
    }
    user_namespaces.take().map(Some).map_err(|error| LaunchError {
        stage: LaunchStage::Isolate,
        message: format!(
            "could not create a user namespace: {error}; check `sysctl user.max_user_namespaces`"
        ),
    })
}
