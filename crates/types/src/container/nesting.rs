//! Rules that depend on whether a container has a parent.

use super::{ContainerError, ContainerRequest, NetworkMode, VolumeRequest, VolumeSource};

impl ContainerRequest {
    /// Validates the request for a container without a parent.
    ///
    /// # Errors
    /// Names the first volume that refers to a parent.
    pub fn check_top_level(&self) -> Result<(), ContainerError> {
        let needs_parent =
            |volume: &&VolumeRequest| matches!(volume.source, VolumeSource::ParentSandboxPath(_));
        if let Some(volume) = self.volumes.iter().find(needs_parent) {
            let rule = "source.sandbox_path.type is PARENT, but the container has no parent \
                        container; use SELF";
            return Err(ContainerError::with_value("the volume at", &volume.target, rule));
        }
        Ok(())
    }

    /// Validates the request for a nested container.
    ///
    /// # Errors
    /// Names the first setting that a nested container cannot have.
    pub fn check_nested(&self) -> Result<(), ContainerError> {
        if self.network != NetworkMode::Host {
            let rule = "the container uses the network of its pod or parent; set the network there";
            return Err(ContainerError::new("the network of a nested container", rule));
        }
        if self.host_ipc_namespace {
            let rule = "a nested container has its own IPC namespace; share a volume instead";
            return Err(ContainerError::new("container.linux_info.ipc_mode", rule));
        }
        self.check_no_views()
    }

    /// Validates the request for a task of a pod.
    ///
    /// # Errors
    /// Names the first setting that such a task cannot have.
    pub fn check_in_pod(&self) -> Result<(), ContainerError> {
        if self.host_pid_namespace {
            let rule = "each task of a pod has its own PID namespace; remove this setting";
            return Err(ContainerError::new("container.linux_info.share_pid_namespace", rule));
        }
        self.check_nested()
    }
}
