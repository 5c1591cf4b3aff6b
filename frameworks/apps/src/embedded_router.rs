//! The router in the scheduler's own process. It follows the leader like any other router, but
//! stores nothing.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::time::Duration;

use mezzo_http_server::raise_open_files;
use mezzo_router::{Config, Limits};
use mezzo_router_daemon::{Daemon, Locator, RouterError, Settings, Sockets};
use mezzo_scheduler_shell::{PortChoice, Replica, listen};
use mezzo_telemetry::Metrics;

use crate::{Flags, MarathonError};

/// Time for open requests when the scheduler stops. It is short, because the ports are closed until
/// the next start.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of client connections. Their buffers count against the scheduler's memory limit.
const CONNECTIONS_MAX: u64 = 4096;

/// The address on which `mezzo dev` serves the TCP routes whose ports it uses itself.
const SECOND_LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

/// Binds the router's ports, and updates `flags` to the numbers that were bound.
pub(crate) async fn bind(
    flags: &mut Flags,
    choice: PortChoice,
    replica: &Replica,
    metrics: &Metrics,
) -> Result<Daemon, MarathonError> {
    let ip = flags.router_ip.unwrap_or(flags.shell.ip);
    let http = into_std(listen(ip, &mut flags.router_port, choice, "--router-port").await?)?;
    let https = match &mut flags.router_https_port {
        Some(port) => Some(into_std(listen(ip, port, choice, "--router-https-port").await?)?),
        None => None,
    };

    let limits = Limits {
        // The router has half of the descriptors, and needs two for each client.
        connections: CONNECTIONS_MAX.min(raise_open_files() / 4) as usize,
        // At this age two renewals are missing, but the lease has not expired yet.
        table_age: Some(flags.shell.lease_timeout * 3 / 5),
        ..Limits::default()
    };
    let settings = Settings {
        name: if flags.is_dev { "localhost".to_owned() } else { flags.shell.host() },
        is_embedded: !flags.is_dev,
        admin_address: None,
        ip,
        http: vec![http],
        https,
        sockets: Sockets::with_moved_ports(moved_ports(flags, replica)),
        config: Config { limits, ..Config::default() },
        masters: flags.shell.master.clone(),
        identity: replica.identity.clone(),
        locator: Locator::Election {
            leaders: replica.leaders(),
            announced: replica.address(),
            local: replica.socket_address(),
        },
        work_dir: None,
        drain_timeout: DRAIN_TIMEOUT,
    };

    let daemon = Daemon::new(settings, metrics)?;
    let router = daemon.router().clone();
    metrics.gauge_fn("marathon/routes_age_seconds", move || router.table_age().as_secs_f64());
    Ok(daemon)
}

/// Returns the ports whose TCP routes listen on another address. Many Compose files publish 8080,
/// the API's port.
pub(crate) fn moved_ports(flags: &Flags, replica: &Replica) -> BTreeMap<u16, IpAddr> {
    if !flags.is_dev {
        return BTreeMap::new();
    }
    let mut ports = vec![flags.port, replica.socket_address().port(), flags.router_port];
    ports.extend(flags.router_https_port);
    ports.extend(&flags.dev_ports);
    ports.into_iter().map(|port| (port, SECOND_LOOPBACK)).collect()
}

fn into_std(listener: tokio::net::TcpListener) -> Result<TcpListener, RouterError> {
    listener.into_std().map_err(RouterError::Start)
}
