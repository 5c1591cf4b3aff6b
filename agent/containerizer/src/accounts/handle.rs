//! [`Accounts`], the agent's handle to eBPF accounting.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use mezzo_agent_accounting::{
    Accounting, Admission, AdmitError, Delays, Feature, Grant, LostEvents, Options, PortPolicy,
    ReadError, StableAddresses, Status, TaskId as CgroupId, Usage,
};
use mezzo_telemetry::chain;
use mezzo_types::ContainerId;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::watch;

use super::event_thread::{self, Unavailable};
use super::pin_directory;
use super::table::AccountTable;
use super::{AccountOwner, AccountsOptions, DeniedAccess};
use crate::cgroups::{Cgroups, ContainerCgroup};

/// Handle to eBPF accounting and enforcement for this agent's containers. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Accounts {
    pub(super) shared: Arc<Shared>,
}

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) options: AccountsOptions,
    pub(super) settings: Option<Options>,
    stage: Mutex<Stage>,
    initialized: Condvar,
    pub(super) table: Mutex<AccountTable>,
    /// Becomes true once the initialization of eBPF accounting has finished, with success or
    /// failure.
    opened: watch::Sender<bool>,
    pub(super) thread_control: event_thread::ThreadControl,
    /// Ports of local daemons to deny to all containers. They are collected here until eBPF
    /// accounting is initialized.
    daemon_ports: Mutex<Vec<u16>>,
}

#[derive(Debug)]
enum Stage {
    /// The agent has not started to initialize eBPF accounting yet.
    Idle,
    Opening,
    Open(Arc<Accounting>),
    Unavailable(Unavailable),
}

/// Failure to set up accounting and enforcement for a container.
#[derive(Debug, thiserror::Error)]
pub enum AdmitFailed {
    #[error("could not find the container's cgroup v2 directory, which eBPF accounting needs")]
    NoCgroup(#[source] Option<io::Error>),
    #[error("could not add the container to eBPF accounting")]
    Admit(#[source] AdmitError),
    #[error(
        "--ports-policy=enforce is set, but the agent could not restrict the container to its \
         allocated ports: {0}; fix that, or use --ports-policy=protect"
    )]
    Unguarded(String),
}

/// Total usage of all containers, and the occupancy of the eBPF maps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Usage of running containers and of containers removed since this agent started.
    pub usage: Usage,
    /// Number of containers removed since this agent started.
    pub removed_containers: u64,
    /// Number of containers in the maps, out of `capacity`.
    pub entries: u64,
    pub capacity: u64,
    /// Events dropped because a ring buffer was full.
    pub lost: LostEvents,
}

impl Accounts {
    pub(crate) fn new(options: AccountsOptions, cgroups: &Cgroups) -> Self {
        let pins = options.pins(cgroups.root());
        let settings = cgroups.unified_root().map(|root| Options {
            second_root: cgroups.revocable_root().and_then(|root| Some(root.unified()?.to_owned())),
            delays: options.delays,
            capacity: options.capacity,
            daemon_ports: options.agent_port.into_iter().collect(),
            offered_ports: options.offered_ports.clone(),
            port_policy: options.port_policy,
            ..Options::new(root, pins)
        });

        let stage = if !options.enabled {
            Stage::Unavailable(Unavailable::Disabled)
        } else if settings.is_none() {
            Stage::Unavailable(Unavailable::NoCgroupV2)
        } else {
            Stage::Idle
        };
        let (opened, _) = watch::channel(!matches!(stage, Stage::Idle));

        let shared = Shared {
            options,
            settings,
            stage: Mutex::new(stage),
            initialized: Condvar::new(),
            table: Mutex::default(),
            opened,
            thread_control: event_thread::ThreadControl::default(),
            daemon_ports: Mutex::default(),
        };
        Accounts { shared: Arc::new(shared) }
    }

    /// Starts initializing eBPF accounting in the background, and adopts the programs and maps of
    /// the agent's previous run, if any. `existing` lists the existing containers. Returns
    /// immediately; methods that need the outcome wait for it.
    pub(crate) fn start_init(&self, existing: Vec<(AccountOwner, ContainerCgroup, Grant)>) {
        let mut stage = self.shared.stage.lock();
        match &*stage {
            Stage::Idle => *stage = Stage::Opening,
            Stage::Unavailable(reason) => {
                tracing::warn!("eBPF accounting and enforcement are off: {}", chain(reason));
                drop(stage);

                // Detach the eBPF programs of the agent's previous run only if no container exists,
                // so that running containers keep their restrictions. Otherwise a later start of
                // the agent detaches the programs.
                if existing.is_empty() {
                    self.discard();
                } else {
                    tracing::warn!(
                        containers = existing.len(),
                        "eBPF is off, but the eBPF programs of the agent's previous run stay attached, so \
                         that the running containers keep their restrictions"
                    );
                    self.shared.clear_offered_ports();
                }
                return;
            }
            Stage::Opening | Stage::Open(_) => return,
        }
        drop(stage);

        let mut running = Vec::new();
        let mut table = self.shared.table();
        for (owner, cgroup, grant) in existing {
            // If the id of the cgroup cannot be read, the cgroup is being removed. Skip the
            // container, which has no usage left to count.
            if let Ok(cgroup_id) = cgroup_id_of(&cgroup) {
                table.insert(owner, cgroup_id);
                running.push((cgroup_id, grant));
            }
        }
        drop(table);

        event_thread::start(Arc::clone(&self.shared), running);
    }

    /// Waits until the initialization of eBPF accounting has finished. Returns `None` if accounting
    /// is unavailable.
    fn wait_for_init(&self) -> Option<Arc<Accounting>> {
        let mut stage = self.shared.stage.lock();
        self.shared.initialized.wait_while(&mut stage, |stage| matches!(stage, Stage::Opening));
        stage.open()
    }

    fn if_open(&self) -> Option<Arc<Accounting>> {
        self.shared.stage.lock().open()
    }

    /// Denies a daemon's port to all containers, regardless of `--ports-policy`. Has no effect
    /// without eBPF.
    pub fn reserve_daemon_port(&self, port: u16) {
        match &*self.shared.stage.lock() {
            // Remember the port, and deny it when eBPF accounting has been initialized. No
            // container starts before then.
            Stage::Idle | Stage::Opening => self.shared.daemon_ports.lock().push(port),
            Stage::Open(accounting) => reserve_daemon_ports(accounting, &[port]),
            Stage::Unavailable(_) => {}
        }
    }

    /// Adds a container before any process enters its cgroup, or updates its grant (allowed ports
    /// and devices). Waits until eBPF accounting has been initialized.
    ///
    /// # Errors
    /// Fails if the grant cannot be enforced; the container must not start then. Missing eBPF
    /// support is an error only if the grant enforces ports.
    pub(crate) fn admit(
        &self,
        owner: AccountOwner,
        cgroup: &ContainerCgroup,
        grant: &Grant,
    ) -> Result<(), AdmitFailed> {
        let accounting = self.wait_for_init();
        if grant.ports.policy == PortPolicy::Enforce
            && let Some(Status::Off(reason)) = self.features().remove(&Feature::Ports)
        {
            return Err(AdmitFailed::Unguarded(reason));
        }
        let Some(accounting) = accounting else { return Ok(()) };

        let cgroup_id = cgroup_id_of(cgroup)?;
        let container = owner.container.clone();
        self.shared.table().insert(owner, cgroup_id);
        accounting.admit(cgroup_id, grant).map_err(|error| {
            self.shared.table().remove(&container);
            AdmitFailed::Admit(error)
        })
    }

    /// Removes a container whose last process has exited, and adds its final usage to the totals.
    pub(crate) fn remove(&self, container: &ContainerId) {
        // Process pending kernel events first: after the removal they could no longer be attributed
        // to the container.
        self.shared.drain();

        // If eBPF accounting is still being initialized, only remove the container from the
        // in-memory table. Later, `finish_init` deletes the eBPF map entries of all containers that
        // are not in that table.
        let stage = self.shared.stage.lock();
        let Some(cgroup_id) = self.shared.table().remove(container) else { return };
        let Some(accounting) = stage.open() else { return };
        drop(stage);

        match accounting.remove(cgroup_id) {
            Ok(usage) => {
                let usage = usage.unwrap_or_default();
                self.shared.table().add_removed_usage(&usage);
                let counters = usage.counters;
                tracing::debug!(
                    read_bytes = counters.read_bytes,
                    written_bytes = counters.written_bytes,
                    execs = counters.execs,
                    port_denials = counters.port_denials,
                    device_denials = counters.device_denials,
                    "removed a container from eBPF accounting; these are its final counters"
                );
            }
            Err(error) => {
                // Only log the failure. At its next start, the agent deletes the eBPF map entries
                // of ended containers.
                let error = chain(&error).to_string();
                tracing::warn!(error, "could not remove container from eBPF accounting");
            }
        }
    }

    /// Returns a container's usage so far, or `None` if the container is not accounted.
    pub fn usage(&self, container: &ContainerId) -> Option<Usage> {
        let accounting = self.if_open()?;
        let cgroup_id = self.shared.table().cgroup_id(container)?;
        let usage = accounting.usage(cgroup_id).ok()??;
        Some(Usage { delays: self.delays(usage.delays), ..usage })
    }

    /// Returns the usage of every container. Takes only a few system calls.
    pub fn usages(&self) -> BTreeMap<ContainerId, Usage> {
        let Some(accounting) = self.if_open() else { return BTreeMap::new() };
        let (Ok(counters), Ok(delays)) = (accounting.snapshot(), accounting.delays()) else {
            return BTreeMap::new();
        };
        let delays = BTreeMap::from_iter(delays);
        let table = self.shared.table();
        let usage = |(cgroup_id, counters): (CgroupId, _)| {
            let delays = self.delays(delays.get(&cgroup_id).copied().unwrap_or_default());
            Some((table.container(cgroup_id)?.clone(), Usage { counters, delays }))
        };
        counters.into_iter().filter_map(usage).collect()
    }

    /// Hides the run-queue delays if their measurement is disabled: the maps may hold stale values
    /// from an earlier run.
    fn delays(&self, measured: Delays) -> Delays {
        if self.shared.options.delays { measured } else { Delays::default() }
    }

    /// Returns the port and device accesses that the kernel recently denied to a container, oldest
    /// first.
    pub fn denials(&self, container: &ContainerId) -> Vec<DeniedAccess> {
        self.shared.drain();
        self.shared.table().denials(container)
    }

    /// Returns the wait status that eBPF reported for a container's first process (its init). This
    /// is the fallback if init did not save the command's exit status.
    pub(crate) fn exit_status(&self, container: &ContainerId) -> Option<i32> {
        self.wait_for_init()?;
        self.shared.drain();
        self.shared.table().exit_status(container)
    }

    /// Returns the status of each eBPF feature on this machine, with the reason if it is off.
    pub fn features(&self) -> BTreeMap<Feature, Status> {
        let all_off = |reason: &str| {
            let off_entry = |feature| (feature, Status::Off(reason.to_owned()));
            Feature::ALL.into_iter().map(off_entry).collect()
        };
        match &*self.shared.stage.lock() {
            Stage::Idle | Stage::Opening => all_off("eBPF is still being set up"),
            Stage::Open(accounting) => accounting.state().features.clone(),
            Stage::Unavailable(reason) => all_off(&chain(reason).to_string()),
        }
    }

    /// Returns whether eBPF enforces device access. Waits until the initialization of eBPF
    /// accounting has finished.
    pub(crate) fn guards_devices(&self) -> bool {
        self.wait_for_init();
        self.features().get(&Feature::Devices) == Some(&Status::On)
    }

    /// Returns the resource usage of each container and the total of all containers. Both come from
    /// a single read of the eBPF maps.
    pub fn usage_snapshot(&self) -> (BTreeMap<ContainerId, Usage>, Totals) {
        // Read the totals of removed containers before the maps. A container that is removed in
        // between is then missed once, but never counted twice.
        let (removed_usage, removed_containers) = {
            let table = self.shared.table();
            (table.removed_usage, table.removed_containers)
        };
        let usages = self.usages();

        let mut totals = Totals { usage: removed_usage, removed_containers, ..Totals::default() };
        for usage in usages.values() {
            totals.usage += usage;
        }
        if let Some(accounting) = self.if_open() {
            totals.capacity = u64::from(accounting.capacity());
            totals.lost = accounting.lost_events().unwrap_or_default();
        }

        let mut table = self.shared.table();
        totals.entries = table.len() as u64;
        totals.usage = table.monotonic_total(&totals.usage);
        (usages, totals)
    }

    /// Resolves once the initialization of eBPF accounting has succeeded or failed.
    pub(crate) async fn opened(&self) {
        let mut opened = self.shared.opened.subscribe();
        // This cannot fail, because `self` owns the sender.
        let _ = opened.wait_for(|opened| *opened).await;
    }

    /// Waits for the initialization, and opens the maps of stable addresses. Returns `None` if the
    /// feature is off.
    pub async fn stable_addresses(&self) -> Option<StableAddresses> {
        self.opened().await;
        let accounting = self.if_open()?;
        if !accounting.state().is_on(Feature::Addresses) {
            return None;
        }

        let opened =
            tokio::task::spawn_blocking(move || accounting.stable_addresses()).await.ok()?;
        if let Err(error) = &opened {
            let error = chain(error).to_string();
            tracing::warn!(error, "stable addresses are off, so names resolve to instances");
        }
        opened.ok()
    }

    /// Stops reading events. The eBPF programs stay attached.
    pub(crate) fn stop(&self) {
        self.shared.thread_control.signal();
    }

    /// Detaches all programs. Call it when the agent has left the cluster, or when eBPF was
    /// disabled.
    pub(crate) fn discard(&self) {
        let Some(settings) = &self.shared.settings else { return };
        if self.wait_for_init().is_some() {
            self.shared.finish_init(Err(Unavailable::Detached));
            self.stop();
        }
        if pin_directory::is_protected(&self.shared.options)
            && let Err(error) = mezzo_agent_accounting::discard(&settings.pins)
        {
            let error = chain(&error).to_string();
            tracing::warn!(error, "could not detach eBPF programs");
        }
    }
}

impl Stage {
    fn open(&self) -> Option<Arc<Accounting>> {
        match self {
            Stage::Open(accounting) => Some(Arc::clone(accounting)),
            _ => None,
        }
    }
}

impl Shared {
    pub(super) fn table(&self) -> MutexGuard<'_, AccountTable> {
        self.table.lock()
    }

    /// Stops the eBPF programs of the agent's previous run from dropping traffic at offered ports.
    /// If this agent runs without accounting, new containers get no map entries, so those programs
    /// would treat the containers as ended. Does nothing under `enforce`, because the agent then
    /// exits.
    pub(super) fn clear_offered_ports(&self) {
        if let Some(settings) = &self.settings
            && settings.port_policy != PortPolicy::Enforce
            && pin_directory::is_protected(&self.options)
            && let Err(error) = mezzo_agent_accounting::clear_offered_ports(&settings.pins)
        {
            let error = chain(&error).to_string();
            tracing::warn!(
                error,
                "could not turn off the port enforcement of the agent's previous run; eBPF may \
                 drop the traffic of new containers"
            );
        }
    }

    /// Records the outcome of initializing eBPF accounting. Removes the map entries of containers
    /// that are not in the table: those containers ended while the agent was down, or while
    /// accounting was being initialized.
    pub(super) fn finish_init(&self, outcome: Result<Accounting, Unavailable>) {
        let mut stage = self.stage.lock();
        let mut stale = None;
        *stage = match outcome {
            Ok(accounting) => {
                let accounting = Arc::new(accounting);
                reserve_daemon_ports(&accounting, &std::mem::take(&mut *self.daemon_ports.lock()));
                let table = self.table();
                let stale_ids = accounting.tasks().map(|mut cgroup_ids| {
                    cgroup_ids.retain(|cgroup_id| !table.contains(*cgroup_id));
                    cgroup_ids
                });
                stale = Some((Arc::clone(&accounting), stale_ids));
                Stage::Open(accounting)
            }
            Err(reason) => Stage::Unavailable(reason),
        };
        drop(stage);

        self.initialized.notify_all();
        self.opened.send_replace(true);

        // Delete the eBPF map entries of ended containers only after waking the waiting launches,
        // because there may be many entries. A new container cannot collide with such an entry: the
        // key is the cgroup id, which the kernel never reuses.
        if let Some((accounting, stale_ids)) = stale
            && let Err(error) =
                stale_ids.and_then(|cgroup_ids| self.remove_stale(&accounting, &cgroup_ids))
        {
            let error = chain(&error).to_string();
            tracing::warn!(error, "could not remove ended containers from eBPF accounting");
        }
    }

    fn remove_stale(&self, accounting: &Accounting, stale: &[CgroupId]) -> Result<(), ReadError> {
        for cgroup_id in stale {
            if let Some(usage) = accounting.remove(*cgroup_id)? {
                self.table().add_removed_usage(&usage);
            }
        }
        Ok(())
    }
}

fn reserve_daemon_ports(accounting: &Accounting, ports: &[u16]) {
    if let Err(error) = accounting.reserve_daemon_ports(ports) {
        let error = chain(&error).to_string();
        tracing::warn!(
            ?ports,
            error,
            "could not block tasks from binding the ports of the masters on this machine"
        );
    }
}

/// Returns the cgroup id that identifies a container in the kernel.
fn cgroup_id_of(cgroup: &ContainerCgroup) -> Result<CgroupId, AdmitFailed> {
    let directory: Option<&Path> = cgroup.unified();
    let directory = directory.ok_or(AdmitFailed::NoCgroup(None))?;
    CgroupId::of(directory).map_err(|error| AdmitFailed::NoCgroup(Some(error)))
}

/// Containers that are already running when accounting is initialized.
pub(super) type RunningContainers = Vec<Admission>;
