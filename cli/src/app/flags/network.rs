//! The flags for the network and its allowed clients, and the default network of new apps.

use mezzo_apps_model::{AllowFrom, Network, Patch};
use mezzo_types::{BRIDGE_NETWORK, CLUSTER_NETWORK, HOST_NETWORK};

use super::Draft;
use crate::output::failure::Failure;
use crate::task::run::parse_allowed_role;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Network")]
pub(crate) struct NetworkFlags {
    /// Network to join: cluster, host, bridge, or the name of a CNI network [default: cluster for a
    /// gang; cluster with --image and without --ports, if that network is on; else bridge with
    /// --publish; else host]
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

        draft.changes.mezzo.allow_from = if self.allow_from_default {
            Patch::Remove
        } else if self.allow_from_all {
            Patch::Set(AllowFrom::All)
        } else if self.allow_from.is_empty() {
            Patch::Keep
        } else {
            Patch::Set(AllowFrom::Roles(self.allow_from.iter().cloned().collect()))
        };
    }

    /// Refuses an update in which `--publish` has chosen a network, because the app's clients would
    /// lose its other ports.
    pub(in crate::app) fn check_update(&self, draft: &Draft) -> Result<(), Failure> {
        if draft.is_new() || self.network.is_some() || draft.changes.networks.is_empty() {
            return Ok(());
        }
        Err(Failure::new("--publish does not work on the host's network, which this app uses")
            .hint("add --network cluster or --network bridge"))
    }
}

/// Joins the cluster network if it is the draft's default.
pub(super) fn join_default(draft: &mut Draft) {
    if draft.defaults_to_cluster {
        join(CLUSTER_NETWORK, draft);
    }
}

/// Joins the cluster network, unless the definition is stored or a flag has chosen a network. If
/// the cluster network is off, the scheduler says how to turn it on.
pub(super) fn prefer_cluster(draft: &mut Draft) {
    if draft.is_new() && draft.changes.networks.is_empty() {
        join(CLUSTER_NETWORK, draft);
    }
}

fn join(name: &str, draft: &mut Draft) {
    let network = match name {
        HOST_NETWORK => Network::host(),
        BRIDGE_NETWORK => Network::bridge(),
        name => Network::named(name),
    };
    draft.changes.networks = vec![network];

    // Without the list, the scheduler adds Marathon's default port.
    if draft.joins_cluster() && draft.port_mappings().is_none() {
        draft.changes.container.port_mappings = Some(Vec::new());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::app::flags::fixture::define;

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
            assert!(!new.same_release(&old));
        }
    }
}
