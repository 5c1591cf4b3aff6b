//! `mezzo job`.

use hyper::Method;
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{ApplyMode, PREFIX, Run, StartRun};
use serde_json::json;

use super::defaults::RelativeId;
use super::flags::JobFlags;
use super::{
    Client, CommonCommand, Definition, Name, SchedulerFlag, WaitFlags, common, deploy, list,
    progress, show,
};
use crate::arguments::Global;
use crate::output::failure::{Failure, note};
use crate::task::run::parse_variable;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  mezzo job create migrate --image shop --retries 2 --wait -- migrate up
  mezzo job create backup --schedule '30 2 * * *' --time-zone Europe/Berlin -- /opt/backup.sh
  mezzo job create train --gang 4 --gpus 8 --image trainer --retries 2 -- torchrun train.py
  mezzo job run train -e RATE=0.01 --wait")]
pub(crate) struct JobArguments {
    #[command(subcommand)]
    command: JobCommand,

    #[command(flatten)]
    scheduler: SchedulerFlag,
}

#[derive(Debug, clap::Subcommand)]
enum JobCommand {
    /// Create a job. Without --schedule, it runs now; a gang does so only with --wait.
    Create(Box<Definition<JobFlags>>),
    /// Change a job. Settings without a flag stay as they are.
    Update(Box<Definition<JobFlags>>),
    /// List jobs.
    #[command(alias = "list")]
    Ls {
        /// Group whose jobs to list.
        #[arg(default_value = "/")]
        group: RelativeId,
    },
    /// Start a run of an existing job. The run of a gang waits for its turn.
    Run {
        #[command(flatten)]
        job: Name,
        /// Set an environment variable for this run only; may be repeated. Needs the permission to
        /// change the job.
        #[arg(short, long, value_name = "NAME=VALUE", value_parser = parse_variable)]
        env: Vec<(String, String)>,
        #[command(flatten)]
        wait: WaitFlags,
    },
    /// List the recent runs of a job.
    Runs(Name),
    /// Stop the active runs of a job, including the queued runs.
    Stop {
        #[command(flatten)]
        job: Name,
        /// Stop only this run; `mezzo job runs` lists the numbers.
        #[arg(long, value_name = "NUMBER")]
        run: Option<u64>,
    },
    #[command(flatten)]
    Common(CommonCommand),
}

pub(crate) async fn job(global: &Global, arguments: JobArguments) -> Result<(), Failure> {
    let client = &Client::for_apps(global, arguments.scheduler).await?;

    match arguments.command {
        JobCommand::Create(mut flags) => create(client, &mut flags).await,
        JobCommand::Update(mut flags) => flags.apply(client, ApplyMode::Update).await,
        JobCommand::Ls { group } => list::jobs(client, &group.find(client).await?).await,
        JobCommand::Run { job, env, wait } => {
            run(client, &job.find(client).await?, env, &wait).await
        }
        JobCommand::Runs(job) => list::runs(client, &job.find(client).await?).await,
        JobCommand::Stop { job, run } => stop(client, &job.find(client).await?, run).await,
        JobCommand::Common(CommonCommand::Rm { app, deploy }) => {
            deploy::remove(client, &app.id(client)?, &deploy).await
        }
        JobCommand::Common(command) => common(client, command).await,
    }
}

async fn create(client: &Client, flags: &mut Definition<JobFlags>) -> Result<(), Failure> {
    flags.apply(client, ApplyMode::Create).await?;
    if !flags.deploy.waits() {
        return Ok(());
    }

    // As for other jobs, the exit code of --wait is the result of a run.
    let id = flags.app.id(client)?;
    let job = client.status(&id).await?.app.mezzo.job;
    if !job.is_some_and(|job| job.runs_only_on_request()) {
        return Ok(());
    }
    let run: Run = client.call(Method::POST, &format!("{PREFIX}/runs{id}"), None).await?;
    note(&format!("--wait does that now, as run {}", run.number));
    flags.deploy.wait.run(progress::run(client, &id, run.number)).await
}

async fn run(
    client: &Client,
    id: &PathId,
    env: Vec<(String, String)>,
    wait: &WaitFlags,
) -> Result<(), Failure> {
    let request = StartRun { env: env.into_iter().collect() };
    let path = format!("{PREFIX}/runs{id}");
    let run: Run = client.call(Method::POST, &path, Some(json!(request))).await?;

    let action = match &run.waiting {
        Some(wait) if wait.place > 1 || is_behind_a_run(client, id, &run).await => {
            format!("queue {}", list::queued_run(&run, wait))
        }
        _ => format!("start run {}", run.number),
    };
    show::print(client, &run, &format!("{id}: {action}\n"))?;
    wait.run(progress::run(client, id, run.number)).await
}

/// Tells a queued run from a run that only waits for its first offers. The run exists, so an error
/// must not fail the command.
async fn is_behind_a_run(client: &Client, id: &PathId, run: &Run) -> bool {
    let current = client.status(id).await.ok().and_then(|status| status.last_run);
    current.is_some_and(|current| current.number < run.number)
}

async fn stop(client: &Client, id: &PathId, run: Option<u64>) -> Result<(), Failure> {
    let (query, message) = match run {
        Some(number) => {
            (format!("?run={number}"), format!("run {number} of {id} is being stopped"))
        }
        None => (String::new(), format!("the active runs of {id} are being stopped")),
    };

    client.call::<()>(Method::DELETE, &format!("{PREFIX}/runs{id}{query}"), None).await?;
    note(&message);
    Ok(())
}
