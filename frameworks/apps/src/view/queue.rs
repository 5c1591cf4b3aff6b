//! Apps that wait for offers.

use mezzo_access::Caller;
use mezzo_apps_core::{OfferStatistics, QueueEntry, UnusedOffer};
use mezzo_apps_model::{App, Timestamp};
use serde::Serialize;
use serde_json::{Map, Value};

use super::offer::OfferView;
use crate::api::Permissions;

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

/// An entry of `/v2/queue`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueItem<'a> {
    count: u32,
    /// The Python client fails on this key, so the default role is omitted.
    #[serde(skip_serializing_if = "Option::is_none")]
    role: Option<&'a str>,
    delay: Delay,
    since: Timestamp,
    processed_offers_summary: OffersSummary,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_unused_offers: Option<Vec<DeclinedOffer<'a>>>,
    #[serde(flatten)]
    definition: Definition,
}

impl<'a> QueueItem<'a> {
    pub(crate) fn new(
        caller: &Caller,
        entry: &QueueEntry<'a>,
        default_role: &str,
        with_offers: bool,
    ) -> Self {
        let QueueEntry { app, count, delay, offers } = *entry;
        let declined = offers.last_unused.iter().map(DeclinedOffer::new);
        let visible = caller.values([&app.id]).of::<App>(app);
        let definition = if app.is_pod() {
            Definition::Pod(visible.to_pod_json(false))
        } else {
            Definition::App(visible.to_json(false))
        };

        Self {
            count,
            role: (app.role != default_role).then_some(&app.role),
            delay: Delay { time_left_seconds: delay.as_secs(), overdue: delay.is_zero() },
            since: offers.since,
            processed_offers_summary: OffersSummary::new(offers),
            last_unused_offers: with_offers.then(|| declined.collect()),
            definition,
        }
    }
}

/// The waiting app or pod, under the key `app` or `pod`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
enum Definition {
    App(Map<String, Value>),
    Pod(Value),
}

/// The backoff before the next launch.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Delay {
    time_left_seconds: u64,
    overdue: bool,
}

/// The offers that an app has seen while it waits.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OffersSummary {
    processed_offers_count: u64,
    unused_offers_count: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_unused_offer_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_used_offer_at: Option<Timestamp>,
    reject_summary_last_offers: Vec<FunnelStep>,
    reject_summary_launch_attempt: Vec<FunnelStep>,
}

impl OffersSummary {
    fn new(offers: &OfferStatistics) -> Self {
        let latest =
            offers.rejections.iter().filter_map(|(_, rejection)| rejection.mismatches.first());
        let latest = Vec::from_iter(latest.map(|mismatch| mismatch.marathon_reason()));
        let last_offers = funnel(latest.len() as u64, |reason| {
            latest.iter().filter(|found| **found == reason).count() as u64
        });
        let all_offers =
            funnel(offers.processed, |reason| offers.declined.get(reason).copied().unwrap_or(0));

        Self {
            processed_offers_count: offers.processed,
            unused_offers_count: offers.unused,
            last_unused_offer_at: offers.last_unused_at,
            last_used_offer_at: offers.last_used_at,
            reject_summary_last_offers: last_offers,
            reject_summary_launch_attempt: all_offers,
        }
    }
}

/// The offers that were declined for one reason.
#[derive(Serialize)]
struct FunnelStep {
    reason: &'static str,
    declined: u64,
    /// Number of offers that were left after the previous reasons.
    processed: u64,
}

/// Returns a step for each of the [`REASONS`]. `count` returns the number of declined offers.
fn funnel(mut remaining: u64, count: impl Fn(&str) -> u64) -> Vec<FunnelStep> {
    let mut steps = Vec::new();
    for reason in REASONS {
        let declined = count(reason);
        steps.push(FunnelStep { reason, declined, processed: remaining });
        remaining = remaining.saturating_sub(declined);
    }
    steps
}

/// An entry of `lastUnusedOffers`.
#[derive(Serialize)]
struct DeclinedOffer<'a> {
    offer: OfferView<'a>,
    #[serde(rename = "reason")]
    reasons: &'a [&'static str],
    timestamp: Timestamp,
}

impl<'a> DeclinedOffer<'a> {
    fn new(UnusedOffer { offer, reasons, time }: &'a UnusedOffer) -> Self {
        Self { offer: OfferView::new(offer), reasons, timestamp: *time }
    }
}
