//! `mezzo cluster add-router`. No setting changes before the ports are checked and the router has its certificate.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use mezzo_enrollment::Holder;
use mezzo_router_daemon::DEFAULT_ADMIN_PORT;

use super::config_dir::{ConfigDir, DEFAULT_PATH, Record};
use super::daemon::{Daemon, Settings};
use super::environment::flag_value;
use super::node::Node;
use super::router::{PortFlags, RouterMode};
use super::{admin, systemd};
use crate::daemon::router::becomes_current;
use crate::output::failure::{Failure, note};
use crate::output::print_text;

const NO_ROUTER_VARIABLE: &str = "MEZZO_MARATHON_NO_ROUTER";
/// The default `--router-port` of the releases whose `mezzo cluster` used the embedded router.
const EMBEDDED_PORT: u16 = 8088;
/// Time for the new router to get its routes, which includes an election of the scheduler.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub(crate) struct AddRouterArguments {
    #[command(flatten)]
    ports: PortFlags,

    /// Directory with the settings and keys.
    #[arg(long, value_name = "DIR", env = "MEZZO_CONFIG_DIR", default_value = DEFAULT_PATH)]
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
    let former_mode = record.node.router;
    let is_new = !matches!(former_mode, RouterMode::Separate(_));
    let admin_address = admin_address(&config)?;
    if is_new && let Err(error) = TcpListener::bind(admin_address) {
        return Err(Failure::from_error(
            format!("the router cannot listen at {admin_address}"),
            &error,
        )
        .hint("free that port, or set MEZZO_ROUTER_ADMIN_PORT in /etc/default/mezzo-router"));
    }
    record.node.router = choose_mode(&config, &record.node, &arguments.ports)?;
    let node = &record.node;
    config.create_identities(node)?;
    // A repeated command enrolls again, because a restored backup may lack the router's key.
    admin::enroll(&config, node, Holder::Router).await?;

    config.save_settings(Daemon::Router, &Daemon::Router.settings(&config, node, &[]))?;
    save_mode(&config, &record)?;
    if !uses_systemd {
        return print_text("To start the router, restart this machine's --foreground command.\n");
    }
    let Err(failure) = switch_over(&config, admin_address).await else {
        return print_text(&format!("This machine is {node}.\n"));
    };
    if is_new {
        systemd::stop(Daemon::Router)?;
        record.node.router = former_mode;
        save_mode(&config, &record)?;
        systemd::start(&config, Daemon::Apps)?;
        note("restored the previous settings of this machine");
    }
    Err(failure)
}

fn save_mode(config: &ConfigDir, record: &Record) -> Result<(), Failure> {
    let mut scheduler = config.settings(Daemon::Apps)?;
    let has_no_router = record.node.router != RouterMode::Embedded;
    scheduler.insert(NO_ROUTER_VARIABLE.to_owned(), has_no_router.to_string());
    config.save_settings(Daemon::Apps, &scheduler)?;
    config.save(record)
}

/// Starts the router, and waits until it serves.
async fn switch_over(config: &ConfigDir, admin_address: SocketAddr) -> Result<(), Failure> {
    // The scheduler must release its port first, and must return even if the router fails.
    systemd::interrupt(Daemon::Apps)?;
    let started = systemd::start(config, Daemon::Router);
    systemd::start(config, Daemon::Apps)?;
    started?;
    if becomes_current(admin_address, HEALTH_TIMEOUT).await {
        return Ok(());
    }
    Err(Failure::new(format!("the router got no routes within {} s", HEALTH_TIMEOUT.as_secs()))
        .hint("`journalctl -u mezzo-router` has the reason; all app schedulers must be upgraded"))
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

fn choose_mode(config: &ConfigDir, node: &Node, flags: &PortFlags) -> Result<RouterMode, Failure> {
    let embedded = match node.router {
        RouterMode::Separate(_) => return flags.check_unchanged(node.router).map(|()| node.router),
        RouterMode::Embedded => embedded_address(&scheduler_settings(config)?, node.ip),
        RouterMode::Off => None,
    };
    let ports = match embedded {
        Some(address) => flags.choose(address.ip(), Some(address.port()))?,
        None => flags.choose(node.ip, None)?,
    };
    Ok(RouterMode::Separate(ports))
}

/// Returns the app scheduler's variables, including those of the operator.
fn scheduler_settings(config: &ConfigDir) -> Result<Settings, Failure> {
    let mut generated = config.settings(Daemon::Apps)?;
    // An interrupted run of this command may have added the variable.
    generated.remove(NO_ROUTER_VARIABLE);
    Ok(match config.inherited()? {
        Some(inherited) => inherited.variables.into_iter().chain(generated).collect(),
        None => generated.into_iter().chain(systemd::overrides(Daemon::Apps)?).collect(),
    })
}

/// Returns the address of the scheduler's router, unless the operator has turned that router off.
fn embedded_address(settings: &Settings, default_ip: IpAddr) -> Option<SocketAddr> {
    let value = |flag| flag_value(Daemon::Apps, settings, flag);
    if value("no-router").is_some_and(|value| value != "false") {
        return None;
    }
    let ip = value("router-ip").or_else(|| value("ip")).and_then(|ip| ip.parse().ok());
    let port = value("router-port").and_then(|port| port.parse().ok());
    Some(SocketAddr::new(ip.unwrap_or(default_ip), port.unwrap_or(EMBEDDED_PORT)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_embedded_router_in_flags_and_variables() {
        for (name, value, expected) in [
            ("OPTIONS", "", Some("10.0.0.1:8088")),
            ("OPTIONS", "--router-ip=0.0.0.0 --router-port 80", Some("0.0.0.0:80")),
            ("OPTIONS", "--no-router", None),
            ("ROUTER_PORT", "81", Some("10.0.0.1:81")),
            ("IP", "10.0.0.2", Some("10.0.0.2:8088")),
            ("NO_ROUTER", "false", Some("10.0.0.1:8088")),
        ] {
            let settings = Settings::from([(format!("MEZZO_MARATHON_{name}"), value.to_owned())]);
            let found = embedded_address(&settings, IpAddr::from([10, 0, 0, 1]));
            assert_eq!(found, expected.map(|text| text.parse().unwrap()), "{name}={value}");
        }
    }
}
