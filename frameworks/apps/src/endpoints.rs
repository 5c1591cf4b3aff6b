//! The addresses at which the instances of an app serve.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use mezzo_apps_core::{AgentProfile, Instance, Scheduler};
use mezzo_apps_model::{App, PathId, RouteKey};
use mezzo_router_protocol::{
    Comparison, Endpoint, Endpoints, RouteProtocol, Rule, Timeout, Update,
};
use mezzo_scheduler_shell::join_host_port;
use mezzo_types::AddressScope;
use mezzo_types::top_level_role;

/// Describes the current state of an app.
pub(crate) fn update(core: &Scheduler, id: &PathId) -> Update {
    let mut update = without_instances(core, id);
    if let Update::App(endpoints) = &mut update {
        endpoints.instances.extend(core.instances(id).map(|instance| Endpoint {
            task_id: instance.task_id().to_string(),
            addresses: addresses(instance),
            healthy: instance.task.health.healthy,
            ready: instance.is_ready(),
            suspect: instance.is_suspect(),
            draining: instance.task.stopping,
        }));
    }
    update
}

/// Like [`update`], without the instances, which routers need not know.
///
/// A route that is switching to HTTPS appears as an HTTP route, which routers serve with and
/// without TLS. Other load balancers have their own certificates, so they get the defined protocol.
pub(crate) fn update_for_routers(core: &Scheduler, id: &PathId) -> Update {
    let mut update = without_instances(core, id);
    if let Update::App(endpoints) = &mut update {
        for rule in &mut endpoints.rules {
            if core.catalog().is_switching(id, &rule.key) {
                rule.protocol = RouteProtocol::Http;
            }
        }

        endpoints.comparison = comparison(core, id);
        if core.is_held(id) {
            let foreign = core.backends(id).filter(|instance| instance.is_foreign);
            endpoints.strays = stray_addresses(core, id);
            endpoints.strays.extend(foreign.flat_map(foreign_addresses));
        }
    }
    update
}

/// Returns the backends of the two releases whose responses the core wants to compare.
pub(crate) fn comparison(core: &Scheduler, id: &PathId) -> Option<Comparison> {
    let releases = core.compared(id)?;
    let [old, new] = releases.map(|release| {
        let own = core.backends(id).filter(|instance| instance.app.config_version() == release);
        own.flat_map(addresses).flatten().collect()
    });
    Some(Comparison { release: releases[1].unix_ms(), old, new })
}

fn without_instances(core: &Scheduler, id: &PathId) -> Update {
    if core.catalog().app(id).is_some() {
        return Update::App(of_routes(core, id));
    }
    if !core.is_held(id) {
        return Update::Removed { id: id.into() };
    }
    Update::Undefined { id: id.into(), addresses: stray_addresses(core, id) }
}

/// Also covers the ports that the definition from the backup lacks.
fn foreign_addresses(instance: &Instance) -> impl Iterator<Item = String> {
    instance.task.ports.iter().map(|port| host_address(&instance.agent, *port))
}

fn stray_addresses(core: &Scheduler, id: &PathId) -> BTreeSet<String> {
    let mut addresses = BTreeSet::new();
    for (agent, ports) in core.strays(id) {
        addresses.extend(ports.iter().map(|port| host_address(agent, *port)));
    }
    addresses
}

/// Returns the published routes of an app, and their suspect and unconfirmed backends.
pub(crate) fn of_routes(core: &Scheduler, id: &PathId) -> Endpoints {
    let backends = |matches: fn(&Instance) -> bool| {
        core.backends(id)
            .filter(|instance| matches(instance))
            .flat_map(addresses)
            .flatten()
            .collect()
    };
    Endpoints {
        role: core.catalog().app(id).map(|app| top_level_role(&app.role).to_owned()),
        suspects: backends(Instance::is_suspect),
        unconfirmed: backends(Instance::is_out_of_touch),
        listens_late: core.catalog().app(id).is_some_and(|app| app.listens_late()),
        ..Endpoints::new(id.into(), rules(core, id))
    }
}

/// Returns the published routes of an app with their backends.
pub(crate) fn rules(core: &Scheduler, id: &PathId) -> Vec<Rule> {
    let routes = Vec::from_iter(core.catalog().published_routes(id));
    let app = match core.catalog().app(id) {
        Some(app) if !routes.is_empty() => app,
        _ => return Vec::new(),
    };

    let mut rules = Vec::from_iter(routes.iter().map(|route| Rule {
        key: route.key(),
        protocol: route.protocol,
        timeout: route.timeout.map(|seconds| Timeout(seconds.0)),
        backends: Vec::new(),
    }));

    let mut by_version = BTreeMap::new();
    for instance in core.backends(id) {
        let former = by_version
            .entry(instance.app.version)
            .or_insert_with(|| former_port_indexes(core, &instance.app, app));
        let addresses = addresses(instance);
        for (route, rule) in routes.iter().zip(&mut rules) {
            let index = former.get(&rule.key).copied().unwrap_or(route.port_index);
            rule.backends.extend(addresses.get(index).cloned().flatten());
        }
    }

    rules
}

/// An update may have reordered the ports, so an outdated instance keeps the ports that it was
/// started with.
fn former_port_indexes(
    core: &Scheduler,
    started: &App,
    current: &App,
) -> BTreeMap<RouteKey, usize> {
    if started.config_version() == current.config_version() {
        return BTreeMap::new();
    }
    let labeled = core.catalog().label_routes(started).routes;
    let routes = started.mezzo.routes.iter().chain(&labeled);
    routes.map(|route| (route.key(), route.port_index)).collect()
}

/// Returns `host:port` for each port of an instance. A port without a host port is reached at the
/// container's address.
pub(crate) fn addresses(instance: &Instance) -> Vec<Option<String>> {
    let Instance { app, agent, task, .. } = instance;
    let reported = task.addresses.iter().find(|ip| AddressScope::of(**ip).is_routable());
    let own_ip = LazyCell::new(|| if app.has_routable_address() { reported } else { None });
    let ports = app.assigned_ports(&task.ports).into_iter().map(|port| match port.host_port {
        // Any other address, such as 127.0.0.1 or Docker's 172.17.0.1, could lead a router to its
        // own machine.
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
