//! `mezzo marathon`.

use mezzo_marathon::Server;
use mezzo_scheduler_shell::PortChoice;
use mezzo_telemetry::{ServiceManager, init_logging};

use super::variables::add_variable_of;
use crate::arguments::Global;
use crate::failure::Failure;
use crate::interrupt::Interrupts;
use crate::output::print_text;

#[derive(Debug, clap::Args)]
#[command(
    mut_args(|flag| add_variable_of("MARATHON", flag)),
    after_help = "\
The masters store all apps, so any number of copies may run. One copy leads, and the other copies \
forward requests to the leader. Apps keep running while no copy runs.

When this copy leads or follows a leader, it prints `ready HOST:PORT` on stdout. The log goes to \
stderr."
)]
pub(crate) struct Flags {
    #[command(flatten)]
    scheduler: mezzo_marathon::Flags,

    /// Log level: error, warn, info, debug or trace, or directives such as `info,mezzo_router=debug` [default:
    /// RUST_LOG, or info]
    #[arg(long, value_name = "LEVEL", help_heading = "Logging")]
    log_level: Option<String>,
}

/// Serves until interrupted.
pub(crate) async fn run(global: &Global, flags: Flags) -> Result<(), Failure> {
    init_logging(flags.log_level.as_deref()).map_err(|error| Failure::of(&error))?;
    let manager = ServiceManager::from_environment().map_err(|error| Failure::of(&error))?;
    let mut interrupts = Interrupts::listen()?;
    let (master, identity) = (global.master.clone(), global.identity.clone());
    let shell = mezzo_scheduler_shell::Flags { master, identity, ..flags.scheduler.shell };
    let flags = mezzo_marathon::Flags { shell, ..flags.scheduler };
    let server =
        Server::bind(flags, PortChoice::Exact).await.map_err(|error| Failure::of(&error))?;
    // Do not make systemd wait for the masters, which may start much later.
    manager.ready(&format!("serving at {}", server.address()));
    let ready = |address| {
        // Ignore write errors: the parent process may have closed stdout.
        let _ = print_text(&format!("ready {address}\n"));
    };
    let shutdown = async {
        interrupts.next().await;
        manager.stopping();
    };
    server.run(manager.heartbeat(), ready, shutdown).await.map_err(|error| Failure::of(&error))
}
