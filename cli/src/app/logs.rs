//! `mezzo app logs` and `mezzo job logs`.

use std::collections::BTreeMap;

use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{AppStatus, InstanceState};
use mezzo_apps_model::project::Project;
use mezzo_sdk::v1::Task;
use mezzo_sdk::{Master, is_terminal};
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

/// Prints the output of an app, or of all apps and jobs of a project.
pub(super) async fn print(
    client: &Client,
    id: &PathId,
    failed: bool,
    options: &LogOptions,
) -> Result<(), Failure> {
    let project = client.as_project(id).await?;
    let statuses = match &project {
        Some(found) => client.members(found).await?,
        None => vec![client.status(id).await?],
    };
    if let [status] = &statuses[..]
        && status.sleeping
        && options.follow
        && !failed
    {
        wait_for_instance(client, &status.app.id).await?;
    }

    let master = client.global.connect().await?;
    let by_app = tasks_by_app(client, &master).await?;
    let mut tasks = Vec::new();
    if failed {
        let wanted = last_failed_task(project.as_ref(), &statuses);
        let wanted = wanted.ok_or_else(|| Failure::new(format!("no task of {id} has failed")))?;
        tasks.extend(by_app.values().flatten().filter(|task| task.task_id.value == *wanted));
    } else {
        for status in &statuses {
            let own = by_app.get(&status.app.id.safe_name()).map_or(&[][..], Vec::as_slice);
            tasks.extend(latest_tasks(status, own));
        }
    }

    if tasks.is_empty() {
        let name = if project.is_some() { "APP" } else { id.as_str() };
        return Err(Failure::new(format!("the master knows no such task of {id}"))
            .hint(format!("`mezzo app explain {name}` says why no task starts")));
    }
    print_instances(&master, &tasks, options, short_task_id).await
}

/// Returns the scheduler's active and ended tasks by the [safe name](PathId::safe_name) of their
/// app.
pub(super) async fn tasks_by_app(
    client: &Client,
    master: &Master,
) -> Result<BTreeMap<String, Vec<Task>>, Failure> {
    let info: SchedulerInfo = client.get("/v2/info").await?;
    let all = master.tasks().await?;

    let mut by_app = BTreeMap::<_, Vec<_>>::new();
    for task in all.tasks.into_iter().chain(all.completed_tasks) {
        if info.framework_id.as_ref() == Some(&task.framework_id.value)
            && let Some((app, _)) = instance_of(&task.task_id.value)
        {
            by_app.entry(app.to_owned()).or_default().push(task);
        }
    }
    Ok(by_app)
}

/// A release also knows the task of an app that its return has removed.
fn last_failed_task<'a>(
    project: Option<&'a Project>,
    statuses: &'a [AppStatus],
) -> Option<&'a String> {
    let lasting =
        statuses.iter().filter(|status| status.app.one_off().is_none() || project.is_none());
    let of_apps = lasting.flat_map(|status| &status.last_failure);
    let releases = project.into_iter().flat_map(|project| &project.releases);
    let of_releases =
        releases.filter_map(|release| Some((release.time, release.failed_task.as_ref()?)));
    let (_, task) =
        of_apps.map(|failure| (failure.time, &failure.task_id)).chain(of_releases).max()?;
    Some(task)
}

/// Returns the tasks of a job's last run and the active tasks, or else the tasks that ended last.
fn latest_tasks<'a>(status: &AppStatus, own: &'a [Task]) -> Vec<&'a Task> {
    let (mut ended, mut tasks): (Vec<_>, Vec<_>) =
        own.iter().partition(|task| is_terminal(task.state()));
    let of_last_run =
        status.last_run.as_ref().map_or(0, |run| (run.succeeded + run.failed) as usize);
    let count = of_last_run.max(tasks.is_empty().into()) * status.app.containers.len().max(1);

    ended.sort_by(|left, right| last_status_time(left).total_cmp(&last_status_time(right)));
    tasks.splice(..0, ended.split_off(ended.len().saturating_sub(count)));
    tasks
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
