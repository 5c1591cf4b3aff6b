//! Agent startup. Each stage consumes the previous stage, so the types enforce the order:
//! [`PreparedAgent`] (flags, records, port) → [`AgentWithContainers`] (containerizer and recovered
//! containers) → [`RecoveredAgent`] (the core) → serving.

pub(crate) mod advertised;
mod api_server;
mod capacity;
mod container_policy;
pub(crate) mod ephemeral_range;
pub(crate) mod machine;
mod port;
mod port_protection;
pub(crate) mod privileges;
mod recovered_agent;

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use mezzo_access::{
    CertificateFault, DirectoryError, Identity, IdentityError, protected_directory,
    warn_unless_private,
};
use mezzo_agent_accounting::{Feature, Status};
use mezzo_agent_container::{ContainerEvent, ObservedState};
use mezzo_agent_containerizer::gpus::{DiscoverError, Gpus};
use mezzo_agent_containerizer::host::open_directory::{create_traversable, untraversable_ancestor};
use mezzo_agent_containerizer::isolators::AllowedDevicesError;
use mezzo_agent_containerizer::secrets::Secrets;
use mezzo_agent_containerizer::volumes::{DiskError, VolumeRoot};
use mezzo_agent_containerizer::{Containerizer, ContainerizerConfig, NetworkSettings, StartError};
use mezzo_agent_core::{Checkpoint, Config, Core, Lend, RecoverError};
use mezzo_clock::Clock;
use mezzo_enrollment::{EnrollmentError, Machine, Upkeep};
use mezzo_http_server::raise_open_files;
use mezzo_plugins::{AgentPlugins, Monitor, SetupError};
use mezzo_proto::storage::v1::PropertyNames;
use mezzo_proto::v1;
use mezzo_store::WriteError;
use mezzo_telemetry::{Heartbeat, Metrics};
use mezzo_types::{
    AttributeSizeError, Attributes, ContainerId, IdSource, ParseAttributesError, Ranges, Resources,
    check_attribute_sizes,
};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::api::{self, MESOS_VERSION, NamespaceServices};
use crate::checkpoint::marker::{self, MarkerError};
use crate::checkpoint::{CheckpointError, CheckpointStore, store_path};
use crate::dns::AgentDns;
use crate::event_loop::{CONTAINER_EVENTS_MAX, LoopError, Shutdown};
use crate::flags::Flags;
use crate::flags::access::{Access, AccessError, EXECUTOR_KEY, namespace_key};
use crate::link::{MasterAddressError, Masters};
use crate::log_shipping::LogShippingError;
use crate::nested::{NestedContainers, ReadRecordsError};
use crate::start::capacity::{Capacity, GpuDiscovery};
use crate::start::ephemeral_range::EphemeralRangeError;
use crate::start::machine::ResourcesError;
use crate::start::port_protection::{PortProtection, ProtectionGap};
use crate::start::recovered_agent::RecoveredAgent;
use crate::view::View;

/// Subdirectory of the work directory with the agent's records about plugins.
pub(crate) const PLUGINS: &str = "plugins";

/// A fatal error of the agent.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error("the agent must run as root to create containers; start it with sudo")]
    NotRoot,
    #[error(
        "refusing to listen on {0}: callers are not authenticated; listen on 127.0.0.1, enable authentication with \
         --http-credentials or --tls-ca, or pass --insecure if the network is trusted"
    )]
    NotLoopback(IpAddr),
    #[error("could not load the agent's credentials for the masters")]
    Identity(#[source] IdentityError),
    #[error(transparent)]
    Certificate(CertificateFault),
    #[error("could not load the files of `mezzo cluster join`; run that command again")]
    Enrollment(#[source] EnrollmentError),
    #[error("could not set up authentication and authorization")]
    Access(#[source] AccessError),
    #[error(transparent)]
    Master(MasterAddressError),
    #[error("could not use {path} as {purpose}; choose another with {flag}")]
    Directory {
        purpose: &'static str,
        flag: &'static str,
        path: PathBuf,
        #[source]
        source: DirectoryError,
    },
    #[error("could not determine the agent's resources")]
    Resources(#[source] ResourcesError),
    #[error("could not use a disk for volumes")]
    Disk(#[source] DiskError),
    #[error("could not discover the agent's GPUs")]
    Gpus(#[source] DiscoverError),
    #[error(
        "--gpu-devices and --nvml-library need the isolator 'gpus'; use --isolation={0},gpus, or omit these flags"
    )]
    GpusNotIsolated(String),
    #[error("could not parse --attributes")]
    Attributes(#[source] ParseAttributesError),
    #[error("--attributes exceeds a size limit")]
    AttributeSizes(#[source] AttributeSizeError),
    #[error("could not set up the plugins")]
    Plugins(#[from] SetupError),
    #[error("could not determine the allowed devices")]
    Devices(#[source] AllowedDevicesError),
    #[error(
        "--ports-policy=enforce is not available on this machine: {0}; fix the cause or use --ports-policy=protect"
    )]
    PortsNotEnforceable(String),
    #[error(
        "--lend unused needs the eBPF feature 'scheduler': {0}; fix the cause or use --lend unallocated"
    )]
    UseNotMeasurable(String),
    #[error("could not apply --ports-policy=enforce")]
    OfferedPorts(#[source] ProtectionGap),
    #[error("could not determine the ephemeral ports")]
    EphemeralPorts(#[source] EphemeralRangeError),
    #[error("could not listen on {address}: {}", mezzo_access::listen_advice(.source, "--port"))]
    Listen {
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
    #[error(
        "could not find the checkpoint records of the agent that last used this runtime directory"
    )]
    Marker(#[source] MarkerError),
    #[error("could not access the agent's checkpoint records")]
    Records(#[source] CheckpointError),
    #[error(
        "there is no launcher at {0}; install or build mezzo-launcher, or set its path with \
         --launcher"
    )]
    NoLauncher(PathBuf),
    #[error(
        "could not determine the path of this program; set the path of mezzo-launcher with --launcher"
    )]
    OwnPath(#[source] io::Error),
    #[error("could not start the containerizer")]
    Containers(#[source] StartError),
    #[error("could not recover the nested and standalone containers")]
    NestedRecords(#[source] ReadRecordsError),
    #[error("could not read /dev/urandom")]
    Seed(#[source] io::Error),
    #[error("could not recover the agent's previous state")]
    Recover(#[source] RecoverError),
    #[error(
        "could not create an inotify instance to watch sandbox files for changes; check the sysctl \
         fs.inotify.max_user_instances"
    )]
    Inotify(#[source] io::Error),
    #[error("could not set up --log-sink")]
    LogShipping(#[from] LogShippingError),
    #[error("could not set up the API")]
    Api(#[source] api::RoutesError),
    #[error(
        "the agent's event loop failed; tasks keep running, and a restart of the agent recovers \
         them from the last checkpoint"
    )]
    Loop(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("restarting the agent to reopen its checkpoint store; tasks keep running")]
    ReopenStore(#[source] WriteError),
    #[error("the master banned this agent from the cluster: {0}")]
    Banned(String),
}

impl From<LoopError> for AgentError {
    fn from(error: LoopError) -> Self {
        AgentError::Loop(Box::new(error))
    }
}

/// Runs an agent until `shutdown` resolves. If the shutdown request makes the agent leave the
/// cluster, returns only after the agent has left.
///
/// The event loop uses `heartbeat` to notify the service manager's watchdog. `ready` is called with
/// the listening address once the API is served, which may be before the agent has registered with
/// a master.
///
/// # Errors
/// See [`AgentError`].
pub fn run(
    flags: Flags,
    heartbeat: Heartbeat,
    ready: Box<dyn FnOnce(SocketAddr) + Send>,
    shutdown: BoxFuture<'static, Shutdown>,
) -> BoxFuture<'static, Result<(), AgentError>> {
    // The boxes make rustc compile this daemon once, in its own crate
    // (docs/develop/decisions.md).
    Box::pin(start_and_serve(flags, heartbeat, ready, shutdown))
}

async fn start_and_serve(
    flags: Flags,
    heartbeat: Heartbeat,
    ready: impl FnOnce(SocketAddr),
    mut shutdown: BoxFuture<'static, Shutdown>,
) -> Result<(), AgentError> {
    raise_open_files();

    let mut prepared = PreparedAgent::new(&flags).await?;
    let is_new = prepared.is_new() && !flags.is_resetting;
    // A new agent waits for its plugins without a time limit, so it must be able to stop meanwhile.
    tokio::select! {
        biased;
        added = prepared.add_plugins(&flags, is_new) => added?,
        _ = &mut shutdown, if is_new => return Ok(()),
    }

    let with_containers = prepared.recover_containers(&flags).await?;
    let recovered = with_containers.recover(&flags)?;
    if flags.lending.config().mode == Lend::Unused
        && let Some(Status::Off(reason)) =
            recovered.containers.feature_status(Feature::Scheduler).await
    {
        recovered.containers.stop().await;
        return Err(AgentError::UseNotMeasurable(reason));
    }

    if flags.is_resetting {
        recovered.nested.kill_standalone().await;
    }
    recovered.serve(&flags, heartbeat, ready, shutdown).await
}

/// The result of the first startup stage, which does all preparation that does not involve
/// containers.
struct PreparedAgent {
    clock: Clock,
    access: Access,
    identity: Identity,
    /// `None` unless the cluster manages this agent's certificate.
    upkeep: Option<Upkeep>,
    masters: Masters,
    dns: AgentDns,
    master_password_file: Option<PathBuf>,
    work_dir: PathBuf,
    runtime_dir: PathBuf,
    launcher: PathBuf,
    info: v1::AgentInfo,
    /// The names in `--resources` and `--attributes`.
    explicit: PropertyNames,
    records: CheckpointStore,
    checkpoint: Checkpoint,
    listener: TcpListener,
    port_reservation: Arc<OwnedFd>,
    port_protection: PortProtection,
    advertised_ip: IpAddr,
    address: SocketAddr,
    gpus: Gpus,
    plugins: Arc<AgentPlugins>,
    plugin_monitor: Monitor,
}

impl PreparedAgent {
    async fn new(flags: &Flags) -> Result<PreparedAgent, AgentError> {
        check_user_and_address(flags)?;
        let clock = Clock::start();

        let identity = Identity::read(&flags.identity).map_err(AgentError::Identity)?;
        let work_dir = prepare_work_directory(flags)?;
        let access = flags.access.access(&identity, &work_dir).map_err(AgentError::Access)?;
        let upkeep = Upkeep::start(&flags.identity, &identity).map_err(AgentError::Enrollment)?;

        let masters =
            Masters::parse(&flags.master, identity.clone(), flags.peer_timeout, flags.insecure)
                .map_err(AgentError::Master)?;
        let master_password_file = flags.master_password_file();
        if let Some(path) = &master_password_file {
            warn_unless_private(path);
        }

        let runtime_dir =
            prepare_directory(&flags.runtime_dir, "runtime directory", "--runtime-dir")?;
        let launcher = launcher_path(flags.launcher.as_deref())?;
        let gpu_discovery = GpuDiscovery::start(flags)?;
        let attributes = parse_attributes(flags)?;

        let (records, checkpoint) = load_records(&work_dir, &runtime_dir)?;
        let inventory = gpu_discovery.finish().await?;
        let Capacity { resources, explicit, gpus } =
            Capacity::determine(flags, &work_dir, &attributes, inventory, &checkpoint)?;

        let address = SocketAddr::new(flags.ip, flags.port);
        let listen_error = |source| AgentError::Listen { address, source };
        let (listener, port_reservation) = port::listen(address).await.map_err(listen_error)?;
        let address = listener.local_addr().map_err(listen_error)?;
        let advertised_ip = advertised::advertised_ip(flags);

        let info = v1::AgentInfo {
            hostname: hostname(flags, advertised_ip, &checkpoint),
            machine_name: advertised::machine_name(),
            architecture: Some(std::env::consts::ARCH.to_owned()),
            container_policy: Some(container_policy::of(flags).map_err(AgentError::Devices)?),
            allowed_host_paths: flags
                .images
                .allowed_host_paths
                .clone()
                .unwrap_or_default()
                .to_proto(),
            port: Some(i32::from(address.port())),
            resources: resources.to_proto(),
            attributes: attributes.to_proto(),
            domain: flags.machine.domain.clone(),
            ..v1::AgentInfo::default()
        };
        // A reset needs no valid certificate, and often follows the removal of the machine.
        if !flags.is_resetting {
            check_certificate(&identity, &info.hostname, &checkpoint)?;
        }

        tracing::info!(%resources, %attributes, work_dir = %work_dir.display(), "starting");
        let dns = AgentDns::start(flags, &runtime_dir, masters.directory.clone()).await;
        Ok(PreparedAgent {
            clock,
            access,
            identity,
            upkeep,
            masters,
            dns,
            master_password_file,
            work_dir,
            runtime_dir,
            launcher,
            info,
            explicit,
            records,
            checkpoint,
            listener,
            port_reservation: Arc::new(port_reservation),
            port_protection: PortProtection::default(),
            advertised_ip,
            address,
            gpus,
            plugins: Arc::default(),
            plugin_monitor: Monitor::default(),
        })
    }

    /// Returns whether the agent has never registered.
    fn is_new(&self) -> bool {
        recorded_id(&self.checkpoint).is_none()
    }

    /// Logs how the host name, resources and attributes differ from those of the previous run.
    fn log_changes(&self) {
        let Some(recorded) = recorded_info(&self.checkpoint) else { return };
        let infos = [recorded, &self.info];

        let [old, new] = infos.map(|info| &info.hostname);
        if old != new && !old.is_empty() {
            tracing::warn!(%old, %new, "the agent's host name has changed");
        }

        let [old, new] =
            infos.map(|info| Resources::from_proto(&info.resources).unwrap_or_default());
        if old != new {
            tracing::warn!(%old, %new, "the agent's resources have changed");
        }

        let [old, new] =
            infos.map(|info| Attributes::from_proto(&info.attributes).unwrap_or_default());
        if old != new {
            tracing::warn!(%old, %new, "the agent's attributes have changed");
        }
    }

    /// Returns the time of the machine's last move, unless the agent still has its old host name.
    /// A move permits one change of the name, which an interrupted command has yet to make.
    fn moved_ms(&self) -> Option<u64> {
        let member = self.upkeep.as_ref()?.enrollment().member.as_ref()?;
        let host = Machine::canonical_host(&self.info.hostname).ok()?;
        if member.machine.hosts.contains(&host) { member.moved_ms } else { None }
    }

    /// Gets the descriptions of the plugins, and adds their attributes and resources.
    async fn add_plugins(&mut self, flags: &Flags, is_new: bool) -> Result<(), SetupError> {
        let directory = self.work_dir.join(PLUGINS);
        let mut plugins = AgentPlugins::new(&flags.plugins, &directory, &self.plugin_monitor)?;
        plugins.describe(is_new).await;
        plugins.extend(&mut self.info, &flags.machine.default_role)?;
        self.plugins = Arc::new(plugins);
        Ok(())
    }

    /// Returns the ports that the agent offers, and those that containers hold from a run with
    /// other resources.
    fn offered_ports(&self) -> Ranges {
        let held = self.checkpoint.containers.iter().map(|container| &container.resources);
        let mut ports = Ranges::default();
        for resources in held.chain([&self.info.resources]) {
            ports.add(&Resources::from_proto(resources).unwrap_or_default().ports());
        }
        ports
    }

    async fn recover_containers(
        mut self,
        flags: &Flags,
    ) -> Result<AgentWithContainers, AgentError> {
        self.port_protection = PortProtection::prepare(flags, self.offered_ports())?;
        let (config, namespaces) = self.containerizer_config(flags)?;
        let (sender, events) = mpsc::channel(CONTAINER_EVENTS_MAX);
        let containers =
            Containerizer::start(config, sender).await.map_err(AgentError::Containers)?;
        mezzo_fault_points::hit!("agent.start.launcher_connected");

        let nested = NestedContainers::new(
            containers.clone(),
            random_id_source().map_err(AgentError::Seed)?,
        );
        let observed = nested.recover(self.checkpoint.containers.clone()).await?;
        self.dns.sockets.close_inherited();
        mezzo_fault_points::hit!("agent.start.containers_listed");
        Ok(AgentWithContainers { prepared: self, containers, nested, namespaces, events, observed })
    }

    /// Returns the configuration of the containerizer, and the services that it starts in the
    /// network namespaces of containers.
    fn containerizer_config(
        &self,
        flags: &Flags,
    ) -> Result<(ContainerizerConfig, Arc<NamespaceServices>), AgentError> {
        let resources = Resources::from_proto(&self.info.resources).unwrap_or_default();
        let hidden = self.hidden_paths(flags);
        let executor_key = namespace_key(&self.runtime_dir).map_err(AgentError::Access)?;
        let namespaces =
            Arc::new(NamespaceServices::new(self.dns.server.clone(), executor_key.clone()));

        let config = ContainerizerConfig {
            cgroups_root: flags.isolation.cgroups_root.clone(),
            lends: flags.lending.config().mode != Lend::Off,
            tolerates_broken_networks: flags.networks.tolerate_broken_networks,
            isolation: flags.isolation.isolators.clone(),
            isolation_options: flags
                .isolation
                .options(self.gpus.clone(), flags.machine.cdi_spec_dirs.clone())
                .map_err(AgentError::Devices)?,
            accounts: flags.ebpf.options(
                self.address.port(),
                self.port_protection.ports(),
                flags.isolation.ports_policy,
            ),
            master_user: flags.master_user.as_ref().map(|user| user.uid),
            sandboxes: flags.sandboxes.options(),
            disks: flags.disks.options(),
            agent_endpoint: self.local_endpoint().to_string(),
            port_reservation: Some(Arc::clone(&self.port_reservation)),
            executors: flags.executors.settings(
                flags.ip,
                self.access.tokens.clone(),
                flags.access.allow_v0,
            ),
            secrets: Secrets::new(flags.secrets.as_deref(), &self.plugin_monitor),
            plugins: Arc::clone(&self.plugins),
            hidden,
            volume_roots: VolumeRoot::all(&self.work_dir, &resources),
            images: flags.images.config(&self.work_dir, &self.launcher, &self.identity),
            allowed_host_paths: flags.images.allowed_host_paths.clone().unwrap_or_default(),
            volume_drivers: flags.images.drivers(),
            leaves_external_volumes: flags.is_resetting,
            allow_privileged: flags.images.allow_privileged,
            networks: Some(NetworkSettings {
                config: flags.networks.config(flags.ebpf.enabled),
                store: self.records.store().clone(),
                services: Arc::clone(&namespaces) as _,
                api_port: self.address.port(),
                executor_key,
            }),
            dns_sockets: Arc::clone(&self.dns.sockets),
            host_nameserver: self.dns.host_address,
            ..ContainerizerConfig::new(&self.work_dir, &self.runtime_dir, &self.launcher)
        };
        Ok((config, namespaces))
    }

    /// Returns the paths that containers must not see.
    fn hidden_paths(&self, flags: &Flags) -> Vec<PathBuf> {
        let private_files = [store_path(&self.work_dir), self.work_dir.join(EXECUTOR_KEY)];
        let plugin_records = Some(self.work_dir.join(PLUGINS)).filter(|path| path.exists());
        let secret_paths = flags.secret_paths(self.master_password_file.clone());
        private_files
            .into_iter()
            .chain(plugin_records)
            .chain(secret_paths)
            .chain(flags.images.driver_paths())
            .collect()
    }

    /// Returns the address at which executors on this machine reach the agent.
    fn local_endpoint(&self) -> SocketAddr {
        SocketAddr::new(advertised::local_ip(self.address.ip()), self.address.port())
    }
}

/// Second stage: the containerizer runs and has recovered the existing containers.
struct AgentWithContainers {
    prepared: PreparedAgent,
    containers: Containerizer,
    nested: Arc<NestedContainers>,
    namespaces: Arc<NamespaceServices>,
    events: mpsc::Receiver<ContainerEvent>,
    observed: BTreeMap<ContainerId, ObservedState>,
}

impl AgentWithContainers {
    fn recover(self, flags: &Flags) -> Result<RecoveredAgent, AgentError> {
        let AgentWithContainers { mut prepared, containers, nested, namespaces, events, observed } =
            self;
        let mut id_source = random_id_source().map_err(AgentError::Seed)?;
        let ip = prepared.advertised_ip.to_string();
        let config = Config {
            moved_ms: prepared.moved_ms(),
            explicit: prepared.explicit.clone(),
            ..core_config(flags, prepared.info.clone(), containers.boot_id(), &ip)
        };
        prepared.log_changes();

        let networks =
            observed.keys().filter_map(|id| Some((id.clone(), containers.networks(id)?))).collect();
        let plugin_labels =
            observed.keys().map(|id| (id.clone(), prepared.plugins.labels(id.as_str()))).collect();
        let checkpoint =
            Checkpoint { networks, plugin_labels, ..std::mem::take(&mut prepared.checkpoint) };
        let task_count = checkpoint.tasks.len();

        let seed = [id_source.next_u64(), id_source.next_u64()];
        let now = prepared.clock.now();
        let mut core =
            Core::recover(now, config, checkpoint, &observed, seed).map_err(AgentError::Recover)?;

        prepared.plugins.save_descriptions();
        containers.start_accounting();
        mezzo_fault_points::hit!("agent.start.recovered");
        tracing::info!(
            tasks = task_count,
            containers = observed.len(),
            "recovered tasks and containers"
        );

        // Copy the recovered state into the view, from which the API answers, before serving
        // requests. Otherwise clients would not find their tasks and would assume that they have
        // ended.
        let view = View::default();
        for change in core.take_views() {
            view.apply(change);
        }
        let metrics = Metrics::new();
        Ok(RecoveredAgent { core, view, metrics, events, namespaces, nested, containers, prepared })
    }
}

/// Builds the configuration of the core.
fn core_config(flags: &Flags, info: v1::AgentInfo, boot_id: &str, ip: &str) -> Config {
    Config {
        reconfiguration_policy: flags.machine.reconfiguration_policy,
        any_port: flags.port == 0,
        resolves_secrets: flags.secrets.is_some(),
        volume_drivers: flags.images.drivers().to_proto(),
        lending: flags.lending.config(),
        executor_registration_timeout: flags.executors.executor_registration_timeout,
        executor_reregistration_timeout: flags.executors.executor_reregistration_timeout,
        executor_shutdown_grace: flags.executors.executor_shutdown_grace_period,
        // Report a Mesos version, because frameworks infer an agent's features from it.
        ..Config::new(info, MESOS_VERSION, boot_id, ip)
    }
}

/// Refuses to run without root, or to expose an unprotected agent to the network.
fn check_user_and_address(flags: &Flags) -> Result<(), AgentError> {
    if mezzo_agent_sys::is_rootless() && flags.owners.is_none() {
        return Err(AgentError::NotRoot);
    }

    let is_authenticated = flags.access.authenticates_all_apis(&flags.identity);
    if !flags.ip.is_loopback() && !flags.insecure && !is_authenticated {
        return Err(AgentError::NotLoopback(flags.ip));
    }
    Ok(())
}

fn parse_attributes(flags: &Flags) -> Result<Attributes, AgentError> {
    let attributes = Attributes::parse(flags.machine.attributes.as_deref().unwrap_or_default())
        .map_err(AgentError::Attributes)?;
    check_attribute_sizes(&attributes.to_proto()).map_err(AgentError::AttributeSizes)?;
    Ok(attributes)
}

/// Loads the records of the previous run, and checks that the runtime directory belongs to them.
fn load_records(
    work_dir: &Path,
    runtime_dir: &Path,
) -> Result<(CheckpointStore, Checkpoint), AgentError> {
    // The store's lock keeps a second agent out of this work directory.
    let records = CheckpointStore::open_or_wait_for_space(work_dir).map_err(AgentError::Records)?;
    let checkpoint = records.load().map_err(AgentError::Records)?;
    mezzo_fault_points::hit!("agent.start.records_read");

    marker::check(runtime_dir, work_dir, recorded_id(&checkpoint)).map_err(AgentError::Marker)?;
    Ok((records, checkpoint))
}

fn recorded_info(checkpoint: &Checkpoint) -> Option<&v1::AgentInfo> {
    checkpoint.identity.as_ref()?.info.as_ref()
}

/// Returns the agent's id, or `None` if the agent has never registered.
fn recorded_id(checkpoint: &Checkpoint) -> Option<&str> {
    Some(&recorded_info(checkpoint)?.id.as_ref()?.value)
}

/// Returns `--hostname`, or its default. A reset keeps the recorded name, because the agent cannot
/// recover and end its tasks under another name.
fn hostname(flags: &Flags, advertised_ip: IpAddr, checkpoint: &Checkpoint) -> String {
    let recorded = recorded_info(checkpoint).map(|info| info.hostname.as_str());
    let kept = recorded.filter(|name| flags.is_resetting && !name.is_empty());
    if let Some(hostname) = kept.or(flags.hostname.as_deref()) {
        return hostname.to_owned();
    }
    advertised::hostname(flags.ip, advertised_ip, recorded)
}

/// Refuses a new agent whose certificate lacks `hostname`, and logs all other faults.
fn check_certificate(
    identity: &Identity,
    hostname: &str,
    checkpoint: &Checkpoint,
) -> Result<(), AgentError> {
    match identity.check_certificate(&[hostname]) {
        // An agent that has registered before starts anyway, because its tasks need supervision.
        Err(fault @ CertificateFault::MissingName { .. }) if recorded_id(checkpoint).is_none() => {
            return Err(AgentError::Certificate(fault));
        }
        Err(fault) => tracing::error!("{fault}"),
        Ok(_) => {}
    }
    Ok(())
}

/// Creates the work directory and returns its absolute path.
fn prepare_work_directory(flags: &Flags) -> Result<PathBuf, AgentError> {
    let work_dir = prepare_directory(&flags.work_dir, "work directory", "--work-dir")?;
    if !mezzo_agent_sys::is_rootless()
        && !flags.is_resetting
        && let Some(inaccessible) = untraversable_ancestor(&work_dir)
    {
        tracing::warn!(
            parent = %inaccessible.display(),
            "a parent of the work directory is not accessible to other users, so non-root \
             tasks cannot open their sandbox files by absolute path; run `chmod o+x` on that \
             parent, or choose another --work-dir"
        );
    }
    Ok(work_dir)
}

/// Creates a directory and returns its absolute path.
fn prepare_directory(
    path: &Path,
    purpose: &'static str,
    flag: &'static str,
) -> Result<PathBuf, AgentError> {
    protected_directory(path, create_traversable).map_err(|source| AgentError::Directory {
        purpose,
        flag,
        path: path.to_owned(),
        source,
    })
}

/// Returns the configured launcher path, or the default next to this program.
fn launcher_path(configured: Option<&Path>) -> Result<PathBuf, AgentError> {
    let path = match configured {
        Some(path) => path.to_owned(),
        None => {
            let executable = std::env::current_exe().map_err(AgentError::OwnPath)?;
            executable.with_file_name("mezzo-launcher")
        }
    };
    match path.canonicalize() {
        Ok(path) if path.is_file() => Ok(path),
        _ => Err(AgentError::NoLauncher(path)),
    }
}

/// Returns a randomly seeded id source, because ids must differ from those of every other run of
/// every agent.
fn random_id_source() -> io::Result<IdSource> {
    let mut bytes = [0; 16];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    let (first, second) = bytes.split_at(8);
    let number = |half: &[u8]| half.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
    Ok(IdSource::new([number(first), number(second)]))
}

#[cfg(test)]
mod tests {
    use mezzo_proto::storage::v1::AgentIdentity;

    use super::*;

    #[derive(clap::Parser)]
    struct CommandLine {
        #[command(flatten)]
        flags: Flags,
    }

    #[test]
    fn reset_of_a_renamed_agent_uses_the_recorded_hostname() {
        let CommandLine { flags } = clap::Parser::parse_from(["agent", "--hostname=new"]);
        let info = v1::AgentInfo { hostname: "old".to_owned(), ..v1::AgentInfo::default() };
        let identity = AgentIdentity { info: Some(info), ..AgentIdentity::default() };
        let checkpoint = Checkpoint { identity: Some(identity), ..Checkpoint::default() };

        assert_eq!(hostname(&flags, flags.ip, &checkpoint), "new");
        let resetting = Flags { is_resetting: true, ..flags };
        assert_eq!(hostname(&resetting, resetting.ip, &checkpoint), "old");
    }

    #[test]
    fn registers_with_reported_mesos_version() {
        let CommandLine { flags } = clap::Parser::parse_from(["agent"]);
        let config = core_config(&flags, v1::AgentInfo::default(), "boot", "127.0.0.1");
        assert_eq!(config.version, "1.11.0");
    }
}
