//! The flags for the network and its allowed clients, and the default network of new apps.

use mezzo_apps_model::AllowFrom;
use mezzo_types::{BRIDGE_NETWORK, CLUSTER_NETWORK, HOST_NETWORK, is_cluster_network};
use serde_json::{Value, json};

use super::Draft;
use crate::output::failure::Failure;
use crate::task::run::parse_allowed_role;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Network")]
pub(crate) struct NetworkFlags {
    /// Network to join: cluster, host, bridge, or the name of a CNI network [default: cluster with
    /// --image and without --ports, if that network is on; else bridge with --publish; else host]
    #[arg(long, alias = "net", value_name = "NAME")]
    network: Option<String>,

    /// Accept connections on the cluster network only from tasks of this role; may be repeated.
    /// Published ports stay open.
    #[arg(long, value_name = "ROLE", group = "clients")]
    #[arg(value_delimiter = ',', value_parser = parse_allowed_role)]
    allow_from: Vec<String>,

    /// Accept connections from all roles, even if the cluster's default is the own role.
    #[arg(long, group = "clients")]
    allow_from_all: bool,

    /// Remove the list of allowed roles, so that the cluster's default applies.
    #[arg(long, group = "clients")]
    allow_from_default: bool,
}

impl NetworkFlags {
    pub(in crate::app) fn write(&self, draft: &mut Draft) {
        let has_policy = self.allow_from_all || !self.allow_from.is_empty();
        if let Some(name) = &self.network {
            join(name, draft);
        } else if has_policy && draft.prefers_cluster_network() {
            // No other network would do. If this network is off, the scheduler says how to turn it
            // on.
            join(CLUSTER_NETWORK, draft);
        }
        draft.set("mezzo/allowFrom", &self.allow_from);
        draft.set("mezzo/allowFrom", self.allow_from_all.then_some(AllowFrom::All));
        if self.allow_from_default {
            *draft.field("mezzo/allowFrom") = Value::Null;
        }
    }

    /// Refuses an update in which `--publish` has chosen a network, because the app's clients would
    /// lose its other ports.
    pub(in crate::app) fn check_update(&self, draft: &Draft) -> Result<(), Failure> {
        if draft.is_new() || self.network.is_some() || draft.changes["networks"].is_null() {
            return Ok(());
        }
        Err(Failure::new("--publish does not work on the host's network, which this app uses")
            .hint("add --network cluster or --network bridge"))
    }
}

impl Draft {
    /// Returns whether this is a new definition with an image, for which no flag has chosen a
    /// network.
    pub(in crate::app) fn prefers_cluster_network(&self) -> bool {
        let mut options = self.get("container/docker/parameters").as_array().into_iter().flatten();
        self.is_new()
            && self.get("container/docker/image").is_string()
            && self.get("networks").is_null()
            && !options.any(|option| option["key"] == "network" || option["key"] == "net")
    }

    pub(super) fn joins_cluster(&self) -> bool {
        self.get("networks/0/name").as_str().is_some_and(is_cluster_network)
    }
}

/// Joins the cluster network if it is the draft's default.
pub(super) fn join_default(draft: &mut Draft) {
    if draft.defaults_to_cluster {
        join(CLUSTER_NETWORK, draft);
    }
}

fn join(name: &str, draft: &mut Draft) {
    let network = match name {
        HOST_NETWORK => json!({ "mode": "host" }),
        BRIDGE_NETWORK => json!({ "mode": "container/bridge" }),
        name => json!({ "mode": "container", "name": name }),
    };
    draft.set("networks", [network]);
    // Without the list, the scheduler adds Marathon's default port.
    if draft.joins_cluster() && draft.get("container/portMappings").is_null() {
        *draft.field("container/portMappings") = json!([]);
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use mezzo_apps_model::api::ApplyMode;
    use mezzo_apps_model::{App, Parser, Settings};

    use super::*;
    use crate::app::flags::{ServiceFlags, TaskFlags};

    #[derive(clap::Parser)]
    struct Flags {
        #[command(flatten)]
        task: TaskFlags,
        #[command(flatten)]
        network: NetworkFlags,
        #[command(flatten)]
        service: ServiceFlags,
    }

    /// Returns the app that the flags produce where the cluster network is on, or `None` if they
    /// are refused.
    fn define(old: Option<App>, line: &str) -> Option<App> {
        let flags = Flags::parse_from(["app"].into_iter().chain(line.split(' ')));
        let (mut draft, mode) = match &old {
            Some(old) => (Draft::update(old), ApplyMode::Update),
            None => (Draft::new(json!({ "id": "/a", "portDefinitions": [] })), ApplyMode::Create),
        };
        flags.task.write(&mut draft).ok()?;
        flags.network.write(&mut draft);
        draft.defaults_to_cluster = draft.prefers_cluster_network();
        flags.service.write(&mut draft);
        flags.network.check_update(&draft).ok()?;
        Parser::new(&Settings::default(), &old).apply(draft.into_json(), mode).ok()?.apps.pop()
    }

    #[test]
    fn image_joins_the_cluster_network_and_publishes_only_on_request() {
        for (line, joins, host_ports) in [
            ("--image a", true, 0),
            ("--image a --health-tcp 5432", true, 0),
            ("--image a --health-http /health", true, 0),
            ("--image a -p 80", true, 1),
            ("--image a --route a.example", true, 1),
            ("--image a --ports 2", false, 2),
            ("--image a --network host", false, 0),
            ("--image a --docker-option net=host", false, 0),
            ("-p 80 -- serve", false, 1),
        ] {
            let app = define(None, line).expect(line);
            let published = app.ports().filter(|port| port.host_port.is_some()).count();
            assert_eq!((app.joins_cluster(), published), (joins, host_ports), "{line}");
        }
    }

    #[test]
    fn update_changes_the_network_only_on_request() {
        let old = || define(None, "--image a --network host");
        assert!(define(old(), "--image b").unwrap().uses_host_network());
        assert_eq!(define(old(), "-p 80"), None);
        assert_eq!(define(old(), "--allow-from shop"), None);
        assert!(define(old(), "-p 80 --network cluster").unwrap().joins_cluster());
    }

    #[test]
    fn later_route_publishes_the_checked_port() {
        let old = define(None, "--image a --health-http /health");
        let app = define(old, "--route a.example").unwrap();
        assert_eq!(app.ports().next().unwrap().host_port, Some(0));
    }

    #[test]
    fn allowed_roles_can_be_replaced_and_cleared() {
        let old = define(None, "--image a --allow-from shop --allow-from bank").unwrap();
        for (line, clients) in [
            ("--allow-from a,b", json!(["a", "b"])),
            ("--allow-from-all", json!("all")),
            ("--allow-from-default", Value::Null),
        ] {
            let new = define(Some(old.clone()), line).unwrap();
            assert_eq!(json!(new.mezzo.allow_from), clients);
            assert!(new.needs_restart(&old));
        }
    }
}
