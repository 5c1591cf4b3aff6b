//! A gang's wait for its next attempt.
//!
//! The scheduler answers each offer at once, so a gang starts only if the offers of a few seconds
//! have room for all its ranks. Room that becomes free bit by bit is offered over a longer time.
//! The gang therefore adds up the room that it has declined, and asks for all offers again when the
//! sum suffices.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_apps_model::{App, PathId};
use mezzo_toolkit::{Backoff, BackoffPolicy};
use mezzo_types::{AgentId, Now};

use super::declined_offers::DeclinedOffers;
use crate::offer::Offer;
use crate::round::Round;
use crate::timers::{AppTimer, Timer};
use crate::workload::delays::backoff_policy;
use crate::workload::gang::SHORT_DELAY;
use crate::workload::gang::placement::GangPlan;

/// The pauses between tries that have started nothing. They keep a lasting conflict from becoming a
/// tight loop.
const PAUSES: BackoffPolicy =
    BackoffPolicy { initial: Duration::from_millis(10), factor: 2.0, max: Duration::from_secs(4) };

/// A new leader starts over with an empty state.
#[derive(Default)]
pub(in crate::workload) struct GangWait {
    pub declined: DeclinedOffers,
    /// Number of ranks that fitted into each agent's last offer, unless that is 0.
    room: BTreeMap<AgentId, u32>,
    /// The master's reason for rejecting the last COMMIT, until the next offers.
    conflict: Option<String>,
    /// True from a COMMIT until its result.
    awaits_result: bool,
    /// The time at which the last attempt has taken too long to end.
    teardown_deadline_ns: Option<u64>,
    /// The delay after failed attempts.
    failures: Backoff,
    pauses: Backoff,
    /// True while the gang asks for no offers. The launch queue revives them afterwards.
    is_paused: bool,
}

impl GangWait {
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    pub fn awaits_result(&self) -> bool {
        self.awaits_result
    }

    /// Returns the rest of the delay after a failed attempt.
    pub fn delay(&self, now: Now) -> Duration {
        self.failures.remaining(now)
    }

    /// Notes a plan that lacks ranks, and tries again if earlier offers had room for those ranks.
    pub fn note_shortage(
        &mut self,
        app: &PathId,
        size: u32,
        plan: &GangPlan,
        offers: &[Offer],
        round: &mut Round,
    ) {
        self.conflict = None;
        for offer in offers {
            self.room.remove(&offer.agent().id);
        }
        for agent in plan.agents(offers) {
            *self.room.entry(agent.clone()).or_default() += 1;
        }

        if self.room() >= size {
            self.pause_briefly(app, round);
        }
    }

    /// Notes that an attempt cannot go on, but still has tasks.
    pub fn note_teardown(&mut self, app: &PathId, round: &mut Round) {
        if self.teardown_deadline_ns.is_none() {
            self.teardown_deadline_ns = Some(round.now.plus(SHORT_DELAY));
            round.set_timer(Timer::App(app.clone(), AppTimer::Gang), Some(SHORT_DELAY));
        }
    }

    pub fn is_teardown_late(&self, now: Now) -> bool {
        self.teardown_deadline_ns.is_some_and(|deadline_ns| now.reached(deadline_ns))
    }

    pub fn note_commit(&mut self) {
        self.teardown_deadline_ns = None;
        self.room.clear();
        self.declined.clear();
        self.conflict = None;
        self.awaits_result = true;
    }

    /// Notes the answer to a COMMIT, with the reason for any conflict.
    pub fn note_result(&mut self, conflict: Option<String>) {
        self.awaits_result = false;
        self.conflict = conflict;
    }

    /// Delays the next attempt as the app's definition demands.
    pub fn pause_after_failure(&mut self, app: &App, round: &mut Round) {
        self.failures.fail(round.now, &backoff_policy(app));
        self.pause(&app.id, self.failures.remaining(round.now), round);
    }

    /// Pauses for a random time. Two roles that revive their offers together would get half of the
    /// agents each, again and again.
    pub fn pause_briefly(&mut self, app: &PathId, round: &mut Round) {
        self.pauses.fail(round.now, &PAUSES);
        let percent = (round.ids.next_u64() % 100) as u32;
        let base = self.pauses.remaining(round.now);
        self.pause(app, base + base * percent / 100, round);
    }

    fn pause(&mut self, app: &PathId, time: Duration, round: &mut Round) {
        self.room.clear();
        self.declined.clear();
        self.is_paused = true;
        round.set_timer(Timer::App(app.clone(), AppTimer::Gang), Some(time));
    }

    pub fn resume(&mut self) {
        self.is_paused = false;
    }

    /// Ends any pause, and forgets the failed attempts.
    pub fn reset_delay(&mut self) {
        self.failures.reset();
        self.resume();
    }

    /// Returns the reason why the gang waits, unless no rank fits anywhere.
    pub fn obstacle(&self, size: u32) -> Option<String> {
        if let Some(conflict) = &self.conflict {
            return Some(format!("the master could not place the gang: {conflict}"));
        }
        let room = self.room();
        (room > 0)
            .then(|| format!("the offers have room for only {room} of the gang's {size} tasks"))
    }

    pub fn room_on(&self, agent: &AgentId) -> u32 {
        self.room.get(agent).copied().unwrap_or(0)
    }

    fn room(&self) -> u32 {
        self.room.values().sum()
    }
}
