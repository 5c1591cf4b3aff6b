//! The scheduler, which passes inputs to its parts.

mod admission;
mod agents;
mod autoscaling;
mod demands;
mod domains;
mod effects;
mod failed_jobs;
mod holds;
mod inventory;
mod members;
mod names;
mod network;
mod requests;
mod rollback;
mod routes;
mod secrets;
mod views;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_apps_model::PathId;
use mezzo_proto::v1::scheduler::event::AgentConditions;
use mezzo_proto::v1::{self, TaskState};
use mezzo_types::{FrameworkId, Now, TaskId, is_terminal};

use self::autoscaling::Measured;
use crate::catalog::VersionCache;
use crate::context::Context;
use crate::deployments::Deployments;
use crate::instance::{condition_of, has_ended};
use crate::offer::Offer;
use crate::queue::Queue;
use crate::store::{Store, Table};
use crate::timers::Timer;
use crate::workload::{Progress, Workload};
use crate::workloads::Workloads;
use crate::{Catalog, Config, Effect, Event, Input, InstanceId, RestoreError, Violation, calls};

/// Interval of the search for tasks that belong to no instance, as in Marathon.
const RECONCILIATION_INTERVAL: Duration = Duration::from_secs(600);
/// The same interval after a restore, because agents return at different times.
const RECOVERY_INTERVAL: Duration = Duration::from_secs(15);
/// The same interval in the first seconds after a restore, when most agents return.
const EARLY_INTERVAL: Duration = Duration::from_secs(2);
/// Time from the first sign that an agent has returned until the search for its unknown tasks.
/// Agents share a search.
const RETURN_DELAY: Duration = Duration::from_secs(1);

/// The state of the leading scheduler.
pub struct Scheduler {
    /// The framework's first id and its current id, which differ after a teardown. Reservations
    /// carry the first id, so resident instances still find their volumes.
    framework_ids: Option<[FrameworkId; 2]>,
    catalog: Catalog,
    deployments: Deployments,
    workloads: Workloads,
    queue: Queue,
    measured: Measured,
    /// Apps whose demands are computed at the end of the round, so that several changes cost one
    /// computation.
    stale_demands: BTreeSet<PathId>,
    unreadable: Vec<RestoreError>,
    cx: Context,
}

impl Scheduler {
    /// Continues from the stored records, which are empty at the first start. `seed` must be
    /// random.
    ///
    /// Holds all apps if the records are `from_backup`, and otherwise the apps that have unreadable
    /// records.
    pub fn restore(
        config: Config,
        now: Now,
        seed: [u64; 2],
        records: impl IntoIterator<Item = (String, Vec<u8>)>,
        from_backup: bool,
    ) -> Result<Scheduler, RestoreError> {
        let (store, mut snapshot) = Store::open(&config, records);
        let mut cx = Context::new(config, now, seed, store);
        cx.volume_deletions.restore(&mut snapshot, &mut cx.roles);
        cx.kept.restore(&mut snapshot);
        cx.holds.restore(&mut snapshot);
        let ids = snapshot.read::<[String; 2]>(Table::Framework).pop();

        let mut catalog = Catalog::restore(&mut snapshot, &cx.config, now.into());
        catalog.restore_routes(&mut snapshot, &mut cx);
        cx.changed_endpoints.extend(catalog.apps(&PathId::root()).map(|app| app.id.clone()));

        let mut versions = VersionCache::new(&catalog);
        let mut scheduler = Scheduler {
            framework_ids: ids.map(|ids| ids.map(FrameworkId::from)),
            deployments: Deployments::restore(&mut snapshot, &mut versions, &mut cx),
            workloads: Workloads::restore(&mut snapshot, &mut versions, &mut cx),
            catalog,
            queue: Queue::default(),
            measured: Measured::default(),
            stale_demands: BTreeSet::new(),
            unreadable: Vec::new(),
            cx,
        };

        scheduler.hold_unreadable(snapshot.unreadable)?;
        if from_backup {
            scheduler.hold_all();
        }

        for deployment in scheduler.deployments.iter() {
            scheduler.workloads.begin_step(deployment, &scheduler.catalog, &mut scheduler.cx);
        }
        scheduler.settle();
        Ok(scheduler)
    }

    /// Handles an event of the subscription.
    pub fn handle(&mut self, now: Now, input: Input) {
        self.cx.now = now;
        match input {
            Input::Subscribed { id, region } => {
                self.cx.region = region;
                if self.framework_id() != Some(&id) {
                    let first = self.framework_ids.take().map_or(id.clone(), |[first, _]| first);
                    self.cx.store.put(Table::Framework, "ids", &[first.as_str(), id.as_str()]);
                    self.framework_ids = Some([first, id]);
                }
                self.set_subscribed(true);
            }
            Input::Disconnected if self.cx.is_subscribed() => self.set_subscribed(false),
            Input::Disconnected => {}
            Input::Offers(offers) => self.use_offers(offers),
            Input::InverseOffers(offers) => {
                for offer in &offers {
                    self.start_drain(offer);
                }
            }
            Input::InverseRescinded(id) => self.cancel_drains(|inverse_offer| *inverse_offer == id),
            Input::Update(status) => self.update(status),
            Input::Inventory(state) => self.take_inventory(*state),
            Input::Quotas(quotas) => self.check_quotas(&quotas),
            Input::Requests(id, load) => self.apply_requests(&id, load),
            Input::Usage(usage) => self.apply_usage(&usage),
            Input::Wake(id) if self.can_wake(&id) => {
                self.workloads.change(&id, |workload| workload.wake(&mut self.cx));
            }
            Input::Wake(_) => {}
            Input::Certificates(expiries) => {
                self.catalog.routes.switches.set_certificates(expiries, &mut self.cx);
            }
            Input::AgentRemoved(agent) => self.agent_removed(&agent),
            Input::AgentConditions(event) => self.apply_conditions(&event),
        }

        self.settle();
    }

    /// Fires the timers that are due.
    pub fn handle_timeout(&mut self, now: Now) {
        self.cx.now = now;
        self.settle();
    }

    /// Returns the next deadline in monotonic nanoseconds. Take all effects first.
    pub fn poll_timeout(&self) -> Option<u64> {
        self.cx.poll_timeout()
    }

    /// Returns the next effect. Take all effects at the end of each round; its changes are then
    /// stored atomically.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        while let Some(id) = self.cx.changed_instances.pop_first() {
            match self.workloads.instance(&id) {
                Some(instance) => self.cx.store.put(Table::Instances, id, &instance.record()),
                None => self.cx.store.delete(Table::Instances, id),
            }
        }
        self.update_demands();
        self.cx.poll_effect()
    }

    /// Checks the consistency of the whole state, for tests.
    pub fn check_invariants(&self) -> Result<(), Violation> {
        for workload in self.workloads.iter() {
            workload.check_invariants()?;
            let app = workload.id().clone();
            if workload.versions().any(|version| self.catalog.app_version(&app, version).is_none())
            {
                return Err(Violation { app, rule: "each version in use must be stored" });
            }
        }
        Ok(())
    }

    /// Fires timers and examines changed apps until nothing changes.
    fn settle(&mut self) {
        loop {
            while let Some(timer) = self.cx.pop_due_timer() {
                self.fire(timer);
            }

            let Some(id) = self.workloads.pop_changed(&mut self.cx) else { return };
            let is_held = self.review_hold(&id);
            self.review_measurements(&id);

            let cx = &mut self.cx;
            let (progress, need) = match self.workloads.get_mut(&id) {
                // Without launches, an update must not stop the instances that it cannot replace.
                Some(_) if is_held || cx.config.no_launches => (Progress::Ongoing, None),
                Some(workload) => (workload.converge(cx), workload.need(cx.now)),
                None => (Progress::Complete, None),
            };

            cx.writers.set_awaited(&id, self.workloads.get(&id).and_then(Workload::awaited_writer));
            self.queue.set(&id, need, cx);
            self.stale_demands.insert(id.clone());
            self.workloads.release_dependents(&id, &self.deployments, &self.catalog, cx);

            match progress {
                // The progress is that of the app's old definition.
                _ if self.workloads.awaited_job(&id).is_some() => {}
                Progress::Ongoing => {}
                Progress::Complete => {
                    if let Some(deployment) = self.deployments.complete(&id, cx) {
                        self.workloads.begin_step(deployment, &self.catalog, cx);
                    }
                }
                Progress::Failed(limit) => self.fail_deployment_of(&id, &limit),
            }
        }
    }

    fn fire(&mut self, timer: Timer) {
        let workloads = &mut self.workloads;
        let cx = &mut self.cx;
        match timer {
            Timer::Instance(id) => {
                workloads.change(&id.app, |workload| workload.handle_instance_timer(&id, cx));
            }
            Timer::SpareDelay(id) => {
                workloads.change(&id.app, |workload| workload.end_spare_delay(&id, cx));
            }
            Timer::Probation(id) => {
                workloads.change(&id.app, |workload| workload.end_probation(&id, cx));
            }
            Timer::Shutdown(agent, step) => {
                self.for_instances_on(&agent, |workload, id, cx| workload.shut_down(id, step, cx));
            }
            Timer::App(id, timer) => {
                workloads.change(&id, |workload| workload.handle_timer(timer, cx));
            }
            Timer::Claim(claim, role) => self.catalog.routes.ledger.remove(&claim, &role, cx),
            Timer::Reconciliation => {
                cx.volume_deletions.demand_offers(cx.now, &mut cx.roles);

                cx.call(calls::reconcile(&[]));
                cx.searched_at_unix_ns = cx.now.unix_ns;
                let is_urgent = cx.holds.is_recovering(cx.time())
                    || cx.holds.iter().any(|(_, hold)| hold.has_unlisted_stray());
                cx.needs_inventory = is_urgent || cx.holds.iter().next().is_some();

                let interval = if is_urgent { RECOVERY_INTERVAL } else { RECONCILIATION_INTERVAL };
                let is_early = cx.holds.has_just_begun(cx.time());
                cx.set_timer(timer, Some(if is_early { EARLY_INTERVAL } else { interval }));

                // Demands also depend on the free storage, a recovery and the age of failed starts.
                self.review_demands();
            }
            Timer::Quotas => self.ask_for_quotas(),
            Timer::Requests => self.ask_for_requests(),
            Timer::Usage => self.ask_for_usage(),
        }
    }

    fn set_subscribed(&mut self, is_subscribed: bool) {
        self.cx.set_subscribed(is_subscribed);
        // The master repeats its inverse offers in each subscription.
        self.cancel_drains(|_| true);
        for workload in self.workloads.iter_mut() {
            workload.reconcile(&mut self.cx);
        }
        // The conditions belong to the previous subscription.
        self.apply_conditions(&AgentConditions { reset: Some(true), conditions: Vec::new() });
    }

    fn use_offers(&mut self, messages: Vec<v1::Offer>) {
        for message in &messages {
            self.agent_seen(&(&message.agent_id).into());
        }
        self.settle();

        let Scheduler { catalog, workloads, queue, cx, .. } = self;
        let Some([first_id, _]) = &self.framework_ids else { return };
        let mut by_role: BTreeMap<String, Vec<Offer>> = BTreeMap::new();
        for message in messages {
            let offer = Offer::receive(message, first_id.clone(), cx);
            by_role.entry(offer.role().to_owned()).or_default().push(offer);
        }

        for (role, mut offers) in by_role {
            queue.for_each_due(&role, |need, statistics| {
                let group = need.app.id.top_level_group().and_then(|id| catalog.group(&id));
                let enforce_role = group.is_some_and(|group| group.settings.enforce_role);
                workloads.change(&need.app.id, |workload| {
                    workload.launch(need, enforce_role, &mut offers, statistics, cx);
                });
            });
            for offer in offers {
                offer.answer(cx);
            }
        }
    }

    fn update(&mut self, status: v1::TaskStatus) {
        if status.state() == TaskState::TaskRunning
            && let Some(agent) = &status.agent_id
        {
            self.agent_seen(&agent.into());
        }

        let cx = &mut self.cx;
        let task = TaskId::from(&status.task_id);
        let state = status.state();
        let id = InstanceId::parse(task.as_str());

        if let Some(id) =
            id.clone().filter(|id| is_terminal(state) && self.workloads.instance(id).is_none())
        {
            cx.emit(Event::UnknownInstanceTerminated { id, condition: condition_of(state) });
        }
        if let Some(id) = id.as_ref().filter(|id| cx.holds.contains(&id.app))
            && self.workloads.instance(id).is_some_and(|stored| !stored.confirmed)
        {
            cx.shorten_timer(Timer::Reconciliation, RETURN_DELAY);
        }

        let is_known = match &id {
            Some(id) => self.workloads.change(&id.app, |workload| workload.update(id, &status, cx)),
            None => None,
        };

        if let Some(key) = status.agent_id.as_ref().map(|agent| (task.clone(), agent.into())) {
            // These states can follow a lost launch. The master then does not know the task, and
            // will not report by itself that the agent has returned or left.
            if is_known == Some(true)
                && matches!(state, TaskState::TaskUnreachable | TaskState::TaskDropped)
            {
                cx.reconciliation.insert(cx.now, key);
            } else {
                cx.reconciliation.remove(&key);
            }
        }

        if has_ended(state) || matches!(state, TaskState::TaskKilling | TaskState::TaskUnreachable)
        {
            cx.kills.answered(&task);
            if let Some(id) = id.filter(|id| cx.holds.contains(&id.app)) {
                cx.holds.forget_task(&id, &task);
                cx.changed_endpoints.insert(id.app);
            }
        } else if is_known != Some(true) {
            match id.filter(|id| self.is_stray(id, &task)) {
                Some(id) => self.record_stray(&id, &status),
                None => self.cx.kills.request(task),
            }
        }

        if let Some(call) = calls::acknowledge(status) {
            self.cx.call(call);
        }
    }
}
