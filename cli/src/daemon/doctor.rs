//! `mezzo doctor`: checks this machine, and names the remedy for each fault.
//!
//! - `installed`: finds this machine's daemons and their settings.
//! - `daemon`: the certificate, the port and the registration of one daemon.
//! - `host`: cgroups, eBPF, quotas and the bridge network.
//! - `masters`: the connections to the masters, and the clock.
//! - `peers`: the ports of the other agents.
//! - `tunnel`: the other machines of the cluster network.

mod daemon;
mod host;
mod installed;
mod masters;
mod peers;
mod tunnel;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Parser;
use mezzo_access::SchedulerKind;
use mezzo_health::Finding;

use crate::arguments::{Arguments, Command, DEFAULT_MASTER, Global};
use crate::client::local_machine::DEFAULT_CONFIG_DIR;
use crate::output::failure::{Failure, note};
use crate::output::findings;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Checks cgroups, eBPF, disk quotas, forwarding, the tunnel, certificates, connections and the clock for each \
daemon that is set up on this machine. Running daemons and tasks are not affected. Run it as root. \
Exits with 1 if a check reports an error.")]
pub(crate) struct DoctorArguments {
    /// Subcommand and flags of a daemon that you start by hand, such as `agent --ip 10.0.0.2`
    /// [default: the settings of this machine's daemons]
    #[arg(last = true, value_name = "DAEMON")]
    daemon: Vec<OsString>,

    /// Directory with the settings that `mezzo cluster` has written.
    #[arg(long, value_name = "DIR", env = "MEZZO_CONFIG_DIR", default_value = DEFAULT_CONFIG_DIR)]
    config_dir: PathBuf,
}

/// Prints the report, and returns the exit code.
pub(crate) async fn doctor(global: &Global, arguments: DoctorArguments) -> Result<u8, Failure> {
    let mut findings = if arguments.daemon.is_empty() {
        installed::check(&arguments.config_dir).await
    } else {
        check_daemon(arguments.daemon).await?
    };

    if findings.is_empty() {
        note("no daemon is set up on this machine; checking whether it can run an agent");
        if let Command::Agent(flags) = parse(vec!["agent".into()])?.command {
            findings = host::check(&flags.agent);
        }
        if global.master != DEFAULT_MASTER {
            findings.extend(masters::check(&global.master, &global.identity()?).await);
        }
    }

    findings::print(global.output, &findings)
}

async fn check_daemon(line: Vec<OsString>) -> Result<Vec<Finding>, Failure> {
    let no_daemon = || {
        Failure::new("the command after -- starts no daemon")
            .hint("use master, agent, router, app-scheduler or service-scheduler")
    };

    let Arguments { global, command } = parse(line)?;
    Ok(match command {
        Command::Master(flags) => daemon::master(&flags.into_server().ok_or_else(no_daemon)?).await,
        Command::Agent(flags) => daemon::agent(&global, &flags.agent).await,
        Command::Router(flags) => daemon::router(&global, &flags.router).await,
        Command::AppScheduler(flags) => {
            daemon::scheduler(
                &global,
                SchedulerKind::APPS,
                &flags.scheduler.shell,
                flags.scheduler.port,
            )
            .await
        }
        Command::ServiceScheduler(flags) => {
            daemon::scheduler(
                &global,
                SchedulerKind::SERVICES,
                &flags.scheduler.shell,
                flags.scheduler.port,
            )
            .await
        }
        _ => return Err(no_daemon()),
    })
}

fn parse(line: Vec<OsString>) -> Result<Arguments, Failure> {
    Arguments::try_parse_from([OsString::from("mezzo")].into_iter().chain(line))
        .map_err(|error| first_line(&error.to_string()))
}

/// Converts a printed error, without its usage text.
fn first_line(error: &str) -> Failure {
    Failure::new(error.lines().next().unwrap_or_default().trim_start_matches("error: "))
}
