//! The launch queue: apps that wait for offers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_instances::Demands;
use mezzo_proto::v1;
use mezzo_toolkit::{AgentProfile, Mismatch, Rejections};
use mezzo_types::AgentId;

use crate::quota::FIRST_CHECK_DELAY;
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::timers::Timer;

/// Number of unused offers that are kept for each app. Offers are large, and only serve as
/// examples.
const UNUSED_OFFERS_MAX: usize = 10;

/// An app with instances to launch.
#[derive(Clone, Copy, Debug)]
pub struct QueueEntry<'a> {
    pub app: &'a Arc<App>,
    /// Number of instances to launch.
    pub count: u32,
    /// Remaining launch delay.
    pub delay: Duration,
    pub offers: &'a OfferStatistics,
}

/// The offers that were tried for an app since it entered the queue.
#[derive(Clone, Debug, Default)]
pub struct OfferStatistics {
    pub since: Timestamp,
    /// Number of attempts to fit an instance into an offer.
    pub processed: u64,
    /// Number of attempts that failed.
    pub unused: u64,
    pub last_used_at: Option<Timestamp>,
    pub last_unused_at: Option<Timestamp>,
    /// Number of failed attempts, by Marathon's name of their first reason.
    pub declined: BTreeMap<&'static str, u64>,
    pub rejections: Rejections,
    /// The latest unused offers of different agents, oldest first.
    pub last_unused: VecDeque<UnusedOffer>,
}

/// An offer that did not fit.
#[derive(Clone, Debug)]
pub struct UnusedOffer {
    pub offer: Arc<v1::Offer>,
    /// Marathon's names of the reasons.
    pub reasons: Vec<&'static str>,
    pub time: Timestamp,
}

impl OfferStatistics {
    pub(crate) fn record_used(&mut self, time: Timestamp, agent: &AgentId) {
        self.processed += 1;
        self.last_used_at = Some(time);
        self.rejections.forget(agent);
    }

    pub(crate) fn record_unused(
        &mut self,
        time: Timestamp,
        offer: &Arc<v1::Offer>,
        agent: &AgentProfile,
        mismatches: Vec<Mismatch>,
    ) {
        self.processed += 1;
        self.unused += 1;
        self.last_unused_at = Some(time);

        let reasons = Vec::from_iter(mismatches.iter().map(Mismatch::marathon_reason));
        if let Some(reason) = reasons.first() {
            *self.declined.entry(reason).or_default() += 1;
        }
        self.rejections.record(agent, mismatches);

        self.last_unused.retain(|unused| unused.offer.agent_id != offer.agent_id);
        if self.last_unused.len() == UNUSED_OFFERS_MAX {
            self.last_unused.pop_front();
        }
        self.last_unused.push_back(UnusedOffer { offer: offer.clone(), reasons, time });
    }
}

/// The instances that an app wants to launch next.
pub(crate) struct Need {
    pub app: Arc<App>,
    /// Number of instances. It is 0 for an app that only watches for new agents, or adjusts its
    /// reservations.
    pub count: u32,
    /// Number of the app's tasks. When it falls, constraints may allow an agent that they excluded.
    pub tasks: u32,
    /// The index that cannot stop until an offer has room for its replacement.
    pub unplaced: Option<u32>,
    pub is_delayed: bool,
    /// True if a drain could stop the next instance, should the quota have no room for its
    /// replacement.
    pub is_ready_to_move: bool,
    /// True if the app has stopped an instance before its replacement. Other apps must not take
    /// its share of the quota.
    pub has_priority: bool,
}

impl Need {
    /// Returns whether the need differs from `old` in a way that calls for a new check of the
    /// quota.
    fn differs_from(&self, old: &Need) -> bool {
        let state = |need: &Need| {
            (need.app.version, need.count, need.tasks, need.is_delayed, need.is_ready_to_move)
        };
        state(self) != state(old)
    }
}

#[derive(Default)]
pub(crate) struct Queue {
    entries: BTreeMap<PathId, (Need, OfferStatistics)>,
    /// The apps without a launch delay by role, in the order of their arrival.
    due: BTreeMap<String, BTreeSet<(Timestamp, PathId)>>,
}

impl Queue {
    /// Replaces the need of an app, and asks for offers if a declined offer could now fit.
    pub fn set(
        &mut self,
        id: &PathId,
        need: Option<Need>,
        round: &mut Round,
        engine: &mut InstanceEngine,
    ) {
        let Some(new) = need else {
            self.remove(id, &mut engine.demands);
            return;
        };
        if self.entries.get(id).is_none_or(|(old, _)| new.differs_from(old)) {
            round.ensure_timer(Timer::Quotas, FIRST_CHECK_DELAY);
        }

        if let Some((old, _)) = self.entries.get_mut(id)
            && (old.app.version, old.is_delayed) == (new.app.version, new.is_delayed)
        {
            let has_grown = new.count > old.count || new.unplaced != old.unplaced;
            if !new.is_delayed && (has_grown || new.tasks < old.tasks) {
                round.wakeups.add_role(&new.app.role);
            }
            *old = new;
            return;
        }

        let offers = match self.remove(id, &mut engine.demands) {
            Some((old, offers)) if old.app.version == new.app.version => offers,
            _ => OfferStatistics { since: round.time(), ..OfferStatistics::default() },
        };
        if !new.is_delayed {
            engine.demands.add_waiter(&new.app.role);
            self.due.entry(new.app.role.clone()).or_default().insert((offers.since, id.clone()));
        }
        self.entries.insert(id.clone(), (new, offers));
    }

    fn remove(
        &mut self,
        id: &PathId,
        demands: &mut Demands<PathId>,
    ) -> Option<(Need, OfferStatistics)> {
        let (need, offers) = self.entries.remove(id)?;
        if let Some(apps) = self.due.get_mut(&need.app.role)
            && apps.remove(&(offers.since, id.clone()))
        {
            demands.remove_waiter(&need.app.role);
            if apps.is_empty() {
                self.due.remove(&need.app.role);
            }
        }
        Some((need, offers))
    }

    /// Visits the apps that can use offers for `role` now, the apps with priority first.
    pub fn for_each_due(&mut self, role: &str, mut visit: impl FnMut(&Need, &mut OfferStatistics)) {
        for has_priority in [true, false] {
            for (_, id) in self.due.get(role).into_iter().flatten() {
                if let Some((need, offers)) = self.entries.get_mut(id)
                    && need.has_priority == has_priority
                {
                    visit(need, offers);
                }
            }
        }
    }

    pub fn forget_agent(&mut self, agent: &AgentId) {
        for (_, offers) in self.entries.values_mut() {
            offers.rejections.forget(agent);
        }
    }

    pub fn get(&self, id: &PathId) -> Option<&(Need, OfferStatistics)> {
        self.entries.get(id)
    }

    pub fn rejections(&self, id: &PathId) -> Option<&Rejections> {
        self.entries.get(id).map(|(_, offers)| &offers.rejections)
    }

    pub fn iter(&self) -> impl Iterator<Item = &(Need, OfferStatistics)> {
        self.entries.values()
    }
}
