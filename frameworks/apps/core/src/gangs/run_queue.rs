//! The order in which the gangs of each role start.
//!
//! Only the first gang of a role gets offers. The queue has no records, because the times of the
//! runs give the order.
//!
//! A small gang does not pass a large gang, and a run that needs another attempt keeps its place.
//! Roles do not wait for each other. A run holds no later gang back while it waits for an earlier
//! run of its own job, a dependency, or a larger cluster.
//!
//! A run's *place* is one more than the number of waiting runs that were requested before it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_types::Now;

use crate::gangs::misfit::GangMisfit;
use crate::queue::Need;
use crate::workload::Workload;
use crate::workload::gang::SHORT_DELAY;

/// Time for which a run tries without a reservation, however old its request is. Most retries and
/// queued runs start within that time.
const FIRST_TRY: Duration = Duration::from_secs(10);
/// Maximum number of times that the wait for another reservation doubles.
const DOUBLINGS_MAX: u32 = 4;

/// The position of a run in the queue of its role.
type QueuePosition = (Timestamp, PathId);

/// The runs of one gang job that have no tasks.
pub(crate) struct WaitingRuns {
    app: Arc<App>,
    /// The request of the run that lacks only resources, or that is about to try an attempt.
    due: Option<Timestamp>,
    /// The requests of the runs that wait for an earlier run of the job.
    later: Vec<Timestamp>,
}

impl WaitingRuns {
    /// Returns `None` unless the workload is a gang with waiting runs. A run that waits for a hold,
    /// an image or a long launch delay is not due, so it blocks no other job.
    pub fn of(now: Now, job: &Workload, need: Option<&Need>, is_held: bool) -> Option<WaitingRuns> {
        let app = need.map_or(job.app(), |need| &need.app);
        app.gang()?;

        let is_ready = need.is_some_and(|need| need.count > 0) && job.delay(now) <= SHORT_DELAY;
        let is_due = is_ready || job.is_committing() || (job.awaits_teardown(now) && !is_held);
        let due = is_due.then_some(job.first_active_run()?.started_at);
        let later = Vec::from_iter(job.queued_runs().map(|run| run.started_at));
        (due.is_some() || !later.is_empty()).then(|| WaitingRuns { app: app.clone(), due, later })
    }
}

struct QueuedGang {
    runs: WaitingRuns,
    /// The time at which the run became due under this leader, or its last reservation expired.
    since_ns: u64,
    /// The age of the request when the run became due.
    age: Duration,
    /// The result of the last trial and its time, if the due run did not fit.
    misfit: Option<(GangMisfit, u64)>,
    /// Number of the due run's reservations that have reached their limit.
    expiries: u32,
    /// True if a guarantee covers the whole gang, and evictions could make room.
    may_evict: bool,
}

impl QueuedGang {
    fn new(now: Now, runs: WaitingRuns) -> QueuedGang {
        let age = runs.due.map_or(Duration::ZERO, |request| Timestamp::from(now).since(request));
        QueuedGang { runs, since_ns: now.mono_ns, age, misfit: None, expiries: 0, may_evict: false }
    }

    /// Returns whether the gang gets its first reservation without a wait. Only the holder of the
    /// reservation evicts, and a guarantee must not take minutes.
    fn is_urgent(&self) -> bool {
        self.may_evict && self.expiries == 0
    }

    fn time_until_overdue(&self, now: Now, limit: Duration) -> Duration {
        let wait = match self.expiries {
            0 if self.may_evict => Duration::ZERO,
            0 => limit.saturating_sub(self.age).max(FIRST_TRY.min(limit)),
            // A task that has outlasted one reservation may well outlast the next.
            count => limit.saturating_mul(1 << (count - 1).min(DOUBLINGS_MAX)),
        };
        wait.saturating_sub(now.since(self.since_ns))
    }

    fn ticket(&self) -> Option<QueuePosition> {
        Some((self.runs.due?, self.runs.app.id.clone()))
    }
}

#[derive(Default)]
pub(crate) struct RunQueue {
    entries: BTreeMap<PathId, QueuedGang>,
    /// The due runs by role, without those that do not fit.
    lines: BTreeMap<String, BTreeSet<QueuePosition>>,
    /// The jobs that have gained or lost the first place.
    woken: BTreeSet<PathId>,
}

impl RunQueue {
    /// Replaces the waiting runs of a job.
    pub fn set(&mut self, now: Now, id: &PathId, runs: Option<WaitingRuns>) {
        self.change(id, |former| {
            let runs = runs?;
            Some(match former.filter(|former| former.runs.due == runs.due) {
                Some(former) if former.runs.app.version == runs.app.version => {
                    QueuedGang { runs, ..former }
                }
                Some(former) => QueuedGang { runs, misfit: None, ..former },
                None => QueuedGang::new(now, runs),
            })
        });
    }

    /// Stores the result of a trial. A gang that does not fit lets the later gangs pass.
    pub fn set_misfit(&mut self, now: Now, id: &PathId, misfit: Option<GangMisfit>) {
        let misfit = misfit.map(|misfit| (misfit, now.mono_ns));
        self.change(id, |former| Some(QueuedGang { misfit, ..former? }));
    }

    /// Lets the wait of a job's due run begin again. The run keeps its place in its role.
    pub fn note_expiry(&mut self, now: Now, id: &PathId) {
        if let Some(entry) = self.entries.get_mut(id) {
            entry.since_ns = now.mono_ns;
            entry.expiries += 1;
        }
    }

    /// Stores whether evictions could start a gang. Returns true if that has changed.
    pub fn set_may_evict(&mut self, id: &PathId, may_evict: bool) -> bool {
        let Some(entry) = self.entries.get_mut(id) else { return false };
        std::mem::replace(&mut entry.may_evict, may_evict) != may_evict
    }

    pub fn is_urgent(&self, id: &PathId) -> bool {
        self.entries.get(id).is_some_and(QueuedGang::is_urgent)
    }

    /// Replaces or removes an entry, and wakes the jobs whose turn that begins or ends.
    fn change(
        &mut self,
        id: &PathId,
        change: impl FnOnce(Option<QueuedGang>) -> Option<QueuedGang>,
    ) {
        let former = self.entries.remove(id);
        let left = former.as_ref().and_then(place_in_line);
        let entry = change(former);
        let joined = entry.as_ref().and_then(place_in_line);
        self.entries.extend(entry.map(|entry| (id.clone(), entry)));
        if left == joined {
            return;
        }

        if let Some((role, ticket)) = left {
            self.change_line(role, |line| _ = line.remove(&ticket));
        }
        if let Some((role, ticket)) = joined {
            self.change_line(role, |line| _ = line.insert(ticket));
        }
    }

    fn change_line(&mut self, role: String, change: impl FnOnce(&mut BTreeSet<QueuePosition>)) {
        let mut line = self.lines.remove(&role).unwrap_or_default();
        let former_first = line.first().cloned();
        change(&mut line);

        if former_first.as_ref() != line.first() {
            self.woken.extend(former_first.iter().chain(line.first()).map(|(_, id)| id.clone()));
        }
        if !line.is_empty() {
            self.lines.insert(role, line);
        }
    }

    /// Returns a job that must be examined again.
    pub fn pop_woken(&mut self) -> Option<PathId> {
        self.woken.pop_first()
    }

    /// Returns the gang of a role whose turn it is, and the request of its run.
    pub fn first(&self, role: &str) -> Option<(&Arc<App>, Timestamp)> {
        let (requested_at, id) = self.lines.get(role)?.first()?;
        Some((&self.entries.get(id)?.runs.app, *requested_at))
    }

    /// Returns the gang that must start before the due run of a job.
    pub fn predecessor(&self, id: &PathId) -> Option<&PathId> {
        let entry = self.entries.get(id)?;
        let own = entry.ticket()?;
        let first = self.lines.get(&entry.runs.app.role)?.first()?;
        (*first < own).then_some(&first.1)
    }

    pub fn is_due(&self, id: &PathId) -> bool {
        self.due_app(id).is_some()
    }

    /// Returns the definition of a job's due run.
    pub fn due_app(&self, id: &PathId) -> Option<&Arc<App>> {
        let runs = &self.entries.get(id)?.runs;
        runs.due.and(Some(&runs.app))
    }

    /// Returns the time until a job's due run has waited for `limit`, if that run gets offers.
    pub fn remaining_wait(&self, now: Now, id: &PathId, limit: Duration) -> Option<Duration> {
        let entry = self.entries.get(id).filter(|entry| self.is_unblocked(entry))?;
        Some(entry.time_until_overdue(now, limit))
    }

    pub fn misfit(&self, id: &PathId) -> Option<&GangMisfit> {
        self.entries.get(id)?.misfit.as_ref().map(|(misfit, _)| misfit)
    }

    /// Returns the number of waiting runs that the other jobs of its role have requested before a
    /// run of `app`.
    pub fn count_ahead(&self, app: &App, requested_at: Timestamp) -> usize {
        let mut count = 0;
        for (id, QueuedGang { runs, misfit, .. }) in &self.entries {
            if *id != app.id && runs.app.role == app.role && misfit.is_none() {
                let requests = runs.due.iter().chain(&runs.later);
                count += requests.filter(|time| (**time, id) < (requested_at, &app.id)).count();
            }
        }
        count
    }

    /// Returns the time until the first gang has waited for `limit`; `None` if no run is due.
    pub fn time_until_overdue(&self, now: Now, limit: Duration) -> Option<Duration> {
        self.unblocked().map(|entry| entry.time_until_overdue(now, limit)).min()
    }

    /// Returns the gangs that have waited for `limit`: the urgent gangs first, and then the oldest.
    /// The gangs whose reservations have expired follow, and at last the gangs that
    /// did not fit.
    pub fn overdue(&self, now: Now, limit: Duration) -> Vec<Arc<App>> {
        let is_overdue = |entry: &&QueuedGang| entry.time_until_overdue(now, limit).is_zero();
        let mut overdue = Vec::from_iter(self.unblocked().filter(is_overdue));
        overdue.sort_by_key(|entry| {
            let tried_at_ns = entry.misfit.as_ref().map(|(_, tried_at_ns)| *tried_at_ns);
            (tried_at_ns, !entry.is_urgent(), entry.expiries, entry.runs.due)
        });
        overdue.into_iter().map(|entry| entry.runs.app.clone()).collect()
    }

    /// Returns the entries whose due runs get offers.
    fn unblocked(&self) -> impl Iterator<Item = &QueuedGang> {
        self.entries.values().filter(|entry| self.is_unblocked(entry))
    }

    fn is_unblocked(&self, entry: &QueuedGang) -> bool {
        entry.runs.due.is_some() && self.predecessor(&entry.runs.app.id).is_none()
    }
}

/// Returns the role and the ticket of an entry that holds later gangs back.
fn place_in_line(entry: &QueuedGang) -> Option<(String, QueuePosition)> {
    if entry.misfit.is_some() {
        return None;
    }
    Some((entry.runs.app.role.clone(), entry.ticket()?))
}
