//! The command line of `mezzo service`.

use std::num::ParseIntError;
use std::path::PathBuf;

use hyper::Uri;

use super::settings::Settings;
use crate::task::logs::LogOptions;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  mezzo service create kafka --name events --profile dev --wait
  mezzo service endpoints events --secrets
  mezzo service update events --set brokers=5 --wait")]
pub(crate) struct ServiceArguments {
    #[command(subcommand)]
    pub(super) command: ServiceCommand,

    /// Address of the service scheduler [default: ask the master]
    #[arg(
        long,
        value_name = "HOST:PORT",
        global = true,
        env = "MEZZO_SERVICE_SCHEDULER",
        help_heading = "Connection"
    )]
    pub(super) scheduler: Option<Uri>,
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum ServiceCommand {
    /// List the built-in packages, or the parameters and plans of one package.
    Packages {
        /// Name of a built-in package, or a path with a slash.
        package: Option<String>,
    },
    /// Create a service, or start a deleted service with its data.
    Create(Create),
    /// Change parameters or the package, and restart the affected nodes one at a time.
    Update(Update),
    /// Return to the last configuration that worked. Nodes and volumes are kept.
    Rollback(Target),
    /// Take over the running tasks of a service that is held after a restore of the masters.
    Adopt {
        #[command(flatten)]
        target: Target,
        /// Give empty volumes to the nodes whose data is not found. Needs --delete-data.
        #[arg(long)]
        force: bool,
    },
    /// List services.
    #[command(alias = "list")]
    Ls,
    /// Show the nodes of a service, and the progress of its plans.
    Status(Name),
    /// Show why a service is not ready, or why its plans wait.
    Explain(Name),
    /// Print or search the output of the nodes, in order of time.
    Logs {
        #[command(flatten)]
        name: Name,
        /// Node whose output to print [default: all nodes]
        node: Option<String>,
        #[command(flatten)]
        options: LogOptions,
    },
    /// Show the addresses and files that clients need.
    Endpoints {
        #[command(flatten)]
        name: Name,
        /// Endpoint or client file to print alone.
        item: Option<String>,
        /// Show passwords.
        #[arg(long)]
        secrets: bool,
    },
    /// Stop all nodes of a service. Volumes and reservations are kept unless you pass --data.
    Delete(Delete),
    /// Start a plan of the package, such as a backup.
    Run {
        #[command(flatten)]
        target: Target,
        /// Plan from `mezzo service packages PACKAGE`.
        #[arg(value_parser = parse_name)]
        plan: String,
        #[command(flatten)]
        settings: Settings,
    },
    /// Pause, resume, retry or cancel plans.
    #[command(subcommand)]
    Plan(PlanCommand),
    /// Add, change, remove, start, stop, restart or replace nodes.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Check a package without a cluster.
    Check {
        /// Directory of the package.
        directory: PathBuf,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct Create {
    /// Name of a built-in package, or a path with a slash.
    pub(super) package: String,
    /// Name of the service [default: the name of the package]
    #[arg(long, value_parser = parse_name)]
    pub(super) name: Option<String>,
    /// Set of defaults. `dev` fits one small machine, and creates the services that the package
    /// needs.
    #[arg(long)]
    pub(super) profile: Option<String>,
    /// Allow a system that accepts clients without a password.
    #[arg(long)]
    pub(super) insecure: bool,
    /// Show passwords in the endpoints that --wait prints.
    #[arg(long, requires = "wait", conflicts_with = "dry_run")]
    pub(super) secrets: bool,
    #[command(flatten)]
    pub(super) settings: Settings,
    #[command(flatten)]
    pub(super) mode: Mode,
}

#[derive(Debug, clap::Args)]
pub(super) struct Update {
    #[command(flatten)]
    pub(super) target: Target,
    /// New version of the package: the name of a built-in package, or a path with a slash.
    #[arg(long)]
    pub(super) package: Option<String>,
    #[command(flatten)]
    pub(super) settings: Settings,
    /// Password parameter that gets a random value. May be repeated.
    #[arg(long, value_name = "NAME")]
    pub(super) generate: Vec<String>,
    /// Password parameter whose old value stops working. May be repeated.
    #[arg(long, value_name = "NAME")]
    pub(super) retire: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(super) struct Delete {
    /// Services to delete, in any order. All names are checked before the first deletion.
    #[arg(value_name = "SERVICE", required = true, value_parser = parse_name)]
    pub(super) services: Vec<String>,
    #[command(flatten)]
    pub(super) mode: Mode,
    /// Also delete the volumes with all data, like --delete-data. This cannot be undone.
    #[arg(long)]
    pub(super) data: bool,
    /// Delete a held service. With --data, also forget a service whose deletion waits for an agent,
    /// or whose key is lost. Volumes may stay on their agents.
    #[arg(long)]
    pub(super) force: bool,
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum PlanCommand {
    /// Begin no further steps.
    Pause(Plans),
    /// Continue paused plans.
    Resume(Plans),
    /// Repeat failed steps.
    Retry {
        #[command(flatten)]
        plans: Plans,
        /// Skip the gates of all remaining steps. This can lose data.
        #[arg(long)]
        force: bool,
    },
    /// Drop the steps that have not passed their gates. Nothing is rolled back.
    Cancel {
        #[command(flatten)]
        plans: Plans,
        /// Also abort the current step, and start its node again.
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum NodeCommand {
    /// Add nodes.
    Add {
        #[command(flatten)]
        target: Target,
        /// Node type, such as broker.
        #[arg(value_name = "TYPE")]
        kind: String,
        /// Index, or an inclusive range such as 1000..1019 [default: the next index]
        #[arg(value_parser = parse_range)]
        indexes: Option<(u32, u32)>,
        #[command(flatten)]
        settings: Settings,
    },
    /// Give nodes their own values of parameters.
    Update {
        #[command(flatten)]
        nodes: Nodes,
        #[command(flatten)]
        settings: Settings,
        /// Parameter that returns to the service's value. May be repeated.
        #[arg(long, value_name = "NAME")]
        unset: Vec<String>,
    },
    /// Move the data of nodes to their peers, and delete their volumes.
    Remove(Stop),
    /// Start stopped nodes.
    Start(Nodes),
    /// Stop nodes, and keep their data.
    Stop(Stop),
    /// Restart nodes one at a time, the leader last.
    Restart(Stop),
    /// Give nodes empty volumes, which they fill from their peers. Then delete the old volumes.
    Replace(Stop),
}

#[derive(Debug, clap::Args)]
pub(super) struct Name {
    /// Name of the service.
    #[arg(value_parser = parse_name)]
    pub(super) service: String,
}

#[derive(Debug, clap::Args)]
pub(super) struct Mode {
    /// Show the progress until the service's plans have ended.
    #[arg(long)]
    pub(super) wait: bool,
    /// Check the request and show its effects and steps, but change nothing.
    #[arg(long, conflicts_with = "wait")]
    pub(super) dry_run: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct Target {
    #[command(flatten)]
    pub(super) name: Name,
    #[command(flatten)]
    pub(super) mode: Mode,
}

#[derive(Debug, clap::Args)]
pub(super) struct Plans {
    #[command(flatten)]
    pub(super) target: Target,
    /// Name or id of a plan [default: all plans]
    #[arg(value_parser = parse_name)]
    pub(super) plan: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(super) struct Nodes {
    #[command(flatten)]
    pub(super) target: Target,
    /// Node such as broker-2, or a type for all its nodes.
    #[arg(value_name = "NODE", required = true)]
    pub(super) names: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(super) struct Stop {
    #[command(flatten)]
    pub(super) nodes: Nodes,
    /// Skip the gates. To replace a node that has data this way, also pass --delete-data.
    #[arg(long)]
    pub(super) force: bool,
}

/// Keeps a name from changing the meaning of a URL. The scheduler checks the exact rules.
fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_plain = !text.is_empty()
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_plain { Ok(text.to_owned()) } else { Err("use lower-case letters, digits and dashes") }
}

fn parse_range(text: &str) -> Result<(u32, u32), ParseIntError> {
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    Ok((first.parse()?, last.parse()?))
}
