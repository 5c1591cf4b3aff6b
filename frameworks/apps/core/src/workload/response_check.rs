//! Judges an update by the responses that the routers see.
//!
//! The instances of the new release become available only while its verdict is good. Everything
//! that waits for available instances thus waits for the verdict: the stop of old instances, the
//! promotion of canaries, and the success of the release.
//!
//! A broken connection counts as 502, and a `GET` without a response in 5 s as 504. With few
//! visitors, the update waits up to 10 s for the new release's first visitor, and up to a minute
//! while all its visitors get errors. If both releases fail, the new release stays.
//!
//! An instance of either release may have just restarted. For 30 s from the first such error, the
//! errors of its warm-up neither excuse the new release nor fail it.
//!
//! An app that stops first is compared with the stored last responses of its old release, even if
//! those failed. It stays for one warm-up at most, because the update may be its repair. During a
//! pause, the new instances get no requests while an old instance is ready.
//!
//! Nothing is judged without a ready old instance or without a router, in a rollback, or for a
//! request to `/v2`. If the routers fall silent, their last report decides.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_apps_model::routing::{Counts, Responses, Sample};
use mezzo_apps_model::{App, Timestamp};
use mezzo_apps_volumes::Volumes;
use mezzo_types::TaskId;
use serde::{Deserialize, Serialize};

use super::instances::Instances;
use super::regression::{Baseline, RARE_VISIT_AGE_MAX, Recent, Regression, is_warm_up};
use super::releases::Releases;
use super::rollout::Capacity;
use super::target::Mark;
use crate::cluster::Cluster;
use crate::instance::Phase;
use crate::round::Round;
use crate::timers::{AppTimer, Timer};
use crate::{Effect, Instance, InstanceId};

/// Time for which a regression must last.
const PATIENCE: Duration = Duration::from_secs(10);
/// The same time for 502, 503 and 504, with which servers answer while they warm up.
const WARM_UP_PATIENCE: Duration = Duration::from_secs(30);
/// Maximum time for which starting instances delay a verdict. An app may restart without end.
const DISTURBANCE_MAX: Duration = Duration::from_mins(5);
/// Maximum time for which the old instances stay to answer their next `GET`. It exceeds the time
/// that a router waits for a response.
const BASELINE_WAIT_MAX: Duration = Duration::from_secs(7);
/// Time without news of the new release after which the verdict is final. It exceeds the time that
/// a router waits for a response.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The check of one release, from its beginning until it has worked or another release follows.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct ResponseCheck {
    baseline: Baseline,
    /// The reason why the release has failed.
    failure: Option<String>,
    /// Set while the routers compare the releases. A new leader compares them anew.
    #[serde(skip)]
    comparison: Option<Comparison>,
    /// The instances that have been ready for `minHealthyTime`, and wait for the verdict.
    #[serde(skip)]
    waiting: BTreeSet<InstanceId>,
}

#[derive(Default)]
struct Comparison {
    old: Recent,
    new: Recent,
    verdict: Verdict,
    awaits_baseline: bool,
    /// True if no router was going to answer when the comparison began.
    lacks_routers: bool,
    /// True while an instance of the new release gets requests.
    is_serving: bool,
    /// The monotonic time at which `is_serving` has changed.
    changed_ns: u64,
    old_warm_up: WarmUp,
    new_warm_up: WarmUp,
    /// The time until which the baseline may contain the errors of a warm-up.
    baseline_doubt_end: Option<Timestamp>,
    /// The monotonic time since which the update has waited for the old release to recover.
    recovery_since_ns: Option<u64>,
}

/// The time in which the instances of one release may still warm up.
#[derive(Default)]
struct WarmUp {
    /// The tasks that have had their time.
    tasks: BTreeSet<TaskId>,
    end: Option<Timestamp>,
}

#[derive(Clone, Copy, Default)]
enum Verdict {
    #[default]
    Pending,
    Good,
    Bad {
        since_ns: u64,
        /// True once the errors have looked like a warm-up. Later errors may be of single paths.
        is_warming_up: bool,
        regression: Regression,
    },
}

impl ResponseCheck {
    /// Returns whether the newest release should be judged. A rollback never is.
    pub fn applies_to(releases: &Releases) -> bool {
        releases.is_update() && !releases.is_rollback() && is_checked(releases.newest())
    }

    /// Ends the check of a release that another release replaces. Returns a check with the same
    /// baseline, because the instances of the stable release may be gone.
    pub fn pass_on(
        mut self,
        instances: &Instances,
        round: &mut Round,
        cluster: &Cluster,
        volumes: &Volumes,
    ) -> ResponseCheck {
        self.retry(instances, round);
        self.stop_comparing(instances, round);
        for instance in self.waiting.iter().filter_map(|id| instances.get(id)) {
            instances.set_timer(instance, round, cluster, volumes);
        }
        ResponseCheck { baseline: self.baseline, ..ResponseCheck::default() }
    }

    /// Follows the changes of the workload. `is_deploying` is true if a deployment waits for it.
    pub fn review(
        &mut self,
        is_deploying: bool,
        releases: &Releases,
        instances: &mut Instances,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) {
        // A release that waits for other apps is compared too, so that its baseline precedes their
        // restarts.
        let may_proceed = releases.conditions.failure.is_none();
        if !is_checked(releases.newest()) {
            self.retry(instances, round);
            self.stop_comparing(instances, round);
        } else if !is_deploying || !may_proceed || releases.is_proven() || self.failure.is_some() {
            self.stop_comparing(instances, round);
        } else if self.comparison.is_none() {
            self.start_comparing(releases, instances, round);
        }

        if let Some(comparison) = &mut self.comparison {
            comparison.review(instances, round);
        }
        if !self.withholds_approval() {
            for id in std::mem::take(&mut self.waiting) {
                if instances.get(&id).is_some_and(|instance| instance.phase() == Phase::Ready) {
                    instances.make_available(&id, round, cluster, volumes);
                }
            }
        }
    }

    fn start_comparing(&mut self, releases: &Releases, instances: &Instances, round: &mut Round) {
        let is_stable = |instance: &Instance| releases.has_proven(&instance.app);
        let has_stable = routed(instances, Mark::Stale).any(is_stable);
        if !self.baseline.is_known() && !has_stable {
            return;
        }

        let awaits_baseline =
            !self.baseline.is_known() || (has_stable && self.baseline.may_recover());
        self.comparison = Some(Comparison { awaits_baseline, ..Comparison::default() });
        set_timer(
            instances,
            AppTimer::Baseline,
            awaits_baseline.then_some(BASELINE_WAIT_MAX),
            round,
        );

        let id = &releases.newest().id;
        round.changed_endpoints.insert(id.clone());
        round.ask(Effect::ReadTraffic(id.clone()));
    }

    fn stop_comparing(&mut self, instances: &Instances, round: &mut Round) {
        if self.comparison.take().is_some() {
            set_timer(instances, AppTimer::Baseline, None, round);
            set_timer(instances, AppTimer::Verdict, None, round);
            round.changed_endpoints.insert(instances.target().app.id.clone());
        }
    }

    /// Takes the answer to [`Effect::ReadTraffic`].
    pub fn set_traffic(&mut self, traffic: Option<Counts>) {
        let Some(comparison) = &mut self.comparison else { return };
        match traffic {
            None => comparison.lacks_routers = true,
            // Later traffic includes the new release.
            Some(earlier) if !self.baseline.is_known() => self.baseline.earlier = earlier,
            Some(_) => {}
        }
    }

    /// Takes a router's report. While the app `is_disturbed`, errors count against neither release.
    /// Returns true if the baseline must be stored.
    pub fn record(
        &mut self,
        sample: Sample,
        is_disturbed: bool,
        instances: &mut Instances,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) -> bool {
        let Some(comparison) = &mut self.comparison else { return false };
        if sample.release != instances.target().app.config_version().unix_ms() {
            return false;
        }

        if is_warm_up(sample.old.error_status) {
            let end = comparison.old_warm_up.note_error(instances, Mark::Stale, round);
            comparison.baseline_doubt_end = end
                .filter(|end| round.time() < *end)
                .map(|_| round.time().plus(RARE_VISIT_AGE_MAX));
        }

        let outline = self.baseline.outline();
        // The stop of the last old instance can break a request of a slower router.
        let is_broken_by_stop = sample.old.error_status == 502
            && Capacity::new(instances).stops_first()
            && routed(instances, Mark::Stale).next().is_none();
        let is_excused = (is_disturbed || is_broken_by_stop)
            && sample.old.error_status != 0
            && self.baseline.has_worked();
        if !sample.old.is_empty() && !is_excused {
            comparison.follow_old_release(sample.old, &mut self.baseline, instances, round);
        }

        if is_disturbed
            && round.now.since(comparison.changed_ns) < DISTURBANCE_MAX
            && let Verdict::Bad { since_ns, .. } = &mut comparison.verdict
        {
            *since_ns = round.now.mono_ns;
        }

        if !sample.new.is_empty() && comparison.is_serving {
            let lasting =
                comparison.judge(sample.new, &self.baseline, instances, round, cluster, volumes);
            self.failure = self.failure.take().or(lasting.map(describe_failure));
        }
        self.baseline.outline() != outline
    }

    /// Ends a wait for silent routers. Their last news then decides.
    pub fn handle_timer(&mut self, timer: AppTimer) {
        let Some(comparison) = &mut self.comparison else { return };
        match comparison.verdict {
            _ if timer == AppTimer::Baseline => comparison.awaits_baseline = false,
            Verdict::Bad { regression, .. } => self.failure = Some(describe_failure(regression)),
            Verdict::Pending | Verdict::Good => comparison.verdict = Verdict::Good,
        }
    }

    /// Gives a failed release another try, and thus requests.
    pub fn retry(&mut self, instances: &Instances, round: &mut Round) {
        if self.failure.take().is_some() {
            self.stop_comparing(instances, round);
            round.changed_endpoints.insert(instances.target().app.id.clone());
        }
    }

    /// Returns true if an instance that is due to become available must first wait for the verdict.
    pub fn delays(&mut self, instance: &Instance, instances: &Instances) -> bool {
        let must_wait = self.withholds_approval() && instances.target().is_current(instance);
        if must_wait {
            self.waiting.retain(|id| instances.get(id).is_some());
            self.waiting.insert(instance.id.clone());
        }
        must_wait
    }

    fn withholds_approval(&self) -> bool {
        self.failure.is_some()
            || self.comparison.as_ref().is_some_and(|comparison| match comparison.verdict {
                Verdict::Pending => !comparison.lacks_routers,
                Verdict::Good => false,
                Verdict::Bad { .. } => true,
            })
    }

    pub fn is_comparing(&self) -> bool {
        self.comparison.is_some()
    }

    /// Returns whether instances wait for a verdict that is still to come.
    pub fn is_awaited(&self) -> bool {
        self.is_comparing() && !self.waiting.is_empty()
    }

    /// Returns whether the old instances must stay until they have answered a `GET`, or recovered.
    pub fn awaits_baseline(&self) -> bool {
        self.comparison.as_ref().is_some_and(|own| own.awaits_baseline && !own.lacks_routers)
    }

    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// Describes the wait for the old release, or a regression that has not lasted long enough to
    /// fail the new release.
    pub fn warning(&self) -> Option<String> {
        let comparison = self.comparison.as_ref()?;
        if self.awaits_baseline() && comparison.recovery_since_ns.is_some() {
            let seconds = WARM_UP_PATIENCE.as_secs();
            return Some(format!(
                "the old release has just answered with errors; the update waits up to {seconds} s \
                 to see whether it recovers"
            ));
        }

        let Verdict::Bad { regression, .. } = comparison.verdict else { return None };
        Some(format!("{regression}; the update fails if that lasts"))
    }
}

impl Comparison {
    /// Starts anew whenever the new release gets its first instance, or loses its last instance.
    fn review(&mut self, instances: &Instances, round: &mut Round) {
        let is_serving = routed(instances, Mark::Current).next().is_some();
        if is_serving != self.is_serving {
            self.is_serving = is_serving;
            self.changed_ns = round.now.mono_ns;
            self.new = Recent::default();
            self.verdict = Verdict::Pending;
            set_timer(instances, AppTimer::Verdict, is_serving.then_some(SILENCE_MAX), round);
        }
    }

    /// Takes responses of the old release. If the update is going to leave no old instance, the
    /// errors of a warm-up stand only until the next report.
    fn follow_old_release(
        &mut self,
        report: Responses,
        baseline: &mut Baseline,
        instances: &Instances,
        round: &mut Round,
    ) {
        baseline.responses = self.old.add(round.now, report);

        // After errors, a few good responses may be luck.
        let is_in_doubt =
            baseline.may_recover() || (self.recovery_since_ns.is_some() && baseline.has_few_gets());
        let awaits_recovery = self.awaits_baseline
            && is_in_doubt
            && Capacity::new(instances).stops_first()
            && round.now.since(*self.recovery_since_ns.get_or_insert(round.now.mono_ns))
                < WARM_UP_PATIENCE;
        if !awaits_recovery {
            self.awaits_baseline &= !baseline.is_known();
            return;
        }

        set_timer(instances, AppTimer::Baseline, Some(BASELINE_WAIT_MAX), round);
        if !baseline.has_worked() {
            self.old = Recent::default();
        }
    }

    /// Takes responses of the new release. Returns a regression that has lasted too long.
    fn judge(
        &mut self,
        report: Responses,
        baseline: &Baseline,
        instances: &mut Instances,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) -> Option<Regression> {
        let still_fails = report.error_status != 0;
        let recent = self.new.add(round.now, report);
        if recent.gets.is_empty() {
            return None;
        }
        set_timer(instances, AppTimer::Verdict, Some(SILENCE_MAX), round);
        if self.awaits_baseline {
            return None;
        }

        let Some(regression) = Regression::find(&recent, baseline) else {
            let may_lose_excuse = Regression::is_possible(&recent)
                && self.awaits_warm_up(self.baseline_doubt_end, round);
            let is_open = may_lose_excuse
                || round.now.since(self.changed_ns) < baseline.wait_for_visitors(&recent);
            if is_open && matches!(self.verdict, Verdict::Good) {
                withdraw_approval(instances, round, cluster, volumes);
            }
            self.verdict = if is_open { Verdict::Pending } else { Verdict::Good };
            return None;
        };

        let mut is_warming_up = is_warm_up(regression.status);
        let since_ns = if let Verdict::Bad { since_ns, is_warming_up: was, .. } = self.verdict {
            is_warming_up |= was;
            since_ns
        } else {
            withdraw_approval(instances, round, cluster, volumes);
            round.now.mono_ns
        };
        self.verdict = Verdict::Bad { since_ns, is_warming_up, regression };

        let patience = if is_warming_up { WARM_UP_PATIENCE } else { PATIENCE };
        let end =
            is_warming_up.then(|| self.new_warm_up.note_error(instances, Mark::Current, round));
        let has_lasted =
            round.now.since(since_ns) >= patience && !self.awaits_warm_up(end.flatten(), round);
        (still_fails && has_lasted).then_some(regression)
    }

    fn awaits_warm_up(&self, end: Option<Timestamp>, round: &Round) -> bool {
        round.now.since(self.changed_ns) < DISTURBANCE_MAX
            && end.is_some_and(|end| round.time() < end)
    }
}

impl WarmUp {
    /// Notes that the `Current` or the `Stale` release answers as in a warm-up. Returns the time by
    /// which all its routed instances must have warmed up.
    fn note_error(
        &mut self,
        instances: &Instances,
        mark: Mark,
        round: &Round,
    ) -> Option<Timestamp> {
        for instance in routed(instances, mark) {
            if self.tasks.insert(instance.task_id()) {
                self.end = Some(round.time().plus(WARM_UP_PATIENCE));
            }
        }
        self.end
    }
}

fn is_checked(app: &App) -> bool {
    app.mezzo.checks_responses()
        && app.mezzo.routes.iter().any(|route| route.protocol.has_requests())
}

/// Returns the routed instances of the `Current` or the `Stale` release. A slot may have both.
fn routed(instances: &Instances, mark: Mark) -> impl Iterator<Item = &Instance> {
    let marked = instances.marked(mark).flat_map(|key| instances.slot(key));
    marked.filter(move |instance| {
        instance.is_routed() && instances.target().is_current(instance) == (mark == Mark::Current)
    })
}

/// Keeps the instances that were available before a regression from replacing old instances.
fn withdraw_approval(
    instances: &mut Instances,
    round: &mut Round,
    cluster: &mut Cluster,
    volumes: &Volumes,
) {
    let target = instances.target();
    for id in instances.ids(|instance| instance.task.available && target.is_current(instance)) {
        instances.edit(&id, round, cluster, volumes, |instance| instance.task.available = false);
    }
}

fn describe_failure(regression: Regression) -> String {
    format!("{regression}; if those errors are intended, set --check-responses=false")
}

fn set_timer(instances: &Instances, timer: AppTimer, delay: Option<Duration>, round: &mut Round) {
    round.set_timer(Timer::App(instances.target().app.id.clone(), timer), delay);
}
