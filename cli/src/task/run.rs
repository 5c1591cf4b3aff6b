//! `mezzo run`: a framework that runs one or more instances of a command and waits for them.
//!
//! - `arguments`: the flags, and the tasks built from them
//! - `health`: the health check flags
//! - `network`: the network flags
//! - `placement`: the flags that choose agents
//! - `problems`: avoids agents with a broken network or a full disk
//! - `secrets`: refuses missing secrets
//! - `batch`: the state of each task (no I/O)
//! - `demand`: tells the master which task waits
//! - `offers`: launches the tasks that fit an offer
//! - `gang`: launches all instances together
//! - `ending`: exit codes and failure messages (no I/O)
//! - `summary`: the result of several instances (no I/O)
//! - `input`: the task's standard input and terminal
//! - `output`: streaming of the task's output
//! - `runner`: the event loop that talks to the master
//! - `sole_task`: the event loop for a task that is a step of another command

mod arguments;
mod batch;
mod container;
mod demand;
mod disk;
mod ending;
mod gang;
mod health;
mod input;
mod network;
mod offers;
mod output;
mod placement;
mod problems;
mod runner;
mod secrets;
mod sole_task;
mod summary;

use std::time::Duration;

use mezzo_sdk::v1::framework_info::capability::Type as Capability;
use mezzo_sdk::{CallError, Calls, Framework, Scheduler, is_terminal};
use tokio::time::timeout;

use crate::app;
use crate::arguments::Global;
use crate::output::failure::{Failure, warn};
use crate::platform;
use crate::platform::interrupt::Interrupts;
use crate::task::instances;
use crate::task::run::batch::Batch;
use crate::task::run::runner::Runner;

pub(crate) use crate::task::run::arguments::{
    DEFAULT_CPUS, RunArguments, parse_memory, parse_variable, random_suffix,
};
pub(crate) use crate::task::run::container::parse_option as parse_docker_option;
pub(crate) use crate::task::run::ending::{
    FAILED, exit_code, failure_message, failure_with_remedy,
};
pub(crate) use crate::task::run::health::HealthArguments;
pub(crate) use crate::task::run::input::Input;
pub(crate) use crate::task::run::network::{
    parse_allowed_role, parse_port as parse_published_port,
};
pub(crate) use crate::task::run::output::Output;
pub(crate) use crate::task::run::placement::field_is;
pub(crate) use crate::task::run::sole_task::{AgentChoice, SoleTask};

/// Failover timeout: tasks keep running this long after `mezzo run` crashes or loses its
/// connection.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(15);

/// Failover timeout with `--detach`. No scheduler reconnects, so this is the maximum lifetime of
/// the tasks.
const DETACHED_FAILOVER_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// Time to wait for the master to answer the teardown.
const TEARDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the tasks and returns the exit code of `mezzo run`.
pub(crate) async fn run(global: &Global, mut arguments: RunArguments) -> Result<u8, Failure> {
    if arguments.instances == 1 && !arguments.detach {
        global.output.check_allows("the output of a task", "add --detach")?;
    }
    if arguments.uri.is_empty() && arguments.uri_executable.is_empty() {
        arguments.container.check_volumes()?;
    }
    locate_built_image(global, &mut arguments).await?;
    secrets::check(global, &mut arguments).await?;
    // Secrets and named volumes belong to a role.
    if !arguments.has_role(global)
        && arguments.secret_references().is_empty()
        && arguments.container.volume_names().is_empty()
    {
        arguments.role = arguments.network.role_that_apps_admit(global).await;
    }
    let role = arguments.role(global).to_owned();
    arguments.network.prepare(global, &role).await?;

    // Install the handlers early, so that Ctrl-C during startup cannot leave a framework behind.
    let interrupts = Interrupts::listen()?;
    let user = arguments.user(global)?;
    let role = arguments.role(global);
    arguments.network.check_host_ports(global).await?;

    let name = arguments.name();
    let framework = Framework::new(format!("mezzo run {name}"), user)
        .roles([role])
        .capability(Capability::CompactUpdates)
        .label(instances::COUNT_LABEL, arguments.instances.to_string())
        .hostname(platform::hostname().unwrap_or_else(|| "localhost".to_owned()));
    // The master offers agents that have GPUs only to frameworks with the GPU_RESOURCES capability.
    // Declare it only if the tasks need GPUs.
    let framework = match arguments.gpus {
        0 => framework,
        _ => framework.capability(Capability::GpuResources),
    };
    let framework = gang::declare(framework, &arguments)?;
    let framework = if arguments.detach {
        framework
            .failover_timeout(DETACHED_FAILOVER_TIMEOUT)
            // Opt out of TASK_KILLING updates. After `mezzo run` detaches, no scheduler
            // acknowledges updates, and an unacknowledged TASK_KILLING would delay TASK_KILLED.
            .without_capability(Capability::TaskKillingState)
    } else {
        framework.failover_timeout(FAILOVER_TIMEOUT)
    };

    let constraints = arguments.placement.constraints(global).await?;
    arguments.placement.warn_about_volumes(global, &arguments.container.volume_names()).await?;
    let batch = Batch::new(arguments.tasks(), role, constraints)
        .with_custom_resources(&arguments.resources);
    if arguments.name.is_some() {
        check_names(global, &batch).await?;
    }

    let framework = if arguments.revocable {
        framework.capability(Capability::RevocableResources)
    } else {
        framework
    };
    let scheduler = Scheduler::new(&global.master, framework.clone()).identity(global.identity()?);
    let (calls, events) = scheduler.watch_agent_conditions().start().await?;
    Runner::new(global, &arguments, framework, calls, events, interrupts, batch).run().await
}

/// Tells the tasks where a built image is. Only its role and its architecture can run that image.
async fn locate_built_image(global: &Global, arguments: &mut RunArguments) -> Result<(), Failure> {
    if let Some(name) = &arguments.container.image
        && let Some(kept) = app::kept_image(global, name).await?
    {
        arguments.role.get_or_insert_with(|| kept.image.role().to_owned());
        arguments.placement.require_architecture(&kept.architecture)?;
        arguments.container.image = Some(kept.image.to_string());
        arguments.container.holders = kept.holder_addresses();
    }
    Ok(())
}

/// Removes the framework, which also kills its remaining tasks.
async fn remove_framework(calls: &Calls) {
    match timeout(TEARDOWN_TIMEOUT, calls.teardown()).await {
        Ok(Ok(()) | Err(CallError::Ended { .. })) => {}
        Ok(Err(_)) | Err(_) => {
            warn("could not remove the framework; the master will remove it later");
        }
    }
}

/// Rejects ids that an active task already uses, because `mezzo kill` and `mezzo logs` could not
/// tell the tasks apart.
async fn check_names(global: &Global, batch: &Batch) -> Result<(), Failure> {
    // Skip the check if listing fails: the user may be allowed to launch tasks but not to list
    // them.
    let Ok(tasks) = global.connect().await?.tasks().await else { return Ok(()) };
    let conflicting_task = tasks
        .tasks
        .iter()
        .find(|task| !is_terminal(task.state()) && batch.contains(&task.task_id.value));
    match conflicting_task.map(|task| &task.task_id.value) {
        None => Ok(()),
        Some(id) => Err(Failure::new(format!("a task with the id {id:?} is already running"))
            .hint(format!("choose another --name, or stop that task with `mezzo kill {id}`"))),
    }
}
