//! Tells the master which offers the waiting apps need, and asks whether a quota limit withholds
//! those offers.
//!
//! Without a launch delay, a replacement waits for two syncs of the masters' log: one for the
//! task's end with the new task, and one for the placement. The round that sees the end sends
//! REVIVE at once, and waits at most 10 ms for the offers. That early REVIVE confirms nothing:
//! after a crash, the next leader gets the unacknowledged update again.

use mezzo_proto::v1::scheduler::Call;
use mezzo_toolkit::WaitingTask;

use super::Scheduler;
use crate::OfferStatistics;
use crate::gangs::reservation::{GangReservation, WaitOrigin};
use crate::gangs::trial::gang_has_victims;
use crate::queue::Need;
use crate::quota::{CHECK_INTERVAL, Quotas};
use crate::timers::Timer;

impl Scheduler {
    /// Returns the calls that ask for offers before the round is stored, if a task has ended and an
    /// app needs offers. If the shell adds the offers to the same round, one write stores both the
    /// task's end and its replacement.
    pub fn take_early_calls(&mut self) -> Option<Vec<Call>> {
        // A REVIVE must follow the answers to earlier offers, because it clears their filters.
        if self.round.ended_endpoints.is_empty() || self.round.answers_offers() {
            return None;
        }
        let revive = self.cluster.engine.demands.take_revive()?;

        self.update_demands();
        let demands = std::iter::from_fn(|| self.cluster.engine.demands.poll_list(self.round.now));
        Some(demands.chain([revive]).collect())
    }

    /// Computes the demands of the apps that have changed in this round.
    pub(super) fn update_demands(&mut self) {
        if std::mem::take(&mut self.cluster.agents.have_places_changed) && self.round.config.preempt
        {
            self.review_demands();
        }

        let Scheduler { round, cluster, volumes, images, .. } = self;
        while let Some(id) = self.stale_demands.pop_first() {
            if let Some((need, offers)) = self.queue.get(&id).filter(|(need, _)| !need.is_delayed)
                && let Some(workload) = self.workloads.get(&id)
                && cluster.engine.framework_id().is_some()
            {
                let mut demands = workload.demands(
                    need,
                    &offers.rejections,
                    round,
                    cluster,
                    volumes,
                    images.view(),
                );
                let needs_all_offers = workload.needs_all_offers(need, &demands);
                demands.extend(self.gang_reservation.demands(workload, &cluster.engine));
                cluster.engine.demands.state(
                    round.now,
                    &id,
                    &need.app.role,
                    demands,
                    needs_all_offers,
                );
            } else {
                cluster.engine.demands.withdraw(&id);
            }
        }
    }

    /// Lets the round compute the demands of all waiting apps.
    pub(super) fn review_demands(&mut self) {
        self.stale_demands.extend(self.queue.iter().map(|(need, _)| need.app.id.clone()));
    }

    /// Returns false for an app that is in the queue only to watch for new agents.
    pub(super) fn lacks_resources(&self, need: &Need, offers: &OfferStatistics) -> bool {
        let Some(workload) = self.workloads.get(&need.app.id) else { return false };
        need.count > 0
            || workload
                .additional_demand(
                    need,
                    &offers.rejections,
                    &self.round,
                    &self.cluster.last_restore,
                    &self.volumes,
                )
                .is_some()
    }

    /// Asks for the usage of quotas, now and at intervals, as long as an app waits for offers.
    pub(super) fn ask_for_quotas(&mut self) {
        if !self.cluster.quotas.readers.is_empty()
            || self.queue.iter().any(|(need, offers)| self.lacks_resources(need, offers))
        {
            self.round.readings.quotas = true;
            self.round.set_timer(Timer::Quotas, Some(CHECK_INTERVAL));
        }
    }

    /// Lets a gang's reservation give way to the tasks that take precedence.
    pub(super) fn review_precedence(&mut self) {
        let waiting =
            if self.gang_reservation.may_reserve() { self.preceding_tasks() } else { Vec::new() };
        self.gang_reservation.review_precedence(waiting, &mut self.round, &self.cluster.quotas);
    }

    /// Returns the scheduler's waiting tasks that may use the resources that are kept for a gang.
    fn preceding_tasks(&self) -> Vec<(WaitOrigin, WaitingTask)> {
        let demands = &self.cluster.engine.demands;
        let shared =
            demands.shared_tasks().map(|(id, task)| (WaitOrigin::Storage(id.clone()), task));
        let mut tasks = Vec::from_iter(shared);

        for (id, task) in demands.tasks() {
            match self.queue.get(id) {
                Some((need, offers)) if self.precedes_gang(need, offers) => {
                    let id = id.clone();
                    let origin =
                        WaitOrigin::Workload { id, missing: need.count, present: need.tasks };
                    tasks.push((origin, task));
                }
                None if self.workloads.get(id).is_none() => {
                    tasks.push((WaitOrigin::Storage(id.clone()), task));
                }
                _ => {}
            }
        }
        tasks
    }

    fn precedes_gang(&self, need: &Need, offers: &OfferStatistics) -> bool {
        !need.is_delayed
            && (need.unplaced.is_some() || self.lacks_resources(need, offers))
            && self.gang_reservation.yields_to(
                &need.app,
                offers,
                self.round.now,
                &self.cluster.quotas,
            )
    }

    pub(super) fn check_quotas(&mut self, quotas: Quotas) {
        // A drain must not stop an instance for room that a gang would give up.
        let without_gangs = self.gang_reservation.without_gangs(self.round.now, &quotas);
        for (need, offers) in self.queue.iter().filter(|(need, _)| !need.is_delayed) {
            let id = &need.app.id;
            if self
                .run_queue
                .set_may_evict(id, gang_has_victims(&need.app, &without_gangs, &self.round.config))
            {
                GangReservation::await_overdue(id, &self.run_queue, &mut self.round);
            }

            let Some(workload) = self.workloads.get_mut(id) else { continue };
            if workload.check_quotas(
                need,
                &offers.rejections,
                &without_gangs,
                &mut self.round,
                &mut self.cluster,
                &mut self.volumes,
            ) {
                self.round.wakeups.add_app(id);
            }
        }
        self.round.wakeups.apps.extend(self.cluster.quotas.set(self.round.now, quotas));
    }
}
