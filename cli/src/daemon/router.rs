//! `mezzo router`.

mod health;
mod worker;

use std::error::Error;
use std::net::TcpListener;

use listenfd::ListenFd;
use mezzo_router_daemon::Server;
use mezzo_telemetry::{ServiceManager, init_logging};

pub(crate) use self::health::becomes_current;
use self::worker::MainProcess;
use super::announce;
use super::signals::Signals;
use super::variables::add_variable_of;
use crate::arguments::Global;
use crate::output::failure::Failure;

const AFTER_HELP: &str = "\
The router gets its routes and certificates from the leading app scheduler, and stores them. It \
keeps serving, also after a restart, while no master or scheduler leads.

When its ports are open, it prints `ready HOST:PORT` with the admin address on stdout. The log goes \
to stderr.";

#[derive(Debug, clap::Args)]
#[command(mut_args(|flag| add_variable_of("ROUTER", flag)), after_help = AFTER_HELP)]
pub(crate) struct RouterFlags {
    #[command(flatten)]
    pub(crate) router: mezzo_router_daemon::Flags,

    /// Exit at once on SIGTERM, and leave a child process to finish the open requests beside the
    /// next router. systemd needs KillMode=process and NotifyAccess=all.
    #[arg(long, help_heading = "Availability")]
    background_drain: bool,

    /// Log level: error, warn, info, debug or trace, or directives such as
    /// `info,mezzo_router=debug` [default: RUST_LOG, or info]
    #[arg(long, value_name = "LEVEL", help_heading = "Monitoring")]
    log_level: Option<String>,
}

/// Serves routes until interrupted. Returns the exit code.
pub(crate) async fn run(global: &Global, mut flags: RouterFlags) -> Result<u8, Failure> {
    let main_process = MainProcess::connect().map_err(failure)?;
    if flags.background_drain && main_process.is_none() {
        return worker::supervise().await;
    }

    let sockets = inherited_sockets();
    init_logging(flags.log_level.as_deref()).map_err(failure)?;
    let mut signals = Signals::listen()?;
    let manager = ServiceManager::from_environment().map_err(failure)?;
    flags.router.master.clone_from(&global.master);
    flags.router.identity.clone_from(&global.identity);
    let server = Server::bind(&flags.router, sockets, manager.clone()).map_err(failure)?;

    let address = server.admin_address();
    manager.ready(&format!("health and metrics at {address}"));
    announce(address);

    let heartbeat = manager.heartbeat();
    let outcome = match main_process {
        Some(main_process) => {
            let (request, confirm) = main_process.handover();
            let shutdown = async {
                tokio::select! {
                    () = signals.stop_requested() => {}
                    () = request => {}
                }
            };
            server.run(heartbeat, shutdown, confirm).await
        }
        None => server.run(heartbeat, signals.stop_requested(), || manager.stopping()).await,
    };
    outcome.map(|()| 0).map_err(failure)
}

/// Takes the sockets that the service manager has passed, as in sd_listen_fds(3).
fn inherited_sockets() -> Vec<TcpListener> {
    let mut passed = ListenFd::from_env();
    (0..passed.len()).filter_map(|index| passed.take_tcp_listener(index).ok()?).collect()
}

fn failure(error: impl Error) -> Failure {
    Failure::of(&error)
}
