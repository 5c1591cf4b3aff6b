//! The steps of `mezzo cluster reset` that need a daemon's flags. They run in a child process,
//! because only a new process can parse the flags with the daemon's environment.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use mezzo_agent::{Reset, ResetError};
use mezzo_telemetry::init_logging;

use super::config_dir::file_failure;
use crate::arguments::values::positive_duration;
use crate::arguments::{Arguments, Command};
use crate::output::failure::{Failure, note, warn};
use crate::output::print_text;

/// Time for which a reset waits for the plugins of external volumes, unless `--max-grace` is less.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(30);
const MOUNT_RISK: &str = "--force leaves a stuck volume mounted, although its next writer may then \
    start on another machine";
/// Only the app scheduler knows which volumes are replaced, and a machine's key cannot ask it.
const VOLUME_USERS: &str = "    Apps that have moved away are not affected. If `mezzo app volumes ls` \
    shows a volume here as\n    used or idle, its app stays down, even after a new join, until \
    `mezzo app restore` or `mezzo app replace`\n";

#[derive(Debug, clap::Args)]
pub(super) struct ResetFlags {
    /// Also delete the data of all persistent and named volumes on this machine.
    #[arg(long)]
    pub(super) delete_volumes: bool,

    /// Continue if this is the last master, the quorum would be lost, the masters are unreachable,
    /// the agent cannot start, or an external volume cannot be unmounted. On a master, this can
    /// stop or destroy the cluster.
    #[arg(long)]
    pub(super) force: bool,

    /// Upper limit for the grace period of each task, and for the wait for external volumes.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = positive_duration)]
    max_grace: Duration,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Step {
    Describe,
    /// Prints the master's work directory.
    Locate,
    EndTasks,
    Unmount,
    Erase,
}

impl Step {
    /// Returns the command line for [`StepArguments`], up to the daemon.
    pub(super) fn arguments(self, flags: &ResetFlags) -> Vec<String> {
        let mut line = vec!["cluster".to_owned(), "reset-step".to_owned()];
        line.extend(self.to_possible_value().map(|step| step.get_name().to_owned()));
        line.push(format!("--max-grace={}ms", flags.max_grace.as_millis()));
        if flags.delete_volumes {
            line.push("--delete-volumes".to_owned());
        }
        if flags.force {
            line.push("--force".to_owned());
        }
        line
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct StepArguments {
    /// Step to run.
    step: Step,

    #[command(flatten)]
    flags: ResetFlags,

    /// Subcommand and flags of the daemon.
    #[arg(last = true)]
    daemon: Vec<String>,
}

pub(crate) async fn run(arguments: StepArguments) -> Result<(), Failure> {
    let StepArguments { step, flags, daemon } = arguments;
    let no_daemon = || Failure::new("the command after -- starts no master, agent or router");
    let Arguments { global, command } =
        Arguments::parse_from(["mezzo".to_owned()].into_iter().chain(daemon));

    match command {
        Command::Master(master) => {
            reset_master(step, &master.into_server().ok_or_else(no_daemon)?.work_dir)
        }
        Command::Agent(agent) => {
            let agent = mezzo_agent::Flags { identity: global.identity, ..agent.agent };
            reset_agent(step, &flags, agent).await
        }
        Command::Router(router) => reset_router(step, &router.router.work_dir),
        _ => Err(no_daemon()),
    }
}

fn reset_master(step: Step, work_dir: &Path) -> Result<(), Failure> {
    match step {
        Step::Describe => print_text(&format!(
            "  - deletes this master's copy of the cluster's state in {}\n",
            work_dir.display()
        )),
        Step::Locate => {
            let path = std::path::absolute(work_dir).map_err(|error| Failure::of(&error))?;
            print_text(&path.to_string_lossy())
        }
        Step::EndTasks | Step::Unmount => Ok(()),
        Step::Erase => mezzo_master::erase(work_dir)
            .map_err(|error| file_failure("delete the registry in", work_dir, &error)),
    }
}

fn reset_router(step: Step, work_dir: &Path) -> Result<(), Failure> {
    match step {
        Step::Describe => print_text(&format!(
            "  - stops the router, and deletes its copy of the routes and certificates in {};\n    \
             clients that use this machine's address no longer reach any site\n",
            work_dir.display()
        )),
        Step::Locate | Step::EndTasks | Step::Unmount => Ok(()),
        Step::Erase => mezzo_router_daemon::erase(work_dir)
            .map_err(|error| file_failure("delete the routes in", work_dir, &error)),
    }
}

async fn reset_agent(
    step: Step,
    flags: &ResetFlags,
    agent: mezzo_agent::Flags,
) -> Result<(), Failure> {
    let work_dir = agent.work_dir.clone();
    let reset = Reset::new(agent)?;
    match step {
        Step::Describe => describe_agent(&work_dir, &reset, flags),
        Step::Locate => Ok(()),
        Step::EndTasks => end_tasks(&reset, flags).await,
        Step::Unmount => unmount(&reset, flags).await,
        Step::Erase => {
            reset.erase()?;
            if flags.delete_volumes {
                reset.delete_volumes()?;
            }
            Ok(())
        }
    }
}

async fn end_tasks(reset: &Reset, flags: &ResetFlags) -> Result<(), Failure> {
    note("stopping the tasks");
    init_logging(Some("error,mezzo_agent::offline=warn")).map_err(|error| Failure::of(&error))?;

    let Err(error) = reset.end_tasks(flags.max_grace, flags.force).await else { return Ok(()) };
    let failure = Failure::of(&error);
    match error {
        ResetError::StuckContainers if flags.force => {
            warn(&format!("{error}; reboot this machine after the reset"));
            Ok(())
        }
        ResetError::StuckContainers => Err(failure.hint("--force leaves the containers behind")),
        _ if flags.force => Err(failure),
        _ => Err(failure.hint("--force kills the tasks without a grace period")),
    }
}

async fn unmount(reset: &Reset, flags: &ResetFlags) -> Result<(), Failure> {
    for volume in reset.external_volumes()? {
        note(&format!("unmounting {volume}"));
    }
    let remaining = reset.unmount(UNMOUNT_TIMEOUT.min(flags.max_grace)).await?;
    if remaining.is_empty() {
        return Ok(());
    }

    let names = Vec::from_iter(remaining.iter().map(ToString::to_string)).join(" and ");
    let problem = format!("could not unmount {names}");
    let remedy = "check or restart the plugin, or unmount the volume by hand";
    if !flags.force {
        return Err(Failure::new(problem).hint(format!("{remedy}; {MOUNT_RISK}")));
    }
    warn(&format!("{problem}; {remedy}"));
    warn(MOUNT_RISK);
    Ok(())
}

fn describe_agent(work_dir: &Path, reset: &Reset, flags: &ResetFlags) -> Result<(), Failure> {
    let mut text = format!(
        "  - stops all tasks on this machine\n  \
         - marks the agent gone, so services replace their nodes\n  \
         - deletes the reservations, sandboxes, logs and images in {}\n",
        work_dir.display()
    );

    let images = reset.built_images();
    if !images.is_empty() {
        // Only the app scheduler knows the other copies, and a machine's key cannot ask it.
        text += "  - deletes its copies of these built images; if `mezzo drain` has succeeded, other agents\n    \
                 have the needed images, and otherwise you may have to build them again:\n";
        let names = images.iter().map(|image| format!("      {}/{}\n", image.role(), image.name()));
        text.extend(BTreeSet::from_iter(names));
    }

    let volumes = reset.volumes();
    if !volumes.is_empty() {
        text += if flags.delete_volumes {
            "  - DELETES these volumes:\n"
        } else {
            "  - keeps the files of these volumes:\n"
        };
        text.extend(volumes.iter().map(|path| format!("      {}\n", path.display())));
        text += VOLUME_USERS;
    }

    let external = reset.external_volumes()?;
    if !external.is_empty() {
        text += "  - unmounts these external volumes, and keeps their data:\n";
        text.extend(external.iter().map(|volume| format!("      {volume}\n")));
        text += &format!("    {MOUNT_RISK}\n");
    }
    print_text(&text)?;

    for disk in reset.missing_disks() {
        warn(&format!(
            "the disk {} seems not to be mounted; its volumes are neither listed nor deleted",
            disk.display()
        ));
    }
    Ok(())
}

impl From<ResetError> for Failure {
    fn from(error: ResetError) -> Self {
        Failure::of(&error)
    }
}
