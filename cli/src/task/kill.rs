//! `mezzo kill TASK`.

use std::time::Duration;

use mezzo_harms::Action;
use mezzo_sdk::v1::master::KillTaskResponse;
use mezzo_sdk::v1::master::response::GetTasks;
use mezzo_sdk::v1::{FrameworkId, Task, TaskId, TaskState};
use mezzo_sdk::{Master, OperatorError, is_terminal};

use crate::arguments::Global;
use crate::arguments::values::positive_duration;
use crate::client::find;
use crate::client::impact::Schedulers;
use crate::output::failure::{Failure, note, warn};
use crate::output::machines::Machines;
use crate::output::task_names::short_task_id;
use crate::task::instances;

#[derive(Debug, clap::Args)]
pub(crate) struct KillArguments {
    /// Id or name of the task, or the beginning of its id. A name selects all instances.
    task: String,

    /// Id or name of the task's framework; needed if tasks of several frameworks or roles match.
    #[arg(long, value_name = "ID")]
    framework: Option<String>,

    /// Time between the stop signal and SIGKILL [default: the task's or the agent's setting]
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    grace: Option<Duration>,
}

pub(crate) async fn kill(global: &Global, arguments: KillArguments) -> Result<(), Failure> {
    let master = global.connect().await?;
    let framework = find::given_framework(&master, arguments.framework.as_deref()).await?;
    let framework_id = framework.clone().map(|value| FrameworkId { value });
    let task_id = TaskId { value: arguments.task.clone() };
    let tasks = find::visible_tasks(&master).await?;
    find::check_one_owner(&tasks, &[&arguments.task], framework.as_deref())?;
    let machines = Machines::fetch(global).await;

    let is_named = |task: &&Task| {
        task.task_id == task_id && framework_id.as_ref().is_none_or(|id| *id == task.framework_id)
    };
    confirm(global, &master, tasks.tasks.iter().filter(is_named)).await?;

    // Try the argument as a full id first, which also finds a task that the user may not view.
    match master.kill_task(task_id, framework_id, arguments.grace).await {
        Err(OperatorError::Refused { code: 404, .. }) => {}
        response => return report_outcome(&machines, &arguments.task, response?),
    }

    if end_waiting_run(&master, &tasks, &arguments.task, framework.as_deref()).await {
        return Ok(());
    }

    let mut active =
        instances::named(&tasks, &arguments.task, framework.as_deref()).unwrap_or_default();
    active.retain(|task| !is_terminal(task.state()));
    if !active.is_empty() {
        confirm(global, &master, active.iter().copied()).await?;
        return kill_instances(&master, &machines, &active, arguments.grace).await;
    }

    let task = find::task(&tasks, &arguments.task, framework.as_deref())?;
    if is_terminal(task.state()) {
        return Err(Failure::new(format!(
            "task {} has already ended",
            short_task_id(&task.task_id.value)
        ))
        .hint("`mezzo ps` lists the running tasks"));
    }

    confirm(global, &master, [task]).await?;
    let task_id = task.task_id.clone();
    let framework_id = task.framework_id.clone();
    let response = master.kill_task(task_id, Some(framework_id), arguments.grace).await?;
    report_outcome(&machines, &task.task_id.value, response)
}

/// Fails unless the user accepts the harms of killing `instances`. They have one name, and thus the
/// same harms. Only a running task in an image can have files in a `VOLUME`.
async fn confirm<'a>(
    global: &Global,
    master: &Master,
    instances: impl IntoIterator<Item = &'a Task>,
) -> Result<(), Failure> {
    let has_files =
        |task: &&Task| task.state() == TaskState::TaskRunning && task.container.is_some();
    let Some(Task { framework_id, task_id, .. }) = instances.into_iter().find(has_files) else {
        return Ok(());
    };

    let action = Action::KillTask {
        framework_id: framework_id.value.clone(),
        task_id: task_id.value.clone(),
    };
    Schedulers::new(global, master).confirm(&action, false).await
}

/// Tears down a run that would otherwise launch its waiting instances in place of the killed
/// instances. Returns whether it did.
async fn end_waiting_run(
    master: &Master,
    tasks: &GetTasks,
    name: &str,
    framework: Option<&str>,
) -> bool {
    // The user may be allowed to kill tasks but not to list frameworks.
    let frameworks = master.frameworks().await.unwrap_or_default();
    let Some(id) = instances::waiting_run(&frameworks, tasks, name, framework) else {
        return false;
    };
    let outcome = master.teardown(id.clone()).await;
    match &outcome {
        Ok(()) => note(&format!("killing all running and waiting instances of {name}")),
        Err(error) => warn(&format!("could not cancel the waiting instances of {name}: {error}")),
    }
    outcome.is_ok()
}

async fn kill_instances(
    master: &Master,
    machines: &Machines,
    tasks: &[&Task],
    grace: Option<Duration>,
) -> Result<(), Failure> {
    let mut outcome = Ok(());
    for Task { task_id, framework_id, .. } in tasks {
        match master.kill_task(task_id.clone(), Some(framework_id.clone()), grace).await {
            Ok(response) => report_outcome(machines, &task_id.value, response)?,
            // The instance has ended since it was listed.
            Err(OperatorError::Refused { code: 404, .. }) => {}
            // An instance on an unreachable agent must not keep the other instances alive.
            Err(error @ OperatorError::Refused { .. }) => outcome = Err(error.into()),
            Err(error) => return Err(error.into()),
        }
    }
    outcome
}

fn report_outcome(
    machines: &Machines,
    task: &str,
    response: KillTaskResponse,
) -> Result<(), Failure> {
    let agent = response
        .agent_id
        .map(|id| format!(" on agent {}", machines.of_agent(&id.value)))
        .unwrap_or_default();
    note(&format!("killing task {}{agent}", short_task_id(task)));
    Ok(())
}
