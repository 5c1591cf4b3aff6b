//! One operation, from its place in the queue to its end.

use std::mem::discriminant;
use std::time::Duration;

use mezzo_apps_model::backup::{
    self, ClientCopy, DataSet, OperationKind, OperationPhase, StepTask,
};
use mezzo_apps_model::{PathId, Timestamp};
use mezzo_apps_volumes::Volumes;
use mezzo_backups::SnapshotId;
use mezzo_instances::TaskRelation;
use mezzo_proto::v1::TaskStatus;
use mezzo_text::truncated;
use mezzo_toolkit::Mismatch;
use mezzo_types::{AgentId, Now, TaskId};
use serde::{Deserialize, Serialize};

use super::chains::Chains;
use super::step_run::{StepResult, StepRun, StepVerdict};
use super::storages::Storages;
use super::wait::{AGENT_LIMIT, OperationWait};
use super::work::Work;
use super::{Parts, View, selection};
use crate::chronicle::operations as chronicle;
use crate::encoding::encode;
use crate::offer::Offer;
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::store::{Store, Table};
use crate::timers::Timer;
use crate::{Error, OperationError, StopAnswer, StopCheck, tenant};

/// The start of the ids of the steps' tasks, which continue with `OPERATION.NUMBER`.
const TASK_PREFIX: &str = "operation-";
/// Interval at which the master is asked about a task that does not run yet, in case its ACCEPT was
/// lost.
const LAUNCH_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum length of the cause that a client names. The record and the journal keep that text.
const CAUSE_CHARS_MAX: usize = 500;

#[derive(Serialize, Deserialize)]
pub(super) struct RunningOperation {
    /// Also the id of the snapshot that the operation makes.
    id: SnapshotId,
    /// The position among the operations of the set's owner.
    sequence: u64,
    set: DataSet,
    author: Option<String>,
    work: Work,
    phase: OperationPhase,
    started_at: Timestamp,
    ended_at: Option<Timestamp>,
    error: Option<String>,
    /// The steps of the phase.
    steps: Vec<StepRun>,
    /// The steps whose tasks are being killed.
    leftovers: Vec<StepRun>,
    launches: u32,
    last_task: Option<StepTask>,
    /// The present wait, and its start in monotonic nanoseconds.
    #[serde(skip)]
    wait: Option<(OperationWait, u64)>,
    /// True while the engine counts the operation as a waiter for offers.
    #[serde(skip)]
    awaits_offers: bool,
    #[serde(skip)]
    is_settled: bool,
    /// The record as it was last stored.
    #[serde(skip)]
    stored: Vec<u8>,
}

impl RunningOperation {
    pub fn new(
        sequence: u64,
        set: DataSet,
        work: Work,
        author: Option<&str>,
        round: &mut Round,
    ) -> RunningOperation {
        RunningOperation {
            id: SnapshotId::from_random(round.ids.next_u64()),
            sequence,
            set,
            author: author.map(str::to_owned),
            work,
            phase: OperationPhase::Queued,
            started_at: round.time(),
            ended_at: None,
            error: None,
            steps: Vec::new(),
            leftovers: Vec::new(),
            launches: 0,
            last_task: None,
            wait: None,
            awaits_offers: false,
            is_settled: false,
            stored: Vec::new(),
        }
    }

    /// Returns the id of the operation to which a task belongs.
    pub fn id_in(task: &str) -> Option<&str> {
        Some(task.strip_prefix(TASK_PREFIX)?.rsplit_once('.')?.0)
    }

    pub fn id(&self) -> &str {
        self.id.as_str()
    }

    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    pub fn set(&self) -> &DataSet {
        &self.set
    }

    pub fn work(&self) -> &Work {
        &self.work
    }

    pub fn phase(&self) -> OperationPhase {
        self.phase
    }

    pub fn started_at(&self) -> Timestamp {
        self.started_at
    }

    pub fn ended_at(&self) -> Option<Timestamp> {
        self.ended_at
    }

    /// Returns whether the operation has yet to end, or one of its tasks may still run.
    pub fn is_active(&self) -> bool {
        !self.phase.has_ended() || !self.leftovers.is_empty()
    }

    /// Returns whether a review has found that nothing is left to do.
    pub fn is_settled(&self) -> bool {
        self.is_settled
    }

    /// Returns whether the operation has failed, and an instance that it has stopped is still down.
    pub fn leaves_apps_down(&self, view: View) -> bool {
        self.phase == OperationPhase::Failed
            && matches!(&self.work, Work::Set(work) if work.leaves_apps_down(view))
    }

    /// Continues an operation of a former leader.
    pub fn resume(&mut self, store: &mut Store, volumes: &mut Volumes) {
        self.work.resume(volumes);
        self.is_settled = !self.is_active();
        self.stored = encode(&*self);
        self.charge(store);
    }

    /// Acts on the changes since the last call. A queued operation begins if it `has_turn`.
    pub fn review(&mut self, has_turn: bool, storages: &mut Storages, parts: &mut Parts) {
        let is_queued = self.phase == OperationPhase::Queued;
        if is_queued && !has_turn && !self.stored.is_empty() {
            return;
        }

        if is_queued && let Work::Set(work) = &mut self.work {
            work.lock_missing_volumes(parts);
        }
        if is_queued && has_turn {
            let begun = self.begin(storages, parts);
            self.fail_on(begun, parts);
        }

        // A failure can lead to the phase `Starting`, which needs its own review.
        while self.phase != OperationPhase::Queued
            && let Err(error) = self.advance(storages, parts)
        {
            self.fail(&error, parts);
        }

        // The master refuses to destroy a mounted volume, and then drops the rest of that ACCEPT.
        self.expire_leftovers(parts.round);
        if self.error.is_some()
            && self.leftovers.is_empty()
            && let Some(destination) = self.work.take_destination()
        {
            destination.discard(&mut parts.round.store, &mut parts.cluster.engine, parts.volumes);
        }

        self.ask_for_offers(parts);
        self.save(&mut parts.round.store);
        self.is_settled = !self.is_active();
    }

    fn begin(&mut self, storages: &Storages, parts: &mut Parts) -> Result<(), Error> {
        self.started_at = parts.round.time();
        self.work.begin(&mut self.set, storages, parts)?;
        self.enter_next_phase(parts.round, &mut parts.cluster.engine);
        Ok(())
    }

    /// Passes all phases whose work is done, and times the wait that follows.
    fn advance(&mut self, storages: &mut Storages, parts: &mut Parts) -> Result<(), Error> {
        while !self.phase.has_ended() {
            let own_wait = self.review_work(parts)?;
            if let Some(wait) = own_wait.or_else(|| self.wait_for_steps(&parts.cluster.engine)) {
                return self.time_wait(wait, parts.round, &parts.cluster.engine);
            }
            self.complete_phase(StepResult::default(), storages, parts)?;
        }
        Ok(())
    }

    fn review_work(&mut self, parts: &mut Parts) -> Result<Option<OperationWait>, Error> {
        let has_tasks = self.steps.iter().all(StepRun::is_running);
        self.work.review(self.phase, has_tasks, parts)
    }

    fn wait_for_steps(&self, engine: &InstanceEngine) -> Option<OperationWait> {
        let waits = self.steps.iter().map(|step| step.wait(&self.set.role, engine));
        waits.min_by_key(OperationWait::is_work)
    }

    /// Fails if a wait has lasted too long. The time without a master does not count.
    fn time_wait(
        &mut self,
        wait: OperationWait,
        round: &mut Round,
        engine: &InstanceEngine,
    ) -> Result<(), Error> {
        let since_ns = match &self.wait {
            Some((old, since_ns)) if discriminant(old) == discriminant(&wait) => *since_ns,
            _ => round.now.mono_ns,
        };

        if let Some(mut limit) = wait.limit(&round.config)
            && engine.is_subscribed()
        {
            // The user is waiting for the cause of the failure.
            if self.error.is_some() {
                limit = limit.min(AGENT_LIMIT);
            }
            let mut delay = limit.saturating_sub(round.now.since(since_ns));
            if delay.is_zero() {
                return Err(OperationError::TimedOut { limit, wait: wait.to_string() }.into());
            }

            if matches!(wait, OperationWait::Launch(_)) {
                delay = delay.min(LAUNCH_CHECK_INTERVAL);
            }
            round.ensure_timer(Timer::Operations(self.set.owner.clone()), delay);
        }

        self.wait = Some((wait, since_ns));
        Ok(())
    }

    fn complete_phase(
        &mut self,
        result: StepResult,
        storages: &mut Storages,
        parts: &mut Parts,
    ) -> Result<(), Error> {
        self.work.complete(&self.id, &self.set, self.phase, result, storages, parts)?;
        self.enter_next_phase(parts.round, &mut parts.cluster.engine);
        Ok(())
    }

    /// Completes a phase through its steps. A result counts only if the set is still as it was.
    fn complete_steps(
        &mut self,
        result: StepResult,
        storages: &mut Storages,
        parts: &mut Parts,
    ) -> Result<(), Error> {
        self.review_work(parts)?;
        self.complete_phase(result, storages, parts)
    }

    fn enter_next_phase(&mut self, round: &mut Round, engine: &mut InstanceEngine) {
        let phases = self.work.phases();
        let next = phases.iter().position(|phase| *phase == self.phase).map_or(0, |own| own + 1);

        match phases.get(next) {
            _ if self.error.is_some() => self.enter(OperationPhase::Failed, round, engine),
            Some(phase) => self.enter(*phase, round, engine),
            None => self.enter(OperationPhase::Succeeded, round, engine),
        }
    }

    fn enter(&mut self, phase: OperationPhase, round: &mut Round, engine: &mut InstanceEngine) {
        for mut step in self.steps.drain(..) {
            step.kill(engine);
            self.leftovers.push(step);
        }
        self.leftovers.retain(StepRun::has_task);

        self.phase = phase;
        self.wait = None;
        self.steps = self.work.sites(phase).into_iter().map(StepRun::new).collect();
        round.wakeups.add_role(&self.set.role);

        if phase.has_ended() {
            self.ended_at = Some(round.time());
            let is_routine = self.work.is_routine();
            chronicle::record_end(&self.describe(), is_routine, self.author.as_deref(), round);
        }
    }

    fn fail_on(&mut self, outcome: Result<(), Error>, parts: &mut Parts) {
        if let Err(error) = outcome {
            self.fail(&error, parts);
        }
    }

    /// Ends the operation. If it has stopped apps, it first waits for their start, so that the next
    /// operation does not stop a further replica.
    pub fn fail(&mut self, error: &Error, parts: &mut Parts) {
        let mut reason = error.to_string();
        let mut awaits_start = false;
        if self.phase == OperationPhase::Starting {
            reason = format!("the {} is complete, and stays in effect; {reason}", self.kind());
        } else {
            awaits_start = self.work.abort(self.phase, error, parts);
        }

        self.error.get_or_insert(reason);
        self.enter(
            if awaits_start { OperationPhase::Starting } else { OperationPhase::Failed },
            parts.round,
            &mut parts.cluster.engine,
        );
    }

    /// Fails at once if the remaining phases need an agent that has left the cluster.
    pub fn agent_lost(&mut self, id: &AgentId, parts: &mut Parts) {
        if !self.phase.has_ended()
            && let Some(agent) = self.work.needed_agent(self.phase, id)
        {
            let error = OperationError::Unreachable(agent.name().to_owned());
            self.fail(&error.into(), parts);
        }
    }

    /// Ends an operation that a backup of the masters has brought back.
    pub fn distrust(&mut self, parts: &mut Parts) {
        self.work.distrust(parts);
        self.error = Some(OperationError::MastersRestored.to_string());
        self.enter(OperationPhase::Failed, parts.round, &mut parts.cluster.engine);
    }

    /// Stops waiting for killed tasks whose agents do not answer. Such a task is killed when it
    /// returns, like any unknown task.
    fn expire_leftovers(&mut self, round: &mut Round) {
        self.leftovers.retain(StepRun::has_task);
        let Some(ended_at) = self.ended_at else { return };
        if self.leftovers.is_empty() {
            return;
        }

        let remaining = AGENT_LIMIT.saturating_sub(round.time().since(ended_at));
        if remaining.is_zero() {
            self.leftovers.clear();
        } else {
            round.ensure_timer(Timer::Operations(self.set.owner.clone()), remaining);
        }
    }

    fn ask_for_offers(&mut self, parts: &mut Parts) {
        let role = &self.set.role;
        let is_idle = self.work.has_client();
        let mut demands =
            Vec::from_iter(self.steps.iter().filter_map(|step| step.demand(role, is_idle)));
        let further = self.work.demands(self.phase, parts.view());
        // Only offers show which agents suit a set, or are new enough for a step.
        let needs_all_offers =
            further.is_some() || demands.iter().any(|own| own.agent_id.is_none());
        demands.extend(further.into_iter().flatten());

        let Parts { round, cluster, .. } = parts;
        let origin = PathId::root().join(&format!("{TASK_PREFIX}{}", self.id)).unwrap_or_default();
        let awaits_offers = needs_all_offers || !demands.is_empty();
        if awaits_offers {
            cluster.engine.demands.state(round.now, &origin, role, demands, needs_all_offers);
        } else {
            cluster.engine.demands.withdraw(&origin);
        }

        match (std::mem::replace(&mut self.awaits_offers, awaits_offers), awaits_offers) {
            (false, true) => cluster.engine.demands.add_waiter(role),
            (true, false) => cluster.engine.demands.remove_waiter(role),
            _ => {}
        }
    }

    /// Uses the offers to the operation's role. Returns false if it has no use for offers.
    pub fn use_offers(&mut self, offers: &mut [Offer], chains: &Chains, parts: &mut Parts) -> bool {
        if !self.awaits_offers || parts.round.config.no_launches {
            return false;
        }
        self.work.use_offers(self.phase, offers, parts);

        for site in 0..self.steps.len() {
            for offer in &mut *offers {
                self.launch(site, offer, chains, parts);
            }
        }
        true
    }

    fn launch(&mut self, site: usize, offer: &mut Offer, chains: &Chains, parts: &Parts) {
        let Some(step) = self.steps.get_mut(site).filter(|step| step.wants(offer)) else { return };
        let Some(spec) =
            self.work.task_spec(&self.id, &self.set, (self.phase, site), chains, parts.view())
        else {
            return;
        };

        if spec.volumes().any(|id| selection::may_have_former_writer(id, offer, parts.view())) {
            return step.reject(offer, Mismatch::Policy("an earlier task still has the volumes"));
        }

        let id = TaskId::from(format!("{TASK_PREFIX}{}.{}", self.id, self.launches + 1));
        let name = format!("{} ({})", self.work.kind(), self.set.owner);
        if step.launch(&spec, (id, name), offer, &parts.cluster.engine) {
            self.launches += 1;
            self.last_task = step.task();
        }
    }

    /// Applies a status of a task that the operation has launched.
    pub fn update(
        &mut self,
        status: &TaskStatus,
        storages: &mut Storages,
        parts: &mut Parts,
    ) -> TaskRelation {
        let mut steps = self.steps.iter_mut().chain(&mut self.leftovers);
        let Some(step) = steps.find(|step| step.is_about(status)) else {
            return TaskRelation::Obsolete;
        };

        let (relation, verdict) = step.update(status);
        match verdict {
            StepVerdict::Open => {}
            StepVerdict::Repeat => parts.round.wakeups.add_role(&self.set.role),
            StepVerdict::Failed(error) => self.fail(&error.into(), parts),
            StepVerdict::Succeeded(result) => {
                let completed = self.complete_steps(result, storages, parts);
                self.fail_on(completed, parts);
            }
        }
        relation
    }

    pub fn stop_checked(&mut self, check: &StopCheck, answer: &StopAnswer) {
        if let Work::Set(work) = &mut self.work {
            work.stop_checked(check, answer);
        }
    }

    /// Asks the master about the tasks.
    pub fn reconcile(&self, now: Now, engine: &mut InstanceEngine) {
        for step in self.steps.iter().chain(&self.leftovers) {
            step.reconcile(now, engine);
        }
    }

    /// Lets the limit of the present wait begin again.
    pub fn restart_wait(&mut self) {
        self.wait = None;
    }

    /// Notes that the client is ready for the stop of the set, or still copies.
    pub fn continue_copy(&mut self) -> Result<(), OperationError> {
        if let (Work::Set(work), OperationPhase::Stopping) = (&mut self.work, self.phase) {
            work.note_client();
            return Ok(());
        }

        self.check_copying()?;
        self.restart_wait();
        Ok(())
    }

    /// Fails unless the tasks of the copy run.
    fn check_copying(&self) -> Result<(), OperationError> {
        let copy = self.client_copy();
        copy.map(drop).ok_or_else(|| OperationError::NotCopying(self.id.to_string()))
    }

    /// Switches to the volumes that the client has filled.
    pub fn confirm_copy(
        &mut self,
        storages: &mut Storages,
        parts: &mut Parts,
    ) -> Result<(), OperationError> {
        self.check_copying()?;

        let completed = self.complete_steps(StepResult::default(), storages, parts);
        self.fail_on(completed, parts);
        Ok(())
    }

    /// Ends an operation whose client has given up before the switch.
    pub fn fail_copy(&mut self, cause: &str, parts: &mut Parts) -> Result<(), OperationError> {
        let is_over = self.phase.has_ended() || self.phase == OperationPhase::Starting;
        if is_over || !self.work.has_client() {
            return Err(OperationError::NotCopying(self.id.to_string()));
        }

        self.fail(&OperationError::ClientFailed(truncated(cause, CAUSE_CHARS_MAX)).into(), parts);
        Ok(())
    }

    fn client_copy(&self) -> Option<ClientCopy> {
        let Some((OperationWait::Client, _)) = self.wait else { return None };
        self.work.client_copy(self.steps.iter().map(StepRun::task).collect::<Option<_>>()?)
    }

    pub fn kind(&self) -> OperationKind {
        self.work.kind()
    }

    pub fn describe(&self) -> backup::Operation {
        let wait = self.wait.as_ref().map(|(wait, _)| wait).filter(|wait| !wait.is_work());
        let mut operation = backup::Operation {
            id: self.id.to_string(),
            kind: self.kind(),
            set: self.set.clone(),
            phase: self.phase,
            started_at: self.started_at,
            ended_at: self.ended_at,
            from: None,
            to: None,
            task: self.last_task.clone(),
            waiting: wait.map(OperationWait::to_string),
            copy: self.client_copy(),
            error: self.error.clone(),
            backup: None,
            stopped: Vec::new(),
            downtime: None,
        };

        self.work.describe(&mut operation);
        operation
    }

    fn save(&mut self, store: &mut Store) {
        let record = encode(&*self);
        if record != self.stored {
            store.put(Table::Operations, &self.id, &*self);
            self.charge(store);
            self.stored = record;
        }
    }

    fn charge(&self, store: &mut Store) {
        store.assign(Table::Operations, &self.id, tenant::of_set(&self.set));
    }
}
