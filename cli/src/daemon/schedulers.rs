//! `mezzo app-scheduler` and `mezzo service-scheduler`.

use std::error::Error;
use std::net::SocketAddr;

use mezzo_scheduler_shell::PortChoice;
use mezzo_telemetry::{ServiceManager, init_logging};

use super::announce;
use super::signals::Signals;
use super::variables::add_variable_of;
use crate::arguments::Global;
use crate::output::failure::Failure;

const AFTER_HELP: &str = "\
The masters store all state, so any number of copies may run. One copy leads, and the other copies \
forward requests to the leader. Tasks keep running while no copy runs.

When this copy leads or follows a leader, it prints `ready HOST:PORT` on stdout. The log goes to \
stderr.";

#[derive(Debug, clap::Args)]
#[command(mut_args(|flag| add_variable_of("MARATHON", flag)), after_help = AFTER_HELP)]
pub(crate) struct AppFlags {
    #[command(flatten)]
    pub(crate) scheduler: mezzo_apps::Flags,
    #[command(flatten)]
    logging: Logging,
}

#[derive(Debug, clap::Args)]
#[command(mut_args(|flag| add_variable_of("SERVICES", flag)), after_help = AFTER_HELP)]
pub(crate) struct ServiceFlags {
    #[command(flatten)]
    pub(crate) scheduler: mezzo_services::Flags,
    #[command(flatten)]
    logging: Logging,
}

#[derive(Debug, clap::Args)]
struct Logging {
    /// Log level: error, warn, info, debug or trace, or directives such as `info,mezzo_sdk=debug`
    /// [default: RUST_LOG, or info]
    #[arg(long, value_name = "LEVEL", help_heading = "Logging")]
    log_level: Option<String>,
}

/// Serves apps until interrupted.
pub(crate) async fn run_apps(global: &Global, mut flags: AppFlags) -> Result<(), Failure> {
    let (manager, signals) = prepare(global, &flags.logging, &mut flags.scheduler.shell)?;
    let server =
        mezzo_apps::Server::bind(flags.scheduler, PortChoice::Exact).await.map_err(failure)?;
    let shutdown = until_interrupted(manager.clone(), signals, server.address());
    server.run(manager.heartbeat(), Box::new(announce), Box::pin(shutdown)).await.map_err(failure)
}

/// Serves stateful services until interrupted.
pub(crate) async fn run_services(global: &Global, mut flags: ServiceFlags) -> Result<(), Failure> {
    let (manager, signals) = prepare(global, &flags.logging, &mut flags.scheduler.shell)?;
    let server = mezzo_services::Server::bind(flags.scheduler).await.map_err(failure)?;
    let shutdown = until_interrupted(manager.clone(), signals, server.address());
    server.run(manager.heartbeat(), Box::new(announce), Box::pin(shutdown)).await.map_err(failure)
}

fn prepare(
    global: &Global,
    logging: &Logging,
    flags: &mut mezzo_scheduler_shell::Flags,
) -> Result<(ServiceManager, Signals), Failure> {
    init_logging(logging.log_level.as_deref()).map_err(failure)?;
    flags.master.clone_from(&global.master);
    flags.identity.clone_from(&global.identity);
    Ok((ServiceManager::from_environment().map_err(failure)?, Signals::listen()?))
}

async fn until_interrupted(manager: ServiceManager, mut signals: Signals, address: SocketAddr) {
    // Do not make systemd wait for the masters, which may start much later.
    manager.ready(&format!("serving at {address}"));
    signals.stop_requested().await;
    manager.stopping();
}

fn failure(error: impl Error) -> Failure {
    Failure::of(&error)
}
