//! Recovery: finds the containers of the agent's previous run.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mezzo_agent_accounting::Grant;
use mezzo_agent_container::{CommandExit, ObservedState, Tenant};
use mezzo_agent_launcher::{self as launcher, ClientError, ContainerState};
use mezzo_proto::plugin;
use mezzo_proto::storage::v1::ContainerRecord;
use mezzo_types::{ContainerId, Resources, UNRESERVED_ROLE};
use tracing::Span;

use crate::accounts::AccountOwner;
use crate::cgroups::ContainerCgroup;
use crate::container::HOST_ROOTFS;
use crate::isolators::ContainerDemand;
use crate::lifecycle::State;
use crate::process::recorded_exit;
use crate::sandbox::termination_message;
use crate::shared::Shared;
use crate::{Container, Process, StartError, span};

/// Maximum number of retries if the launcher dies while the recovery asks it for its list of
/// containers.
const LIST_RETRIES_MAX: u32 = 3;

/// A container that the agent's previous run left behind.
pub(crate) struct RecoveredContainer {
    pub(crate) id: ContainerId,
    pub(crate) observed: ObservedState,
    /// Path of the sandbox; empty if the container has no checkpoint record.
    pub(crate) sandbox: PathBuf,
    /// True if the launcher that is running now is the parent of the container's process, and so
    /// will report its exit.
    pub(crate) has_launcher: bool,
    /// True if the command has ended and left a termination message.
    pub(crate) has_termination_message: bool,
    pub(crate) span: Span,
}

impl RecoveredContainer {
    pub(crate) fn state(&self) -> State {
        match self.observed {
            ObservedState::NotStarted | ObservedState::Failed { .. } => State::NotStarted,
            ObservedState::Launching => State::Requested,
            ObservedState::Running { pid: 0, .. } => State::Pod,
            ObservedState::Running { pid, start_time_ticks, .. } => {
                State::Running(Process { pid, start_time_ticks })
            }
            ObservedState::Ended { .. } => State::Ended,
        }
    }

    pub(crate) fn has_limitation(&self) -> bool {
        matches!(
            self.observed,
            ObservedState::Running { limitation: Some(_), .. }
                | ObservedState::Ended { limitation: Some(_), .. }
        )
    }
}

/// Finds the containers of the agent's previous run, and registers them with the isolators, the GPU
/// allocator and eBPF accounting. Blocks.
pub(crate) async fn recover(
    shared: Arc<Shared>,
    mut records: Vec<ContainerRecord>,
) -> Result<Vec<RecoveredContainer>, StartError> {
    // Containers of another boot have ended, and their pids may have been reused.
    records.retain(|record| record.boot_id == shared.boot_id);
    let mut recovered = find_all(&shared, &records)?;

    recover_networks(&shared, &recovered).await?;
    recover_plugins(&shared, &recovered);
    let containers = Vec::from_iter(
        recovered.iter().filter_map(|container| shared.containers.get(&container.id)),
    );
    shared.isolators.recover(&containers).await.map_err(StartError::Recover)?;

    let live = BTreeSet::from_iter(recovered.iter().map(|container| container.id.to_string()));
    if !shared.config.leaves_external_volumes {
        shared.external_volumes.recover(&live)?;
    }
    for id in shared.provisioner.recover(&live) {
        span::of_orphan(&id).in_scope(|| shared.release_images(id));
    }

    let accounts = Vec::from_iter(records.iter().filter_map(|record| account(&shared, record)));
    // eBPF accounting normally starts after recovery. Start it now if a container has ended with an
    // unknown exit status, because the eBPF program may have recorded that status.
    if recovered.iter().any(|container| {
        matches!(container.observed, ObservedState::Ended { exit: CommandExit::Unknown, .. })
    }) {
        shared.accounts.start_init(accounts.clone());
    }
    *shared.recovered_accounts.lock() = accounts;

    for entry in &mut recovered {
        let _span = entry.span.clone().entered();
        add_missed_events(&shared, entry);
        let tenant = shared.containers.get(&entry.id).map(|container| container.tenant.clone());
        shared.sandboxes.adopt(&entry.id, tenant.unwrap_or_default(), &entry.sandbox);
    }
    Ok(recovered)
}

/// Loads the plugins' records of the `recovered` containers. The plugins are synchronized later, in
/// the background.
fn recover_plugins(shared: &Shared, recovered: &[RecoveredContainer]) {
    let describe = |RecoveredContainer { id, sandbox, .. }: &RecoveredContainer| {
        let mut described = plugin::v1::Container {
            id: id.to_string(),
            sandbox: sandbox.display().to_string(),
            ..Default::default()
        };
        if let Some(container) = shared.containers.get(id) {
            described.resources = mezzo_plugins::amounts(&container.demand.resources);
            described.cgroups = container.cgroup.paths_by_controller();
            described.pid = container.process.map_or(0, |process| process.pid);
        }
        described
    };

    shared.config.plugins.recover(recovered.iter().map(describe).collect());
}

/// Takes over the network namespaces of the `recovered` containers.
async fn recover_networks(
    shared: &Shared,
    recovered: &[RecoveredContainer],
) -> Result<(), StartError> {
    let live = recovered.iter().map(|container| container.id.to_string()).collect();
    shared
        .networks
        .recover(&shared.config, &live, &shared.problems)
        .await
        .map_err(StartError::Networks)?;

    for RecoveredContainer { id, .. } in recovered {
        if let Some(container) = shared.networks.attachment(id).and(shared.containers.get(id)) {
            let mut container = Arc::unwrap_or_clone(container);
            container.demand.own_network = true;
            shared.containers.insert(container);
        }
    }
    Ok(())
}

/// Finds all containers of the agent's previous run. A container is found if it has a checkpoint
/// record, is in the launcher's list, or has a cgroup.
fn find_all(
    shared: &Shared,
    records: &[ContainerRecord],
) -> Result<Vec<RecoveredContainer>, StartError> {
    let listed = list_launcher_containers(shared)?;
    let listed = BTreeMap::from_iter(listed.iter().map(|entry| (entry.id.as_str(), entry)));
    let records =
        BTreeMap::from_iter(records.iter().map(|record| (record.container_id.as_str(), record)));
    let cgroups = shared.cgroups.list().map_err(StartError::Cgroups)?;
    let ids: BTreeSet<&str> = listed
        .keys()
        .chain(records.keys())
        .copied()
        .chain(cgroups.iter().map(String::as_str))
        .collect();

    let recovered = ids
        .iter()
        .map(|&id| find(shared, id.into(), records.get(id).copied(), listed.get(id).copied()))
        .collect();

    for dir in [shared.exit_dir(), shared.context_dir(), shared.pods.directory.clone()] {
        remove_stale_files(&dir, &ids);
    }
    Ok(recovered)
}

fn list_launcher_containers(shared: &Shared) -> Result<Vec<launcher::Container>, StartError> {
    let mut retries = 0;
    loop {
        match shared.link.client().map_err(StartError::Launcher)?.list() {
            // The launcher died during the call, so retry with a new launcher. The new launcher
            // lists no containers, which is correct because it has no children.
            Err(ClientError::Disconnected) if retries < LIST_RETRIES_MAX => retries += 1,
            result => return result.map_err(StartError::List),
        }
    }
}

/// Determines the state of one container after a restart of the agent, and registers its cgroup and
/// its GPUs. `listed` is the container's entry in the launcher's list.
fn find(
    shared: &Shared,
    id: ContainerId,
    record: Option<&ContainerRecord>,
    listed: Option<&launcher::Container>,
) -> RecoveredContainer {
    // A caller of the API can choose an id that no cgroup can have. That launch has failed.
    let cgroup = shared.cgroups.find(id.as_str()).ok().flatten();
    let is_pod = listed.is_none() && shared.pods.recover(&id);
    let observed = match listed {
        Some(entry) => observed_by_launcher(entry),
        None if is_pod && cgroup.is_some() => {
            ObservedState::Running { pid: 0, start_time_ticks: 0, limitation: None }
        }
        None if is_pod => ObservedState::Ended { exit: CommandExit::Unknown, limitation: None },
        None => observe_without_launcher(shared, &id, record, cgroup.as_ref()),
    };

    if let Some(record) = record {
        shared.gpus().recover(&id, &record.gpus, observed != ObservedState::NotStarted);
    }

    let sandbox = record.map(|record| PathBuf::from(&record.sandbox));
    if let Some(cgroup) = cgroup {
        let process = match observed {
            ObservedState::Running { pid, start_time_ticks, .. } if !is_pod => {
                Some(Process { pid, start_time_ticks })
            }
            _ => None,
        };
        let layer = shared.provisioner.writable_layer(&id);
        let privileged = layer.as_ref().is_some_and(|layer| layer.is_privileged);

        // Containers are found in the order of their ids, so a pod precedes its tasks.
        let parent = id.parent().and_then(|parent| shared.containers.get(&parent));
        // The record of a nested container may have no role.
        let inherited = parent.as_ref().map(|parent| parent.tenant.clone());
        let pod_ports = parent.map(|parent| parent.demand.resources.ports()).unwrap_or_default();

        shared.containers.insert(Container {
            id: id.clone(),
            tenant: inherited.or_else(|| record.map(tenant)).unwrap_or_default(),
            demand: ContainerDemand {
                privileged,
                is_pod,
                pod_ports,
                ..record.map(demand).unwrap_or_default()
            },
            cgroup,
            sandbox: sandbox.clone(),
            rootfs: layer.map_or_else(|| HOST_ROOTFS.into(), |layer| layer.path),
            namespaces: process.map(Process::namespaces).unwrap_or_default(),
            process,
        });
    }

    let has_termination_message = matches!(observed, ObservedState::Ended { .. })
        && !is_pod
        && sandbox.as_deref().and_then(termination_message::read).is_some();

    RecoveredContainer {
        has_termination_message,
        span: record.map_or_else(|| span::of_orphan(&id), span::of_record),
        id,
        observed,
        sandbox: sandbox.unwrap_or_default(),
        has_launcher: listed.is_some(),
    }
}

fn observed_by_launcher(entry: &launcher::Container) -> ObservedState {
    let launcher::Container { pid, start_time_ticks, state, .. } = *entry;
    match state {
        ContainerState::Launching => ObservedState::Launching,
        ContainerState::Running => {
            ObservedState::Running { pid, start_time_ticks, limitation: None }
        }
        ContainerState::Failed(failure) => ObservedState::Failed { message: failure.to_string() },
        ContainerState::Exited { status, recorded } => ObservedState::Ended {
            exit: CommandExit::from_wait_status(status, recorded),
            limitation: None,
        },
    }
}

fn observe_without_launcher(
    shared: &Shared,
    id: &ContainerId,
    record: Option<&ContainerRecord>,
    cgroup: Option<&ContainerCgroup>,
) -> ObservedState {
    // Take the process from the container's record. If the record has no pid, search the cgroup: a
    // launcher may have started the process and died before it reported the pid.
    let process = record
        .filter(|record| record.pid > 0)
        .map(|record| Process { pid: record.pid, start_time_ticks: record.start_time_ticks })
        .or_else(|| Process::find_init(cgroup?));
    if let Some(process @ Process { pid, start_time_ticks }) = process
        && process.may_be_running()
    {
        return ObservedState::Running { pid, start_time_ticks, limitation: None };
    }

    let exit_file = shared.exit_path(id);
    match (process, recorded_exit(&exit_file)) {
        // No process and no exit status were found, but the file for the exit status exists. The
        // agent creates that file just before it sends the launch request, so the command may have
        // run.
        (None, CommandExit::Unknown) if exit_file.exists() => {
            let message = "the agent and its launcher both exited while starting the command, so it \
                 is unknown whether the command ran; launch the task again";
            ObservedState::Failed { message: message.to_owned() }
        }
        (None, CommandExit::Unknown) => ObservedState::NotStarted,
        (_, exit) => ObservedState::Ended { exit, limitation: None },
    }
}

fn demand(record: &ContainerRecord) -> ContainerDemand {
    let resources = Resources::from_proto(&record.resources).unwrap_or_default();
    ContainerDemand { resources, gpu_ids: record.gpus.clone(), ..ContainerDemand::default() }
}

fn tenant(record: &ContainerRecord) -> Tenant {
    let mut allocations = record.resources.iter().flat_map(|resource| &resource.allocation_info);
    let role = allocations.find_map(|allocation| allocation.role.as_deref());
    Tenant { principal: record.principal.clone(), role: role.unwrap_or(UNRESERVED_ROLE).to_owned() }
}

fn account(
    shared: &Shared,
    record: &ContainerRecord,
) -> Option<(AccountOwner, ContainerCgroup, Grant)> {
    let owner = AccountOwner {
        framework: record.framework_id.as_str().into(),
        task: record.executor_id.as_str().into(),
        container: record.container_id.as_str().into(),
    };
    let container =
        shared.containers.get(&owner.container).filter(|found| !found.is_subcontainer())?;
    let grant = shared.grant(&container.id, &container.demand).ok()?;
    Some((owner, container.cgroup.clone(), grant))
}

/// Completes a recovered container's state with events that happened while the agent was down.
/// Takes a missing exit status from eBPF accounting, and asks the isolators whether the container
/// has exceeded a limit.
fn add_missed_events(
    shared: &Shared,
    RecoveredContainer { id, observed, .. }: &mut RecoveredContainer,
) {
    if let ObservedState::Ended { exit: unknown_exit @ CommandExit::Unknown, .. } = observed
        && let Some(status) = shared.accounts.exit_status(id)
    {
        *unknown_exit = CommandExit::from_wait_status(status, false);
    }
    if let ObservedState::Running { limitation, .. } | ObservedState::Ended { limitation, .. } =
        observed
        && let Some(container) = shared.containers.get(id)
    {
        *limitation = shared.isolators.breached(&container);
    }
}

/// Removes from `dir` the files of all containers that are not in `known`.
fn remove_stale_files(dir: &Path, known: &BTreeSet<&str>) {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return,
        Err(e) => {
            tracing::warn!(
                path = %dir.display(), error = %e,
                "could not list the runtime files of old containers"
            );
            return;
        }
    };

    for entry in entries.filter_map(Result::ok) {
        let name = entry.file_name();
        if name.to_str().is_some_and(|name| known.contains(name)) {
            continue;
        }
        if let Err(e) = fs::remove_file(entry.path())
            && e.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(
                path = %entry.path().display(), error = %e,
                "could not remove a runtime file of an old container"
            );
        }
    }
}
