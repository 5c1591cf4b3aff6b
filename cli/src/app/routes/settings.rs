//! `mezzo cluster router`.

use std::collections::BTreeMap;

use hyper::Method;
use mezzo_apps_model::api::PREFIX;
use mezzo_apps_model::routing::{PortRanges, RouterSettings};
use mezzo_apps_model::{RouteKey, is_host_name};

use super::{app_names, overview};
use crate::app::client::{Client, SchedulerFlag};
use crate::app::show;
use crate::arguments::Global;
use crate::output::failure::{Failure, note, warn};

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("change").multiple(true))]
pub(crate) struct RouterSettingsArguments {
    /// Ports that TCP routes may open on the routers, such as 5432,10000-10099, or none. Replaces
    /// the previous list.
    #[arg(long, value_name = "RANGES", group = "change")]
    tcp_ports: Option<PortRanges>,

    /// Wildcard domain for the routes of Compose services without a URL, such as apps.example.org,
    /// or none. Each role owns ROLE.DOMAIN.
    #[arg(long, value_name = "DOMAIN", value_parser = parse_domain, group = "change")]
    domain: Option<String>,

    /// Confirm that the TCP routes on all other ports are closed, or that roles lose their hosts in
    /// the domain.
    #[arg(long, requires = "change")]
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
    if let Some(domain) = &arguments.domain {
        let query = format!("{path}?domain={domain}&force={}", arguments.force);
        let _: RouterSettings = client.call(Method::PUT, &query, None).await?;
    }

    let settings: RouterSettings = match &arguments.tcp_ports {
        Some(ports) => allow(&client, &path, ports, arguments.force).await?,
        None => client.get(&path).await?,
    };
    let domain = settings.domain.as_deref().unwrap_or("none");
    show::print(
        &client,
        &settings,
        &format!("TCP ports: {}\nDomain: {domain}\n", settings.tcp_ports),
    )
}

/// Accepts the name of the DNS record too, which begins with the wildcard.
fn parse_domain(text: &str) -> Result<String, String> {
    let name = text.strip_prefix("*.").unwrap_or(text).to_ascii_lowercase();
    if is_host_name(&name) {
        Ok(name)
    } else {
        Err("must be a domain such as apps.example.org, or none".to_owned())
    }
}

async fn allow(
    client: &Client,
    path: &str,
    ports: &PortRanges,
    force: bool,
) -> Result<RouterSettings, Failure> {
    let before = open_ports(client).await?;
    let path = format!("{path}?tcpPorts={ports}&force={force}");
    let settings: RouterSettings = client.call(Method::PUT, &path, None).await?;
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
