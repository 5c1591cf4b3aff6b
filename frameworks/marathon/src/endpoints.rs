//! The addresses at which the instances of an app serve.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use mezzo_marathon_core::{AgentProfile, Instance, Scheduler};
use mezzo_marathon_model::PathId;
use mezzo_scheduler_shell::join_host_port;
use serde::{Deserialize, Serialize};

/// Path of the stream of [`Update`]s.
pub(crate) const PATH: &str = "/mezzo/v1/endpoints";

/// The line by which the leader confirms, after each renewal of its lease, that the updates so far are current. It is
/// a comment, because older standbys reject unknown types of events.
pub(crate) const CONFIRMATION: &str = ": current";
/// The first line of the stream, which tells a standby that the leader is new enough to send confirmations.
pub(crate) const GREETING: &str = ": confirmations follow";

/// The `host:port` of the ready and the suspect instances, by the host name of each route.
pub(crate) type Backends = BTreeMap<String, Vec<String>>;

/// An event of the endpoints stream.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase")]
pub(crate) enum Update {
    /// Replaces the endpoints of an app.
    App(Endpoints),
    Removed {
        id: PathId,
    },
    /// All apps that existed at the start of the stream have been sent.
    Synced,
    /// The masters were restored from a backup. The current backends stay until `Verified` names their hosts.
    Recovering,
    /// The updates so far include all tasks on these hosts.
    Verified {
        hosts: BTreeSet<String>,
    },
    /// The updates so far include all tasks.
    Recovered,
    /// The app has tasks, but no definition. Its routes keep the backends that have these addresses.
    Undefined {
        id: PathId,
        addresses: BTreeSet<String>,
    },
    /// An event of a newer release.
    #[serde(other)]
    Unknown,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Endpoints {
    pub(crate) id: PathId,
    pub(crate) routes: Backends,
    /// The addresses of the instances in `routes` whose agents do not answer.
    #[serde(default)]
    pub(crate) suspects: BTreeSet<String>,
    instances: Vec<Endpoint>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Endpoint {
    task_id: String,
    /// `host:port` for each port of the app; `None` while the container has no address, and for a port that is
    /// not open on the agent's address.
    addresses: Vec<Option<String>>,
    healthy: Option<bool>,
    ready: bool,
    #[serde(default)]
    suspect: bool,
    draining: bool,
}

impl Update {
    /// Describes the current state of an app.
    pub(crate) fn of(core: &Scheduler, id: &PathId) -> Update {
        if core.catalog().app(id).is_none() {
            let addresses =
                BTreeSet::from_iter(core.strays(id).flat_map(|(agent, ports)| {
                    ports.iter().map(|port| host_address(agent, *port))
                }));
            return match core.is_held(id) {
                true => Update::Undefined { id: id.clone(), addresses },
                false => Update::Removed { id: id.clone() },
            };
        }
        let instances = core.instances(id).map(|instance| Endpoint {
            task_id: instance.task_id().to_string(),
            addresses: addresses(instance),
            healthy: instance.task.health.healthy,
            ready: instance.is_ready(),
            suspect: instance.is_suspect(),
            draining: instance.task.stopping,
        });
        Update::App(Endpoints {
            id: id.clone(),
            routes: backends(core, id),
            suspects: suspects(core, id),
            instances: instances.collect(),
        })
    }
}

pub(crate) fn backends(core: &Scheduler, id: &PathId) -> Backends {
    let Some(app) = core.catalog().app(id) else { return Backends::new() };
    let routes = app.mezzo.routes.iter().map(|route| {
        let backend = |instance: &Instance| {
            // An update may have reordered the ports, so an outdated instance keeps the port that it was started with.
            let is_outdated = instance.app.config_version() != app.config_version();
            let former = instance
                .app
                .mezzo
                .routes
                .iter()
                .find(|former| is_outdated && former.host == route.host);
            addresses(instance).into_iter().nth(former.unwrap_or(route).port_index)?
        };
        let routed = core.instances(id).filter(|instance| instance.is_routed());
        (route.host.clone(), routed.filter_map(backend).collect())
    });
    routes.collect()
}

/// Returns the addresses of an app's suspect backends.
pub(crate) fn suspects(core: &Scheduler, id: &PathId) -> BTreeSet<String> {
    let suspects =
        core.instances(id).filter(|instance| instance.is_suspect() && instance.is_routed());
    suspects.flat_map(addresses).flatten().collect()
}

/// Returns `host:port` for each port of an instance. A port without a host port is reached at the container's address.
pub(crate) fn addresses(instance: &Instance) -> Vec<Option<String>> {
    let Instance { app, agent, task, .. } = instance;
    let own_ip =
        LazyCell::new(|| if app.has_routable_address() { task.addresses.first() } else { None });
    let ports = app.assigned_ports(&task.ports).into_iter().map(|port| match port.host_port {
        // Any other address, such as 127.0.0.1 or Docker's 172.17.0.1, could lead a router to its own machine.
        Some(_) if port.host_ip.is_some_and(|ip| agent.ip != Some(ip)) => None,
        Some(port) => Some(host_address(agent, port)),
        None => own_ip.map(|ip| SocketAddr::new(*ip, port.container_port).to_string()),
    });
    ports.collect()
}

fn host_address(agent: &AgentProfile, port: u16) -> String {
    match agent.ip.filter(|ip| !ip.is_unspecified()) {
        Some(ip) => SocketAddr::new(ip, port).to_string(),
        None => join_host_port(&agent.hostname, port),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn reads_events_of_older_and_newer_leaders() {
        let instance = json!({ "taskId": "a", "addresses": [], "ready": true, "draining": false });
        let older = json!({ "type": "app", "id": "/web", "routes": {}, "instances": [instance] });
        assert!(matches!(from_value(older), Ok(Update::App(_))));
        assert!(matches!(from_value(json!({ "type": "new", "id": 1 })), Ok(Update::Unknown)));
    }
}
