//! `mezzo agent`.

mod stand_in;

use std::path::PathBuf;
use std::time::Duration;

use mezzo_agent::{Shutdown, ShutdownError, cancel_shutdown, prepare_shutdown};
use mezzo_telemetry::{ServiceManager, init_logging};
use tokio::signal::unix::{SignalKind, signal};

use self::stand_in::StandIn;
use super::signals::Signals;
use super::{announce, repair};
use crate::arguments::values::positive_duration;
use crate::arguments::{Global, hidden_global_flags};
use crate::output::failure::{Failure, note};
use crate::output::print_text;

#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
When the agent is ready, it prints `ready HOST:PORT` on stdout. The log goes to stderr.

Tasks keep running after Ctrl-C or SIGTERM, and an agent restarted with the same work directory \
recovers them. SIGUSR1 removes the agent permanently: it kills its tasks, unregisters and exits.

Under systemd, the agent sends readiness and watchdog notifications (sd_notify)."
)]
pub(crate) struct Flags {
    #[command(flatten)]
    pub(crate) agent: mezzo_agent::Flags,

    /// Log level: error, warn, info, debug or trace, or directives such as `info,mezzo_agent=debug`
    /// [default: RUST_LOG, or info]
    #[arg(long, alias = "log_level", env = "MEZZO_LOG_LEVEL", value_name = "LEVEL")]
    log_level: Option<String>,

    #[command(subcommand)]
    task: Option<AgentCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum AgentCommand {
    /// Move and stop this machine's apps and services before a shutdown or reboot.
    #[command(long_about = "\
Move and stop this machine's apps and services before a shutdown or reboot.

Run this as root while the agent runs. Under systemd, the Debian package does so at each shutdown. \
The schedulers have 25 s to move their tasks, and the agent then stops the rest. No app or service \
starts here until the next boot, or until --cancel. Tasks of Mesos frameworks and of `mezzo run` \
keep running.")]
    #[command(args(hidden_global_flags()))]
    PrepareShutdown(ShutdownArguments),

    /// Check and repair the store of an agent that no longer starts.
    #[command(long_about = "\
Check and repair the store of an agent that no longer starts.

Stop the agent first. The command reports the damage, the lost records and the effect on tasks. \
It changes nothing without --yes. A repair keeps the damaged store next to the new one. Exits \
with 1 if damage remains.")]
    #[command(args(hidden_global_flags()))]
    Repair {
        #[command(flatten)]
        records: StoreArguments,

        /// Perform the repair. Without this flag the command only reports.
        #[arg(long)]
        yes: bool,
    },

    /// Reset the highest term an agent has seen, so that it accepts a master with a lower term.
    #[command(long_about = "\
Reset the highest term an agent has seen, so that it accepts a master with a lower term.

Use this after an agent has registered with a rogue master. Stop the agent first; it keeps its id \
and its tasks. Before you restart it, stop the rogue master and check that --master points to the \
right cluster.")]
    #[command(args(hidden_global_flags()))]
    ResetTerm(StoreArguments),

    /// Answer the DNS queries of tasks until the agent is back. A stopping agent runs this.
    #[command(hide = true)]
    DnsStandIn(StandIn),
}

#[derive(Debug, clap::Args)]
struct ShutdownArguments {
    /// Let apps and services run here again, because the machine stays up.
    #[arg(long)]
    cancel: bool,

    /// Stop waiting after this time, and exit with 1. The tasks continue to stop.
    // The default covers the time for moves and the default grace period of a service's node.
    #[arg(
        long,
        env = "MEZZO_SHUTDOWN_TIMEOUT",
        value_name = "TIME",
        default_value = "3m",
        value_parser = positive_duration
    )]
    timeout: Duration,

    /// The agent's runtime directory.
    #[arg(
        long,
        alias = "runtime_dir",
        env = "MEZZO_RUNTIME_DIR",
        default_value = "/run/mezzo/agent"
    )]
    runtime_dir: PathBuf,
}

impl ShutdownArguments {
    async fn run(self) -> Result<(), Failure> {
        let failure = |error: ShutdownError| Failure::of(&error);
        if self.cancel {
            cancel_shutdown(&self.runtime_dir).await.map_err(failure)?;
            return print_text("the agent expects no shutdown\n");
        }
        let summary =
            prepare_shutdown(&self.runtime_dir, self.timeout, note).await.map_err(failure)?;
        print_text(&format!("{summary}\n"))
    }
}

/// Location of a stopped agent's store.
#[derive(Debug, clap::Args)]
struct StoreArguments {
    /// The agent's work directory.
    #[arg(
        long,
        alias = "work_dir",
        env = "MEZZO_WORK_DIR",
        default_value = "/var/lib/mezzo/agent"
    )]
    work_dir: PathBuf,
}

/// Runs the subcommand or, without a subcommand, runs the agent until it is interrupted or SIGUSR1
/// removes it from the cluster.
pub(crate) async fn run(global: &Global, flags: Flags) -> Result<(), Failure> {
    match flags.task {
        Some(AgentCommand::PrepareShutdown(arguments)) => return arguments.run().await,
        Some(AgentCommand::Repair { records: StoreArguments { work_dir }, yes }) => {
            let report =
                mezzo_agent::repair(&work_dir, yes).map_err(|error| Failure::of(&error))?;
            return repair::print(&report, report.is_intact(), report.replaced.is_some(), None);
        }
        Some(AgentCommand::ResetTerm(StoreArguments { work_dir })) => {
            let term = mezzo_agent::reset_term(&work_dir).map_err(|error| Failure::of(&error))?;
            return print_text(&format!(
                "the agent has forgotten term {term} and will accept the next master that it \
                 finds\n"
            ));
        }
        Some(AgentCommand::DnsStandIn(stand_in)) => return stand_in.run().await,
        None => {}
    }

    init_logging(flags.log_level.as_deref()).map_err(|error| Failure::of(&error))?;
    let manager = ServiceManager::from_environment().map_err(|error| Failure::of(&error))?;
    let mut signals = Signals::listen()?;
    let mut leave = signal(SignalKind::user_defined1())
        .map_err(|error| Failure::from_error("could not handle signals", &error))?;

    let heartbeat = manager.heartbeat();
    let shutdown_notifier = manager.clone();
    let shutdown = async move {
        // Both arms are cancel-safe; only the first signal counts.
        let request = tokio::select! {
            () = signals.stop_requested() => Shutdown::Stop,
            _ = leave.recv() => Shutdown::Leave,
        };
        shutdown_notifier.stopping();
        request
    };
    let ready = move |address| {
        manager.ready(&format!("serving at {address}"));
        announce(address);
    };

    let agent = mezzo_agent::Flags { identity: global.identity.clone(), ..flags.agent };
    let stand_in = StandIn::of(&agent);
    let running = mezzo_agent::run(agent, heartbeat, Box::new(ready), Box::pin(shutdown));
    running.await.map_err(|error| match &error {
        mezzo_agent::AgentError::ReopenStore(_) => Failure::of(&error).with_restart(),
        _ => Failure::of(&error),
    })?;

    if let Err(error) = stand_in.spawn().await {
        tracing::warn!(%error, "could not start the DNS stand-in, so lookups wait for the next agent");
    }
    Ok(())
}
