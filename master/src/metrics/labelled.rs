//! Per-framework and per-role metrics for Prometheus. The framework or role is a label, not part of
//! the metric's name, so the number of metric names is constant.

use mezzo_master_core::FrameworkCounts;
use mezzo_proto::v1::TaskState;
use mezzo_telemetry::{Families, Labels};
use mezzo_types::is_terminal;

use super::cluster::{ALLOCATOR_RESOURCES, amount, call_name, event_name, operation_name};
use crate::view::{FrameworkFigures, RoleFigures};

/// Reports a framework's metrics. `share` is its dominant share, from 0 to 1.
pub(super) fn framework(
    framework: &FrameworkFigures,
    share: f64,
    counts: Option<&FrameworkCounts>,
    families: &mut Families,
) {
    let labels = Labels::new([("framework", framework.id.as_str()), ("name", &framework.name)]);
    let subscribed = f64::from(u8::from(framework.subscribed));
    families.gauge("master_framework_subscribed", &labels, subscribed);
    families.gauge("master_framework_dominant_share", &labels, share);
    for (number, active) in (0..).zip(&framework.tasks) {
        if let Some(state) = TaskState::try_from(number).ok().filter(|state| !is_terminal(*state)) {
            let labels = labels.with([("state", state.as_str_name())]);
            families.gauge("master_framework_tasks", &labels, *active as f64);
        }
    }

    let Some(counts) = counts else { return };
    for (number, ended) in (0..).zip(counts.endings()) {
        if let Some(state) = TaskState::try_from(number).ok().filter(|state| is_terminal(*state)) {
            let labels = labels.with([("state", state.as_str_name())]);
            families.counter("master_framework_tasks_ended", &labels, ended.get() as f64);
        }
    }

    for (family, by_type, type_name) in [
        (
            "master_framework_calls",
            &counts.calls()[..],
            call_name as fn(i32) -> Option<&'static str>,
        ),
        ("master_framework_events", &counts.events()[..], event_name),
        ("master_framework_operations", &counts.operations()[..], operation_name),
    ] {
        // Skip type number 0, which is UNKNOWN.
        for (number, count) in (0..).zip(by_type).skip(1) {
            let Some(kind) = type_name(number) else { continue };
            families.counter(family, &labels.with([("type", kind)]), count.get() as f64);
        }
    }

    for (outcome, count) in [
        ("sent", &counts.offers_sent),
        ("accepted", &counts.offers_accepted),
        ("declined", &counts.offers_declined),
        ("rescinded", &counts.offers_rescinded),
    ] {
        let labels = labels.with([("outcome", outcome)]);
        families.counter("master_framework_offers", &labels, count.get() as f64);
    }
}

/// Reports a role's metrics. `share` is its dominant share, from 0 to 1.
pub(super) fn role(role: &RoleFigures, share: f64, families: &mut Families) {
    let labels = Labels::new([("role", role.name.as_str())]);
    families.gauge("allocator_role_dominant_share", &labels, share);

    let Some(quota) = &role.quota else { return };
    for resource in ALLOCATOR_RESOURCES {
        let labels = labels.with([("resource", resource)]);
        let quota_amounts = [
            ("allocator_quota_guarantee", quota.guarantees.get(resource)),
            ("allocator_quota_limit", quota.limits.get(resource)),
        ];
        for (family, amount) in quota_amounts {
            if let Some(amount) = amount {
                families.gauge(family, &labels, amount.value);
            }
        }
        families.gauge("allocator_quota_consumed", &labels, amount(&role.consumed, resource));
        let held = amount(&role.held, resource);
        families.gauge("allocator_quota_offered_or_allocated", &labels, held);
    }
}
