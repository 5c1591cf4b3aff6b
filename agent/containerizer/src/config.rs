//! Configuration and startup errors of the containerizer.

use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;

use mezzo_agent_images::ImagesConfig;
use mezzo_agent_launcher::{ClientError, SocketStore, SpawnError};
use mezzo_agent_network::NetworkError;
use mezzo_plugins::AgentPlugins;

use crate::accounts::AccountsOptions;
use crate::cgroups::{CgroupError, DetectError};
use crate::disks::DiskOptions;
use crate::isolators::{DEFAULT_ISOLATION, IsolationError, IsolationOptions, IsolatorError};
use crate::sandbox::SandboxOptions;
use crate::secrets::Secrets;
use crate::volumes::{AllowedHostPaths, VolumeDrivers, VolumeRoot};
use crate::{ExecutorSettings, IMAGES, NetworkSettings};

/// Settings of a [`Containerizer`](super::Containerizer).
#[derive(Clone, Debug)]
pub struct ContainerizerConfig {
    /// Absolute path of the directory that contains the sandboxes.
    pub work_dir: PathBuf,
    /// Absolute path of the directory for the exit status files of containers, and the launcher's
    /// socket and log. These files are valid for one boot, so `/run/mezzo/…` is a good choice.
    pub runtime_dir: PathBuf,
    /// The `mezzo-launcher` program.
    pub launcher: PathBuf,
    /// Name of the agent's cgroup in each hierarchy (`--cgroups-root`). Agents must not share it.
    pub cgroups_root: String,
    /// True if the agent lends resources, and so needs a second root cgroup for revocable
    /// containers.
    pub lends: bool,
    /// Comma-separated list of isolators (`--isolation`).
    pub isolation: String,
    pub isolation_options: IsolationOptions,
    /// The operator's isolators and hooks (`--plugin`).
    pub plugins: Arc<AgentPlugins>,
    /// Settings for eBPF accounting and enforcement.
    pub accounts: AccountsOptions,
    /// Id of the user that runs the master on this machine. No container may run as this user,
    /// because the container could take over the master.
    pub master_user: Option<u32>,
    /// Settings for how long old sandboxes are kept, and for the rotation of their logs.
    pub sandboxes: SandboxOptions,
    pub disks: DiskOptions,
    /// `host:port` of the agent's API, passed to tasks as MESOS_AGENT_ENDPOINT.
    pub agent_endpoint: String,
    /// Socket that reserves the port of the agent's API. The launcher keeps the socket open while
    /// the agent is down, so that no other process takes the port.
    pub port_reservation: Option<Arc<OwnedFd>>,
    /// The DNS sockets, which the launcher keeps open while the agent restarts.
    pub dns_sockets: Arc<SocketStore>,
    /// Variables that every task gets unless it sets them itself.
    pub task_environment: Vec<(String, String)>,
    pub executors: ExecutorSettings,
    /// Source of the secrets that tasks refer to.
    pub secrets: Secrets,
    /// Absolute paths that the `confinement` isolator hides from tasks, such as the agent's
    /// checkpoint records and keys.
    pub hidden: Vec<PathBuf>,
    /// Directories that contain persistent volumes. With the `confinement` isolator, a task sees
    /// only its own volumes in these directories.
    pub volume_roots: Vec<VolumeRoot>,
    /// The image store and its registries.
    pub images: ImagesConfig,
    pub allowed_host_paths: AllowedHostPaths,
    /// The drivers of external volumes. Their mount directories belong in `hidden`.
    pub volume_drivers: VolumeDrivers,
    /// Leave the external volumes of recovered containers to [`crate::leftovers`], so that these
    /// containers end without their plugins. No framework may learn of such an end.
    pub leaves_external_volumes: bool,
    /// Allow privileged containers (`--allow-privileged`).
    pub allow_privileged: bool,
    /// `None` restricts containers to the host's network.
    pub networks: Option<NetworkSettings>,
    /// Report a broken network as degraded, so that schedulers still place tasks on it.
    pub tolerates_broken_networks: bool,
    /// Address of the agent's DNS server for containers on the host's network.
    pub host_nameserver: Option<IpAddr>,
}

impl ContainerizerConfig {
    /// Returns a configuration with the default isolation and the cgroup root `mezzo`.
    pub fn new(
        work_dir: impl Into<PathBuf>,
        runtime_dir: impl Into<PathBuf>,
        launcher: impl Into<PathBuf>,
    ) -> Self {
        let work_dir = work_dir.into();
        ContainerizerConfig {
            volume_roots: vec![VolumeRoot::in_work_dir(&work_dir)],
            images: ImagesConfig::new(work_dir.join(IMAGES)),
            allowed_host_paths: AllowedHostPaths::default(),
            volume_drivers: VolumeDrivers::default(),
            leaves_external_volumes: false,
            allow_privileged: false,
            networks: None,
            tolerates_broken_networks: false,
            host_nameserver: None,
            work_dir,
            runtime_dir: runtime_dir.into(),
            launcher: launcher.into(),
            cgroups_root: "mezzo".to_owned(),
            lends: false,
            isolation: DEFAULT_ISOLATION.to_owned(),
            isolation_options: IsolationOptions::default(),
            plugins: Arc::default(),
            accounts: AccountsOptions::default(),
            master_user: None,
            sandboxes: SandboxOptions::default(),
            disks: DiskOptions::default(),
            agent_endpoint: String::new(),
            port_reservation: None,
            dns_sockets: Arc::default(),
            task_environment: Vec::new(),
            executors: ExecutorSettings::default(),
            secrets: Secrets::default(),
            hidden: Vec::new(),
        }
    }
}

/// Failure to start or recover the containerizer.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("{directory_kind} '{path}' must be an absolute path")]
    Relative { directory_kind: &'static str, path: PathBuf },
    #[error("could not create directory {path}")]
    Directory {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not read directory {path}")]
    ReadDirectory {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not start log rotation and garbage collection for the sandboxes in {path}")]
    Sandboxes {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not open /proc/self/mountinfo")]
    MountTable(#[source] io::Error),
    #[error("could not open /dev/null")]
    Null(#[source] io::Error),
    #[error("could not detect this machine's cgroup layout")]
    DetectCgroups(#[source] DetectError),
    #[error("could not set up cgroups")]
    Cgroups(#[source] CgroupError),
    #[error("could not set up the isolators")]
    Isolation(#[source] IsolationError),
    #[error(
        "could not recover the isolation of running containers; their tasks keep running; start \
         the agent again"
    )]
    Recover(#[source] IsolatorError),
    #[error("could not recover the networks of containers")]
    Networks(#[source] NetworkError),
    #[error("could not start or reach mezzo-launcher")]
    Launcher(#[source] SpawnError),
    #[error("could not read the kernel's boot id")]
    BootId(#[source] io::Error),
    #[error("could not list the containers of mezzo-launcher")]
    List(#[source] ClientError),
    #[error("the containerizer is stopping")]
    Stopping,
}
