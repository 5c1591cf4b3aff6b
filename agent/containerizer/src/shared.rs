//! The services that all containers of an agent share.

use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use mezzo_agent_accounting::Grant;
use mezzo_agent_container::ContainerEvent;
use mezzo_agent_disk::Space;
use mezzo_agent_fetcher::Fetcher;
use mezzo_agent_images::{Images, ImagesConfig};
use mezzo_agent_launcher::{CommandContext, read_context_file};
use mezzo_telemetry::Counter;
use mezzo_types::ContainerId;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tracing::Instrument;

use crate::accounts::{AccountOwner, Accounts};
use crate::cgroups::{CgroupMounts, Cgroups, ContainerCgroup};
use crate::checks::Checks;
use crate::container::Containers;
use crate::device_guard::DeviceAccess;
use crate::disks::Disks;
use crate::event_routes::EventRoutes;
use crate::exec::EXECS_PER_ROLE;
use crate::framework_permits::FrameworkPermits;
use crate::gpus::Gpus;
use crate::host::proc_mounts::ProcMounts;
use crate::host::user_namespace::UserNamespaces;
use crate::isolators::{ContainerDemand, IsolatorError, Isolators};
use crate::launch::UserCache;
use crate::launch_limits::LaunchLimits;
use crate::launcher_link::LauncherLink;
use crate::mailbox::Mailboxes;
use crate::networks::ContainerNetworks;
use crate::pauses::Pauses;
use crate::pods::Pods;
use crate::problems::Problems;
use crate::provisioner::Provisioner;
use crate::sandbox::{SANDBOXES, Sandboxes};
use crate::visibility::{create_top_directory, unfetchable_paths};
use crate::volumes::{ExternalVolumes, VolumeRoot, VolumeWatches};
use crate::{ContainerizerConfig, StartError, blocking};

/// Subdirectory of the runtime directory with one file per container, in which the container's init
/// records the exit status.
const EXITS: &str = "exits";

/// Subdirectory of [`SANDBOXES`] with one file per container. The file holds the user and the
/// restrictions for further commands in the container.
///
/// A framework controls the size of these files, so they do not belong in the small runtime
/// directory. Tasks must not change them, and confinement already hides [`SANDBOXES`]; any other
/// place would cost each launch another mount.
const CONTEXTS: &str = ".contexts";

/// Maximum number of threads that remove cgroups at the same time. More would not be faster,
/// because the kernel removes cgroups under one lock.
const DESTROYS_AT_ONCE: usize = 4;

/// Maximum number of threads that remove writable layers at the same time.
const REMOVALS_AT_ONCE: usize = 4;

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: ContainerizerConfig,
    pub(crate) containers: Containers,
    pub(crate) pods: Pods,
    pub(crate) pauses: Pauses,
    pub(crate) cgroups: Arc<Cgroups>,
    pub(crate) accounts: Accounts,
    /// The containers that recovery found, kept until the end of the agent's startup. eBPF
    /// accounting is then initialized with this list.
    pub(crate) recovered_accounts: Mutex<Vec<(AccountOwner, ContainerCgroup, Grant)>>,
    pub(crate) device_access: DeviceAccess,
    pub(crate) isolators: Isolators,
    pub(crate) proc_mounts: ProcMounts,
    pub(crate) sandboxes: Sandboxes,
    pub(crate) disks: Arc<Disks>,
    pub(crate) fetcher: Fetcher,
    pub(crate) provisioner: Arc<Provisioner>,
    pub(crate) users: UserCache,
    pub(crate) user_namespaces: Arc<UserNamespaces>,
    pub(crate) networks: ContainerNetworks,
    pub(crate) external_volumes: Arc<ExternalVolumes>,
    pub(crate) volume_watches: Arc<VolumeWatches>,
    pub(crate) problems: Problems,
    pub(crate) checks: Arc<Checks>,
    pub(crate) exec_permits: FrameworkPermits,
    pub(crate) link: LauncherLink,
    pub(crate) mailboxes: Mailboxes,
    pub(crate) launch_limits: LaunchLimits,
    pub(crate) destroy_permits: Semaphore,
    removal_permits: Semaphore,
    /// Number of containers whose destruction failed or took too long.
    pub(crate) destroy_errors: Counter,
    /// `/dev/null`, the standard input of the commands that accept no input.
    pub(crate) null: OwnedFd,
    pub(crate) boot_id: String,
    pub(crate) events: EventRoutes,
}

impl Shared {
    /// Probes the host, locks the cgroup root and connects to the launcher. Blocks.
    pub(crate) fn open(
        config: ContainerizerConfig,
        events: mpsc::Sender<ContainerEvent>,
    ) -> Result<Shared, StartError> {
        check_absolute_paths(&config)?;

        let isolators = Isolators::parse(&config.isolation, &config.isolation_options)
            .map_err(StartError::Isolation)?;
        let mounts = if mezzo_agent_sys::is_rootless() {
            None
        } else {
            Some(CgroupMounts::probe().map_err(StartError::DetectCgroups)?)
        };
        let cgroups = match &mounts {
            Some(mounts) => Cgroups::open(mounts, &config.cgroups_root, &isolators.controllers()),
            None => Ok(Cgroups::none()),
        };
        let cgroups = Arc::new(cgroups.map_err(StartError::Cgroups)?);
        cgroups.open_revocable_root(config.lends).map_err(StartError::Cgroups)?;

        let is_confined = isolators.names().contains(&"confinement");
        create_directories(&config, is_confined)?;

        let problems = Problems::new(config.tolerates_broken_networks);
        let sandboxes = Sandboxes::start(&config.work_dir, config.sandboxes)
            .map_err(|source| StartError::Sandboxes { path: config.work_dir.clone(), source })?;
        let disks = Disks::open(&config).map_err(|source| StartError::ReadDirectory {
            path: config.work_dir.clone(),
            source,
        })?;
        let mut isolators = isolators.with(disks.clone());
        if !config.plugins.is_empty() {
            isolators = isolators.with(config.plugins.clone());
        }

        let null: OwnedFd = fs::File::open("/dev/null").map_err(StartError::Null)?.into();
        let checks = Arc::new(Checks::new().map_err(StartError::Null)?);
        let boot_id = mezzo_agent_sys::boot_id().map_err(StartError::BootId)?;

        let launcher_group = cgroups.launcher().map_err(StartError::Cgroups)?;
        let pauses = Pauses::open(&config, launcher_group.clone());
        let mailboxes = Mailboxes::default();
        let link = LauncherLink::new(&config, &launcher_group, mailboxes.clone());
        link.client().map_err(StartError::Launcher)?;
        tracing::info!(
            layout = mounts.map(|mounts| tracing::field::debug(mounts.layout())),
            isolation = isolators.names().join(","),
            root = config.cgroups_root,
            "the containerizer is ready"
        );

        let disk_reserve_bytes =
            Space::of(&config.work_dir).map_or(0, |space| config.disks.reserve.amount(space).bytes);
        let space_source = Some(disks.space_source(&config.images.directory));
        let images =
            Images::new(ImagesConfig { disk_reserve_bytes, space_source, ..config.images.clone() });
        let unfetchable = unfetchable_paths(&config, is_confined);
        let accounts = Accounts::new(config.accounts.clone(), &cgroups);
        Ok(Shared {
            containers: Containers::default(),
            pods: Pods::new(&config.runtime_dir),
            recovered_accounts: Mutex::default(),
            device_access: DeviceAccess::new(accounts.clone(), Arc::clone(&cgroups)),
            accounts,
            fetcher: Fetcher::new(mezzo_agent_fetcher::Limits::default(), unfetchable)
                .with_cache(images.clone()),
            provisioner: Arc::new(Provisioner::new(&config.work_dir, images)),
            proc_mounts: ProcMounts::open().map_err(StartError::MountTable)?,
            users: UserCache::default(),
            user_namespaces: Arc::default(),
            networks: ContainerNetworks::default(),
            external_volumes: ExternalVolumes::open(
                &config.work_dir,
                config.volume_drivers.clone(),
            )?,
            volume_watches: Arc::new(VolumeWatches::new(mailboxes.clone())),
            launch_limits: LaunchLimits::default(),
            exec_permits: FrameworkPermits::new(EXECS_PER_ROLE),
            destroy_permits: Semaphore::new(DESTROYS_AT_ONCE),
            removal_permits: Semaphore::new(REMOVALS_AT_ONCE),
            destroy_errors: Counter::default(),
            config,
            cgroups,
            pauses,
            isolators,
            sandboxes,
            disks,
            problems,
            checks,
            link,
            mailboxes,
            null,
            boot_id,
            events: EventRoutes::new(events),
        })
    }

    pub(crate) async fn emit(&self, event: ContainerEvent) {
        // The send fails only if the agent is stopping; the agent then recovers the container at
        // its next start.
        let _ = self.events.sender(event.container()).send(event).await;
    }

    /// Allows garbage collection of a container's images again, and deletes its writable layers.
    /// Runs in the background, because a writable layer may have millions of files.
    pub(crate) fn release_images(self: &Arc<Self>, container: ContainerId) {
        let shared = Arc::clone(self);
        let release = async move {
            let _permit = shared.removal_permits.acquire().await;
            let shared = Arc::clone(&shared);
            // If this fails, the next start of the agent releases the images.
            let _ = blocking::spawn(move || shared.provisioner.release(&container)).await;
        };
        tokio::spawn(release.in_current_span());
    }

    /// Reads the settings that a container was launched with.
    pub(crate) async fn read_context(&self, container: &ContainerId) -> io::Result<CommandContext> {
        let path = self.context_path(container);
        blocking::spawn(move || read_context_file(&path)).await?
    }

    /// Returns the ports and devices of a container that was launched earlier, including the
    /// devices from plugins.
    pub(crate) fn grant(
        &self,
        id: &ContainerId,
        demand: &ContainerDemand,
    ) -> Result<Grant, IsolatorError> {
        let mut plan = self.isolators.prepare(demand)?;
        plan.allow_plugin_devices(&self.config.plugins.devices(id.as_str()));
        Ok(plan.grant)
    }

    pub(crate) fn gpus(&self) -> &Gpus {
        &self.config.isolation_options.gpus
    }

    pub(crate) fn exit_dir(&self) -> PathBuf {
        self.config.runtime_dir.join(EXITS)
    }

    pub(crate) fn exit_path(&self, container: &ContainerId) -> PathBuf {
        self.exit_dir().join(container.as_str())
    }

    pub(crate) fn context_dir(&self) -> PathBuf {
        self.config.work_dir.join(SANDBOXES).join(CONTEXTS)
    }

    pub(crate) fn context_path(&self, container: &ContainerId) -> PathBuf {
        self.context_dir().join(container.as_str())
    }
}

fn check_absolute_paths(config: &ContainerizerConfig) -> Result<(), StartError> {
    for (directory_kind, path) in
        [("work directory", &config.work_dir), ("runtime directory", &config.runtime_dir)]
    {
        if !path.is_absolute() {
            return Err(StartError::Relative { directory_kind, path: path.clone() });
        }
    }
    Ok(())
}

fn create_directories(config: &ContainerizerConfig, is_confined: bool) -> Result<(), StartError> {
    let exits = config.runtime_dir.join(EXITS);
    for dir in [&config.work_dir, &exits] {
        fs::create_dir_all(dir)
            .map_err(|source| StartError::Directory { path: dir.clone(), source })?;
    }

    // Create the top directories of sandboxes and volumes now. A container's launch hides them
    // with mounts, which is possible only for directories that already exist.
    let volumes = config.volume_roots.iter().map(VolumeRoot::volumes_directory);
    for path in volumes.chain([config.work_dir.join(SANDBOXES)]) {
        if let Err(error) = create_top_directory(&path, is_confined) {
            tracing::warn!(?path, %error, "could not create a directory for sandboxes or volumes");
        }
    }
    Ok(())
}
