//! The engine, which connects the parts of this crate.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use mezzo_proto::v1::scheduler::{Call, event};
use mezzo_proto::v1::{TaskState, TaskStatus};
use mezzo_toolkit::{AgentConditions, Condition, OfferPool, OwnedVolume, Owner};
use mezzo_types::{AgentId, FrameworkId, Now, Resource, Resources, TaskId};

use crate::deletions::Deletions;
use crate::deliberate_bug::{Bug, is_on};
use crate::kills::Kills;
use crate::reconciliation::{Reconciliation, reconcile_call};
use crate::{
    Deletion, Demands, Doubt, Hold, Holds, Reservation, Search, Stop, Stray, TaskRelation, Wait,
    gate, has_ended,
};

/// Maximum number of reservations that one offer destroys, which keeps its ACCEPT within the
/// master's limits.
const DESTROYED_MAX: usize = 16;
/// Time for the master to report all tasks in a subscription, before they can show that a backup is
/// current.
const RESUME_DELAY: Duration = Duration::from_secs(15);

/// A message for the master.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Sends a call, which lacks the framework id.
    Call(Call),
    /// Sends UPDATE_FRAMEWORK.
    Roles { roles: Vec<String>, suppressed: Vec<String> },
}

/// One framework's dealings with the master. `O` is the id of an owner. `R` is the id of a
/// reservation, whose text is stored in labels. If its text is a persistence id, `LABEL#NAME`, it
/// stands for the reservation without its other volumes.
pub struct Engine<O, R> {
    /// The offers that the framework asks for.
    pub demands: Demands<O>,
    /// The search for tasks that the records lack.
    pub search: Search,
    /// The owners whose records may be incomplete.
    pub holds: Holds<O>,
    /// The framework's first id and its current id, which differ after a teardown.
    framework_ids: Option<[FrameworkId; 2]>,
    /// The framework's principal, which reservations and volumes must name.
    principal: Option<String>,
    is_subscribed: bool,
    /// The end of the running [`RESUME_DELAY`].
    resume_at_ns: Option<u64>,
    conditions: AgentConditions,
    reconciliation: Reconciliation,
    kills: Kills<O>,
    deletions: Deletions<O, R>,
}

impl<O: Ord + Clone, R: Ord + Clone + Display + FromStr> Engine<O, R> {
    /// Creates an engine that is not subscribed. `framework_ids` is the last record that
    /// [`subscribe`](Self::subscribe) has returned.
    pub fn new(framework_ids: Option<[String; 2]>, principal: Option<String>) -> Self {
        Engine {
            demands: Demands::new(),
            search: Search::default(),
            holds: Holds::new(),
            framework_ids: framework_ids.map(|ids| ids.map(FrameworkId::from)),
            principal,
            is_subscribed: false,
            resume_at_ns: None,
            conditions: AgentConditions::default(),
            reconciliation: Reconciliation::new(),
            kills: Kills::new(),
            deletions: Deletions::new(),
        }
    }

    /// Returns the id to subscribe with; `None` before the first subscription.
    pub fn framework_id(&self) -> Option<&FrameworkId> {
        self.framework_ids.as_ref().map(|[_, current]| current)
    }

    /// Returns the id in the labels of reservations. It never changes, so volumes outlast a
    /// teardown.
    pub fn first_framework_id(&self) -> Option<&FrameworkId> {
        self.framework_ids.as_ref().map(|[first, _]| first)
    }

    /// Returns whether calls can reach a master.
    pub fn is_subscribed(&self) -> bool {
        self.is_subscribed
    }

    /// Begins a subscription. Returns a record to store if the framework's id has changed.
    #[must_use]
    pub fn subscribe(&mut self, now: Now, id: FrameworkId) -> Option<[String; 2]> {
        self.disconnect();
        self.is_subscribed = true;
        self.search.resume(now);
        self.resume_at_ns = (!self.holds.is_empty()).then(|| now.plus(RESUME_DELAY));
        // A stray may have ended meanwhile, and a search reports only the live tasks.
        self.reconcile_strays(now, |_| true);

        if self.framework_id() == Some(&id) {
            return None;
        }
        let first = self.first_framework_id().unwrap_or(&id).clone();
        let record = [first.to_string(), id.to_string()];
        self.framework_ids = Some([first, id]);
        Some(record)
    }

    /// Ends the subscription, and forgets its unanswered calls.
    pub fn disconnect(&mut self) {
        self.is_subscribed = false;
        self.demands.resubscribe();
        self.search.pause();
        self.reconciliation = Reconciliation::new();
        self.kills = Kills::new();
    }

    /// Returns the next deadline in monotonic nanoseconds. Call [`flush`](Self::flush) first.
    pub fn poll_timeout(&self) -> Option<u64> {
        if !self.is_subscribed {
            return None;
        }

        let deadlines = [
            self.resume_at_ns,
            self.demands.poll_timeout(),
            self.search.poll_timeout(),
            self.reconciliation.poll_timeout(),
            self.kills.poll_timeout(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Appends the calls that are due. Call this at the end of a round, after its writes and its
    /// answers to offers.
    pub fn flush(&mut self, now: Now, effects: &mut VecDeque<impl From<Effect>>) {
        if !self.is_subscribed {
            return;
        }

        let mut send = |call| effects.push_back(Effect::Call(call).into());
        if self.search.poll(now) {
            send(reconcile_call(&[]));
            // A master that limits the offers has no other reason to show that a volume is gone.
            self.demands.set_probes(now, self.deletions.next_probes(now));
        }
        while let Some(call) = self.kills.poll_call(now, &self.holds) {
            send(call);
        }
        while let Some(call) = self.reconciliation.poll_call(now) {
            send(call);
        }
        self.demands.flush(now, effects);
    }

    // Agents

    /// Returns the agents that are silent, are shutting down, or have problems.
    pub fn conditions(&self) -> &AgentConditions {
        &self.conditions
    }

    /// Applies an event. Returns the agents whose condition has changed, each with its former
    /// condition.
    pub fn apply_conditions(
        &mut self,
        now: Now,
        event: &event::AgentConditions,
    ) -> BTreeMap<AgentId, Condition> {
        let former = self.conditions.apply(event);
        if self.conditions.have_problems_changed(&former) {
            self.demands.revive_all();
        }

        for (agent, condition) in &former {
            if let Some(suspicion) = condition.suspicion
                && self.conditions.get(agent).suspicion.is_none()
            {
                self.search.silence_ended(now, suspicion.silent_since_unix_ns);
            }
        }
        former
    }

    /// Forgets and returns the conditions of the previous subscription. The master repeats those
    /// that still apply.
    pub fn reset_conditions(&mut self) -> BTreeMap<AgentId, Condition> {
        self.conditions.apply(&event::AgentConditions { reset: Some(true), conditions: Vec::new() })
    }

    // Tasks

    /// Asks the master for the state of a task, until it answers or the subscription ends.
    pub fn reconcile(&mut self, now: Now, task: TaskId, agent: AgentId) {
        self.reconciliation.ask(now, task, agent);
    }

    /// Applies the status of a task. Pass every status, after the records have got it.
    pub fn update(&mut self, now: Now, owner: &O, status: &TaskStatus, relation: TaskRelation) {
        let task = TaskId::from(&status.task_id);
        self.reconciliation.update(now, &task, status, relation);

        let state = status.state();
        // A task that a user has killed is no reason for a new hold.
        let is_stray = relation == TaskRelation::Stray
            && !has_ended(state)
            && (self.holds.has_stray(owner, task.as_str()) || !self.kills.is_requested(&task));

        match (state, relation) {
            _ if has_ended(state) => self.kills.cancel(&task),
            // The master answers a kill with the same state. If the task returns, its next status
            // leads to a new kill.
            (TaskState::TaskUnreachable, _) => self.kills.cancel(&task),
            (TaskState::TaskKilling, _) => self.kills.answered(now, &task),
            (_, TaskRelation::Obsolete) => self.kills.add(owner, task.clone(), Stop::Retire),
            (_, TaskRelation::Stray) if is_on(Bug::KillsStrays) => {
                self.kills.add(owner, task.clone(), Stop::Requested);
            }
            // An earlier kill must not hit the task after its adoption.
            (_, TaskRelation::Stray) => self.kills.cancel_unless_requested(&task),
            (_, TaskRelation::Recorded) => {}
        }

        if is_stray {
            self.search_if_newly_held(now, owner);
            self.holds.add_stray(owner, task, status);
        } else {
            self.holds.remove_stray(owner, &task);
        }
    }

    /// Asks the gate whether a task of `owner` may stop. Ask before the first step of a stop, such
    /// as taking the task out of routing.
    ///
    /// # Errors
    /// The reason why the task must keep running.
    pub fn check_stop(&self, owner: &O, reason: Stop) -> Result<(), Wait> {
        gate::check(reason, self.holds.get(owner))
    }

    /// Kills a task as soon as the gate allows that, and repeats the kill until the task has ended.
    /// Call this again if the task runs after it was unreachable, or in a new subscription.
    pub fn kill(&mut self, owner: &O, task: TaskId, reason: Stop) {
        self.kills.add(owner, task, reason);
    }

    /// Kills the strays of an owner. Only a user may decide that.
    pub fn kill_strays(&mut self, owner: &O) {
        for (task, _) in self.holds.strays(owner) {
            self.kills.add(owner, task.clone(), Stop::Requested);
        }
    }

    // Holds

    /// Holds an owner, or adds a reason to its hold.
    pub fn hold(&mut self, now: Now, owner: &O, doubt: Doubt) {
        self.search_if_newly_held(now, owner);
        self.holds.add_doubt(owner, doubt);
    }

    /// Returns the held owners once the master has had the time to report their tasks. Call this at
    /// each timeout, and [`review_hold`](Self::review_hold) for each result.
    pub fn take_due_holds(&mut self, now: Now) -> Vec<O> {
        if self.resume_at_ns.take_if(|end_ns| now.reached(*end_ns)).is_none() {
            return Vec::new();
        }
        self.holds.iter().map(|(owner, _)| owner.clone()).collect()
    }

    /// Ends a hold and returns true if no reason for it is left. `matches_tasks` says that the
    /// owner's tasks run as its records describe them.
    pub fn review_hold(&mut self, now: Now, owner: &O, matches_tasks: bool) -> bool {
        let is_current = matches_tasks && self.is_subscribed && self.resume_at_ns.is_none();
        let is_over = self.holds.get(owner).is_some_and(|hold| !hold.is_needed(is_current));
        if is_over {
            self.end_hold(now, owner);
        }
        is_over
    }

    /// Ends a hold regardless of its reasons, and returns it. Only a user may decide that.
    pub fn end_hold(&mut self, now: Now, owner: &O) -> Option<Hold> {
        let hold = self.holds.remove(owner)?;
        self.kills.retry_refused(owner);
        // An agent that returns late can still bring a stray.
        self.search.intensify(now);
        Some(hold)
    }

    /// Asks the master whether the selected strays still run.
    pub fn reconcile_strays(&mut self, now: Now, is_selected: impl Fn(&Stray) -> bool) {
        for (task, stray) in self.holds.all_strays().filter(|(_, stray)| is_selected(stray)) {
            if let Some(agent) = &stray.status.agent_id {
                self.reconciliation.ask(now, task.clone(), agent.into());
            }
            // An agent can be unreachable for ever.
            if stray.status.state() != TaskState::TaskUnreachable {
                self.search.intensify(now);
            }
        }
    }

    /// Searches for further strays if a hold is about to begin.
    fn search_if_newly_held(&mut self, now: Now, owner: &O) {
        if !self.holds.contains(owner) {
            self.search.intensify(now);
        }
    }

    // Reservations and volumes

    /// Returns the framework's volumes among the resources of a task.
    pub fn volumes_in(&self, resources: &Resources) -> Vec<OwnedVolume> {
        let Some(framework) = self.first_framework_id() else { return Vec::new() };
        let volumes = resources.iter().filter_map(|resource| OwnedVolume::of(resource, framework));
        volumes.map(|(_, volume)| volume).collect()
    }

    /// Describes a volume that the framework has created. Any framework can copy the labels, but
    /// the master checks the principal.
    pub fn own_volume(&self, resource: &Resource) -> Option<OwnedVolume> {
        let (_, volume) = OwnedVolume::of(resource, self.first_framework_id()?)?;
        let creator = &resource.disk.as_ref()?.persistence.as_ref()?.principal;
        (creator.as_deref() == self.principal.as_deref()).then_some(volume)
    }

    /// Returns the framework's reservations and volumes among the remaining resources of an offer.
    pub fn reservations_in(&self, offer: &OfferPool) -> Vec<R> {
        let Some(framework) = self.first_framework_id() else { return Vec::new() };
        let labels = offer.owners(framework);
        let volumes = offer
            .remaining()
            .iter()
            .filter(|resource| OwnedVolume::of(resource, framework).is_some());
        let ids =
            labels.iter().map(String::as_str).chain(volumes.filter_map(Resource::persistence_id));
        ids.filter_map(|id| id.parse().ok()).collect()
    }

    /// Returns the labels of a reservation. Before the first subscription, they match no resource.
    pub fn labels(&self, id: &R) -> Owner {
        let mut label = id.to_string();
        label.truncate(label.find('#').unwrap_or(label.len()));
        Owner {
            framework: self.first_framework_id().cloned().unwrap_or_else(|| "".into()),
            instance: label,
            principal: self.principal.clone(),
        }
    }

    /// Returns a reservation of `owner`, which need not exist yet.
    pub fn reservation(&self, owner: &O, id: &R) -> Reservation {
        let volume = Some(id.to_string()).filter(|id| id.contains('#'));
        Reservation::new(self.labels(id), volume, self.holds.contains(owner))
    }

    /// Requests the destruction of a reservation's volumes, and asks for the offers that have them.
    /// Store the request, and repeat it after a failover.
    ///
    /// Returns the request that was dropped to make room. The volumes of that request stay.
    pub fn delete(&mut self, id: R, deletion: Deletion<O>) -> Option<R> {
        self.end_deletion(&id);
        let evicted = self.deletions.next_to_evict().cloned();
        if let Some(evicted) = &evicted {
            self.end_deletion(evicted);
        }

        self.demands.add_waiter(&deletion.role);
        self.deletions.insert(id, deletion);
        evicted
    }

    /// Returns the pending request to delete a reservation.
    pub fn deletion(&self, id: &R) -> Option<&Deletion<O>> {
        self.deletions.get(id)
    }

    /// Forgets a request that is complete, or that the scheduler withdraws.
    pub fn end_deletion(&mut self, id: &R) {
        if let Some(deletion) = self.deletions.remove(id) {
            self.demands.remove_waiter(&deletion.role);
        }
    }

    /// Learns from an unused offer which reservations no longer exist. Returns the requests that
    /// have ended or changed.
    pub fn observe_deletions(&mut self, now: Now, offer: &OfferPool) -> Vec<R> {
        self.demands.end_probe(offer);

        let mut changed = self.reservations_in(offer);
        changed.retain(|id| self.deletions.note_presence(id, &offer.agent().id));

        for id in self.deletions.find_absent(now, offer) {
            self.end_deletion(&id);
            changed.push(id);
        }
        changed
    }

    /// Destroys the offered volumes whose deletion was requested, unless their owner is held. No
    /// other function deletes data. Returns the number of destroyed reservations. Call
    /// [`observe_deletions`](Self::observe_deletions) first.
    pub fn destroy_volumes(&mut self, now: Now, offer: &mut OfferPool) -> usize {
        let mut count = 0;
        for id in Vec::from_iter(self.deletions.on_agent(&offer.agent().id).cloned()) {
            let Some(Deletion { owner, role, .. }) = self.deletions.get(&id) else { continue };
            let reservation = self.reservation(owner, &id);
            let offered = reservation.unused(offer);

            // An offer also has the reservations of its role's ancestors.
            if role == offer.role()
                && count < DESTROYED_MAX
                && !offered.is_empty()
                && self.deletions.begin_attempt(now, &id, offered)
            {
                count += usize::from(reservation.destroy(offer));
            }
        }
        count
    }
}
