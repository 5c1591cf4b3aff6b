//! `mezzo master`.

use std::path::{Path, PathBuf};

use mezzo_access::IdentityFlags;
use mezzo_telemetry::{ServiceManager, init_logging};

use super::signals::Signals;
use super::variables::add_variable;
use super::{announce, repair};
use crate::arguments::{Global, hidden_global_flags};
use crate::cluster::masters::MembershipCommand;
use crate::output::failure::Failure;
use crate::output::print_text;

#[derive(Debug, clap::Args)]
#[command(
    mut_args(add_variable),
    args_conflicts_with_subcommands = true,
    after_help = "\
When the master is ready, it prints `ready HOST:PORT` on stdout. The log goes to stderr.

Under systemd, the master sends readiness and watchdog notifications (sd_notify)."
)]
pub(crate) struct Flags {
    #[command(flatten)]
    master: mezzo_master::Flags,

    /// Masters of an existing cluster to join, as with `mezzo master join`.
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', value_parser = mezzo_master::master_address)]
    #[arg(conflicts_with = "initial_cluster", help_heading = "High availability")]
    join: Vec<String>,

    /// The credential and TLS flags that all `mezzo` commands share. They are declared again here,
    /// so that the master can read them from `MEZZO_MASTER_…` variables.
    #[command(flatten, next_help_heading = "Connection")]
    identity: IdentityFlags,

    /// Log level: error, warn, info, debug or trace, or directives such as
    /// `info,mezzo_master=debug` [default: RUST_LOG, or info]
    #[arg(long, alias = "log_level", value_name = "LEVEL", help_heading = "Logging")]
    log_level: Option<String>,

    #[command(subcommand)]
    task: Option<MasterCommand>,
}

impl Flags {
    /// Returns the flags of the master that the command starts, if it starts a master.
    pub(crate) fn into_server(self) -> Option<mezzo_master::Flags> {
        let identity = self.identity;
        match self.task {
            None => Some(mezzo_master::Flags { identity, ..self.master }),
            Some(MasterCommand::Join { masters, master, .. }) => {
                Some(mezzo_master::Flags { identity, join: masters, ..*master })
            }
            Some(_) => None,
        }
    }

    /// Returns whether the command is a client of a running cluster.
    pub(crate) fn calls_leader(&self) -> bool {
        matches!(self.task, Some(MasterCommand::Membership(_)))
    }
}

#[derive(Debug, clap::Subcommand)]
enum MasterCommand {
    /// Start a master that joins or rejoins an existing cluster.
    #[command(
        mut_args(add_variable),
        long_about = "\
Start a master that joins or rejoins an existing cluster.

The leader assigns the new master a number. The master can vote once it has caught up with the \
log. A former master with the same address is removed, so to replace a master that lost its disk, \
join from its address with an empty work directory.

Accepts all flags of `mezzo master` except --initial-cluster."
    )]
    Join {
        /// Addresses of the cluster's masters; at least one must be reachable.
        #[arg(required = true, value_name = "HOST:PORT,…", value_delimiter = ',', value_parser = mezzo_master::master_address)]
        masters: Vec<String>,

        #[command(flatten)]
        master: Box<mezzo_master::Flags>,

        /// Log level, as for `mezzo master`.
        #[arg(long, alias = "log_level", value_name = "LEVEL", help_heading = "Logging")]
        log_level: Option<String>,
    },

    #[command(flatten)]
    Membership(MembershipCommand),

    /// Check and repair the store of a master that no longer starts.
    #[command(long_about = "\
Check and repair the store of a master that no longer starts.

Stop the master first. The command reports the damage, the lost records and the effect on \
frameworks. It changes nothing without --yes. A repair keeps the damaged store next to the new \
one. Exits with 1 if damage remains.")]
    #[command(args(hidden_global_flags()))]
    Repair {
        /// The master's work directory.
        #[arg(
            long,
            alias = "work_dir",
            env = "MEZZO_MASTER_WORK_DIR",
            default_value = "/var/lib/mezzo/master"
        )]
        work_dir: PathBuf,

        /// Perform the repair. Without this flag the command only reports.
        #[arg(long)]
        yes: bool,
    },

    /// Recover the cluster from this master after a majority is permanently lost.
    #[command(long_about = "\
Recover the cluster from this master after a majority is permanently lost.

Choose the surviving master with the most recent log (`mezzo log inspect`) and stop it. It \
becomes a single-master cluster with the same id, agents, frameworks and tasks, which new masters \
can join. Changes that only the other masters had are lost. Never start those masters with their \
old data again.

Without --yes-lose-what-the-others-had, the command only reports what this master has.")]
    #[command(args(hidden_global_flags()))]
    RecoverFromMinority {
        /// The master's work directory.
        #[arg(
            long,
            alias = "work_dir",
            env = "MEZZO_MASTER_WORK_DIR",
            default_value = "/var/lib/mezzo/master"
        )]
        work_dir: PathBuf,

        /// Perform the recovery and accept the data loss. Without this flag the command only
        /// reports.
        #[arg(long)]
        yes_lose_what_the_others_had: bool,
    },
}

/// Runs the subcommand or, without a subcommand, serves until interrupted.
pub(crate) async fn run(global: &Global, flags: Flags) -> Result<(), Failure> {
    let identity = flags.identity;
    match flags.task {
        None => {
            let join = flags.join;
            serve(mezzo_master::Flags { identity, join, ..flags.master }, flags.log_level).await
        }
        Some(MasterCommand::Join { masters, master, log_level }) => {
            let join = masters;
            serve(mezzo_master::Flags { identity, join, ..*master }, log_level).await
        }
        Some(MasterCommand::Membership(command)) => command.run(global).await,
        Some(MasterCommand::Repair { work_dir, yes }) => {
            let report =
                mezzo_master::repair(&work_dir, yes).map_err(|error| Failure::of(&error))?;
            let other_hint = report.alternative.as_deref();
            repair::print(&report, report.is_intact(), report.replaced.is_some(), other_hint)
        }
        Some(MasterCommand::RecoverFromMinority { work_dir, yes_lose_what_the_others_had }) => {
            recover(&work_dir, yes_lose_what_the_others_had)
        }
    }
}

fn recover(work_dir: &Path, accept_loss: bool) -> Result<(), Failure> {
    let recovery = mezzo_master::recover_from_minority(work_dir, accept_loss)
        .map_err(|error| Failure::of(&error))?;
    print_text(&recovery.to_string())?;
    if recovery.is_done() {
        return Ok(());
    }

    Err(Failure::new(
        "the cluster was not recovered from this master, because that can lose data and needs \
         confirmation; nothing was changed in the work directory",
    )
    .hint(
        "if a majority of the masters can be started, start them; if they are permanently lost, \
         add --yes-lose-what-the-others-had",
    ))
}

async fn serve(flags: mezzo_master::Flags, log_level: Option<String>) -> Result<(), Failure> {
    // The schedulers run as the master's user, and must not reach its memory or the CA's key
    // through `/proc`.
    nix::sys::prctl::set_dumpable(false)
        .map_err(|error| Failure::from_error("could not protect the master's memory", &error))?;
    init_logging(log_level.as_deref()).map_err(|error| Failure::of(&error))?;
    if let Err(error) = mezzo_agent_sys::free_memory_last() {
        tracing::warn!(
            %error,
            "could not start the helper process mezzo-memory; failover will be slower if this master is killed"
        );
    }

    let manager = ServiceManager::from_environment().map_err(|error| Failure::of(&error))?;
    let mut signals = Signals::listen()?;
    let watchdog = manager.clone();
    let shutdown_notifier = manager.clone();
    let shutdown = async move {
        signals.stop_requested().await;
        shutdown_notifier.stopping();
    };
    let ready = move |address| {
        manager.ready(&format!("serving at {address}"));
        announce(address);
    };
    let heartbeat = Box::new(move || watchdog.heartbeat());

    let running = mezzo_master::run(flags, heartbeat, Box::new(ready), Box::pin(shutdown));
    running.await.map_err(|error| match &error {
        mezzo_master::MasterError::Restart(_) | mezzo_master::MasterError::StepDownTimeout => {
            Failure::of(&error).with_restart()
        }
        _ => Failure::of(&error),
    })
}
