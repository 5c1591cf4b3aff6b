//! The life of a gang until it is placed, without I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use super::GangEvent;
use super::fallback::{Fallback, decline};
use super::members::Members;
use super::view::View;
use crate::scheduler::calls::{commit, reconciliation};
use crate::v1::TaskState::{TaskGone, TaskLost, TaskUnknown};
use crate::v1::scheduler::Call;
use crate::v1::scheduler::event::CommitResult;
use crate::v1::scheduler::event::commit_result::conflict::Reason;
use crate::v1::task_status::Reason::Reconciliation;
use crate::{CallError, Event, v1};

/// Maximum number of commits that await their results. More would be chosen from an older view, and
/// conflict more often.
const IN_FLIGHT_MAX: usize = 64;
/// Time for which the view is not used after a conflict that it cannot show, such as a quota, or
/// after repeated conflicts.
const PAUSE: Duration = Duration::from_millis(100);
/// Interval of reconciliations. A gang that does not fit for this long counts as a failed attempt.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

type Place =
    Box<dyn FnMut(&mut dyn Iterator<Item = &v1::Offer>) -> Option<Vec<v1::TaskInfo>> + Send>;

/// A commit without a result.
struct Attempt {
    /// Position of the gang in the order of submission.
    number: u64,
    place: Place,
    tasks: Vec<v1::TaskInfo>,
    offers: Vec<v1::OfferId>,
    /// The reconciliation answers that deny knowing a task, by task id.
    denials: BTreeMap<String, v1::TaskStatus>,
}

pub(super) struct Placer {
    view: View,
    fallback: Fallback,
    members: Members,
    waiting: BTreeMap<u64, Place>,
    in_flight: BTreeMap<String, Attempt>,
    /// Attempts whose results were lost with the connection.
    unanswered: Vec<Attempt>,
    /// The tasks of such attempts that turned out not to be placed. Answers to repeated
    /// reconciliations may still arrive.
    denied: BTreeSet<String>,
    /// Source of the numbers of gangs and commits.
    counter: u64,
    is_connected: bool,
    /// True if the first waiting gang did not fit, and nothing has changed since.
    is_stuck: bool,
    paused_until: Option<Instant>,
    retry_at: Option<Instant>,
    pub(super) calls: VecDeque<Call>,
    pub(super) events: VecDeque<GangEvent>,
}

impl Placer {
    pub(super) fn new(role: String) -> Self {
        Placer {
            view: View::new(role),
            fallback: Fallback::default(),
            members: Members::default(),
            waiting: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            unanswered: Vec::new(),
            denied: BTreeSet::new(),
            counter: 0,
            is_connected: false,
            is_stuck: false,
            paused_until: None,
            retry_at: None,
            calls: VecDeque::new(),
            events: VecDeque::new(),
        }
    }

    pub(super) fn submit(&mut self, place: Place) {
        self.counter += 1;
        self.waiting.insert(self.counter, place);
    }

    pub(super) fn handle(&mut self, now: Instant, event: Event) {
        self.is_stuck &= !matches!(event, Event::Availability(_) | Event::Offers(_));
        match event {
            Event::Availability(update) => {
                self.view.update(update);
                return;
            }
            Event::Offers(offers) => {
                self.fallback.hold(now, offers);
                return;
            }
            Event::Rescinded(id) => {
                self.fallback.rescind(&id);
                return;
            }
            Event::Update(status) => {
                self.handle_status(status);
                return;
            }
            Event::CommitResult(ref result) => self.handle_result(now, result),
            Event::Subscribed { .. } => {
                self.is_connected = true;
                self.calls.extend(self.members.pending_kills());
                self.reconcile();
            }
            Event::Disconnected { .. } => {
                self.is_connected = false;
                self.view.clear();
                self.fallback = Fallback::default();
                self.unanswered.extend(std::mem::take(&mut self.in_flight).into_values());
            }
            _ => {}
        }

        self.events.push_back(GangEvent::Other(event));
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        if !self.is_connected {
            return None;
        }
        let deadlines = [self.paused_until, self.retry_at, self.fallback.next_due()];
        deadlines.into_iter().flatten().min()
    }

    /// Runs the timers, and commits the gangs that fit.
    pub(super) fn advance(&mut self, now: Instant) {
        if !self.is_connected {
            return;
        }

        if self.paused_until.take_if(|due| *due <= now).is_some() {
            self.is_stuck = false;
        }
        if self.retry_at.take_if(|due| *due <= now).is_some() {
            self.reconcile();
            self.fallback.record_attempt(self.waiting.is_empty());
            self.is_stuck = false;
        }

        while !self.is_stuck
            && self.in_flight.len() < IN_FLIGHT_MAX
            && let Some((number, place)) = self.waiting.pop_first()
        {
            self.try_commit(number, place);
        }

        let needs_retry = !self.waiting.is_empty() || !self.unanswered.is_empty();
        self.retry_at = needs_retry.then(|| self.retry_at.unwrap_or(now + RETRY_INTERVAL));
        let has_work = !self.waiting.is_empty() || !self.in_flight.is_empty();
        self.fallback.advance(now, self.view.role(), has_work, &mut self.calls);
    }

    fn try_commit(&mut self, number: u64, mut place: Place) {
        let mut tasks = place(&mut self.fallback.offers(self.view.role()));
        if tasks.is_none() && self.paused_until.is_none() {
            tasks = place(&mut self.view.shuffled());
        }
        let Some(tasks) = tasks else {
            self.waiting.insert(number, place);
            self.is_stuck = true;
            return;
        };

        for task in &tasks {
            self.view.claim(task);
        }

        self.counter += 1;
        let id = format!("gang-{}", self.counter);
        let offers = self.fallback.take_for(&tasks);
        self.calls.push_back(commit(id.clone(), self.view.role().to_owned(), tasks.clone()));
        self.in_flight
            .insert(id, Attempt { number, place, tasks, offers, denials: BTreeMap::new() });
    }

    /// Removes an attempt that has an answer, and gives back any offers that the master has not
    /// used for it.
    fn finish(&mut self, id: &str, is_placed: bool) -> Option<Attempt> {
        let mut attempt = self.in_flight.remove(id)?;
        for task in &attempt.tasks {
            self.view.settle(task, is_placed);
        }
        self.calls.extend(decline(std::mem::take(&mut attempt.offers), Some(0.0)));
        self.fallback.record_attempt(is_placed);
        self.is_stuck &= is_placed;
        Some(attempt)
    }

    fn handle_result(&mut self, now: Instant, result: &CommitResult) {
        let Some(attempt) = self.finish(&result.id, result.conflicts.is_empty()) else { return };
        if result.conflicts.is_empty() {
            return self.report_placed(attempt);
        }
        for conflict in &result.conflicts {
            self.view.set_unused(&conflict.agent_id, &conflict.unused);
            if conflict.reason() != Reason::InsufficientResources || self.fallback.keeps_failing() {
                self.paused_until = Some(now + PAUSE);
            }
        }
        self.waiting.insert(attempt.number, attempt.place);
    }

    /// Handles an error response to a COMMIT call.
    pub(super) fn commit_failed(&mut self, now: Instant, id: &str, error: CallError) {
        let Some(attempt) = self.finish(id, false) else { return };
        match error {
            CallError::Refused { code: 503, .. } => {
                self.paused_until = Some(now + RETRY_INTERVAL);
                self.waiting.insert(attempt.number, attempt.place);
            }
            CallError::Refused { .. } => {
                self.events.push_back(GangEvent::Refused(attempt.tasks, error));
            }
            _ => self.unanswered.push(attempt),
        }
    }

    fn report_placed(&mut self, attempt: Attempt) {
        for task in &attempt.tasks {
            self.denied.remove(&task.task_id.value);
        }
        self.members.insert(&attempt.tasks);
        self.events.push_back(GangEvent::Placed(attempt.tasks));
        for status in attempt.denials.into_values() {
            self.handle_status(status);
        }
    }

    /// Omits the agents, because the master reports any task on an unreachable agent as
    /// unreachable.
    fn reconcile(&mut self) {
        for attempt in &self.unanswered {
            self.calls.push_back(reconciliation(
                attempt.tasks.iter().map(|task| (task.task_id.clone(), None)),
            ));
        }
    }

    /// Passes a status update on. For a commit without a result, one known task proves that the
    /// master placed the gang.
    fn handle_status(&mut self, status: v1::TaskStatus) {
        let has_task =
            |attempt: &Attempt| attempt.tasks.iter().any(|task| task.task_id == status.task_id);
        if let Some(index) = self.unanswered.iter().position(has_task) {
            let mut attempt = self.unanswered.swap_remove(index);
            if !is_denial(&status) {
                self.report_placed(attempt);
            } else {
                attempt.denials.insert(status.task_id.value.clone(), status);
                if attempt.denials.len() < attempt.tasks.len() {
                    self.unanswered.push(attempt);
                } else {
                    self.denied.extend(attempt.denials.into_keys());
                    self.waiting.insert(attempt.number, attempt.place);
                    self.is_stuck = false;
                }
                return;
            }
        }

        if is_denial(&status) && self.denied.contains(&status.task_id.value) {
            return;
        }
        self.calls.extend(self.members.update(&status));
        self.events.push_back(GangEvent::Other(Event::Update(status)));
    }
}

/// Returns whether the status says that the master does not know the task.
fn is_denial(status: &v1::TaskStatus) -> bool {
    status.reason() == Reconciliation
        && status.agent_id.is_none()
        && matches!(status.state(), TaskUnknown | TaskGone | TaskLost)
}
