//! Metrics computed from the view: resources, frameworks and roles.
//!
//! The totals include disconnected agents until they are unreachable. `used` is the allocated
//! amount, and not the usage. A shared volume counts once. Identical shared volumes of different
//! agents also count once, which makes the gauges too low. The metrics of a framework disappear
//! with the framework, whereas Mesos keeps them for a while.

use std::fmt::Write;

use mezzo_master_core::{FrameworkCounts, Statistics};
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::offer::operation::Type as OperationType;
use mezzo_proto::v1::scheduler::{call, event};
use mezzo_telemetry::{Metrics, Readings};
use mezzo_types::{Quantities, ResourceName, is_terminal};
use tokio::sync::watch;

use super::labelled;
use crate::view::{FrameworkFigures, RoleFigures, Totals, View};

/// The resources that Mesos has gauges for.
const RESOURCES: [&str; 4] = ["cpus", "gpus", "mem", "disk"];
/// The resources that the Mesos allocator has gauges for.
pub(super) const ALLOCATOR_RESOURCES: [&str; 3] = ["cpus", "mem", "disk"];

/// Maximum number of frameworks for which per-framework metrics are reported. Each framework adds
/// about seventy metrics. With more frameworks, all per-framework metrics are omitted to keep
/// responses small.
const FRAMEWORKS_MAX: usize = 256;

/// Maximum number of roles for which per-role metrics are reported. Each role adds about a dozen
/// metrics.
const ROLES_MAX: usize = 1024;

/// Registers metrics for resources, frameworks, roles and event subscribers. The resources named in
/// `excluded_from_shares` are ignored when the dominant share (DRF) of a framework or role is
/// computed.
pub(crate) fn register_view(
    metrics: &Metrics,
    view: View,
    statistics: watch::Receiver<Statistics>,
    excluded_from_shares: Vec<String>,
) {
    let shared_view = view.clone();
    metrics.source(move |readings| {
        readings
            .gauge("master/operator_event_stream_subscribers", shared_view.subscribers() as f64);
        read_resources(&shared_view.totals(), readings);
    });

    let shared_view = view.clone();
    let shared_statistics = statistics.clone();
    let excluded = excluded_from_shares.clone();
    metrics.family_source(move |families| {
        let totals = shared_view.totals();
        for role in shared_view.role_figures(ROLES_MAX) {
            labelled::role(&role, dominant_share(&role.held, &totals, &excluded), families);
        }
        let by_framework = shared_statistics.borrow().frameworks.clone();
        for framework in shared_view.framework_figures(FRAMEWORKS_MAX) {
            let counts = by_framework.get(&framework.id).map(|counts| &**counts);
            let share = dominant_share(&framework.held, &totals, &excluded);
            labelled::framework(&framework, share, counts, families);
        }
    });

    metrics.snapshot_source(move |readings| {
        let totals = view.totals();
        for role in view.role_figures(ROLES_MAX) {
            read_role(&role, &totals, &excluded_from_shares, readings);
        }
        let by_framework = statistics.borrow().frameworks.clone();
        for framework in view.framework_figures(FRAMEWORKS_MAX) {
            let counts = by_framework.get(&framework.id);
            let share = dominant_share(&framework.held, &totals, &excluded_from_shares);
            read_framework(&framework, share, counts.map(|counts| &**counts), readings);
        }
    });
}

fn read_resources(totals: &Totals, readings: &mut Readings) {
    let Totals { total, used, offered } = totals;
    for (infix, total, used) in [
        ("", &total.non_revocable, &used.non_revocable),
        ("revocable_", &total.revocable, &used.revocable),
    ] {
        for name in RESOURCES {
            let total = amount(total, name);
            let used = amount(used, name);
            readings.gauge(format!("master/{name}_{infix}total"), total);
            readings.gauge(format!("master/{name}_{infix}used"), used);
            // Avoid a division by zero.
            let share = if total == 0.0 { 0.0 } else { used / total };
            readings.gauge(format!("master/{name}_{infix}percent"), share);
        }
    }

    for name in ALLOCATOR_RESOURCES {
        let sum = |parts: &[&Quantities]| parts.iter().map(|amounts| amount(amounts, name)).sum();
        let offered_or_used =
            [&used.non_revocable, &used.revocable, &offered.non_revocable, &offered.revocable];
        let prefix = format!("allocator/mesos/resources/{name}");
        readings.gauge(format!("{prefix}/total"), sum(&[&total.non_revocable, &total.revocable]));
        readings.gauge(format!("{prefix}/offered_or_allocated"), sum(&offered_or_used));
    }
}

fn read_role(
    role: &RoleFigures,
    totals: &Totals,
    excluded_from_shares: &[String],
    readings: &mut Readings,
) {
    let name = encode(&role.name);
    let dominant = dominant_share(&role.held, totals, excluded_from_shares);
    readings.gauge(format!("allocator/mesos/roles/{name}/shares/dominant"), dominant);

    let Some(quota) = &role.quota else { return };
    for resource in ALLOCATOR_RESOURCES {
        let prefix = format!("allocator/mesos/quota/roles/{name}/resources/{resource}");
        for (kind, amounts) in [("guarantee", &quota.guarantees), ("limit", &quota.limits)] {
            if let Some(amount) = amounts.get(resource) {
                readings.gauge(format!("{prefix}/{kind}"), amount.value);
            }
        }
        readings.gauge(format!("{prefix}/consumed"), amount(&role.consumed, resource));
        readings.gauge(format!("{prefix}/offered_or_allocated"), amount(&role.held, resource));
    }
}

/// Returns the largest fraction held of any fairly shared resource, from 0 to 1.
fn dominant_share(held: &Quantities, totals: &Totals, excluded_from_shares: &[String]) -> f64 {
    let is_included =
        |name: &ResourceName| !excluded_from_shares.iter().any(|other| other == name.as_str());
    let shares =
        held.iter().filter(|(resource, _)| is_included(resource)).map(|(resource, held)| {
            let total = totals.total.non_revocable.get(resource);
            if total.is_zero() { 0.0 } else { held.to_f64() / total.to_f64() }
        });
    shares.fold(0.0, f64::max)
}

pub(super) fn amount(amounts: &Quantities, name: &str) -> f64 {
    amounts.get(&name.into()).to_f64()
}

/// Reports a framework's metrics. `counts` holds the framework's call and event counters. It is
/// `None` if the framework has not subscribed since this master became the leader.
fn read_framework(
    framework: &FrameworkFigures,
    share: f64,
    counts: Option<&FrameworkCounts>,
    readings: &mut Readings,
) {
    let zero_counts = FrameworkCounts::default();
    let counts = counts.unwrap_or(&zero_counts);
    let prefix = format!("master/frameworks/{}/{}", encode(&framework.name), framework.id);
    readings.gauge(format!("{prefix}/subscribed"), f64::from(u8::from(framework.subscribed)));
    readings.gauge(format!("{prefix}/shares/dominant"), share);

    for (name, by_type, type_name) in [
        ("calls", &counts.calls()[..], call_name as fn(i32) -> Option<&'static str>),
        ("events", &counts.events()[..], event_name),
        ("operations", &counts.operations()[..], operation_name),
    ] {
        let mut total = 0;
        // Skip type number 0, which is UNKNOWN.
        for (number, count) in (0..).zip(by_type).skip(1) {
            let Some(kind) = type_name(number) else { continue };
            total += count.get();
            readings.counter(format!("{prefix}/{name}/{}", kind.to_lowercase()), count.get());
        }
        readings.counter(format!("{prefix}/{name}"), total);
    }

    for (name, count) in [
        ("sent", &counts.offers_sent),
        ("accepted", &counts.offers_accepted),
        ("declined", &counts.offers_declined),
        ("rescinded", &counts.offers_rescinded),
    ] {
        readings.counter(format!("{prefix}/offers/{name}"), count.get());
    }

    for (number, (active, ended)) in (0..).zip(framework.tasks.iter().zip(counts.endings())) {
        let Ok(state) = TaskState::try_from(number) else { continue };
        let name = state.as_str_name().to_lowercase();
        if is_terminal(state) {
            readings.counter(format!("{prefix}/tasks/terminal/{name}"), ended.get());
        } else {
            readings.gauge(format!("{prefix}/tasks/active/{name}"), *active as f64);
        }
    }
}

pub(super) fn call_name(number: i32) -> Option<&'static str> {
    call::Type::try_from(number).ok().map(|kind| kind.as_str_name())
}

pub(super) fn event_name(number: i32) -> Option<&'static str> {
    event::Type::try_from(number).ok().map(|kind| kind.as_str_name())
}

pub(super) fn operation_name(number: i32) -> Option<&'static str> {
    OperationType::try_from(number).ok().map(|kind| kind.as_str_name())
}

/// Percent-encodes a name as Mesos does in metric names: special URL characters, control characters
/// and non-ASCII bytes.
fn encode(name: &str) -> String {
    let mut encoded = String::with_capacity(name.len());
    for byte in name.bytes() {
        let special = b"$&+,/:;=?@ \"<>#%{}|\\^~[]`".contains(&byte);
        if special || !(0x20..=0x7f).contains(&byte) {
            // Writing to a string cannot fail.
            let _ = write!(encoded, "%{byte:02X}");
        } else {
            encoded.push(char::from(byte));
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_encoded_as_mesos_does() {
        assert_eq!(encode("my-app_1.0 (é)/x~"), "my-app_1.0%20(%C3%A9)%2Fx%7E");
    }
}
