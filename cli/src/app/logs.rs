//! `mezzo app logs` and `mezzo job logs`.

use mezzo_apps_model::PathId;
use mezzo_apps_model::api::InstanceState;
use mezzo_sdk::is_terminal;
use mezzo_sdk::v1::Task;
use serde::Deserialize;

use super::client::Client;
use super::progress;
use super::tasks::{SEPARATOR, instance_of};
use crate::client::find::last_status_time;
use crate::output::failure::{Failure, note};
use crate::task::logs::{LogOptions, print_instances};

/// Number of characters of the UUID in a short task id.
const UUID_CHARS: usize = 8;

/// A part of the answer to `/v2/info`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SchedulerInfo {
    /// `None` until the scheduler has registered.
    framework_id: Option<String>,
}

pub(super) async fn print(
    client: &Client,
    id: &PathId,
    failed: bool,
    options: &LogOptions,
) -> Result<(), Failure> {
    let status = client.status(id).await?;
    if status.sleeping && options.follow && !failed {
        wait_for_instance(client, id).await?;
    }

    let info: SchedulerInfo = client.get("/v2/info").await?;
    let master = client.global.connect().await?;
    let all = master.tasks().await?;

    let name = id.safe_name();
    let is_own = |task: &&Task| {
        let app = instance_of(&task.task_id.value).map(|(app, _)| app);
        info.framework_id.as_ref() == Some(&task.framework_id.value) && app == Some(&name)
    };
    let own = all.tasks.iter().chain(&all.completed_tasks).filter(is_own);
    let (mut ended, mut tasks): (Vec<_>, Vec<_>) = own.partition(|task| is_terminal(task.state()));

    if failed {
        let failure = status
            .last_failure
            .ok_or_else(|| Failure::new(format!("no task of {id} has failed")))?;
        tasks = ended.into_iter().filter(|task| task.task_id.value == failure.task_id).collect();
    } else {
        let of_last_run = status.last_run.map_or(0, |run| (run.succeeded + run.failed) as usize);
        let count = of_last_run.max(tasks.is_empty().into()) * status.app.containers.len().max(1);
        ended.sort_by(|left, right| last_status_time(left).total_cmp(&last_status_time(right)));
        tasks.splice(..0, ended.split_off(ended.len().saturating_sub(count)));
    }

    if tasks.is_empty() {
        return Err(Failure::new(format!("the master knows no such task of {id}"))
            .hint(format!("`mezzo app explain {id}` says why no task starts")));
    }
    print_instances(&master, &tasks, options, short_task_id).await
}

/// Waits until a request has woken a sleeping app, and an instance has started.
pub(super) async fn wait_for_instance(client: &Client, id: &PathId) -> Result<(), Failure> {
    note(&format!("{id} is sleeping; waiting for a request to wake it"));
    progress::watch(client, async |client| {
        let instances = client.status(id).await?.instances;
        let mut started = instances.iter().filter(|instance| instance.started_at.is_some());
        Ok(started.any(|instance| instance.state != InstanceState::Stopping).then_some(()))
    })
    .await
}

/// Returns the beginning of a task id, which commands such as `mezzo logs` accept:
/// `web.instance-1f0c3a9e`. The tasks of a pod differ only at the end, so their ids stay whole.
pub(crate) fn short_task_id(id: &str) -> &str {
    id.rfind(SEPARATOR)
        .filter(|&start| {
            id[start + SEPARATOR.len()..]
                .split('.')
                .nth(1)
                .is_none_or(|container| container == "_app")
        })
        .and_then(|start| id.get(..start + SEPARATOR.len() + UUID_CHARS))
        .unwrap_or(id)
}
