//! Defaults that depend on other fields, and Marathon's silent changes.

use std::collections::BTreeSet;

use mezzo_types::CLUSTER_NETWORK;
use serde_json::Value;

use crate::{
    App, Container, Engine, HealthCheck, HealthProtocol, Network, NetworkMode, Overlap,
    PortDefinition, PortMapping, Protocol, Residency, Settings, UnreachableStrategy,
    UpgradeStrategy,
};

/// Completes `app`, which was read from `request` and replaces `old`.
pub(super) fn fill_in(app: &mut App, request: &Value, old: Option<&App>, settings: &Settings) {
    if let Some(old) = old
        && request["mezzo"].is_null()
    {
        app.mezzo = old.mezzo.clone();
    }

    // Marathon's clients remove a volume without knowing of its mode or its owner.
    for path in old.iter().flat_map(|old| old.mezzo.secret_file_modes.keys()) {
        if !app.may_mount_secret_at(path) {
            app.mezzo.secret_file_modes.remove(path);
        }
    }
    for path in old.iter().flat_map(|old| old.mezzo.file_owners.keys()) {
        if !app.has_file_at(path) {
            app.mezzo.file_owners.remove(path);
        }
    }
    app.secret_versions = old.map(|old| old.secret_versions.clone()).unwrap_or_default();
    app.image_digests = old.map(|old| app.digests_in(old)).unwrap_or_default();

    if app.mezzo.job.is_some() {
        app.instances = 0;
    }
    app.user.take_if(|user| user.is_empty());

    gang(app, request, old);
    networks(app, settings);
    if app.is_pod() {
        pod(app, request);
    } else {
        ports(app);
    }
    if let Some(old) = old.filter(|old| old.require_ports == app.require_ports) {
        keep_service_ports(app, old);
    }

    strategies(app, request);
    for check in &mut app.health_checks {
        health_check(check);
    }

    for volume in app.container.iter_mut().flat_map(|container| &mut container.volumes) {
        volume.mode = volume.secret.is_none().then(|| volume.mode.unwrap_or_default());
    }
    image_volumes(app, old);
    docker_check(app, request, old);
}

/// Derives `healthChecks` from `mezzo.healthcheck`, unless the request has its own checks.
fn docker_check(app: &mut App, request: &Value, old: Option<&App>) {
    if app.mezzo.healthcheck.is_none() {
        return;
    }

    let old = old.filter(|old| old.mezzo.healthcheck.is_some());
    let has_own_checks = request["healthChecks"].is_array()
        && old.is_none_or(|old| old.health_checks != app.health_checks);
    let has_same_source = |old: &&App| {
        old.mezzo.healthcheck == app.mezzo.healthcheck && old.mezzo.lifecycle == app.mezzo.lifecycle
    };

    if has_own_checks {
        app.mezzo.healthcheck = None;
    } else if let Some(old) = old.filter(has_same_source) {
        // After a rollback, the last answer about the image describes another release.
        app.health_checks.clone_from(&old.health_checks);
    } else {
        app.derive_health_check();
    }
}

/// Takes the parts that only the scheduler sets from `old`, so that repeating a request changes
/// nothing.
fn image_volumes(app: &mut App, old: Option<&App>) {
    // A definition from a backup shows which paths had volumes of their own.
    let is_restored = old.is_none() && app.image().is_some() && app.mezzo.image_volumes.is_some();
    app.mezzo.volumes.retain(|mount| !mount.from_image || is_restored);

    let Some(settings) = &mut app.mezzo.image_volumes else { return };
    settings.declared = old.and_then(|old| old.mezzo.image_volumes.as_ref()?.declared.clone());
    let Some(old) = old else { return };

    app.mezzo.volumes.extend(old.mounts().iter().filter(|mount| mount.from_image).cloned());
    // Other mounts may now have these paths. The scheduler then chooses the mounts again.
    let paths = |app: &App| Vec::from_iter(app.mounts().iter().map(|mount| mount.path.clone()));
    let has_same_places = paths(app) == paths(old)
        && app.container == old.container
        && app.mezzo.image_volumes == old.mezzo.image_volumes;
    if !has_same_places {
        app.mezzo.volumes.retain(|mount| !mount.from_image);
    }
}

/// Derives a gang's numbers of tasks, queues its runs, and chooses the cluster network.
fn gang(app: &mut App, request: &Value, old: Option<&App>) {
    let Some(job) = &mut app.mezzo.job else { return };
    let Some(gang) = job.gang else { return };

    // Any other number is the user's, and is refused.
    let former_size = old.and_then(App::gang).map(|former| former.size);
    for count in [&mut job.completions, &mut job.parallelism] {
        if *count == 1 || Some(*count) == former_size {
            *count = gang.size;
        }
    }

    let requested = &request["mezzo"]["job"]["schedule"];
    if let Some(schedule) = &mut job.schedule
        && requested.is_object()
        && requested["overlap"].is_null()
    {
        schedule.overlap = Overlap::Queue;
    }

    if app.networks.is_empty() {
        app.networks.push(Network::named(CLUSTER_NETWORK));
    }
}

fn networks(app: &mut App, settings: &Settings) {
    if app.networks.is_empty() {
        app.networks.push(Network::host());
    }
    for network in &mut app.networks {
        if network.mode == NetworkMode::Container && network.name.is_none() {
            let name = settings.default_network_name.as_deref().unwrap_or(CLUSTER_NETWORK);
            network.name = Some(name.to_owned());
        }
    }
}

fn pod(pod: &mut App, request: &Value) {
    pod.cpus = request["cpus"].as_f64().unwrap_or(0.0);
    pod.mem = request["mem"].as_f64().unwrap_or(0.0);
    pod.executor_resources.get_or_insert_default();

    // Marathon accepts these two values only in pods.
    pod.accepted_resource_roles.take_if(|roles| roles.is_empty());
    if (0.0..1.0).contains(&pod.backoff_factor) {
        pod.backoff_factor = 1.0;
    }

    let needs_host_port = pod.networks.iter().any(|network| network.mode != NetworkMode::Container);
    for endpoint in pod.containers.iter_mut().flat_map(|container| &mut container.endpoints) {
        if needs_host_port {
            endpoint.host_port.get_or_insert(0);
        }
        if endpoint.protocol.is_empty() {
            endpoint.protocol.push(Protocol::Tcp);
        }
    }
}

/// Leaves either port definitions or port mappings, depending on the network.
fn ports(app: &mut App) {
    let default_name = app.mezzo.job.is_none().then(|| "default".to_owned());
    if app.uses_host_network() {
        let default =
            default_name.map(|name| PortDefinition { name: Some(name), ..Default::default() });
        app.port_definitions.get_or_insert_with(|| Vec::from_iter(default));
        if let Some(container) = &mut app.container {
            container.port_mappings = None;
        }
        return;
    }

    app.require_ports = false;
    let container =
        app.container.get_or_insert(Container { engine: Engine::Mesos, ..Container::default() });
    let default = default_name.map(|name| PortMapping { name: Some(name), ..Default::default() });
    let mappings = container.port_mappings.get_or_insert_with(|| Vec::from_iter(default));

    let defined = app.port_definitions.take().unwrap_or_default().len();
    mappings.resize_with(defined.max(mappings.len()), PortMapping::default);

    if app.networks.iter().any(|network| network.mode == NetworkMode::Bridge) {
        for mapping in mappings {
            mapping.host_port.get_or_insert(0);
        }
    }
}

/// Gives the earlier service ports to the ports that ask for any number, so that repeating a
/// request changes nothing.
fn keep_service_ports(app: &mut App, old: &App) {
    let named: BTreeSet<u16> = app.ports().map(|port| port.service_port).collect();
    let earlier = old.ports().map(|port| port.service_port).filter(|port| !named.contains(port));
    for (port, number) in app.service_ports_mut().filter(|port| **port == 0).zip(earlier) {
        *port = number;
    }
}

fn strategies(app: &mut App, request: &Value) {
    app.residency = app.is_resident().then(Residency::default);
    if app.is_resident() && request["unreachableStrategy"].is_null() {
        app.unreachable_strategy = UnreachableStrategy::Disabled;
    }
    let has_data =
        app.is_resident() || app.volumes().iter().any(|volume| volume.external.is_some());
    if request["upgradeStrategy"].is_null() && (has_data || app.is_single_instance()) {
        let minimum_health_capacity = if app.is_single_instance() { 0.0 } else { 0.5 };
        app.upgrade_strategy =
            UpgradeStrategy { maximum_over_capacity: 0.0, minimum_health_capacity };
    }
}

/// Leaves exactly the fields that apply to the check's protocol.
fn health_check(check: &mut HealthCheck) {
    let is_http = check.protocol.scheme().is_some();
    if !is_http {
        check.path = None;
    }
    check.ignore_http1xx =
        (is_http && check.protocol.is_legacy()).then(|| check.ignore_http1xx.unwrap_or(false));

    if check.protocol == HealthProtocol::Command {
        check.port = None;
        check.port_index = None;
    } else if check.port.is_none() {
        check.port_index.get_or_insert(0);
    }
}
