//! Keeps resources for the gang that has waited longest, so that small tasks cannot starve it.
//!
//! One gang at a time is the *holder*. A survey of the master's agents chooses its *places*. As
//! their resources become free, the holder keeps them in two ways:
//!
//! - The scheduler hides them from other jobs, in the offers to all roles.
//! - The offers to the gang's role reserve them, which also keeps other frameworks away. If an
//!   app, a service or a guarantee needs them, the holder *gives way*, and frees all of them.
//!
//! Every offered reservation is freed unless the holder wants it, so no path needs its own cleanup.
//!
//! A second holder could keep the other half of the cluster, so there is only one. Hiding comes
//! first, because the master gives freed resources to the role with the smallest share, which is
//! rarely the gang's role. Giving way is all or nothing, because an app may need a certain agent,
//! port or share of a quota.
//!
//! The reservation counts against the role's quota. It ends when the gang starts or is stopped,
//! when two surveys in a row find that the gang no longer fits, when an older run of its role needs
//! another attempt, or after `--gang-reserve-for`. A new leader continues it until the same end,
//! but forgets pauses and the rooms of retries.
//!
//! Two kinds of roles only hide. Resources cannot be reserved for `*`, and the master could not
//! give the reserved resources of a preemptible role's evicted task to another role.

mod holder;
mod retries;
mod sites;
mod waiters;

use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_instances::deliberate_bug::{Bug, is_on};
use mezzo_instances::{Recovery, Reservation};
use mezzo_proto::v1::scheduler;
use mezzo_toolkit::{Demand, Statement, WaitingTask};
use mezzo_types::{AgentId, Now, Quantities, UNRESERVED_ROLE};
use serde::{Deserialize, Serialize};

use holder::Holder;
use retries::Retries;
use sites::Sites;
pub(crate) use waiters::WaitOrigin;
use waiters::Waiters;

use crate::agents::Agents;
use crate::built_images::ImageView;
use crate::chronicle::changes;
use crate::cluster::Cluster;
use crate::gangs::app_usage::AppUsage;
use crate::gangs::run_queue::RunQueue;
use crate::gangs::trial::{GangTrial, Places};
use crate::gangs::waiter_trial::WaiterTrial;
use crate::offer::Offer;
use crate::quota::QuotaReading;
use crate::reservation_id::{InstanceEngine, ReservationId};
use crate::round::Round;
use crate::store::{Snapshot, Table};
use crate::timers::Timer;
use crate::words::counted;
use crate::workload::{PLACE_DEMANDS_MAX, Workload};
use crate::workloads::Workloads;
use crate::{Config, Listing, OfferStatistics, Quotas};

/// Interval of the surveys while a gang is overdue. The master does not tell frameworks about the
/// agents that it does not offer.
const SURVEY_INTERVAL: Duration = Duration::from_secs(60);
/// Time after which a listing shows a change of a reservation. The two use different connections.
const SETTLING_TIME: Duration = Duration::from_secs(30);
/// Minimum time from the end of a reservation to the survey that chooses the next holder.
const SUCCESSION_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of gangs that one survey tries. Each trial visits all agents.
const TRIALS_MAX: usize = 16;
/// Maximum number of jobs that the holder's explanation names.
const NAMED_JOBS_MAX: usize = 3;
/// The name of the holder's record.
const RECORD: &str = "holder";

/// The stored part of a [`Holder`].
#[derive(Serialize, Deserialize)]
struct HolderRecord {
    job: PathId,
    role: String,
    since: Timestamp,
    places: Vec<(String, u32)>,
    may_reserve: bool,
}

#[derive(Default)]
pub(crate) struct GangReservation {
    holder: Option<Holder>,
    /// The holder of the previous leader, until the run queue is complete.
    restored: Option<HolderRecord>,
    /// The end of the holder's time, or of the pause after the last holder.
    deadline_ns: u64,
    retries: Retries,
    waiters: Waiters,
    gives_way: bool,
    sites: Sites,
    /// True if the next listing is for a survey. The trials of the waiters need further listings.
    is_survey_due: bool,
    /// The time of the last change after which the sites may be out of date.
    doubted_at_ns: Option<u64>,
}

impl GangReservation {
    pub fn restore(
        snapshot: &mut Snapshot,
        from_backup: bool,
        round: &mut Round,
        engine: &mut InstanceEngine,
    ) -> Self {
        let mut reservation = GangReservation {
            restored: snapshot.read(Table::GangHolder).pop(),
            sites: Sites::restore(snapshot, engine),
            ..GangReservation::default()
        };
        // A backup lacks the reservations that were made after it.
        if from_backup || !reservation.sites.is_empty() {
            reservation.doubt_sites(round);
        }
        reservation
    }

    /// Ends the reservation of a gang that has started, or has lost its turn. Call this when the
    /// queue has all changes of an input.
    pub fn review(&mut self, queue: &RunQueue, round: &mut Round, cluster: &mut Cluster) {
        if let Some(record) = self.restored.take() {
            self.resume(record, queue, round, cluster);
        }

        let Some(holder) = &mut self.holder else { return };
        match queue.first(&holder.app.role) {
            Some((app, requested_at)) if app.id == holder.app.id => {
                holder.app = app.clone();
                holder.requested_at = requested_at;
            }
            _ => self.end(round, &mut cluster.agents),
        }
    }

    fn resume(
        &mut self,
        record: HolderRecord,
        queue: &RunQueue,
        round: &mut Round,
        cluster: &mut Cluster,
    ) {
        let HolderRecord { job, role, since, places, may_reserve } = record;
        let Some((app, requested_at)) = queue.first(&role).filter(|(app, _)| app.id == job) else {
            round.store.delete(Table::GangHolder, RECORD);
            return;
        };

        let places = places.into_iter().map(|(agent, count)| (AgentId::from(agent), count));
        self.begin(Holder::new(app.clone(), requested_at, since), round);
        self.set_places(places.collect(), may_reserve, round, cluster);
    }

    fn begin(&mut self, holder: Holder, round: &mut Round) {
        let left = round.config.gang_reserve_for.saturating_sub(round.time().since(holder.since));
        round.set_timer(Timer::GangReservation, Some(left));
        self.deadline_ns = round.now.plus(left);
        self.holder = Some(holder);
    }

    fn set_places(
        &mut self,
        places: Places,
        may_reserve: bool,
        round: &mut Round,
        cluster: &mut Cluster,
    ) {
        let Some(holder) = &mut self.holder else { return };
        if holder.places == places && holder.may_reserve == may_reserve {
            return;
        }

        let role = &holder.app.role;
        let record = HolderRecord {
            job: holder.job().clone(),
            role: role.clone(),
            since: holder.since,
            places: places.iter().map(|(agent, count)| (agent.to_string(), *count)).collect(),
            may_reserve,
        };
        round.store.put(Table::GangHolder, RECORD, &record);
        if may_reserve {
            self.sites.add(role, places.keys().cloned(), &mut round.store, &mut cluster.engine);
        }

        round.wakeups.add_role(role);
        cluster
            .agents
            .set_gang_places(places.keys().map(|agent| (agent.clone(), record.job.clone())));
        round.wakeups.all_waiting |= !holder.places.is_empty();
        holder.set_places(places);
        holder.may_reserve = may_reserve;
        self.doubt_sites(round);
    }

    fn end(&mut self, round: &mut Round, agents: &mut Agents) {
        let Some(holder) = self.holder.take() else { return };
        self.waiters = Waiters::default();
        self.gives_way = false;

        round.store.delete(Table::GangHolder, RECORD);
        round.set_timer(Timer::GangReservation, None);
        agents.set_gang_places([]);
        // The waiting jobs have declined the resources that were kept from them.
        round.wakeups.all_waiting = true;
        round.wakeups.add_role(&holder.app.role);
        self.doubt_sites(round);

        let pause = self.pause(round);
        self.deadline_ns = round.now.plus(pause);
        round.ensure_timer(Timer::GangSurvey, pause.max(SUCCESSION_DELAY));
    }

    /// Returns the time without a holder that follows the current holder. It grows with the time
    /// that the holder has used, so that no succession of gangs locks the other jobs out.
    fn pause(&self, round: &Round) -> Duration {
        let limit = round.config.gang_reserve_for;
        let used = limit.saturating_sub(self.time_left(round.now));
        round.config.gang_reserve_after.mul_f64(used.div_duration_f64(limit).min(1.0))
    }

    fn time_left(&self, now: Now) -> Duration {
        Duration::from_nanos(self.deadline_ns.saturating_sub(now.mono_ns))
    }

    /// Ends a reservation that has reached its time limit.
    pub fn expire(&mut self, queue: &mut RunQueue, round: &mut Round, agents: &mut Agents) {
        if let Some(holder) = &self.holder {
            queue.note_expiry(round.now, holder.job());
            let summary = "has not started within the time limit of its reservation";
            changes::record_reservation(&holder.app, summary, round);
        }
        self.end(round, agents);
    }

    /// Keeps the room of a gang whose attempt ends. Call this after the queue has the change.
    pub fn note_job(
        &mut self,
        id: &PathId,
        job: Option<&Workload>,
        queue: &RunQueue,
        round: &mut Round,
    ) {
        let had_room = self.retries.has_room(id);
        self.retries.update(round.now, id, job, queue);
        round.wakeups.all_waiting |= had_room && !self.retries.has_room(id);
    }

    pub fn note_removed_agent(&mut self, agent: &AgentId, round: &mut Round) {
        if self.sites.contains(agent) {
            self.doubt_sites(round);
        }
    }

    fn doubt_sites(&mut self, round: &mut Round) {
        self.doubted_at_ns = Some(round.now.mono_ns);
        round.ensure_timer(Timer::GangSurvey, SURVEY_INTERVAL);
    }

    // Surveys

    /// Schedules a survey for the time at which a gang whose turn has come is overdue.
    pub fn await_overdue(job: &PathId, queue: &RunQueue, round: &mut Round) {
        if let Some(wait) = queue.remaining_wait(round.now, job, round.config.gang_reserve_after) {
            round.ensure_timer(Timer::GangSurvey, wait);
        }
    }

    /// Asks for the master's agents if a gang is overdue or the sites are in doubt, and schedules
    /// the next question.
    pub fn ask_for_survey(&mut self, queue: &RunQueue, round: &mut Round) {
        let mut delay = queue.time_until_overdue(round.now, round.config.gang_reserve_after);
        if delay == Some(Duration::ZERO) || self.holder.is_some() || self.doubted_at_ns.is_some() {
            round.readings.listing = true;
            self.is_survey_due = true;
            let left = Some(self.time_left(round.now)).filter(|left| !left.is_zero());
            delay = Some(left.map_or(SURVEY_INTERVAL, |left| left.min(SURVEY_INTERVAL)));
        }
        round.set_timer(Timer::GangSurvey, delay);
    }

    /// Tries the overdue gangs on the master's agents, and chooses the holder and its places.
    pub fn survey(
        &mut self,
        listing: &Listing,
        queue: &mut RunQueue,
        workloads: &Workloads,
        round: &mut Round,
        cluster: &mut Cluster,
        images: ImageView,
    ) {
        if !std::mem::take(&mut self.is_survey_due) {
            return;
        }
        self.verify_sites(listing, round, cluster);

        let mut gangs = Vec::from_iter(self.holder.as_ref().map(|holder| holder.app.clone()));
        let overdue = queue.overdue(round.now, round.config.gang_reserve_after).into_iter();
        gangs.extend(overdue.filter(|app| self.holder_named(&app.id).is_none()).take(TRIALS_MAX));
        if gangs.is_empty() {
            return;
        }

        let apps = AppUsage::of(workloads);
        for gang in gangs {
            let own = self.holders(round.now).find(|holder| *holder.job() == gang.id);
            let former = own.map(|holder| holder.places.clone());
            let Some(trial) = GangTrial::new(&gang, listing, round, cluster, images) else {
                continue;
            };
            let may_evict = trial.may_evict(&apps);
            let outcome = trial.find_places(&apps, &former.unwrap_or_default());

            if let Some(holder) = self.holder.as_mut().filter(|holder| *holder.job() == gang.id) {
                // The restart of one agent must not cost the resources on all other agents.
                let was_doubted = std::mem::replace(&mut holder.is_doubted, outcome.is_err());
                if outcome.is_err() && !was_doubted {
                    continue;
                }
            }

            queue.set_misfit(round.now, &gang.id, outcome.as_ref().err().cloned());
            self.review(queue, round, cluster);
            if let Ok(places) = outcome {
                self.offer_turn(&gang, places, listing, queue, round, cluster);
            }
            if let Some(holder) = self.holder.as_mut().filter(|holder| *holder.job() == gang.id) {
                holder.may_evict = may_evict;
            }
        }
    }

    /// Keeps `places` for a gang, unless it must wait for another holder or for the end of a pause.
    fn offer_turn(
        &mut self,
        gang: &Arc<App>,
        places: Places,
        listing: &Listing,
        queue: &RunQueue,
        round: &mut Round,
        cluster: &mut Cluster,
    ) {
        let is_urgent = queue.is_urgent(&gang.id);
        let has_turn = match &self.holder {
            Some(holder) => is_urgent && !queue.is_urgent(holder.job()),
            None => is_urgent || round.now.reached(self.deadline_ns),
        };
        if has_turn
            && let Some((first, requested_at)) = queue.first(&gang.role)
            && first.id == gang.id
        {
            self.end(round, &mut cluster.agents);
            self.begin(Holder::new(gang.clone(), requested_at, round.time()), round);
            let agents = counted(places.len() as u32, "agent");
            let summary = format!("keeps the resources that become free on {agents} for its run");
            changes::record_reservation(gang, &summary, round);
        }

        if self.holder_named(&gang.id).is_some() {
            // The master cannot give the reserved resources of an evicted task to another role.
            let is_preemptible = listing.quotas().is_preemptible(&gang.role);
            self.set_places(
                places,
                gang.role != UNRESERVED_ROLE && !is_preemptible,
                round,
                cluster,
            );
        }
    }

    fn verify_sites(&mut self, listing: &Listing, round: &mut Round, cluster: &mut Cluster) {
        let is_due = |since_ns: u64| round.now.since(since_ns) >= SETTLING_TIME;
        if !self.doubted_at_ns.is_some_and(is_due) {
            return;
        }

        let holder = self.holder.as_ref().filter(|holder| holder.may_reserve);
        let is_wanted = |role: &str, agent: &AgentId| {
            holder.is_some_and(|own| own.app.role == role && own.places.contains_key(agent))
        };
        self.sites.replace(listing, is_wanted, &mut round.store, &mut cluster.engine);

        // An agent that has not returned since a restore may still bring unknown reservations.
        let awaits_agents = match cluster.engine.search.recovery(round.now) {
            Recovery::JustBegun => true,
            Recovery::Ongoing => !cluster.has_all_agents,
            Recovery::Over => false,
        };
        if !awaits_agents {
            self.doubted_at_ns = None;
        }
    }

    // Precedence

    /// Returns whether a holder makes reservations, unless it gives way.
    pub fn may_reserve(&self) -> bool {
        self.holder.as_ref().is_some_and(|holder| holder.may_reserve)
    }

    /// Returns whether a waiting app or job takes precedence over the holder.
    pub fn yields_to(
        &self,
        app: &App,
        offers: &OfferStatistics,
        now: Now,
        quotas: &QuotaReading,
    ) -> bool {
        let quotas = quotas.current(now);
        self.holder.as_ref().is_some_and(|holder| holder.yields_to(app, offers, quotas))
    }

    /// Returns the quotas as they would be if the holder gave way.
    pub fn without_gangs(&self, now: Now, quotas: &Quotas) -> Quotas {
        let mut quotas = quotas.clone();
        if let Some(holder) = self.holder.as_ref().filter(|holder| holder.may_reserve) {
            quotas.release(&holder.app.role, &holder.reserved_at_most(now));
        }
        quotas
    }

    pub fn set_service_tasks(&mut self, tasks: Vec<WaitingTask>) {
        if self.may_reserve() {
            self.waiters.set_service_tasks(tasks);
        }
    }

    /// Finds the waiting tasks that the reservation blocks.
    pub fn judge_waiters(&mut self, listing: &Listing, now: Now, cluster: &Cluster) {
        if self.may_reserve() {
            self.waiters.judge(now, WaiterTrial::new(listing, cluster));
        }
    }

    /// Decides whether the holder gives way to one of the scheduler's `waiting` tasks, to a
    /// service, or to a guarantee.
    pub fn review_precedence(
        &mut self,
        waiting: Vec<(WaitOrigin, WaitingTask)>,
        round: &mut Round,
        quotas: &QuotaReading,
    ) {
        let Some(holder) = self.holder.as_ref().filter(|holder| holder.may_reserve) else { return };
        self.waiters.update(waiting, round);

        let quotas = quotas.current(round.now).map(|quotas| self.without_gangs(round.now, quotas));
        let gives_way = (self.waiters.advance_turns(round.now) && !is_on(Bug::GangYieldsToNothing))
            || quotas.is_some_and(|quotas| holder.competes_with_guarantees(&quotas));
        if gives_way != self.gives_way {
            self.gives_way = gives_way;
            round.wakeups.add_role(&holder.app.role);
        }
    }

    // Offers

    /// Asks for whole places, if `job` is the holder. For the demand of a single task, the master
    /// stops evicting tasks and rescinding idle offers as soon as one task fits.
    pub fn demands(&self, job: &Workload, engine: &InstanceEngine) -> Vec<scheduler::Demand> {
        let Some(holder) = self.holder_named(job.id()) else { return Vec::new() };
        let owner = engine.labels(&ReservationId::Gang(holder.app.role.clone()));

        let open = holder.places.iter().filter(|(agent, count)| job.offered_ranks(agent) < **count);
        let demands = open.take(PLACE_DEMANDS_MAX).filter_map(|(agent, _)| {
            let place = holder.demand(&holder.wanted(agent));
            Statement::of_owner(&place, &owner, agent)?.into_message(holder.may_evict)
        });
        demands.collect()
    }

    /// Frees the offered reservations that the holder does not want. Call this before any launch.
    pub fn free_surplus(
        &mut self,
        role: &str,
        offers: &mut [Offer],
        round: &mut Round,
        engine: &InstanceEngine,
    ) {
        for offer in offers {
            let mut kept = Quantities::new();
            if offer.has_gang_reservation() {
                kept = self.shrink(role, offer, round, engine);
            }
            if let Some(holder) = self.holder.as_mut().filter(|holder| holder.app.role == role) {
                holder.observe(round.now, &offer.agent().id, kept);
            }
        }
    }

    /// Returns the part of the offered reservation that stays.
    fn shrink(
        &mut self,
        role: &str,
        offer: &mut Offer,
        round: &mut Round,
        engine: &InstanceEngine,
    ) -> Quantities {
        let reservation = reservation_of(role, engine);
        let holder = self.reserving_holder(role);
        let mut kept = reservation.unused(offer.pool()).quantities();
        let mut surplus = kept.clone();
        if let Some(holder) = holder {
            surplus.subtract_all(&holder.wanted(&offer.agent().id));
        }
        if surplus.is_empty() || is_on(Bug::KeepsGangReservations) {
            return kept;
        }

        kept.subtract_all(&surplus);
        let nothing = Demand { role: role.to_owned(), ..Demand::default() };
        let demand = holder.map_or(nothing, |holder| holder.demand(&kept));
        offer.change_reservation(|pool| reservation.shrink(pool, &demand));
        self.doubt_sites(round);
        kept
    }

    /// Hides the resources that are kept from a waiting job, until [`reveal`](Self::reveal).
    /// Returns false if the job must not launch at all.
    pub fn hide_from(
        &self,
        app: &App,
        statistics: &OfferStatistics,
        offers: &mut [Offer],
        now: Now,
        quotas: &QuotaReading,
    ) -> bool {
        let holders = Vec::from_iter(self.holders_before(app, statistics, now, quotas));
        let shares_limit = |quotas| holders.iter().any(|own| own.shares_limit_with(app, quotas));
        if quotas.current(now).is_some_and(shares_limit) {
            return false;
        }

        for holder in holders {
            holder.hide(offers);
        }
        true
    }

    pub fn reveal(&self, now: Now, offers: &mut [Offer]) {
        for holder in self.holders(now) {
            for offer in &mut *offers {
                offer.open_places(holder.job());
            }
        }
    }

    /// Reserves the resources that the launches have left on the holder's agents.
    pub fn enlarge(
        &self,
        role: &str,
        offers: &mut [Offer],
        workloads: &Workloads,
        now: Now,
        engine: &InstanceEngine,
    ) {
        let Some(holder) = self.reserving_holder(role) else { return };
        // The gang's commit may be on its way.
        if workloads.get(holder.job()).and_then(Workload::waiting_gang).is_none() {
            return;
        }
        for retry in self.other_retries(now) {
            retry.hide(offers);
        }

        let reservation = reservation_of(role, engine);
        for offer in offers {
            if holder.places.contains_key(&offer.agent().id) && !offer.is_full() {
                offer.change_reservation(|pool| holder.reserve(&reservation, pool));
            }
        }
    }

    fn holder_named(&self, job: &PathId) -> Option<&Holder> {
        self.holder.as_ref().filter(|holder| holder.job() == job)
    }

    fn reserving_holder(&self, role: &str) -> Option<&Holder> {
        let holder = self.holder.as_ref()?;
        (holder.app.role == role && holder.may_reserve && !self.gives_way).then_some(holder)
    }

    /// Returns the holder, and the other gangs that keep their rooms for a retry.
    fn holders(&self, now: Now) -> impl Iterator<Item = &Holder> {
        self.holder.iter().chain(self.other_retries(now))
    }

    fn other_retries(&self, now: Now) -> impl Iterator<Item = &Holder> {
        self.retries.holders(now).filter(|retry| self.holder_named(retry.job()).is_none())
    }

    /// Returns the gangs that keep their resources from `app`.
    fn holders_before<'a>(
        &'a self,
        app: &'a App,
        offers: &'a OfferStatistics,
        now: Now,
        quotas: &'a QuotaReading,
    ) -> impl Iterator<Item = &'a Holder> {
        let quotas = quotas.current(now);
        let is_preemptible = move |role| quotas.is_some_and(|quotas| quotas.is_preemptible(role));
        let has_retry = self.retries.holders(now).any(|retry| *retry.job() == app.id);

        // A retry takes only its own room, and an evicted gang must not keep that room.
        let holder = if has_retry { None } else { self.holder.as_ref() };
        let retries = self.other_retries(now);
        let retries = retries
            .filter(move |retry| is_preemptible(&app.role) || !is_preemptible(&retry.app.role));
        let others = holder.into_iter().chain(retries).filter(move |other| *other.job() != app.id);
        others.filter(move |other| !other.yields_to(app, offers, quotas))
    }

    // Reports

    /// Describes the wait of the holder.
    pub fn describe(
        &self,
        job: &PathId,
        may_view: &dyn Fn(&PathId) -> bool,
        workloads: &Workloads,
        config: &Config,
        agents: &Agents,
    ) -> Option<String> {
        let holder = self.holder_named(job)?;
        let places = counted(holder.places.len() as u32, "agent");
        let end = holder.since.plus(config.gang_reserve_for);

        let state = if holder.app.role == UNRESERVED_ROLE {
            "other frameworks can still take them, because the role '*' cannot reserve; give the \
             job a role with --role"
                .to_owned()
        } else if !holder.may_reserve {
            "other frameworks can still take them, because a preemptible role does not reserve; \
             to prevent that, use a role that is not preemptible"
                .to_owned()
        } else if self.gives_way {
            "its reservation gives way to a waiting task or an unmet guarantee".to_owned()
        } else {
            let complete = counted(holder.complete_count() as u32, "agent");
            let mut state = format!("its reservation is complete on {complete}");
            let jobs = holder.awaited_jobs(workloads, agents).into_iter().filter(|id| may_view(id));
            let jobs = Vec::from_iter(jobs.take(NAMED_JOBS_MAX).map(|id| id.to_string()));
            if !jobs.is_empty() {
                state += &format!("; the other agents run tasks of {}", jobs.join(", "));
            }
            state
        };
        Some(format!("keeps resources on {places} as they become free, until {end}; {state}"))
    }

    /// Describes the effect of the reservation on another waiting job.
    pub fn describe_effect(
        &self,
        app: &App,
        offers: &OfferStatistics,
        round: &Round,
        quotas: &QuotaReading,
    ) -> Option<String> {
        let holder = self.holder.as_ref().filter(|holder| *holder.job() != app.id)?;
        if self.yields_to(app, offers, round.now, quotas) {
            return None;
        }

        let agents = counted(holder.places.len() as u32, "agent");
        let end = holder.since.plus(round.config.gang_reserve_for);
        Some(format!("a waiting gang keeps resources on {agents}, until {end} at the latest"))
    }
}

fn reservation_of(role: &str, engine: &InstanceEngine) -> Reservation {
    let id = ReservationId::Gang(role.to_owned());
    engine.reservation(&id.owner(), &id)
}
