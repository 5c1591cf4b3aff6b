//! Removal of a container from the kernel.
//!
//! The cgroup is removed after the isolators have cleaned up. If a step keeps failing or the agent
//! is killed, the next start of the agent finds the cgroup and destroys the container again.

use std::sync::{Arc, Once};

use mezzo_telemetry::chain;
use mezzo_types::ContainerId;

use super::State;
use crate::cgroups::{CgroupError, ContainerCgroup};
use crate::isolators::BoxError;
use crate::shared::Shared;
use crate::{blocking, retry};

/// Kills the remaining processes, lets the isolators clean up, and removes the cgroup and the
/// container's eBPF accounting entries.
pub(super) async fn destroy(shared: &Arc<Shared>, id: &ContainerId, state: State) {
    let steps = remove(Arc::clone(shared), id.clone(), state);
    if let Err(error) = blocking::run_limited(steps, || shared.destroy_permits.acquire()).await {
        tracing::error!(
            %error,
            "could not destroy a container: the cleanup panicked, or the agent is stopping"
        );
    }

    shared.networks.detach(id).await;
    shared.external_volumes.start_release(id);
    shared.containers.remove(id);
    if shared.provisioner.needs_release(id) {
        shared.release_images(id.clone());
    }
}

/// Kills the processes that have outlived the container's command, and waits for their end.
pub(super) async fn kill_leftovers(cgroup: ContainerCgroup) {
    let kill = async move { kill_until_empty(&cgroup, &|| ()).await };
    if let Ok(Err(error)) = blocking::run(kill).await {
        tracing::warn!(
            error = chain(&error).to_string(),
            "could not kill the remaining processes of a container"
        );
    }
}

async fn remove(shared: Arc<Shared>, id: ContainerId, state: State) {
    let error_counted = Once::new();
    let count_error = || {
        error_counted.call_once(|| {
            shared.destroy_errors.inc();
        });
    };
    if let Err(error) = remove_cgroup(&shared, &id, state, &count_error).await {
        count_error();
        tracing::error!(
            error = chain(&*error).to_string(),
            "could not destroy a container; the agent tries again at its next start"
        );
    }

    // The isolators have not seen a container whose launch ended before it had a cgroup.
    shared.config.plugins.cleanup(id.as_str()).await;
    shared.disks.release(&id);
    shared.accounts.remove(&id);
    mezzo_fault_points::hit!("agent.destroy.accounted");
}

async fn remove_cgroup(
    shared: &Shared,
    id: &ContainerId,
    state: State,
    count_error: &impl Fn(),
) -> Result<(), BoxError> {
    let container = shared.containers.get(id);
    let cgroup = container.as_ref().map(|container| container.cgroup.clone());
    // A failed launch may have created the cgroup in some hierarchies only.
    let Some(cgroup) = cgroup.or_else(|| shared.cgroups.find(id.as_str()).ok()?) else {
        return Ok(());
    };
    mezzo_fault_points::hit!("agent.destroy.killed");

    // A pid namespace ends with its init, so no process of the task can be left in a v1 hierarchy.
    // Subcontainers may still run, and `populated` finds those.
    let has_pid_namespace = container.as_ref().is_some_and(|container| container.namespaces.pid);
    let is_empty =
        state == State::Ended && has_pid_namespace && matches!(cgroup.populated(), Ok(false));
    if !is_empty {
        retry(|| kill_until_empty(&cgroup, count_error)).await?;
    }

    if let Some(container) = container {
        shared.isolators.cleanup(&container).await?;
    }
    if cgroup.remove().await.is_err() {
        // The removal can fail because a process that was still starting has joined the cgroup
        // after the kill. Kill again, and retry.
        retry(|| cgroup.destroy()).await?;
    }
    mezzo_fault_points::hit!("agent.destroy.removed");
    Ok(())
}

/// Kills all processes of the cgroup. Waits without a time limit for processes that are stuck in
/// the kernel, because their resources cannot be reused until they exit.
async fn kill_until_empty(
    cgroup: &ContainerCgroup,
    count_error: &impl Fn(),
) -> Result<(), CgroupError> {
    loop {
        match cgroup.kill_and_wait().await {
            Err(error @ CgroupError::StillPopulated { .. }) => {
                count_error();
                tracing::warn!(
                    %error,
                    "processes of a container are still running after SIGKILL; killing them again"
                );
            }
            result => return result,
        }
    }
}
