//! `mezzo cluster add-router`, for a master that was set up with `--no-router`. No setting changes
//! before the ports are checked and the router has its certificate.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use mezzo_enrollment::Holder;
use mezzo_router_daemon::DEFAULT_ADMIN_PORT;

use super::config_dir::ConfigDir;
use super::daemon::Daemon;
use super::environment::flag_value;
use super::router::{PortFlags, RouterMode};
use super::{admin, systemd};
use crate::client::local_machine::DEFAULT_CONFIG_DIR;
use crate::daemon::router::becomes_current;
use crate::output::failure::{Failure, note};
use crate::output::print_text;

/// Time for the new router to get its routes.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub(crate) struct AddRouterArguments {
    #[command(flatten)]
    ports: PortFlags,

    /// Directory with the settings and keys.
    #[arg(long, value_name = "DIR", env = "MEZZO_CONFIG_DIR", default_value = DEFAULT_CONFIG_DIR)]
    config_dir: PathBuf,
}

pub(crate) async fn add_router(arguments: AddRouterArguments) -> Result<(), Failure> {
    let config = ConfigDir::open_unlocked(&arguments.config_dir)?;
    // A supervisor keeps running, because its master may have to issue the certificate.
    if config.lock.supervisor().is_none() {
        config.acquire_lock()?;
    }

    let record = config.record()?.filter(|record| record.node.is_master && record.reset.is_none());
    let mut record = record.ok_or_else(|| {
        Failure::new("`mezzo cluster` has not set up this machine as a master").hint(
            "to add a router here, run the command that `mezzo cluster token create router` prints",
        )
    })?;

    let uses_systemd = config.inherited()?.is_none();
    if uses_systemd {
        systemd::check_available(&arguments.config_dir)?;
    }

    let is_new = record.node.router == RouterMode::Off;
    let admin_address = admin_address(&config)?;
    if is_new {
        check_free(admin_address)?;
        record.node.router = RouterMode::Separate(arguments.ports.choose(record.node.ip)?);
    } else {
        arguments.ports.check_unchanged(record.node.router)?;
    }

    let node = &record.node;
    config.create_identities(node)?;
    // A repeated command enrolls again, because a restored backup may lack the router's key.
    admin::enroll(&config, node, Holder::Router).await?;
    // The operator may have edited the settings of an existing router.
    if is_new {
        config.save_settings(Daemon::Router, &Daemon::Router.settings(&config, node, &[]))?;
        config.save(&record)?;
    }
    if !uses_systemd {
        return print_text("To start the router, restart this machine's --foreground command.\n");
    }

    let Err(failure) = start(&config, admin_address).await else {
        return print_text(&format!("This machine is {node}.\n"));
    };
    if is_new {
        systemd::stop(Daemon::Router)?;
        record.node.router = RouterMode::Off;
        config.save(&record)?;
        note("restored the previous settings of this machine");
    }
    Err(failure)
}

fn check_free(admin_address: SocketAddr) -> Result<(), Failure> {
    TcpListener::bind(admin_address).map(drop).map_err(|error| {
        Failure::from_error(format!("the router cannot listen at {admin_address}"), &error)
            .hint("free that port, or set MEZZO_ROUTER_ADMIN_PORT in /etc/default/mezzo-router")
    })
}

/// Starts the router, and waits until it serves.
async fn start(config: &ConfigDir, admin_address: SocketAddr) -> Result<(), Failure> {
    systemd::start(config, Daemon::Router)?;
    if becomes_current(admin_address, HEALTH_TIMEOUT).await {
        return Ok(());
    }
    Err(Failure::new(format!("the router got no routes within {} s", HEALTH_TIMEOUT.as_secs()))
        .hint("`journalctl -u mezzo-router` has the reason"))
}

fn admin_address(config: &ConfigDir) -> Result<SocketAddr, Failure> {
    let settings = match config.inherited()? {
        Some(inherited) => inherited.variables,
        None => systemd::overrides(Daemon::Router)?,
    };
    let value = |flag| flag_value(Daemon::Router, &settings, flag);
    let ip = value("admin-ip").and_then(|ip| ip.parse().ok());
    let port = value("admin-port").and_then(|port| port.parse().ok());
    Ok(SocketAddr::new(ip.unwrap_or([127, 0, 0, 1].into()), port.unwrap_or(DEFAULT_ADMIN_PORT)))
}
