//! `plugins`: lets the operator's plugins (`--plugin`) act after the built-in isolators.
//!
//! Three steps do not fit [`Isolator`], and are called directly. `Prepare` precedes the permits of
//! a launch, recovery also covers containers without a cgroup, and a failed `Update` must not end
//! the container.

use std::path::Path;

use async_trait::async_trait;
use futures::FutureExt;
use mezzo_agent_accounting::{Access, Device, DeviceKind, Devices};
use mezzo_agent_container::{Limitation, Mount, MountSource, ProcessSpec, limit_owner, path_bytes};
use mezzo_plugins::{AgentPlugins, DeviceNode};
use mezzo_proto::plugin::v1 as wire;
use mezzo_proto::v1::task_status::Reason;

use super::{BoxError, Breach, IsolationPlan, Isolator};
use crate::Container;

/// The reason why plugins cannot isolate a container.
#[derive(Debug, thiserror::Error)]
enum IsolateError {
    #[error("the container has no sandbox")]
    NoSandbox,
    #[error(
        "a plugin adds mounts, but the container has no mount namespace; add namespaces/mount to --isolation"
    )]
    NoMountNamespace,
}

#[async_trait]
impl Isolator for AgentPlugins {
    fn name(&self) -> &'static str {
        "plugins"
    }

    async fn isolate(
        &self,
        container: &Container,
        plan: &mut IsolationPlan,
    ) -> Result<(), BoxError> {
        let id = container.id.as_str();
        let sandbox = container.sandbox.as_ref().ok_or(IsolateError::NoSandbox)?;
        let cgroups = container.cgroup.paths_by_controller();
        let added = AgentPlugins::isolate(self, id, sandbox.display().to_string(), cgroups).await?;

        if !added.mounts.is_empty() && !container.namespaces.mount {
            return Err(IsolateError::NoMountNamespace.into());
        }
        for mount in added.mounts {
            add_mount(&mut plan.process, sandbox, mount);
        }

        // A subcontainer can open only the devices of the container whose limits it shares.
        let devices = limit_owner(id).map_or(added.devices, |owner| self.devices(owner));
        plan.allow_plugin_devices(&devices);
        if container.has_image() {
            plan.process.mounts.extend(devices.into_iter().map(|node| {
                Mount::new(node.container_path, MountSource::Device(node.host_path.into()), false)
            }));
        }

        plan.process.pause |= self.needs_attach(id);
        Ok(())
    }

    async fn attach(&self, container: &Container) -> Result<(), BoxError> {
        Ok(AgentPlugins::attach(self, container.id.as_str(), pid(container)).await?)
    }

    fn watch(&self, container: &Container) -> Result<Option<Breach>, BoxError> {
        self.set_pid(container.id.as_str(), pid(container));
        Ok(Some(Box::pin(self.limitation(container.id.as_str()).map(limitation).map(Ok))))
    }

    fn breached(&self, container: &Container) -> Result<Option<Limitation>, BoxError> {
        Ok(self.limitation(container.id.as_str()).now_or_never().map(limitation))
    }

    async fn cleanup(&self, container: &Container) -> Result<(), BoxError> {
        AgentPlugins::cleanup(self, container.id.as_str()).await;
        Ok(())
    }
}

impl IsolationPlan {
    /// Allows the devices that plugins gave the container, unless it may use all devices anyway.
    pub(crate) fn allow_plugin_devices(&mut self, nodes: &[DeviceNode]) {
        let device = |node: &DeviceNode| Device {
            kind: if node.is_block { DeviceKind::Block } else { DeviceKind::Character },
            major: node.major,
            minor: Some(node.minor),
            access: if node.read_only { Access::READ } else { Access::READ_WRITE },
        };
        if matches!(self.grant.devices, Devices::Only(_)) {
            self.allow_devices(&Vec::from_iter(nodes.iter().map(device)));
        }
    }
}

fn add_mount(process: &mut ProcessSpec, sandbox: &Path, mount: wire::Mount) {
    let path = Path::new(&mount.container_path);
    let (list, target) = match path.strip_prefix(sandbox) {
        Ok(in_sandbox) => (&mut process.mounts, in_sandbox),
        Err(_) if process.rootfs.is_some() => (&mut process.mounts, path),
        Err(_) => (&mut process.replaced_files, path),
    };
    let source = MountSource::Path(mount.host_path.into());
    list.push(Mount::new(path_bytes(target), source, mount.read_only));
}

fn pid(container: &Container) -> i32 {
    container.process.map_or(0, |process| process.pid)
}

fn limitation(reported: mezzo_plugins::Limitation) -> Limitation {
    let message = reported.message;
    let resources = reported.resources.to_proto();
    Limitation { reason: Reason::ContainerLimitation, message, resources, memory_limit_bytes: None }
}
