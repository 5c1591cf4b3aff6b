//! CPUs, memory and GPUs.
//!
//! As in Docker, a limit keeps no room. A limit below the default reservation is also the
//! reservation. Busy services share the processors in proportion to their reservations. For GPUs,
//! `all` or a missing `count` means one GPU.

use mezzo_apps_model::defaults::{COMPOSE_CPUS, MEM_MB};
use mezzo_apps_model::{Limit, Patch};

use super::Service;
use crate::node::YamlNode;

pub(super) fn write(service: &mut Service<'_>) {
    let node = service.node;
    let resources = node.get("deploy").get("resources");
    let limits = resources.get("limits");
    let reservations = resources.get("reservations");
    limits.ignore(&["pids"], "the agent's --pids-limit applies");
    reservations.refuse(
        &["generic_resources"],
        "request GPUs with `devices`, or select agents with `placement`",
    );

    cpus(service, &reservations.get("cpus"), &limits.get("cpus").or(node.get("cpus")));
    let reserved = reservations.get("memory").or(node.get("mem_reservation"));
    memory(service, &reserved, &limits.get("memory").or(node.get("mem_limit")));

    let devices = [node.get("gpus").items(), reservations.get("devices").items()].concat();
    service.definition.gpus =
        Some(devices.iter().filter_map(gpu_count).fold(0, u32::saturating_add));
}

fn cpus(service: &mut Service<'_>, reservation: &YamlNode<'_>, limit: &YamlNode<'_>) {
    let amount = |node: &YamlNode<'_>| {
        let parse =
            |text: &str| text.parse().ok().filter(|cpus: &f64| cpus.is_finite() && *cpus >= 0.0);
        node.parse("a number such as 0.5", parse).filter(|cpus| *cpus > 0.0)
    };
    let limit = amount(limit);
    let reserved = amount(reservation).unwrap_or(COMPOSE_CPUS.min(limit.unwrap_or(f64::MAX)));

    service.definition.cpus = Some(reserved);
    service.definition.resource_limits.cpus =
        Patch::Set(limit.map_or(Limit::Unlimited, Limit::Amount));
}

fn memory(service: &mut Service<'_>, reservation: &YamlNode<'_>, limit: &YamlNode<'_>) {
    let limit = limit.megabytes();
    let default = limit.map_or(MEM_MB, |max| kept_reservation_mb(service).min(max));
    let reserved = reservation.megabytes().unwrap_or(default);

    service.definition.mem = Some(reserved as f64);
    service.definition.resource_limits.mem = match limit {
        None => Some(Limit::Unlimited),
        Some(max) if max < reserved => reservation
            .fail(format!("is {reserved} MiB, but must be at most the limit of {max} MiB")),
        Some(max) => (max > reserved).then_some(Limit::Amount(max as f64)),
    };
}

/// Returns the default for a service with a limit. A stored service must not lose its reservation
/// without a word, also if its limit changes.
fn kept_reservation_mb(service: &Service<'_>) -> u64 {
    let stored = service.project.deployed.app(&service.definition.id);
    stored.map_or(0, |app| app.mem as u64).max(MEM_MB)
}

fn gpu_count(device: &YamlNode<'_>) -> Option<u32> {
    let count = if device.value.is_object() {
        device.get("driver").choice(&["nvidia"]);
        device.ignore(&["options"], "the agent sets up the GPUs");
        device.refuse(&["device_ids"], "use `count`");
        for capability in device.get("capabilities").items() {
            capability.choice(&["gpu", "compute", "utility", "video", "graphics"]);
        }
        device.get("count")
    } else {
        device.clone()
    };

    if matches!(count.text().as_deref(), None | Some("all" | "-1")) {
        device.warn("gets one GPU instead of all, because the master allocates them; set `count`");
        return Some(1);
    }
    count.count()
}
