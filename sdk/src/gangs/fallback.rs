//! The fallback to offers. In a busy cluster, freed resources are offered to other frameworks
//! before a commit can take them. A framework gets its fair share there only by waiting for offers
//! too.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use crate::v1;
use crate::v1::scheduler::{Call, call};

/// Number of failed attempts in a row after which offers are revived.
const FAILURES_MAX: u32 = 3;
/// Longest time to hold an offer. Two gangs that each hold a part of the cluster must not wait for
/// each other forever.
const HOLD_TIME: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Fallback {
    failures: u32,
    /// The state that the master was last told; `None` in a new subscription.
    is_revived: Option<bool>,
    /// The held offers and their deadlines, oldest first.
    offers: VecDeque<(Instant, v1::Offer)>,
}

impl Fallback {
    pub(super) fn record_attempt(&mut self, has_succeeded: bool) {
        self.failures = if has_succeeded { 0 } else { self.failures.saturating_add(1) };
    }

    pub(super) fn keeps_failing(&self) -> bool {
        self.failures >= FAILURES_MAX
    }

    pub(super) fn hold(&mut self, now: Instant, offers: Vec<v1::Offer>) {
        self.offers.extend(offers.into_iter().map(|offer| (now + HOLD_TIME, offer)));
    }

    pub(super) fn rescind(&mut self, id: &v1::OfferId) {
        if let Some(index) = self.offers.iter().position(|(_, offer)| offer.id == *id) {
            self.offers.remove(index);
        }
    }

    pub(super) fn offers(&self, role: &str) -> impl Iterator<Item = &v1::Offer> {
        let offers = self.offers.iter().map(|(_, offer)| offer);
        offers.filter(move |offer| {
            offer.allocation_info.as_ref().is_none_or(|info| info.role() == role)
        })
    }

    /// Removes the offers on the agents of `tasks`, which the master uses for their commit.
    pub(super) fn take_for(&mut self, tasks: &[v1::TaskInfo]) -> Vec<v1::OfferId> {
        let agents: HashSet<_> = tasks.iter().map(|task| &task.agent_id.value).collect();
        let mut taken = Vec::new();
        self.offers.retain(|(_, offer)| {
            let is_needed = agents.contains(&offer.agent_id.value);
            if is_needed {
                taken.push(offer.id.clone());
            }
            !is_needed
        });
        taken
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.offers.front().map(|(due, _)| *due)
    }

    /// Revives or suppresses offers, and declines the offers that are not needed or have been held
    /// long enough.
    pub(super) fn advance(
        &mut self,
        now: Instant,
        role: &str,
        has_work: bool,
        calls: &mut VecDeque<Call>,
    ) {
        let wants_offers = has_work && (self.keeps_failing() || self.is_revived == Some(true));
        if self.is_revived.replace(wants_offers) != Some(wants_offers) {
            let kind = if wants_offers { call::Type::Revive } else { call::Type::Suppress };
            let revive = wants_offers.then(|| call::Revive { roles: vec![role.to_owned()] });
            calls.push_back(Call { r#type: Some(kind as i32), revive, ..Call::default() });
        }

        let expired = self.offers.partition_point(|(due, _)| !wants_offers || *due <= now);
        calls.extend(decline(
            self.offers.drain(..expired).map(|(_, offer)| offer.id).collect(),
            None,
        ));
    }
}

/// Builds the DECLINE call, unless there are no offers. The default for `refuse_seconds` is 5.
pub(super) fn decline(offer_ids: Vec<v1::OfferId>, refuse_seconds: Option<f64>) -> Option<Call> {
    if offer_ids.is_empty() {
        return None;
    }
    Some(Call {
        r#type: Some(call::Type::Decline as i32),
        decline: Some(call::Decline { offer_ids, filters: Some(v1::Filters { refuse_seconds }) }),
        ..Call::default()
    })
}
