//! `mezzo job`.

use hyper::Method;
use mezzo_apps_model::api::{ApplyMode, PREFIX, Run};

use super::defaults::RelativeId;
use super::flags::JobFlags;
use super::{
    Client, CommonCommand, Definition, Name, SchedulerFlag, WaitFlags, common, deploy, list,
    progress, show,
};
use crate::arguments::Global;
use crate::output::failure::{Failure, note};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  mezzo job create migrate --image shop --retries 2 --wait -- migrate up
  mezzo job create backup --schedule '30 2 * * *' --time-zone Europe/Berlin -- /opt/backup.sh")]
pub(crate) struct JobArguments {
    #[command(subcommand)]
    command: JobCommand,

    #[command(flatten)]
    scheduler: SchedulerFlag,
}

#[derive(Debug, clap::Subcommand)]
enum JobCommand {
    /// Create a job. Without --schedule, it runs now.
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
    /// Start a run of an existing job now.
    Run {
        #[command(flatten)]
        job: Name,
        #[command(flatten)]
        wait: WaitFlags,
    },
    /// List the recent runs of a job.
    Runs(Name),
    /// Stop the active runs of a job.
    Stop(Name),
    #[command(flatten)]
    Common(CommonCommand),
}

pub(crate) async fn job(global: &Global, arguments: JobArguments) -> Result<(), Failure> {
    let client = &Client::for_apps(global, arguments.scheduler).await?;

    match arguments.command {
        JobCommand::Create(flags) => flags.apply(client, ApplyMode::Create, JobFlags::write).await,
        JobCommand::Update(flags) => flags.apply(client, ApplyMode::Update, JobFlags::write).await,
        JobCommand::Ls { group } => list::jobs(client, &group.find(client).await?).await,
        JobCommand::Run { job, wait } => {
            let id = job.find(client).await?;
            let run: Run = client.call(Method::POST, &format!("{PREFIX}/runs{id}"), None).await?;
            show::print(client, &run, &format!("{id}: start run {}\n", run.number))?;
            wait.run(progress::run(client, &id, run.number)).await
        }
        JobCommand::Runs(job) => list::runs(client, &job.find(client).await?).await,
        JobCommand::Stop(job) => {
            let id = job.find(client).await?;
            client.call::<()>(Method::DELETE, &format!("{PREFIX}/runs{id}"), None).await?;
            note(&format!("the active runs of {id} are being stopped"));
            Ok(())
        }
        JobCommand::Common(CommonCommand::Rm { app, deploy }) => {
            deploy::remove(client, &app.id(client)?, &deploy).await
        }
        JobCommand::Common(command) => common(client, command).await,
    }
}
