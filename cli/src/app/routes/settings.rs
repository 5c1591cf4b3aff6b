//! `mezzo cluster router`.

use std::collections::BTreeMap;

use hyper::Method;
use mezzo_apps_model::RouteKey;
use mezzo_apps_model::api::PREFIX;
use mezzo_apps_model::routing::{PortRanges, RouterSettings};

use super::{app_names, overview};
use crate::app::client::{Client, SchedulerFlag};
use crate::app::show;
use crate::arguments::Global;
use crate::output::failure::{Failure, note, warn};

#[derive(Debug, clap::Args)]
pub(crate) struct RouterSettingsArguments {
    /// Ports that TCP routes may open on the routers, such as 5432,10000-10099, or none. Replaces
    /// the previous list.
    #[arg(long, value_name = "RANGES")]
    tcp_ports: Option<PortRanges>,

    /// Confirm that the TCP routes on all other ports are closed.
    #[arg(long, requires = "tcp_ports")]
    force: bool,

    #[command(flatten)]
    scheduler: SchedulerFlag,
}

pub(crate) async fn router_settings(
    global: &Global,
    arguments: RouterSettingsArguments,
) -> Result<(), Failure> {
    let client = Client::for_apps(global, arguments.scheduler).await?;
    let path = format!("{PREFIX}/router/settings");
    let settings: RouterSettings = match &arguments.tcp_ports {
        Some(ports) => allow(&client, &path, ports, arguments.force).await?,
        None => client.get(&path).await?,
    };
    show::print(&client, &settings, &format!("TCP ports: {}\n", settings.tcp_ports))
}

async fn allow(
    client: &Client,
    path: &str,
    ports: &PortRanges,
    force: bool,
) -> Result<RouterSettings, Failure> {
    let before = open_ports(client).await?;
    let closing = before.iter().filter(|(port, _)| !ports.contains(**port));
    let closing = Vec::from_iter(closing.map(|(port, app)| format!("port {port} of {app}")));
    if !closing.is_empty() && !force {
        return Err(Failure::new(format!("the routers would close {}", closing.join(", ")))
            .hint("add these ports to --tcp-ports, or confirm with --force"));
    }

    let settings: RouterSettings =
        client.call(Method::PUT, &format!("{path}?tcpPorts={ports}"), None).await?;
    if settings.tcp_ports != *ports {
        warn("the ports of SSH and of Mezzo's daemons stay closed for routes");
    }

    for (port, app) in open_ports(client).await? {
        if !before.contains_key(&port) {
            note(&format!("port {port} now leads to {app}, which had asked for it"));
        }
    }
    Ok(settings)
}

/// Returns the app of each published TCP route.
async fn open_ports(client: &Client) -> Result<BTreeMap<u16, String>, Failure> {
    let mut ports = BTreeMap::new();
    for route in overview(client).await?.routes.iter().filter(|route| route.published) {
        if let RouteKey::Tcp { port } = route.key {
            ports.insert(port, app_names(route));
        }
    }
    Ok(ports)
}
