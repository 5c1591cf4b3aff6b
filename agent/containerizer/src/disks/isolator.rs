//! The steps of an [`Isolator`] for [`Disks`]. Unlike other isolators, it is always in use, and it
//! also acts before a container has a cgroup: a directory must get its project before it gets
//! files.

use std::cell::LazyCell;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use mezzo_agent_container::Limitation;
use mezzo_agent_disk::{Ending, forbid_project_changes};
use mezzo_proto::v1::volume::Mode;

use super::Disks;
use super::account::{Account, State, allocated_bytes};
use super::deleted::MountRoots;
use super::logs::Logs;
use super::marker::Marker;
use super::tree::Tree;
use super::volume::Volume;
use crate::Container;
use crate::cgroups::ContainerCgroup;
use crate::isolators::{BoxError, Breach, IsolationPlan, Isolator};

#[async_trait]
impl Isolator for Disks {
    fn name(&self) -> &'static str {
        "disk"
    }

    async fn isolate(
        &self,
        container: &Container,
        plan: &mut IsolationPlan,
    ) -> Result<(), BoxError> {
        // Projects may exist even if limits are not enforced now.
        let has_projects = self.file_systems.distinct().iter().any(|system| system.quotas.is_ok());
        if has_projects && !container.demand.privileged {
            plan.process.system_calls = forbid_project_changes(&plan.process.system_calls);
        }
        self.update(container).await
    }

    fn watch(&self, container: &Container) -> Result<Option<Breach>, BoxError> {
        let Some(account) = self.account(&container.id) else { return Ok(None) };
        let killed = account.breach.clone().wait_for(Ending::Kill);
        Ok(Some(Box::pin(async { Ok(killed.await) })))
    }

    fn breached(&self, container: &Container) -> Result<Option<Limitation>, BoxError> {
        Ok(self.account(&container.id).and_then(|account| account.breach.get()))
    }

    async fn update(&self, container: &Container) -> Result<(), BoxError> {
        let Some(account) = self.account(&container.id) else { return Ok(()) };
        self.set_persistent_volumes(&account, container);
        let State { volumes, command, .. } = account.snapshot();
        for volume in &volumes {
            volume.begin_use(&container.id, command)?;
        }

        account.state.lock().cgroup = writers(container);
        Ok(account.reallocate(&container.demand.resources)?)
    }

    async fn recover(&self, containers: &[Arc<Container>]) -> Result<(), BoxError> {
        let named_volumes = self.volumes.all();
        for container in containers {
            let Some(sandbox) = &container.sandbox else { continue };
            let account = self.insert(
                &container.id,
                &container.demand.resources,
                self.recover_state(container, sandbox),
            );
            self.set_persistent_volumes(&account, container);
            add_mounted_volumes(&account, container, &named_volumes);

            let state = account.snapshot();
            state.apply_limit();
            for volume in &state.volumes {
                volume.resume_use(&container.id);
            }
        }
        Ok(())
    }
}

impl Disks {
    /// Makes the container a user of the persistent volumes in its resources, and of no other
    /// persistent volumes except those of its views.
    fn set_persistent_volumes(&self, account: &Account, container: &Container) {
        let State { is_exempt, volumes: mut unused, .. } = account.snapshot();
        unused.retain(|volume| volume.is_persistent() && !volume.is_viewed_by(&account.id));

        for resource in container.demand.resources.iter() {
            let Some(volume) = self.volumes.persistent(resource) else { continue };
            let mount = resource.disk.as_ref().and_then(|disk| disk.volume.as_ref());
            // Only a container with an image gets a read-only mount.
            let is_read_only =
                container.has_image() && mount.is_some_and(|mount| mount.mode() == Mode::Ro);
            volume.add_user(
                &account.id,
                (!is_exempt && !is_read_only).then(|| account.breach.clone()),
            );
            unused.retain(|other| !Arc::ptr_eq(other, &volume));
            account.add_volume(volume);
        }

        for volume in unused {
            volume.remove_user(&account.id);
            account.state.lock().volumes.retain(|other| !Arc::ptr_eq(other, &volume));
        }
    }

    fn recover_state(&self, container: &Container, sandbox: &Path) -> State {
        let stored = Marker::read(sandbox);
        let mut marker = stored.unwrap_or_else(|| Marker {
            limit_bytes: 0,
            logs: Logs::found_in(sandbox, self.log_limits),
        });
        // The agent may have stopped during an update, and may have other log limits now.
        marker.limit_bytes = marker.limit_bytes.max(allocated_bytes(&container.demand.resources));
        let limits = &mut marker.logs.limits;
        limits.max_bytes = limits.max_bytes.max(self.log_limits.max_bytes);
        limits.pieces = limits.pieces.max(self.log_limits.pieces);

        let tree = |path: &Path| match stored {
            Some(_) => Tree::recover(self.file_systems.of(path), path),
            None => Tree::walked(self.file_systems.of(path), path),
        };
        let layers = self.layers_dir.join(container.id.as_str());
        State {
            is_exempt: stored.is_none(),
            sandbox: Some((tree(sandbox), marker)),
            layers: layers.exists().then(|| tree(&layers)),
            cgroup: writers(container),
            is_recovered: true,
            needs_repair: true,
            ..State::default()
        }
    }
}

/// Returns the cgroup of the processes that write the container's files. The files of a pod have no
/// such single cgroup.
fn writers(container: &Container) -> Option<ContainerCgroup> {
    (!container.demand.is_pod).then(|| container.cgroup.clone())
}

/// Finds the named volumes of a recovered container among its mounts, because its record does not
/// list them.
fn add_mounted_volumes(account: &Account, container: &Container, named_volumes: &[Arc<Volume>]) {
    let roots = LazyCell::new(|| MountRoots::of(&container.cgroup.pids().unwrap_or_default()));
    for volume in named_volumes.iter().filter(|volume| roots.include(&volume.path)) {
        volume.add_user(&account.id, roots.can_write(&volume.path).then(|| account.breach.clone()));
        account.add_volume(Arc::clone(volume));
    }
}
