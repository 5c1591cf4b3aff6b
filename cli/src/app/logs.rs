//! `mezzo app logs` and `mezzo job logs`.

use hyper::StatusCode;
use mezzo_apps_model::api::{AppStatus, PREFIX, Run, RunState};
use mezzo_apps_model::project::Project;
use mezzo_apps_model::{PathId, RUN_LABEL, Timestamp};
use mezzo_sdk::is_terminal;
use mezzo_sdk::v1::{FrameworkId, Task, TaskState};

use super::client::{Client, RequestError};
use super::progress;
use super::tasks::{SEPARATOR, instance_of};
use crate::client::find::last_status_time;
use crate::output::failure::{Failure, note, warn};
use crate::output::task_names::TaskNames;
use crate::task::logs::{self, Arrivals, Connections, Family, LogOptions};
use crate::task::lookup::container_name;

/// Time by which an agent's clock may lag behind the scheduler's.
const CLOCK_SKEW_MS: i64 = 5000;

/// The flags that choose tasks.
#[derive(Debug, Default, clap::Args)]
pub(super) struct TaskChoice {
    /// Print the output of the task that failed last.
    #[arg(long)]
    failed: bool,
    /// Print the output of this run of a job; `mezzo job runs` lists the numbers.
    #[arg(long, value_name = "NUMBER", conflicts_with = "failed")]
    run: Option<u64>,
    /// Name of a container in the pod.
    #[arg(long, value_name = "NAME")]
    container: Option<String>,
}

impl TaskChoice {
    pub(super) fn of_container(container: Option<&str>) -> Self {
        TaskChoice { container: container.map(str::to_owned), ..TaskChoice::default() }
    }
}

/// Prints the output of an app, or of all apps and jobs of a project.
pub(super) async fn print(
    client: &Client,
    id: &PathId,
    choice: &TaskChoice,
    options: &LogOptions,
) -> Result<(), Failure> {
    let project = client.as_project(id).await?;
    let mut removed = None;
    let statuses = match &project {
        Some(found) => client.members(found).await?,
        None => match client.status(id).await {
            // The output outlives its app.
            Err(error @ RequestError::Refused(StatusCode::NOT_FOUND, _))
                if options.includes_ended() =>
            {
                removed = Some(error);
                Vec::new()
            }
            status => vec![status?],
        },
    };
    let is_job = project.is_none() && statuses.iter().any(|it| it.app.mezzo.job.is_some());
    let run = match choice.run {
        Some(number) if is_job => Some(find_run(client, id, number).await?),
        Some(_) => return Err(Failure::new(format!("--run needs a job, but {id} is not a job"))),
        None => None,
    };

    let prefix = if choice.failed {
        let task = last_failed_task(project.as_ref(), &statuses).cloned();
        task.ok_or_else(|| Failure::new(format!("no task of {id} has failed")))?
    } else if project.is_some() {
        id.safe_name()
    } else {
        task_prefix(id)
    };
    let accepts = |task: &Task| {
        (!choice.failed || task.task_id.value == prefix)
            && project
                .as_ref()
                .is_none_or(|project| app_of(task).is_some_and(|app| project.holds(&app)))
            && run.as_ref().is_none_or(|run| is_of_run(task, run))
            && choice.container.as_ref().is_none_or(|name| name == container_name(&task.name))
    };
    let framework = framework_id(client).await?;
    let family = Family { framework, prefix: prefix.clone(), accepts: &accepts };

    let connections = Connections::new(client.global.connect().await?).await?;
    let mut known = family.among(&connections.master.tasks().await?);
    let wants_all = options.includes_ended() || run.is_some();
    if wants_all || known.is_empty() {
        known = family.history(&connections, &known, options).await;
    }
    if known.is_empty()
        && let Some(error) = removed
    {
        return Err(error.into());
    }

    let is_filtered = wants_all || choice.container.is_some();
    if choice.failed
        && known.iter().all(|task| connections.is_output_gone(task))
        && !(known.is_empty() && is_filtered)
    {
        warn(&match &known[..] {
            [] => format!("the output of task {prefix} is gone: no agent that answers has it"),
            tasks => connections.describe_gone(tasks),
        });
        let earlier = earlier_failure(&connections, family, choice, options).await?;
        let earlier = earlier.ok_or_else(|| {
            Failure::new(format!("no other failed task of {id} has left output"))
                .hint(format!("`mezzo app logs {id} --all` prints the output that still exists"))
        })?;
        note("showing an earlier failure");
        return logs::print(&connections, vec![earlier], None, &statuses, options).await;
    }

    let tasks = if wants_all || choice.failed {
        known.clone()
    } else {
        statuses.iter().flat_map(|status| latest_tasks(status, &known)).cloned().collect()
    };
    if tasks.len() < known.len() {
        note("earlier tasks are left out; --all or --since includes them");
    }

    let arrivals = if !options.follow || choice.failed {
        None
    } else if is_job {
        Some(Arrivals::new(family, &known).until(end_of_runs(client, id, choice.run)))
    } else {
        Some(Arrivals::new(family, &known))
    };
    if arrivals.is_some() && matches!(&statuses[..], [status] if status.sleeping) {
        note(&format!("{id} is sleeping; waiting for a request to wake it"));
    }
    if tasks.is_empty() && arrivals.is_none() && !options.includes_ended() {
        let name = if project.is_some() { "APP" } else { id.as_str() };
        return Err(Failure::new(format!("the cluster knows no such task of {id}"))
            .hint(format!("`mezzo app explain {name}` says why no task starts")));
    }
    logs::print(&connections, tasks, arrivals, &statuses, options).await
}

/// Returns the latest failed task that still has output, of the same app as the task that `failed`
/// selects.
async fn earlier_failure(
    connections: &Connections,
    failed: Family<'_>,
    choice: &TaskChoice,
    options: &LogOptions,
) -> Result<Option<Task>, Failure> {
    let Some((app, _)) = instance_of(&failed.prefix) else { return Ok(None) };
    let accepts = |task: &Task| {
        let was_unhealthy = task.statuses.last().is_some_and(|last| last.healthy == Some(false));
        (task.state() == TaskState::TaskFailed || (is_terminal(task.state()) && was_unhealthy))
            && choice.container.as_ref().is_none_or(|name| name == container_name(&task.name))
            && !connections.is_output_gone(task)
    };
    let prefix = format!("{app}{SEPARATOR}");
    let family = Family { framework: failed.framework, prefix, accepts: &accepts };

    let listed = family.among(&connections.master.tasks().await?);
    let tasks = family.history(connections, &listed, options).await;
    Ok(tasks.into_iter().max_by(|a, b| last_status_time(a).total_cmp(&last_status_time(b))))
}

/// Returns the active and ended tasks of an app that the master knows.
pub(super) async fn tasks_of(client: &Client, id: &PathId) -> Result<Vec<Task>, Failure> {
    let framework = framework_id(client).await?;
    let family = Family { framework, prefix: task_prefix(id), accepts: &|_| true };
    Ok(family.among(&client.global.connect().await?.tasks().await?))
}

pub(super) async fn framework_id(client: &Client) -> Result<FrameworkId, Failure> {
    Ok(FrameworkId { value: client.info().await?.framework_id.unwrap_or_default() })
}

/// Returns the app that a task's id names.
pub(crate) fn app_of(task: &Task) -> Option<PathId> {
    let (name, _) = instance_of(&task.task_id.value)?;
    PathId::from_safe_name(name).ok()
}

fn task_prefix(app: &PathId) -> String {
    format!("{}{SEPARATOR}", app.safe_name())
}

async fn find_run(client: &Client, id: &PathId, number: u64) -> Result<Run, Failure> {
    let runs: Vec<Run> = client.get(&format!("{PREFIX}/runs{id}")).await?;
    runs.into_iter().find(|run| run.number == number).ok_or_else(|| {
        Failure::new(format!("{id} has no recent run {number}"))
            .hint(format!("`mezzo job runs {id}` lists the runs; --since also finds older output"))
    })
}

/// Waits until the run `number` has ended, or else all runs.
async fn end_of_runs(client: &Client, id: &PathId, number: Option<u64>) -> Result<(), Failure> {
    progress::watch(client, async |client| {
        let runs: Vec<Run> = client.get(&format!("{PREFIX}/runs{id}")).await?;
        let mut awaited = runs.iter().filter(|run| number.is_none_or(|it| it == run.number));
        Ok(awaited.all(|run| run.state != RunState::Active).then_some(()))
    })
    .await
}

fn is_of_run(task: &Task, run: &Run) -> bool {
    let start_ms = task.statuses.first().map_or(i64::MAX, |it| (it.timestamp() * 1e3) as i64);
    let end_ms = run.ended_at.map_or(i64::MAX, Timestamp::unix_ms);

    match label(task, RUN_LABEL) {
        // An earlier job with the same name has used the same numbers.
        Some(number) => {
            number == run.number.to_string() && start_ms >= run.started_at.unix_ms() - CLOCK_SKEW_MS
        }
        // An agent's stored history may lack the labels.
        None => (run.started_at.unix_ms()..=end_ms).contains(&start_ms),
    }
}

/// Returns a label of the scheduler, which follows any label of the user with the same key.
fn label<'a>(task: &'a Task, key: &str) -> Option<&'a str> {
    let labels = &task.labels.as_ref()?.labels;
    Some(labels.iter().rfind(|label| label.key == key)?.value())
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

/// Returns the tasks of a job's last run or attempt and the active tasks, or else the tasks that
/// ended last.
fn latest_tasks<'a>(status: &AppStatus, known: &'a [Task]) -> Vec<&'a Task> {
    let prefix = task_prefix(&status.app.id);
    let own = known.iter().filter(|task| {
        task.task_id.value.starts_with(&prefix) && task.state() != TaskState::TaskUnreachable
    });
    let (mut ended, mut tasks): (Vec<_>, Vec<_>) = own.partition(|task| is_terminal(task.state()));
    let of_last_run = match (status.app.gang(), &status.last_run) {
        // The last attempt has one task for each rank.
        (Some(gang), run) => {
            let size = run.as_ref().map(|run| run.size).filter(|size| *size > 0);
            (size.unwrap_or(gang.size) as usize).saturating_sub(tasks.len())
        }
        (None, Some(run)) => (run.succeeded + run.failed) as usize,
        (None, None) => 0,
    };
    let count = of_last_run.max(tasks.is_empty().into()) * status.app.containers.len().max(1);

    ended.sort_by(|left, right| last_status_time(left).total_cmp(&last_status_time(right)));
    tasks.splice(..0, ended.split_off(ended.len().saturating_sub(count)));
    tasks
}

/// Returns the name before each line of a task's output, such as `/shop/web.2`. The container of a
/// pod follows it.
pub(crate) fn log_name(task: &Task) -> String {
    let Some(names) = TaskNames::of(task) else { return task.task_id.value.clone() };
    let instance = if names.index().is_some() { names.instance() } else { names.short_id() };
    match names.index().and(names.container()) {
        Some(container) => format!("{instance} {container}"),
        None => instance,
    }
}
