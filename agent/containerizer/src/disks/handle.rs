//! [`Disks`]: the disk usage and the limits of all containers and volumes.

use std::collections::{BTreeSet, HashMap};
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use mezzo_agent_container::{ContainerSpec, Limitation, limit_owner};
use mezzo_agent_disk::{Ending, FileSystem, Project, Space};
use mezzo_agent_images::SpaceSource;
use mezzo_proto::v1::ContainerInfo;
use mezzo_proto::v1::volume::Mode;
use mezzo_proto::v1::volume::source::Type;
use mezzo_telemetry::Counter;
use mezzo_types::{ContainerId, ContainerRequest, Resource, Resources, VolumeSource};
use tokio::sync::watch;
use tokio::time::timeout;

use super::account::{Account, State, allocated_bytes};
use super::lack_of_room::ImageDisk;
use super::logs::Logs;
use super::marker::Marker;
use super::overfill::CommandHash;
use super::pace::Pace;
use super::tree::{FileSystems, Tree};
use super::volume::Volume;
use super::volume_table::VolumeTable;
use super::{DiskOptions, NamedVolumeError, VolumeUsage};
use crate::ContainerizerConfig;
use crate::blocking::run_delayable;
use crate::provisioner::WRITABLE_LAYERS;
use crate::sandbox::LogLimits;
use crate::volumes::Volumes;

/// Maximum time by which the last measurement delays the end of a task.
const LAST_MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(1);

/// The disk usage of a container at its latest measurement.
#[derive(Clone, Debug, Default)]
pub struct DiskUsage {
    /// Space that the sandbox and the writable layers take; `None` before the first measurement.
    pub used_bytes: Option<u64>,
    /// `None` if no limit is enforced.
    pub limit_bytes: Option<u64>,
    pub volumes: Vec<VolumeUsage>,
}

/// The disk usage and the limits of all containers and volumes. Methods return at once unless they
/// say that they block.
#[derive(Debug)]
pub struct Disks {
    pub(super) options: DiskOptions,
    pub(super) log_limits: LogLimits,
    pub(super) layers_dir: PathBuf,
    pub(super) file_systems: Arc<FileSystems>,
    pub(super) volumes: VolumeTable,
    pub(super) pace: Arc<Pace>,
    /// The time at which a build or a pull has last run out of space.
    pub(super) lacked_room_at: watch::Sender<Option<Instant>>,
    accounts: watch::Sender<HashMap<ContainerId, Arc<Account>>>,
    evictions: Counter,
}

impl Disks {
    /// Probes the file systems, and logs how each is limited. Blocks.
    pub(crate) fn open(config: &ContainerizerConfig) -> io::Result<Arc<Disks>> {
        let options = config.disks;
        let file_systems = Arc::new(FileSystems::probe(&config.work_dir, &config.volume_roots)?);
        for file_system in file_systems.distinct() {
            log_method(file_system, options);
            if file_system.quotas.is_ok()
                && let Err(error) = Project::remove_unused(file_system)
            {
                tracing::warn!(path = ?file_system.path, %error, "could not remove unused project quotas");
            }
        }

        Ok(Arc::new(Disks {
            options,
            log_limits: config.sandboxes.logs,
            layers_dir: config.work_dir.join(WRITABLE_LAYERS),
            volumes: VolumeTable::open(
                &config.work_dir,
                Arc::clone(&file_systems),
                options.enforce,
            ),
            file_systems,
            pace: Arc::new(Pace::new()),
            lacked_room_at: watch::Sender::default(),
            accounts: watch::Sender::default(),
            evictions: Counter::default(),
        }))
    }

    /// Returns a directory of each file system, and whether project quotas enforce the limits
    /// there.
    pub fn methods(&self) -> impl Iterator<Item = (&Path, bool)> {
        self.file_systems
            .distinct()
            .into_iter()
            .map(|system| (&*system.path, self.uses_quotas(&system.path)))
    }

    /// Returns the counter of containers that were ended to keep the reserve free.
    pub fn evictions(&self) -> &Counter {
        &self.evictions
    }

    /// Returns the usage of a container, which is empty if the container is unknown.
    pub fn usage(&self, id: &ContainerId) -> DiskUsage {
        let Some(account) = self.account(id) else { return DiskUsage::default() };
        let state = account.state.lock();
        DiskUsage {
            used_bytes: state.latest.map(|latest| latest.total().bytes),
            limit_bytes: state.limit().map(|limit| limit.bytes),
            volumes: state.volumes.iter().map(|volume| volume.usage()).collect(),
        }
    }

    /// Lists the persistent and the named volumes.
    pub fn volumes(&self) -> Vec<VolumeUsage> {
        self.volumes.all().iter().map(|volume| volume.usage()).collect()
    }

    /// Returns the directories of the persistent volumes with these ids.
    pub(crate) fn directories_of(&self, persistence_ids: &[String]) -> Vec<PathBuf> {
        let ids = BTreeSet::from_iter(persistence_ids.iter().map(OsStr::new));
        let persistent = self.volumes.all().into_iter().filter(|volume| volume.is_persistent());
        let paths = persistent.map(|volume| volume.path.clone());
        paths.filter(|path| path.file_name().is_some_and(|name| ids.contains(name))).collect()
    }

    /// Returns the bytes that tasks can still write to the file system of a persistent volume,
    /// before they reach the reserve.
    pub fn free_bytes(&self, volume: &Resource) -> Option<u64> {
        let space = Space::of(&self.volumes.file_system_of(volume)?.path).ok()?;
        Some(space.free.beyond(self.options.reserve.amount(space)).bytes)
    }

    /// Restores the views that a recovered container has of `volumes`. Call it before
    /// [`set_volumes`](Self::set_volumes). Blocks briefly.
    pub fn recover_views(&self, id: &ContainerId, info: &ContainerInfo, volumes: &Resources) {
        let Some(account) = self.account(id) else { return };
        self.add_views(&account, info, volumes);
        for volume in account.snapshot().volumes {
            volume.resume_use(id);
        }
    }

    /// Makes the quotas follow the persistent volumes in the agent's `total` resources. Needs a
    /// tokio runtime.
    pub fn set_volumes(&self, total: &Resources) {
        let destroyed = self.volumes.set_persistent(total);
        if !destroyed.is_empty() {
            tokio::task::spawn_blocking(move || {
                for volume in &destroyed {
                    volume.remove_quota();
                }
            });
        }
    }

    /// Removes a named volume. Its data is deleted in the background. A task can make this call
    /// block for hours.
    ///
    /// # Errors
    /// Fails if the volume is unknown, or a container uses it.
    pub fn remove_named_volume(
        &self,
        storage: &Volumes,
        role: &str,
        name: &str,
    ) -> Result<(), NamedVolumeError> {
        self.volumes.remove_named(role, name, |path| storage.remove_named(path))
    }

    /// Lets the image store in `directory` delete build caches, and explain a full disk. The store
    /// leaves the reserve free, so a shortage, which would do both too, may never come.
    pub(crate) fn space_source(self: &Arc<Self>, directory: &Path) -> Arc<dyn SpaceSource> {
        let file_system = Arc::clone(self.file_systems.of(directory));
        Arc::new(ImageDisk { disks: Arc::clone(self), file_system })
    }

    pub(super) fn note_lack_of_room(&self) {
        self.lacked_room_at.send_replace(Some(Instant::now()));
    }

    /// Registers a container before it has files. Call [`release`](Self::release) even if this call
    /// fails.
    pub(crate) fn admit(
        &self,
        spec: &ContainerSpec,
        request: &ContainerRequest,
    ) -> Result<(), NamedVolumeError> {
        let id = &spec.container_id;
        let layers = self.layers_dir.join(spec.container_id.as_str());
        let layers =
            request.images().next().map(|_| Tree::walked(self.file_systems.of(&layers), &layers));
        let command = spec.task().and_then(|task| task.command.as_ref()).map(CommandHash::of);
        let account =
            self.insert(id, &spec.resources, State { layers, command, ..State::default() });

        for volume in &request.volumes {
            if let VolumeSource::Named { name, .. } = &volume.source {
                let breach = (!volume.read_only).then(|| account.breach.clone());
                account.add_volume(self.volumes.use_named(&spec.role(), name, id, breach)?);
            }
        }
        if let Some(info) = spec.container() {
            self.add_views(&account, info, &spec.viewed_volumes);
        }
        Ok(())
    }

    /// Returns the other containers that can write to a volume of the container `id`.
    pub(crate) fn other_writers(&self, id: &ContainerId, persistence_id: &str) -> BTreeSet<String> {
        let writers = self.volumes_of(id, persistence_id).flat_map(|volume| volume.writers());
        writers.filter(|writer| writer != id).map(|writer| writer.to_string()).collect()
    }

    /// Returns the other containers that hold a volume of the container `id`, or have a writable
    /// view of it.
    pub(crate) fn other_possible_writers(
        &self,
        id: &ContainerId,
        persistence_id: &str,
    ) -> Vec<ContainerId> {
        let volumes = self.volumes_of(id, persistence_id);
        volumes.flat_map(|volume| volume.possible_writers()).filter(|writer| writer != id).collect()
    }

    fn volumes_of(
        &self,
        id: &ContainerId,
        persistence_id: &str,
    ) -> impl Iterator<Item = Arc<Volume>> {
        let volumes = self.account(id).into_iter().flat_map(|account| account.snapshot().volumes);
        volumes.filter(move |volume| volume.has_persistence_id(persistence_id))
    }

    fn add_views(&self, account: &Account, info: &ContainerInfo, volumes: &Resources) {
        for mount in &info.volumes {
            let source = mount.source.as_ref().filter(|source| source.r#type() == Type::View);
            let Some(view) = source.and_then(|source| source.view.as_ref()) else { continue };
            let is_viewed =
                |volume: &&Resource| volume.persistence_id() == Some(&view.persistence_id);
            let breach = (mount.mode() != Mode::Ro).then(|| account.breach.clone());

            if let Some(resource) = volumes.iter().find(is_viewed)
                && let Some(volume) =
                    self.volumes.use_view(resource, &account.id, breach, view.overdraft())
            {
                account.add_volume(volume);
            }
        }
    }

    /// Returns whether a container with images needs [`add_layer_quota`](Self::add_layer_quota).
    pub(crate) fn has_layer_quotas(&self) -> bool {
        self.uses_quotas(&self.layers_dir)
    }

    /// Gives a project to the empty directory of a container's writable layers. Blocks briefly.
    pub(crate) fn add_layer_quota(&self, id: &ContainerId, directory: &Path) {
        let Some(account) = self.account(id) else { return };
        let layers = Tree::with_quota(self.file_systems.of(directory), directory, None);
        account.state.lock().layers = Some(layers);
    }

    /// Limits a new sandbox. Its `stdout` and `stderr` already exist, and so stay out of its
    /// project. Blocks briefly.
    pub(crate) fn add_sandbox(&self, id: &ContainerId, path: &Path) -> io::Result<()> {
        let Some(account) = self.account(id) else { return Ok(()) };
        let state = account.snapshot();
        let marker = Marker {
            limit_bytes: state.allocated_bytes,
            logs: Logs::found_in(path, self.log_limits),
        };
        marker.write(path)?;

        let tree = if self.uses_quotas(path) {
            Tree::with_quota(self.file_systems.of(path), path, state.layers.as_ref())
        } else {
            Tree::walked(self.file_systems.of(path), path)
        };
        account.state.lock().sandbox = Some((tree, marker));
        account.snapshot().apply_limit();

        // The launch fills these volumes next, and only an empty volume can get a project.
        for volume in state.volumes.iter().filter(|volume| volume.is_viewed_by(id)) {
            volume.apply_limit();
        }
        Ok(())
    }

    /// Waits until a container must end because of its usage. Returns `None` if the container is
    /// unknown.
    pub(crate) async fn wait_for_breach(&self, id: &ContainerId) -> Option<Limitation> {
        Some(self.account(id)?.breach.clone().wait_for(Ending::Stop).await)
    }

    /// Measures a container whose command has exited, unless quotas have enforced its limit.
    /// Otherwise a short task would succeed or fail depending on the moment of the periodic
    /// measurement.
    pub(crate) async fn measure_after_exit(&self, id: &ContainerId) {
        let is_needed = |state: &State| {
            state.limit().is_some() && state.trees().any(|tree| tree.project.is_none())
        };
        let Some(account) = self.account(id).filter(|account| is_needed(&account.state.lock()))
        else {
            return;
        };
        let pace = Arc::clone(&self.pace);
        // A task that cannot be measured in time keeps its exit status.
        let measure = run_delayable(move || drop(account.measure_after_exit(&pace)));
        let _ = timeout(LAST_MEASUREMENT_TIMEOUT, measure).await;
    }

    /// Forgets a container that has no processes left, and removes its quota. Blocks briefly.
    pub(crate) fn release(&self, id: &ContainerId) {
        let Some(state) = self.account(id).map(|account| account.snapshot()) else { return };
        for tree in state.trees() {
            tree.set_limit(None);
        }
        for volume in &state.volumes {
            self.volumes.release(volume, id);
        }
        self.accounts.send_modify(|accounts| {
            accounts.remove(id);
        });
    }

    /// Measures the files that a destroyed subcontainer has left, and counts them towards its
    /// ancestor's limit.
    pub(crate) async fn charge(&self, id: &ContainerId, sandbox: &Path) {
        let Some(owner) = self.owner_of(id) else { return };
        let sandbox = Tree::walked(self.file_systems.of(sandbox), sandbox);
        let id = id.clone();
        let pace = Arc::clone(&self.pace);
        let charge = move || {
            if let Err(error) = owner.charge(&id, &sandbox, &pace) {
                tracing::warn!(%error, "could not measure the sandbox of an ended container");
            }
        };
        run_delayable(charge).await;
    }

    /// Stops counting the files of an ended subcontainer towards its ancestor's limit.
    pub(crate) fn discharge(&self, id: &ContainerId) {
        if let Some(owner) = self.owner_of(id) {
            owner.state.lock().subcontainers.remove(id);
        }
    }

    fn owner_of(&self, id: &ContainerId) -> Option<Arc<Account>> {
        self.account(&limit_owner(id.as_str())?.into())
    }

    pub(super) fn insert(
        &self,
        id: &ContainerId,
        resources: &Resources,
        state: State,
    ) -> Arc<Account> {
        let owner = self.owner_of(id);
        let shared_bytes = owner.as_ref().map(|owner| {
            let mut owner = owner.state.lock();
            owner.subcontainers.entry(id.clone()).or_default();
            owner.allocated_bytes
        });

        let state = State {
            is_enforced: self.options.enforce,
            reserve: self.options.reserve,
            allocated_bytes: shared_bytes.unwrap_or_else(|| allocated_bytes(resources)),
            owner,
            ..state
        };
        let account = Account::new(id.clone(), state);

        self.accounts.send_modify(|accounts| {
            accounts.insert(id.clone(), Arc::clone(&account));
        });
        account
    }

    pub(super) fn account(&self, id: &ContainerId) -> Option<Arc<Account>> {
        self.accounts.borrow().get(id).cloned()
    }

    pub(super) fn accounts(&self) -> Vec<Arc<Account>> {
        self.accounts.borrow().values().cloned().collect()
    }

    /// Waits until the agent has a container.
    pub(super) async fn wait_for_container(&self) {
        // The wait cannot fail, because `self` has the sender.
        let _ = self.accounts.subscribe().wait_for(|accounts| !accounts.is_empty()).await;
    }

    fn uses_quotas(&self, path: &Path) -> bool {
        self.options.enforce && self.file_systems.of(path).quotas.is_ok()
    }
}

fn log_method(
    FileSystem { path, quotas, .. }: &FileSystem,
    DiskOptions { enforce, interval, .. }: DiskOptions,
) {
    match quotas {
        _ if !enforce => tracing::info!(?path, "disk limits are not enforced"),
        Ok(()) => tracing::info!(?path, "enforcing disk limits with project quotas"),
        Err(remedy) => tracing::info!(
            ?path,
            "enforcing disk limits by measuring every {interval:?}, so tasks can overshoot; \
             for project quotas, which are exact and need Linux 5.14, {remedy}"
        ),
    }
}
