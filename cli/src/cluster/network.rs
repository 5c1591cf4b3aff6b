//! `mezzo cluster network`.

use mezzo_health::tunnel::BrokenPaths;
use mezzo_sdk::v1::master::update_network_request::Ranges;
use mezzo_sdk::v1::master::{
    BrokenPath, GetNetworkRequest, GetNetworkResponse, NetworkMachine, NetworkSettings,
    UpdateNetworkRequest,
};
use mezzo_types::ClusterRange;
use serde::Serialize;
use serde_json::{Value, json};

use crate::arguments::Global;
use crate::output::failure::{Failure, note, warn};
use crate::output::machines::Machines;
use crate::output::{self, Format, Row, print_text, table};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum NetworkCommand {
    /// Turn the cluster network on. Running tasks and stored apps keep their networks.
    Enable(SettingFlags),
    /// Change settings of the cluster network.
    #[command(arg_required_else_help = true)]
    Set(SettingFlags),
}

#[derive(Debug, clap::Args)]
pub(crate) struct SettingFlags {
    /// Addresses for tasks; initially 10.192.0.0/12. Can change only while no task is on the
    /// network.
    #[arg(long, value_name = "CIDR")]
    range: Option<ClusterRange>,

    /// UDP port of the tunnel; initially 4797. Open it between all agents first.
    #[arg(long)]
    port: Option<u16>,

    /// Roles that may connect to a task without --allow-from; initially own-role.
    #[arg(long, value_enum, value_name = "POLICY")]
    default_policy: Option<Policy>,

    /// Ranges from which apps may take literal VIP addresses, separated by commas, or `none`.
    /// Replaces the list.
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    vip_ranges: Option<Vec<String>>,

    /// Accept ranges that overlap the routes of an agent.
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Policy {
    AllRoles,
    OwnRole,
}

impl NetworkCommand {
    fn into_request(self) -> UpdateNetworkRequest {
        let enable = matches!(self, Self::Enable(_));
        let (Self::Enable(flags) | Self::Set(flags)) = self;
        let to_ranges = |ranges: Vec<String>| {
            if ranges == ["none"] { Ranges::default() } else { Ranges { ranges } }
        };

        UpdateNetworkRequest {
            enable,
            range: flags.range.map(|range| range.to_string()),
            port: flags.port.map(u32::from),
            isolate_roles: flags.default_policy.map(|policy| policy == Policy::OwnRole),
            vip_ranges: flags.vip_ranges.map(to_ranges),
            force: flags.force,
        }
    }
}

pub(super) async fn run(global: &Global, command: Option<NetworkCommand>) -> Result<(), Failure> {
    let master = global.connect().await?;
    let details = GetNetworkRequest { names: Vec::new(), details: true };
    let Some(command) = command else {
        let mut response = master.cluster_network(details).await?;
        if global.output == Format::Table {
            let names = Machines::fetch(global).await;
            for machine in &mut response.machines {
                names.rename(&mut machine.hostname);
            }
        }
        return show(global.output, response);
    };

    let request = command.into_request();
    let has_new_port = request.enable || request.port.is_some();
    let settings = master.update_cluster_network(request).await?;

    let names = Machines::fetch(global).await;
    for machine in master.cluster_network(details).await?.machines {
        // An agent that has reported its address may still be applying the change, so its problem
        // may be outdated.
        if machine.address.is_empty() {
            let name = names.at(&machine.hostname);
            warn(&format!("{name} cannot apply the settings: {}", machine.problem));
        }
    }
    if has_new_port && settings.port != 0 {
        note(&format!(
            "open UDP port {} between all agents, and check it with `mezzo doctor` on an agent; the \
             tunnel is not encrypted",
            settings.port
        ));
    }

    match global.output {
        Format::Json => output::json::print(&settings_json(&settings)),
        Format::Table => print_text(&settings_text(&settings)),
    }
}

fn show(format: Format, response: GetNetworkResponse) -> Result<(), Failure> {
    let faults = BrokenPaths::of(&response);
    let GetNetworkResponse { settings, names, mut machines, broken_paths, broken_path_count } =
        response;
    machines.sort_by(|first, second| first.hostname.cmp(&second.hostname));
    let machines = Vec::from_iter(machines.into_iter().map(MachineRow::new));

    if format == Format::Json {
        let names = names.iter().map(|name| json!({"name": name.name, "problem": name.problem}));
        return output::json::print(&json!({
            "settings": settings.as_ref().map(settings_json),
            "machines": machines,
            "names": Vec::from_iter(names),
            "broken_paths": Vec::from_iter(broken_paths.into_iter().map(PathJson::new)),
            "broken_path_count": broken_path_count,
        }));
    }

    let Some(settings) = settings else {
        return print_text(
            "The cluster network is off. `mezzo cluster network enable` turns it on.\n",
        );
    };
    print_text(&format!("{}\n{}", settings_text(&settings), table(&machines)))?;
    for paths in faults {
        warn(&format!("{}; {}", paths.message(), paths.remedy));
    }
    for name in names {
        warn(&format!("stable address of {}: {}", name.name, name.problem));
    }
    Ok(())
}

fn settings_text(settings: &NetworkSettings) -> String {
    let network = match settings.range.parse::<ClusterRange>() {
        Ok(range) => format!(
            "Range             {range}, for {} agents\n\
             Tunnel            UDP port {}, not encrypted",
            range.subnet_count(),
            settings.port
        ),
        Err(_) => "Tunnel            none; the network is local to one machine".to_owned(),
    };
    format!(
        "{network}\n\
         Stable addresses  {}\n\
         Default policy    {}\n\
         VIP ranges        {}\n",
        settings.stable_range,
        if settings.isolate_roles { "own-role" } else { "all-roles" },
        non_empty(settings.vip_ranges.join(",")).as_deref().unwrap_or("none"),
    )
}

fn settings_json(settings: &NetworkSettings) -> Value {
    json!({
        "range": non_empty(settings.range.clone()),
        "stable_range": settings.stable_range,
        "port": (settings.port != 0).then_some(settings.port),
        "isolate_roles": settings.isolate_roles,
        "vip_ranges": settings.vip_ranges,
    })
}

fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

#[derive(Debug, Serialize)]
struct PathJson {
    reporter: String,
    peer: String,
    fault: String,
}

impl PathJson {
    fn new(path: BrokenPath) -> Self {
        let fault = path.fault().as_str_name().to_lowercase();
        Self { reporter: path.reporter, peer: path.peer, fault }
    }
}

#[derive(Debug, Serialize)]
struct MachineRow {
    hostname: String,
    agent_id: String,
    subnet: Option<String>,
    address: Option<String>,
    mtu: Option<u32>,
    problem: Option<String>,
}

impl MachineRow {
    fn new(machine: NetworkMachine) -> Self {
        Self {
            hostname: machine.hostname,
            agent_id: machine.agent_id,
            subnet: non_empty(machine.subnet),
            address: non_empty(machine.address),
            mtu: (machine.mtu != 0).then_some(machine.mtu),
            problem: non_empty(machine.problem),
        }
    }
}

impl Row for MachineRow {
    const HEADINGS: &'static [&'static str] = &["MACHINE", "SUBNET", "ADDRESS", "MTU", "PROBLEM"];

    fn cells(&self) -> Vec<String> {
        let cells = [
            Some(self.hostname.clone()),
            self.subnet.clone(),
            self.address.clone(),
            self.mtu.map(|mtu| mtu.to_string()),
            self.problem.clone(),
        ];
        cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())).into()
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct CommandLine {
        #[command(subcommand)]
        command: NetworkCommand,
    }

    #[test]
    fn request_has_only_the_given_settings() {
        let request = |line: &str| CommandLine::parse_from(line.split(' ')).command.into_request();
        let unchanged = UpdateNetworkRequest::default;
        assert_eq!(request("network enable"), UpdateNetworkRequest { enable: true, ..unchanged() });
        let reset = UpdateNetworkRequest {
            isolate_roles: Some(false),
            vip_ranges: Some(Ranges::default()),
            ..unchanged()
        };
        assert_eq!(request("network set --default-policy all-roles --vip-ranges none"), reset);
    }
}
