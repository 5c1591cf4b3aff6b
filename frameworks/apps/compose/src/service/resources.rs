//! CPUs, memory and GPUs.

use mezzo_apps_model::{Limit, Patch};

use super::Service;
use crate::node::Node;

/// CPUs that a service reserves by default, as with `mezzo app create`. It may use more.
const DEFAULT_CPUS: f64 = 0.1;
/// Memory that a service without a limit reserves. Many such services fit on a laptop.
const DEFAULT_RESERVATION_MB: u64 = 256;
/// Memory that a service without a limit may use. Common databases fit with their default settings.
const DEFAULT_LIMIT_MB: u64 = 2048;

pub(super) fn write(service: &mut Service<'_>) {
    let node = service.node;
    let resources = node.get("deploy").get("resources");
    let limits = resources.get("limits");
    let reservations = resources.get("reservations");
    limits.ignore(&["pids"], "the agent sets this limit");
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

fn cpus(service: &mut Service<'_>, reservation: &Node<'_>, limit: &Node<'_>) {
    let amount = |node: &Node<'_>| {
        let parse =
            |text: &str| text.parse().ok().filter(|cpus: &f64| cpus.is_finite() && *cpus >= 0.0);
        node.parse("a number such as 0.5", parse).filter(|cpus| *cpus > 0.0)
    };
    let limit = amount(limit);
    let reserved = amount(reservation).unwrap_or(DEFAULT_CPUS.min(limit.unwrap_or(f64::MAX)));

    service.definition.cpus = Some(reserved);
    service.definition.resource_limits.cpus =
        Patch::Set(limit.map_or(Limit::Unlimited, Limit::Amount));
}

fn memory(service: &mut Service<'_>, reservation: &Node<'_>, limit: &Node<'_>) {
    let reserved = reservation.megabytes().or(limit.megabytes()).unwrap_or(DEFAULT_RESERVATION_MB);
    let max = limit.megabytes().unwrap_or_else(|| {
        let max = DEFAULT_LIMIT_MB.max(reserved * 2);
        service.node.note(format!(
            "has no mem_limit, so it reserves {reserved} MiB of memory and may use {max} MiB"
        ));
        max
    });

    service.definition.mem = Some(reserved as f64);
    if max > reserved {
        service.definition.resource_limits.mem = Some(Limit::Amount(max as f64));
    } else if max < reserved {
        reservation.error(format!("is {reserved} MiB, but must be at most the limit of {max} MiB"));
    }
}

fn gpu_count(device: &Node<'_>) -> Option<u32> {
    let rule = "needs a number of GPUs, such as `count: 1`, because the master allocates them";
    if !device.value.is_object() {
        return device.fail(rule);
    }
    device.get("driver").choice(&["nvidia"]);
    device.ignore(&["options"], "the agent sets up the GPUs");
    device.refuse(&["device_ids"], "use `count`");
    for capability in device.get("capabilities").items() {
        capability.choice(&["gpu", "compute", "utility", "video", "graphics"]);
    }
    device.get("count").text().and_then(|count| count.parse().ok()).or_else(|| device.fail(rule))
}
