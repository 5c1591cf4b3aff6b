//! The order of updates, and Swarm's `deploy.update_config`.
//!
//! A service always stops first if it has a fixed port of its agent, or writes to a path of its
//! agent or to a volume of one replica. `parallelism` is the number of instances that stop at once,
//! by default 1. `x-mezzo.upgradeStrategy` replaces these rules. A drain starts the replacement
//! first.
//!
//! A single replica that stops first gets no spare, unless it has `x-mezzo.spare`.

use mezzo_apps_model::{OnFailure, ProjectMount, Seconds, UpgradeFields, defaults};

use super::{Service, routes};

/// A share that amounts to no instance. Unlike 0, it does not turn spares off.
const TINY_SHARE: f64 = 1e-6;

pub(super) fn write(service: &mut Service<'_>) {
    let deploy = service.node.get("deploy");
    deploy.ignore(&["rollback_config"], "a rollback follows update_config");
    if service.is_job() {
        deploy.ignore(&["update_config"], "the service runs to completion");
        return;
    }

    let config = deploy.get("update_config");
    config.ignore(&["max_failure_ratio"], "x-mezzo.maxFailures decides when an update fails");

    let settings = &mut service.definition.mezzo;
    settings.on_failure = config.get("failure_action").parse("'rollback' or 'pause'", on_failure);
    let healthy_seconds = config.get("monitor").seconds().max(config.get("delay").seconds());
    settings.min_healthy_time = healthy_seconds.map(|seconds| Seconds::new(seconds.into()));

    let order = config.get("order").choice(&["start-first", "stop-first"]);
    let parallelism = config.get("parallelism").count();
    if order == Some("start-first") {
        match obstacle_to_overlap(service) {
            Some(reason) => config.ignore(&["order"], reason),
            None => service.definition.mezzo.overlap_writers = Some(true),
        }
    } else if !service.extension("stopFirst").is_null() {
        // The user's choice also holds for replicas that share a volume.
        service.definition.mezzo.overlap_writers = Some(false);
    }

    // The scheduler makes an exception for routes, which can change without a release.
    if order != Some("start-first") && service.extension("upgradeStrategy").is_null() {
        service.definition.mezzo.stop_first = Some(parallelism.unwrap_or(1));
    }

    let stops_first = service.is_exclusive || order == Some("stop-first");
    let replicas = f64::from(service.replicas().max(1));
    let share = |count: u32| (f64::from(count) / replicas + TINY_SHARE).min(1.0);

    // The app can be scaled later, so its strategy depends on the replicas only where it must.
    let (minimum, over) = match (stops_first, parallelism) {
        (_, Some(0)) if stops_first || service.is_global() => (0.0, 0.0),
        (_, Some(2..)) if service.is_global() => {
            config.ignore(&["parallelism"], "a global service is updated on one agent at a time");
            return;
        }
        _ if service.is_global() => return,
        (false, None | Some(0)) => return,
        (false, Some(1)) => (1.0, TINY_SHARE),
        (false, Some(count)) => (1.0, share(count)),
        (true, None) if replicas > 1.0 || (order.is_none() && only_holds_host_port(service)) => {
            service.definition.upgrade_strategy = defaults::EXCLUSIVE_UPGRADE;
            return;
        }
        (true, count) => (1.0 - share(count.unwrap_or(1)), 0.0),
    };

    service.definition.upgrade_strategy =
        UpgradeFields { minimum_health_capacity: Some(minimum), maximum_over_capacity: Some(over) };
}

/// Returns the reason why a new instance cannot start beside the old instance.
fn obstacle_to_overlap(service: &Service<'_>) -> Option<&'static str> {
    if service.is_exclusive || written_mounts(service).any(|mount| mount.per_replica) {
        return Some("a new instance needs the volume, port or agent of the old instance");
    }

    let declared = routes::declared(service.node);
    let mut routes = service.definition.mezzo.routes.iter().chain(&declared);
    let has_host = routes.any(|route| route.port.is_none());
    let is_sole_writer = written_mounts(service).next().is_some() && service.replicas() <= 1;
    (is_sole_writer && !has_host).then_some("the service writes to a volume, and has no HTTP route")
}

fn written_mounts<'a>(service: &'a Service<'_>) -> impl Iterator<Item = &'a ProjectMount> {
    service.definition.mezzo.volumes.iter().flatten().filter(|mount| !mount.read_only)
}

/// The scheduler stops the only instance of such a service first, even if half must stay.
fn only_holds_host_port(service: &Service<'_>) -> bool {
    let container = &service.definition.container;
    container.port_mappings.iter().flatten().any(|port| port.host_port > Some(0))
        && container.volumes.iter().flatten().next().is_none()
        && service.definition.mezzo.volumes.is_none()
}

fn on_failure(action: &str) -> Option<OnFailure> {
    match action {
        "rollback" => Some(OnFailure::Rollback),
        "pause" => Some(OnFailure::Pause),
        _ => None,
    }
}
