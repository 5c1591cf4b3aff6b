//! [`Containerizer`], through which the agent launches, updates and destroys containers.

mod nested;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use mezzo_agent_accounting::{Devices, Feature, PortPolicy, Status};
use mezzo_agent_container::{
    Check, ContainerEvent, ContainerSpec, LaunchStage, ObservedState, Resize,
};
use mezzo_agent_fetcher::Fetches;
use mezzo_agent_images::Images;
use mezzo_agent_network::ClusterNetwork;
use mezzo_proto::storage::v1::ContainerRecord;
use mezzo_proto::v1::NetworkInfo;
use mezzo_proto::v1::master::LaunchCheck;
use mezzo_telemetry::{Counter, chain};
use mezzo_types::{
    AgentId, AgentProblems, ContainerId, ExecutorId, FrameworkId, ProblemKind, Resources,
};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::{self, JoinSet};
use tracing::Instrument;

use crate::accounts::Accounts;
use crate::cgroups::Usage;
use crate::disks::{self, Disks};
use crate::gpus::NotEnoughGpus;
use crate::isolators::ContainerDemand;
use crate::launch::LaunchError;
use crate::lifecycle::{ContainerTask, State};
use crate::mailbox::{Message, Update};
use crate::networks::network_infos;
use crate::recover::{RecoveredContainer, recover};
use crate::sandbox::{SandboxError, SandboxId, Sandboxes, sandbox_path};
use crate::shared::Shared;
use crate::{
    ContainerPaths, ContainerizerConfig, DeviceGuard, ImagePreparer, StartError, blocking, span,
};

/// Time that the launcher may take to shut down.
const LAUNCHER_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// All containers of an agent. Cheap to clone; every method returns at once unless it says that it
/// blocks.
#[derive(Clone, Debug)]
pub struct Containerizer {
    shared: Arc<Shared>,
    /// The async tasks that supervise the containers, one each; `None` once the containerizer has
    /// stopped.
    supervisors: Arc<Mutex<Option<JoinSet<()>>>>,
}

impl Containerizer {
    /// Starts the containerizer: detects the host's features, locks the agent's root cgroup, and
    /// connects to or starts the launcher. Call [`recover`](Self::recover) next.
    ///
    /// Keep reading `events`: while that channel is full, the async tasks that supervise the
    /// containers are stalled.
    pub async fn start(
        config: ContainerizerConfig,
        events: mpsc::Sender<ContainerEvent>,
    ) -> Result<Self, StartError> {
        let opened = task::spawn_blocking(move || Shared::open(config, events)).await;
        let shared = Arc::new(opened.unwrap_or(Err(StartError::Stopping))?);
        Ok(Containerizer { shared, supervisors: Arc::new(Mutex::new(Some(JoinSet::new()))) })
    }

    /// Returns the kernel's boot id, which is stored in container records.
    pub fn boot_id(&self) -> &str {
        &self.shared.boot_id
    }

    /// Returns the paths that a container will use. The agent stores them in the container's
    /// checkpoint record.
    pub fn paths(
        &self,
        agent: &AgentId,
        framework: &FrameworkId,
        executor: &ExecutorId,
        container: &ContainerId,
    ) -> Result<ContainerPaths, SandboxError> {
        let sandbox_id = SandboxId {
            agent: agent.clone(),
            framework: framework.clone(),
            executor: executor.clone(),
            container: container.clone(),
        };
        Ok(ContainerPaths {
            sandbox: sandbox_path(&self.shared.config.work_dir, &sandbox_id)?,
            cgroup: self.shared.cgroups.path_of(container.as_str()),
            exit_file: container.to_string(),
        })
    }

    /// Assigns the requested GPUs unless the container already has some, and returns their ids. The
    /// caller must checkpoint the ids before the launch, so that the assignment survives an agent
    /// restart.
    pub fn assign_gpus(
        &self,
        container: &ContainerId,
        resources: &Resources,
    ) -> Result<Vec<String>, NotEnoughGpus> {
        // Round down here; the launch rejects fractional GPUs.
        let wanted = usize::try_from(resources.gpus().thousandths() / 1000).unwrap_or(0);
        self.shared.gpus().assign(container, wanted)
    }

    /// Like [`assign_gpus`](Self::assign_gpus), but for a running container whose resources change.
    /// If too few GPUs are free, returns the container's current GPUs. The resource update then
    /// fails, because their number does not match.
    pub fn reassign_gpus(&self, container: &ContainerId, resources: &Resources) -> Vec<String> {
        let wanted = usize::try_from(resources.gpus().thousandths() / 1000).unwrap_or(0);
        self.shared.gpus().resize(container, wanted).unwrap_or_else(|error| {
            tracing::warn!(%container, %error, "could not assign more GPUs to a container");
            self.shared.gpus().gpus_of(container)
        })
    }

    /// Finds the containers that exist after an agent restart, resumes supervising them, and
    /// returns their states.
    ///
    /// A container is found if it has a checkpoint record from this boot, is known to the launcher,
    /// or has a cgroup. Containers missing from `records` are orphans, which the caller should
    /// destroy. Later state changes arrive as events. An exit that is returned here is not repeated
    /// as an event.
    pub async fn recover(
        &self,
        records: Vec<ContainerRecord>,
    ) -> Result<BTreeMap<ContainerId, ObservedState>, StartError> {
        let recorded: BTreeSet<ContainerId> =
            records.iter().map(|record| record.container_id.as_str().into()).collect();
        let recovered = blocking::run(recover(Arc::clone(&self.shared), records)).await;
        let recovered = recovered.unwrap_or(Err(StartError::Stopping))?;
        let observed = recovered.into_iter().map(|container| self.resume(container)).collect();
        self.shared.mailboxes.end_recovery();

        // Look for the sandboxes of earlier containers, so that they can be garbage-collected. Do
        // that in the background, because there may be many.
        let sandboxes = self.shared.sandboxes.clone();
        task::spawn_blocking(move || sandboxes.scan(&recorded));

        self.spawn(collect_images(
            self.images().clone(),
            self.shared.config.sandboxes.disk_watch_interval,
        ));
        self.spawn(Arc::clone(&self.shared.config.plugins).run());
        self.spawn(crate::etc_mounts::keep(Arc::clone(&self.shared)));
        self.spawn(crate::memory_guard::watch(Arc::clone(&self.shared)));
        self.spawn(disks::monitor(Arc::clone(self.disks())));
        self.spawn(disks::report_lack_of_room(
            Arc::clone(self.disks()),
            self.images().clone(),
            self.shared.problems.clone(),
        ));
        self.spawn(disks::keep_reserve(
            Arc::clone(self.disks()),
            self.sandboxes().clone(),
            self.images().clone(),
            self.shared.problems.clone(),
        ));
        Ok(observed)
    }

    fn resume(&self, recovered: RecoveredContainer) -> (ContainerId, ObservedState) {
        if let Some(task) =
            ContainerTask::new(&self.shared, recovered.id.clone(), recovered.sandbox.clone())
        {
            if let ObservedState::Ended { exit, limitation } = &recovered.observed
                && (recovered.has_termination_message
                    || self.shared.external_volumes.has_mounts(&recovered.id))
            {
                self.spawn(task.resume_exit(*exit, limitation.clone()).instrument(recovered.span));
                // In this state, the core waits for the container's next event.
                return (recovered.id, ObservedState::Launching);
            }

            if !recovered.has_launcher && matches!(recovered.state(), State::Running(_)) {
                self.shared.mailboxes.send(recovered.id.as_str(), Message::LauncherLost);
            }
            let supervise = task.resume(recovered.state(), recovered.has_limitation());
            self.spawn(supervise.instrument(recovered.span));
        }
        (recovered.id, recovered.observed)
    }

    /// Starts a container. Success and failure are both reported as a [`ContainerEvent`].
    pub fn launch(&self, spec: ContainerSpec) {
        self.launch_with_output(spec, None);
    }

    /// Like [`launch`](Self::launch). A socket from [`output_stream`](Self::output_stream) replaces
    /// the log files.
    pub fn launch_with_output(&self, spec: ContainerSpec, output: Option<OwnedFd>) {
        let id = spec.container_id.clone();
        let span = span::of_spec(&spec);
        let fail = |stage, message| {
            self.emit(span.in_scope(|| LaunchError { stage, message }.report(&id)));
        };

        let paths = match self.paths(&spec.agent_id, &spec.framework_id, &spec.executor_id, &id) {
            Ok(paths) => paths,
            Err(error) => {
                fail(LaunchStage::Sandbox, chain(&error).to_string());
                return;
            }
        };

        match ContainerTask::new(&self.shared, id.clone(), paths.sandbox) {
            Some(task) => {
                if spec.is_pod() {
                    self.shared.pods.add(id.clone());
                }
                self.spawn(task.launch(spec, output).instrument(span));
            }
            None => fail(
                LaunchStage::Task,
                format!(
                    "could not launch container '{id}': a container with this id already exists"
                ),
            ),
        }
    }

    /// Resizes a task's running container. Answered by [`ContainerEvent::Updated`] or
    /// `UpdateFailed`, unless the container ends.
    pub fn resize(&self, container: &ContainerId, resize: Box<Resize>) {
        self.shared.mailboxes.send(container.as_str(), Message::Resize(resize));
    }

    /// Updates the resources of an executor's container. Answered by [`ContainerEvent::Updated`],
    /// `UpdateFailed` or `UpdateRefused`, unless the container ends.
    pub fn update(
        &self,
        container: &ContainerId,
        framework: &FrameworkId,
        executor: &ExecutorId,
        resources: Resources,
        resize_seq: u64,
    ) {
        let update = Update {
            framework: framework.clone(),
            executor: executor.clone(),
            resources,
            resize_seq,
        };
        if !self.shared.mailboxes.send(container.as_str(), Message::Update(Box::new(update))) {
            tracing::debug!(
                %container, resize_seq,
                "could not update the resources of a container: the agent does not know the \
                 container"
            );
        }
    }

    /// Sends a signal to the container's command, immediately or as soon as the command runs. For
    /// SIGKILL use [`destroy`](Self::destroy), because the container's init cannot forward that
    /// signal and would be killed itself.
    pub fn signal(&self, container: &ContainerId, signal: i32) {
        if !self.shared.mailboxes.send(container.as_str(), Message::Signal(signal)) {
            tracing::debug!(
                %container, signal,
                "could not send a signal to a container: the agent does not know the container"
            );
        }
    }

    /// Starts one check in a container. The result arrives as [`ContainerEvent::Checked`]. Returns
    /// `false` if the container is unknown or has too many unprocessed requests.
    pub fn check(&self, container: &ContainerId, check: Check) -> bool {
        self.shared.mailboxes.send(container.as_str(), Message::Check(Box::new(check)))
    }

    /// Destroys a container in any state: cancels its launch, kills its processes and removes its
    /// cgroups. Answered by [`ContainerEvent::Destroyed`], even for an unknown container.
    /// [`ContainerEvent::Exited`] comes first if the command was running.
    pub fn destroy(&self, container: &ContainerId) {
        self.shared.gpus().mark_ending(container);
        if !self.shared.mailboxes.send(container.as_str(), Message::Destroy) {
            self.emit(ContainerEvent::Destroyed { container: container.clone() });
        }
    }

    /// Releases the GPUs of a destroyed container, deletes its exit status and context files, and
    /// removes it from the launcher's list. Call it after the agent has deleted the container's
    /// checkpoint record.
    pub fn forget(&self, container: &ContainerId) {
        self.shared.gpus().release(container);
        self.shared.events.unsubscribe(container);

        let shared = Arc::clone(&self.shared);
        let id = container.clone();
        // The cleanup is not awaited: nothing depends on it, and the next start of the agent would
        // clean up too.
        task::spawn_blocking(move || {
            if Path::new(id.as_str()).file_name() != Some(id.as_str().as_ref()) {
                return; // No container can have this invalid id.
            }

            mezzo_fault_points::hit!("agent.forget.exit_file");
            remove_runtime_file(&shared.context_path(&id));
            // A pod has its own file instead of an exit file.
            if !remove_runtime_file(&shared.exit_path(&id)) {
                remove_runtime_file(&shared.pods.path(&id));
            }

            mezzo_fault_points::hit!("agent.forget.launcher");
            // The reply may be queued behind many launches, and would occupy a thread meanwhile. A
            // refusal is harmless: a restarted launcher does not know the container.
            if let Some(client) = shared.link.existing_client() {
                client.forget_without_waiting(id.as_str());
            }
        });
    }

    /// Returns a container's addresses and port mappings, or `None` if it is on the host's network.
    pub fn networks(&self, container: &ContainerId) -> Option<Vec<NetworkInfo>> {
        self.shared.networks.attachment(container).as_ref().map(network_infos)
    }

    /// Returns the number of denied attempts to connect to a container, or `None` if it allows all
    /// clients. Blocks.
    pub fn denied_connections(&self, container: &ContainerId) -> Option<u64> {
        self.shared.networks.denied_connections(container)
    }

    /// Returns the cluster network, or `None` if containers cannot have their own networks.
    pub fn cluster_network(&self) -> Option<ClusterNetwork> {
        if mezzo_agent_sys::is_rootless() { None } else { self.shared.networks.cluster() }
    }

    /// Returns a container's current usage, or `None` if it has no cgroup. Blocks briefly.
    pub fn usage(&self, container: &ContainerId) -> Option<Usage> {
        let container = self.shared.containers.get(container)?;
        self.shared.isolators.usage(&container).ok()
    }

    /// Returns the number of periods in which a container hit its CPU limit. Blocks briefly.
    pub fn throttled_periods(&self, container: &ContainerId) -> Option<u64> {
        let mut usage = Usage::default();
        self.shared.containers.get(container)?.cgroup.read_cpu(&mut usage).ok()?;
        Some(usage.cpu?.throttled_periods)
    }

    /// Starts or stops throttling all revocable containers.
    pub fn throttle_revocable(&self, on: bool) {
        if let Some(root) = self.shared.cgroups.revocable_root() {
            root.throttle(on);
        }
    }

    /// Waits until the initialization of eBPF accounting has finished, and returns the status of a
    /// feature.
    pub async fn feature_status(&self, feature: Feature) -> Option<Status> {
        self.shared.accounts.opened().await;
        self.shared.accounts.features().remove(&feature)
    }

    /// Returns whether a launcher is believed to be connected.
    #[cfg(test)]
    pub(crate) fn has_launcher(&self) -> bool {
        self.shared.link.existing_client().is_some()
    }

    /// Starts eBPF accounting and enforcement with this agent's settings. Call it after
    /// [`recover`](Self::recover) once the agent's startup can no longer fail, so that a failed
    /// startup leaves the eBPF state unchanged.
    pub fn start_accounting(&self) {
        let mut recovered = self.shared.recovered_accounts.lock();
        self.shared.accounts.start_init(std::mem::take(&mut recovered));
        // Find out now whether eBPF or cgroup v1 restricts device access. Any warning then appears
        // at startup instead of at the first launch.
        self.find_device_guard();
    }

    /// Finds out on a blocking thread whether eBPF or cgroup v1 restricts device access. May create
    /// the agent's root cgroup in the v1 devices hierarchy. Returns `None` if the `devices`
    /// isolator is not in use.
    fn find_device_guard(&self) -> Option<task::JoinHandle<()>> {
        if !self.shared.isolators.names().contains(&"devices") {
            return None;
        }
        let shared = Arc::clone(&self.shared);
        Some(task::spawn_blocking(move || {
            shared.device_access.guard();
        }))
    }

    /// Returns the handle to eBPF accounting.
    pub fn accounts(&self) -> &Accounts {
        &self.shared.accounts
    }

    /// Returns the status of each eBPF feature. Port or device control is reported as off if no
    /// isolator uses it.
    pub fn features(&self) -> BTreeMap<Feature, Status> {
        let mut features = self.shared.accounts.features();
        let plan = self.shared.isolators.prepare(&ContainerDemand::default()).unwrap_or_default();
        let grant = plan.grant;

        let checks = [
            (
                Feature::Ports,
                grant.ports.policy == PortPolicy::Off,
                "--ports-policy is off, or --isolation does not include 'ports'",
            ),
            (
                Feature::Devices,
                grant.devices == Devices::Unguarded,
                "--isolation does not include 'devices'",
            ),
        ];
        for (feature, is_unused, reason) in checks {
            let status = features.entry(feature).or_insert(Status::On);
            if is_unused && *status == Status::On {
                *status = Status::Off(reason.to_owned());
            }
        }
        features
    }

    /// Returns whether the agent is configured to restrict the ports that tasks bind.
    pub fn enforces_ports(&self) -> bool {
        let plan = self.shared.isolators.prepare(&ContainerDemand::default());
        plan.is_ok_and(|plan| plan.grant.ports.policy == PortPolicy::Enforce)
    }

    /// Returns the mechanism (eBPF, cgroup v1 or none) that restricts device access. Returns `None`
    /// if the agent has not determined the mechanism, for example because the `devices` isolator is
    /// not in use.
    pub fn device_guard(&self) -> Option<DeviceGuard> {
        self.shared.device_access.chosen_guard().cloned()
    }

    /// Returns the counter of containers whose destruction failed or took too long.
    pub fn destroy_errors(&self) -> &Counter {
        &self.shared.destroy_errors
    }

    /// Returns the image store.
    pub fn images(&self) -> &Images {
        self.shared.provisioner.images()
    }

    /// Creates a preparer that uses the same images and secrets as the launches.
    pub fn image_preparer(&self) -> ImagePreparer {
        ImagePreparer::new(self.images().clone(), self.shared.config.secrets.clone())
    }

    pub fn volume_watches(&self) -> &Arc<crate::volumes::VolumeWatches> {
        &self.shared.volume_watches
    }

    pub fn fetches(&self) -> &Fetches {
        self.shared.fetcher.fetches()
    }

    pub fn sandboxes(&self) -> &Sandboxes {
        &self.shared.sandboxes
    }

    /// Returns the disk usage and limits of containers and volumes.
    pub fn disks(&self) -> &Arc<Disks> {
        &self.shared.disks
    }

    /// Watches the problems that keep the machine from running new containers.
    pub fn problems(&self) -> watch::Receiver<AgentProblems> {
        self.shared.problems.subscribe()
    }

    /// Adds to the [`problems`](Self::problems) that a task can bind the ports of other tasks.
    pub fn report_unprotected_ports(&self, remedy: String) {
        self.shared.problems.set(ProblemKind::UnprotectedPorts, Some(remedy));
    }

    /// Begins or ends the [problem](Self::problems) that the store's disk is full.
    pub fn report_full_disk(&self, message: Option<String>) {
        self.shared.problems.set(ProblemKind::FullDisk, message);
    }

    /// Returns the reason why a launch in `role` would be refused now, if a reason is known.
    pub async fn refusal(
        &self,
        principal: String,
        role: String,
        launch: LaunchCheck,
    ) -> Option<String> {
        let shared = Arc::clone(&self.shared);
        let checked =
            crate::launch::refusal::check(shared, self.image_preparer(), principal, role, launch);
        let error = checked.await.err()?;
        Some(mezzo_telemetry::chain(&*error).to_string())
    }

    pub fn runtime_dir(&self) -> &Path {
        &self.shared.config.runtime_dir
    }

    /// Stops supervising the containers. The containers and the launcher keep running. The agent's
    /// root cgroup stays locked until the last clone of this `Containerizer` is dropped.
    pub async fn stop(&self) {
        self.throttle_revocable(false);
        self.shared.sandboxes.stop();
        self.shared.accounts.stop();
        let supervisors = self.supervisors.lock().take();
        if let Some(mut supervisors) = supervisors {
            supervisors.shutdown().await;
        }
        self.shared.networks.shut_down(!self.shared.containers.ids().is_empty()).await;
        let shared = Arc::clone(&self.shared);
        let close_task = task::spawn_blocking(move || shared.link.close());
        let _ = close_task.await;
    }

    /// Stops supervision, shuts down the launcher and removes the agent's empty cgroups. If
    /// containers are still running, they and the launcher stay.
    pub async fn stop_and_clean_up(&self) {
        // Just after startup, a background thread may still be choosing between eBPF and cgroup v1
        // for device access control. Wait for that thread, because it could otherwise create a
        // cgroup after this cleanup.
        if let Some(detection) = self.find_device_guard() {
            let _ = detection.await;
        }

        let shared = Arc::clone(&self.shared);
        let result = task::spawn_blocking(move || shared.link.shut_down()).await;
        let is_shut_down = match result {
            Ok(Err(e)) => {
                tracing::warn!(error = chain(&e).to_string(), "the launcher refused to shut down");
                false
            }
            _ => true,
        };

        self.stop().await;
        if is_shut_down && let Ok(group) = self.shared.cgroups.launcher() {
            let _ = group.wait_empty(LAUNCHER_SHUTDOWN_TIMEOUT).await;
            self.shared.cgroups.remove_unused();
            let shared = Arc::clone(&self.shared);
            let _ = task::spawn_blocking(move || shared.accounts.discard()).await;
        }
    }

    fn emit(&self, event: ContainerEvent) {
        let shared = Arc::clone(&self.shared);
        self.spawn(async move { shared.emit(event).await });
    }

    fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        let mut supervisors = self.supervisors.lock();
        let Some(supervisors) = &mut *supervisors else { return };
        // Drop finished supervisors, so that the set stays bounded.
        while supervisors.try_join_next().is_some() {}
        supervisors.spawn(future);
    }
}

/// Removes a file of a destroyed container. Returns whether the file was removed.
fn remove_runtime_file(path: &Path) -> bool {
    let Err(error) = fs::remove_file(path) else { return true };
    if error.kind() != io::ErrorKind::NotFound {
        tracing::warn!(path = %path.display(), %error, "could not remove a runtime file of a container");
    }
    false
}

/// Periodically removes images that are too old, or take needed space. Polls, because the kernel
/// has no event for disk usage.
async fn collect_images(images: Images, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let images = images.clone();
        // Ignore the result: the image store logs its own failures.
        let _ = task::spawn_blocking(move || images.collect()).await;
    }
}
