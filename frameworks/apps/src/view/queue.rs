//! Apps that wait for offers.

use mezzo_apps_core::{OfferStatistics, QueueEntry, UnusedOffer};
use mezzo_sdk::v1::value::{Ranges, Set};
use mezzo_sdk::v1::{Attribute, Resource};
use serde_json::{Value, json};

use super::without_nulls;

/// Reasons for declining an offer, in the order of Marathon's summaries.
const REASONS: [&str; 10] = [
    "UnfulfilledRole",
    "UnfulfilledConstraint",
    "NoCorrespondingReservationFound",
    "AgentMaintenance",
    "InsufficientCpus",
    "InsufficientMemory",
    "InsufficientDisk",
    "InsufficientGpus",
    "InsufficientPorts",
    "DeclinedScarceResources",
];

pub(crate) fn queue_entry(entry: &QueueEntry<'_>, default_role: &str, with_offers: bool) -> Value {
    let QueueEntry { app, count, delay, offers } = entry;
    without_nulls(json!({
        "count": count,
        // The Python client fails on this key, so the default is omitted.
        "role": (app.role != default_role).then_some(&app.role),
        "delay": { "timeLeftSeconds": delay.as_secs(), "overdue": delay.is_zero() },
        "since": offers.since,
        "processedOffersSummary": summary(offers),
        "lastUnusedOffers": with_offers.then(|| Value::from_iter(offers.last_unused.iter().map(unused_offer))),
        "app": (!app.is_pod()).then(|| app.to_json(false)),
        "pod": app.is_pod().then(|| app.to_pod_json(false)),
    }))
}

fn summary(offers: &OfferStatistics) -> Value {
    let latest = offers.rejections.iter().filter_map(|(_, rejection)| rejection.mismatches.first());
    let latest = Vec::from_iter(latest.map(|mismatch| mismatch.marathon_reason()));
    let last_offers = funnel(latest.len() as u64, |reason| {
        latest.iter().filter(|found| **found == reason).count() as u64
    });
    let all_offers =
        funnel(offers.processed, |reason| offers.declined.get(reason).copied().unwrap_or(0));
    without_nulls(json!({
        "processedOffersCount": offers.processed,
        "unusedOffersCount": offers.unused,
        "lastUnusedOfferAt": offers.last_unused_at,
        "lastUsedOfferAt": offers.last_used_at,
        "rejectSummaryLastOffers": last_offers,
        "rejectSummaryLaunchAttempt": all_offers,
    }))
}

/// Lists for each reason how many offers were left after the previous reasons, and how many of them
/// were declined.
fn funnel(mut remaining: u64, count: impl Fn(&str) -> u64) -> Value {
    let mut steps = Vec::new();
    for reason in REASONS {
        let declined = count(reason);
        steps.push(json!({ "reason": reason, "declined": declined, "processed": remaining }));
        remaining = remaining.saturating_sub(declined);
    }
    Value::Array(steps)
}

fn unused_offer(UnusedOffer { offer, reasons, time }: &UnusedOffer) -> Value {
    json!({
        "offer": {
            "id": offer.id.value,
            "hostname": offer.hostname,
            "agentId": offer.agent_id.value,
            "resources": Value::from_iter(offer.resources.iter().map(resource)),
            "attributes": Value::from_iter(offer.attributes.iter().map(attribute)),
        },
        "reason": reasons,
        "timestamp": time,
    })
}

fn resource(resource: &Resource) -> Value {
    without_nulls(json!({
        "name": resource.name,
        "role": resource.reservations.last().map_or("*", |reservation| reservation.role()),
        "scalar": resource.scalar.map(|scalar| scalar.value),
        "ranges": ranges(resource.ranges.as_ref()),
        "set": items(resource.set.as_ref()),
    }))
}

fn attribute(attribute: &Attribute) -> Value {
    without_nulls(json!({
        "name": attribute.name,
        "text": attribute.text.as_ref().map(|text| &text.value),
        "scalar": attribute.scalar.map(|scalar| scalar.value),
        "ranges": ranges(attribute.ranges.as_ref()),
        "set": items(attribute.set.as_ref()),
    }))
}

fn ranges(ranges: Option<&Ranges>) -> Value {
    ranges
        .into_iter()
        .flat_map(|ranges| &ranges.range)
        .map(|range| json!({ "begin": range.begin, "end": range.end }))
        .collect()
}

fn items(set: Option<&Set>) -> &[String] {
    set.map_or(&[], |set| &set.item)
}
