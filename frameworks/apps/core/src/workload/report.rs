//! The state of a workload, as values and as sentences.

use std::time::Duration;

use mezzo_apps_model::api::{self, InstanceState, RunState};
use mezzo_apps_model::{Job, Timestamp};
use mezzo_apps_volumes::PROJECT_VOLUMES_MAX;
use mezzo_journal::{Journal, Outages};
use mezzo_proto::v1::TaskState;
use mezzo_toolkit::Rejections;
use mezzo_types::Now;

use super::gang::attempt;
use super::launch::is_waiting;
use super::target::{Mark, WorkloadKind, active, is_active};
use super::{Failure, ResponseCheck, Workload};
use crate::instance::Phase;
use crate::words::counted;
use crate::{Instance, InstanceId, Violation};

impl Workload {
    pub fn instance(&self, id: &InstanceId) -> Option<&Instance> {
        self.instances.get(id)
    }

    /// Returns all instances by index, including the instances without a task.
    pub fn instances(&self) -> impl Iterator<Item = &Instance> {
        self.instances.iter()
    }

    /// Returns the versions of the app that the workload's records refer to.
    pub fn versions(&self) -> impl Iterator<Item = Timestamp> {
        let launched = self.instances().map(|instance| &instance.app);
        let loaded = launched.chain(self.releases.launchable());
        loaded.map(|app| app.version).chain(self.releases.earlier())
    }

    pub fn runs(&self) -> &[api::Run] {
        self.record.runs.all()
    }

    pub fn first_active_run(&self) -> Option<&api::Run> {
        self.record.runs.first_active()
    }

    /// Returns the run that shows the job's state.
    pub fn current_run(&self) -> Option<&api::Run> {
        self.record.runs.current(self.app().mezzo.job.as_ref()?)
    }

    /// Returns the runs that wait for the end of an earlier run, oldest first.
    pub fn queued_runs(&self) -> impl Iterator<Item = &api::Run> {
        self.app().mezzo.job.iter().flat_map(|job| self.record.runs.queued(job))
    }

    pub fn last_success(&self) -> Option<Timestamp> {
        self.record.runs.last_success()
    }

    pub fn failure_total(&self) -> u64 {
        self.record.failures.total()
    }

    pub fn next_run(&self) -> Option<Timestamp> {
        self.record.runs.due()
    }

    pub fn last_failure(&self) -> Option<&Failure> {
        self.record.failures.last()
    }

    /// Returns the number of instances whose tasks the master has yet to report.
    pub fn unconfirmed(&self) -> u32 {
        self.instances().filter(|instance| !instance.confirmed).count() as u32
    }

    /// Returns whether the master has reported all tasks on which decisions rely.
    pub fn is_confirmed(&self) -> bool {
        self.instances.counts().unconfirmed == 0
    }

    pub fn has_ready_instance(&self) -> bool {
        self.instances.counts().ready > 0
    }

    /// Returns the number of instances that need no task, because they have completed.
    pub fn completed(&self) -> u32 {
        self.instances.count(Mark::Completed)
    }

    /// Returns whether the app has instances, and all of them have completed.
    pub fn has_completed(&self) -> bool {
        self.completed() >= self.desired().max(1)
    }

    /// Returns whether a task of the newest release runs, or has completed.
    pub fn has_started(&self) -> bool {
        self.current().any(|instance| {
            instance.has_completed() || (is_active(instance) && instance.task.started_at.is_some())
        })
    }

    /// Returns whether the deadline has passed only because a running instance does not pass a
    /// check that kills nothing.
    pub fn is_only_unhealthy(&self) -> bool {
        self.app().has_compose_lifecycle()
            && !self.gave_up()
            && !self.has_too_many_failures()
            && self.response_failure().is_none()
            && self.current().any(|instance| instance.is_last_resort() && !instance.is_ready())
    }

    /// Returns the instances of the newest release, in the slots that it has reached.
    fn current(&self) -> impl Iterator<Item = &Instance> {
        let slots = self.instances.marked(Mark::Current).flat_map(|key| self.instances.slot(key));
        slots.filter(|instance| instance.app.config_version() == self.app().config_version())
    }

    /// Returns whether tasks should run, and no task exists.
    pub fn lacks_all_tasks(&self) -> bool {
        self.instances.counts().tasks == 0 && self.desired() > 0
    }

    /// Returns whether the master has yet to say if it has placed the gang.
    pub fn is_committing(&self) -> bool {
        let is_unreported = |rank: &Instance| rank.task.state == TaskState::TaskStaging;
        self.record.attempt.is_some()
            && self.gang_wait.awaits_result()
            && self.instances().all(is_unreported)
    }

    pub fn gave_up(&self) -> bool {
        self.record.failures.gave_up()
    }

    /// Returns the time until the next launch, if all launches are delayed.
    pub fn delay(&self, now: Now) -> Duration {
        if self.waiting_gang().is_some() {
            return self.gang_wait.delay(now);
        }
        if self.instances.delayed_launches() == 0 || self.next_launches().1 > 0 {
            return Duration::ZERO;
        }
        self.instances.delays().shortest(now).unwrap_or_default()
    }

    /// Returns the number of instances that should run.
    pub fn desired(&self) -> u32 {
        match &self.app().mezzo.job {
            Some(job) if job.gang.is_some() => {
                self.waiting_ranks() + self.instances.count(Mark::Member)
            }
            Some(job) => self
                .record
                .runs
                .missing_slots(job)
                .saturating_add(self.instances.count(Mark::Member)),
            None => self.capacity().desired,
        }
    }

    /// Returns the indexes for which the project must have volumes and room: at least one index,
    /// and no more than a project can have volumes.
    pub fn wanted_indexes(&self) -> Vec<u32> {
        let count = if self.kind() == WorkloadKind::Job {
            self.app().index_count()
        } else {
            self.desired()
        };

        let members = self.instances.marked(Mark::Member).filter(|(run, _)| run.is_none());
        let slots = members.chain(self.instances.free_slots());
        let slots = slots.take((count as usize).clamp(1, PROJECT_VOLUMES_MAX));
        let mut indexes = Vec::from_iter(slots.map(|(_, index)| index));
        indexes.sort_unstable();
        indexes
    }

    pub fn has_tasks_in_rooms(&self) -> bool {
        self.instances.counts().in_rooms > 0
    }

    /// Returns the number of instances that users expect to run. An app with one instance per agent
    /// still misses its lost agents.
    pub fn expected(&self) -> u32 {
        let lost = if self.kind() == WorkloadKind::PerAgent {
            self.instances.count(Mark::Lost)
        } else {
            0
        };
        (self.desired() + lost).saturating_sub(self.completed())
    }

    /// Describes the end of the last run, if the job's dependents now wait for a user.
    pub fn failed_deploy_run(&self) -> Option<String> {
        if self.releases.conditions.needs_run { self.failed_run() } else { None }
    }

    /// Describes the last run, if it has ended without success.
    pub fn failed_run(&self) -> Option<String> {
        let run = self.runs().last()?;
        match run.state {
            RunState::Failed => Some(format!("run {} failed", run.number)),
            RunState::Stopped => Some(format!("run {} was stopped", run.number)),
            RunState::Active | RunState::Succeeded => None,
        }
    }

    /// Describes the limit that the newest release has exceeded.
    pub fn exceeded_limit(&self) -> Option<String> {
        let conditions = &self.releases.conditions;
        if conditions.failure.is_some() || !conditions.after.is_empty() {
            return None;
        }
        if self.kind() == WorkloadKind::Job {
            return self.failed_deploy_run();
        }

        if let Some(failure) = self.response_failure() {
            return Some(failure.to_owned());
        }

        // The failures of a release that is known to work say nothing about the deployment.
        if self.gave_up() || (!self.releases.is_proven() && self.has_too_many_failures()) {
            return Some(format!(
                "{} failed",
                counted(self.record.failures.count(), "new instance")
            ));
        }

        if !self.watch.as_ref()?.is_overdue {
            return None;
        }
        let deadline = self.app().mezzo.progress_deadline?;
        Some(format!("no further instance became ready within {} s", deadline.0.as_secs_f64()))
    }

    fn response_failure(&self) -> Option<&str> {
        self.record.response_check.as_ref()?.failure()
    }

    fn has_too_many_failures(&self) -> bool {
        let settings = &self.app().mezzo;
        let failures = &self.record.failures;
        let Some(max) = settings.max_failures else { return false };

        // An instance that never becomes healthy takes a whole grace period to fail, so a small app
        // gets no second round.
        let canaries = settings.canary.filter(|count| *count > 0).unwrap_or(u32::MAX);
        let is_round_lost = (1..=failures.never_healthy()).contains(&self.desired().min(canaries));
        if !is_round_lost && failures.count() < max {
            return false;
        }

        // While the release runs on another agent, the failures of one agent count once.
        let mut current =
            self.instances.marked(Mark::Current).flat_map(|key| active(self.instances.slot(key)));
        let runs_elsewhere = current.any(|instance| {
            self.instances.target().is_current(instance)
                && !failures.agents().contains(&instance.agent.id)
        });
        !runs_elsewhere || failures.agents().len() >= max as usize
    }

    /// Returns the likely cause of a failed deployment.
    pub fn cause(
        &self,
        rejections: Option<&Rejections>,
        volume_obstacle: Option<String>,
    ) -> Option<String> {
        let writer = self
            .awaited_writer()
            .map(|writer| format!("another task writes to the external volume {}", writer.volume));
        (self.failure_phrase())
            .or_else(|| self.cleanup_warning())
            .or(volume_obstacle)
            .or_else(|| self.place_phrase(rejections))
            .or(writer)
            .or_else(|| self.quota_phrase())
            .or_else(|| self.room_phrase(rejections))
            .or_else(|| rejections?.summary())
            .or_else(|| self.checks_phrase())
            .or_else(|| self.closed_port_phrase())
    }

    /// Describes the first instance that has stopped, and waits for its agent's cleanup.
    pub fn cleanup_warning(&self) -> Option<String> {
        self.instances().filter(|instance| !instance.is_suspect()).find_map(|instance| {
            let Instance { index, agent, task, .. } = instance;
            let cleanup = task.cleanup.as_ref()?;
            Some(format!("instance {index} on {}: {}", agent.name(), cleanup.message))
        })
    }

    /// Describes the crash loop that the journal reports, unless a user has since changed the app.
    pub fn crash_warning(&self, journal: &Journal) -> Option<String> {
        if !Outages::is_crash_loop(self.id().as_str(), journal) {
            return None;
        }
        let failures = counted(self.record.failures.count(), "failure");
        Some(format!("keeps crashing, with {failures} so far; {}", self.failure_phrase()?))
    }

    /// Returns the report of the exceeded disk limit with which the latest failures began.
    pub fn disk_excess(&self) -> Option<&str> {
        self.record.failures.disk_excess()
    }

    /// Describes the remedy if instances are missing because an agent could not get a pinned image.
    pub fn image_warning(&self) -> Option<String> {
        let app = self.app();
        let failure = self.last_failure()?;
        let is_named = |name: &&String| {
            app.digest(name).is_some_and(|digest| failure.message.contains(digest))
        };
        let name = app.image_digests.keys().find(is_named)?;
        let is_missing = match self.kind() {
            WorkloadKind::Job => self.failed_run().is_some(),
            _ => self.record.failures.count() > 0 && !self.has_full_strength(),
        };

        let id = self.id();
        is_missing.then(|| format!(
            "if the registry has deleted the pinned image, `mezzo app restart {id} --pull={id}` takes the current {name}"
        ))
    }

    /// Describes the wait of a gang's attempt for its start or its end.
    fn attempt_phrase(&self) -> Option<String> {
        if self.record.attempt.as_ref()?.is_whole(&self.record.runs, &self.instances) {
            attempt::describe_pull(&self.instances)
        } else {
            attempt::describe_teardown(&self.instances)
        }
    }

    /// Returns the reason why instances are missing, unless they are just starting.
    pub fn obstacle(&self, now: Now, rejections: Option<&Rejections>) -> Option<String> {
        let failure = self.failure_phrase().map_or(String::new(), |phrase| format!("; {phrase}"));
        let failures = counted(self.record.failures.count(), "failure");
        if let Some(run) = self.failed_deploy_run() {
            return Some(format!("{run}, so the job's dependents wait{failure}"));
        }
        if self.gave_up() {
            return Some(format!("gave up after {failures}{failure}"));
        }

        if let Some(wait) = self.attempt_phrase() {
            return Some(wait);
        }
        if let Some(warning) = self.record.response_check.as_ref().and_then(ResponseCheck::warning)
        {
            return Some(warning);
        }

        if !self.delay(now).is_zero() {
            let instances = counted(self.delayed_launches(), "instance");
            let seconds = self.delay(now).as_secs_f64().ceil();
            return Some(format!("{instances} will start in {seconds} s{failure}"));
        }
        if self.instances.target().replacement().is_none()
            && self.releases.release_on_data().is_some()
            && self.capacity().empty_slots(&self.instances) > 0
        {
            return Some(
                "old instances are not replaced, because a canary has used their data".to_owned(),
            );
        }

        // Once a drain has stopped an instance, other reasons can keep the replacement from
        // starting.
        let has_all_tasks = self.instances.counts().tasks >= self.instances.count(Mark::Member);
        if has_all_tasks && let Some(warning) = self.drain_warning() {
            return Some(warning);
        }
        if let Some(limit) = self.quota_phrase() {
            return Some(format!("the next instance cannot start: {limit}"));
        }
        if self.waiting_gang().is_some()
            && let Some(obstacle) = self.gang_wait.obstacle(self.waiting_ranks())
        {
            let summary = rejections.and_then(Rejections::summary);
            return Some(obstacle + &summary.map_or(String::new(), |text| format!("; {text}")));
        }

        let Some(need) = self.need().filter(|need| need.count > 0 || self.expected() == 0) else {
            return (self.unreachable_singleton_phrase())
                .or_else(|| self.no_spare_phrase())
                .or_else(|| self.room_phrase(rejections))
                .or_else(|| self.checks_phrase())
                .or_else(|| self.unconfirmed_stop_phrase())
                .or_else(|| self.place_phrase(rejections));
        };
        let instances = counted(need.count.max(1), "instance");

        // No offer is to blame while new volumes wait for the end of a task.
        let awaits_writer = need.app.has_mounts()
            && self.due_slots(&need.app).next().is_none()
            && self.instances().any(|old| old.task.stopping && !old.is_idle());
        if awaits_writer
            || (self.kind() == WorkloadKind::Resident && self.instances.count(Mark::Keeping) > 0)
        {
            let stopping = || format!("{instances} will start when the old tasks have ended");
            return Some(self.unconfirmed_stop_phrase().unwrap_or_else(stopping));
        }

        let rejections = rejections?;
        let summary = rejections.summary()?;
        let volume_agent = self.agent_suffix(Some(rejections)).unwrap_or_default();
        Some(format!("{instances} cannot start: {summary}{volume_agent}"))
    }

    /// Describes the instances in one sentence. An `obstacle` replaces their numbers, unless
    /// instances are unknown.
    pub fn summary(&self, now: Now, obstacle: Option<String>) -> String {
        let obstacle = obstacle.or_else(|| self.no_offers_phrase());
        let numbers = self.numbers_phrase();
        let outlook = self.outlook_suffix();
        let state = match (self.silence_phrase(now), obstacle) {
            (None, None) => format!("{numbers}{outlook}{}", self.start_suffix()),
            (None, Some(obstacle)) => obstacle,
            (Some(silence), None) => format!("{numbers}, {silence}{outlook}"),
            (Some(silence), Some(obstacle)) => format!("{numbers}, {silence}; {obstacle}"),
        };
        match self.decision_phrase() {
            Some(decision) => format!("{state}; {decision}"),
            None => state,
        }
    }

    /// Explains why none of the starting instances of an app is ready.
    fn start_suffix(&self) -> String {
        let mut suffix = String::new();
        if self.kind() == WorkloadKind::Job || self.expected() == 0 || self.has_ready_instance() {
            return suffix;
        }

        if let Some(phrase) = self.closed_port_phrase() {
            suffix += &format!("; {phrase}");
        } else if self.instances().any(|instance| instance.shown_phase() == Phase::NotReady) {
            let id = self.id();
            suffix += &format!(
                "; the checks have not passed; `mezzo app logs {id} --checks` prints the output of their commands"
            );
        }
        if let Some(failure) = self.failure_phrase() {
            suffix += &format!("; {failure}");
        }
        suffix
    }

    fn no_offers_phrase(&self) -> Option<String> {
        let need = self.need().filter(|need| need.count > 0 || self.expected() == 0)?;
        let instances = counted(need.count.max(1), "instance");
        let role = &need.app.role;
        let volume_agent = self.agent_suffix(None).unwrap_or_default();
        Some(format!(
            "{instances} cannot start: no agent has offered resources to the role {role}{volume_agent}"
        ))
    }

    /// Names the agent for which an instance with volumes waits.
    fn agent_suffix(&self, rejections: Option<&Rejections>) -> Option<String> {
        let instance =
            self.instances().find(|instance| is_waiting(instance) && instance.is_resident())?;
        let Instance { index, agent, .. } = instance;

        let mut suffix = format!("; the volumes of instance {index} are on {}", agent.name());
        if rejections.is_none_or(|known| known.iter().all(|(offered, _)| *offered != agent.id)) {
            suffix += &format!(
                ", which makes no offers; if `mezzo agents` shows it as drained, `mezzo reactivate {}` ends that",
                agent.name()
            );
            suffix += &replacement_suffix(instance);
        }
        Some(suffix)
    }

    fn numbers_phrase(&self) -> String {
        if self.is_sleeping() {
            return "sleeping".to_owned();
        }
        if self.has_completed() {
            return format!("completed; `mezzo app restart {}` runs it again", self.id());
        }
        let job = self.app().mezzo.job.as_ref();
        if job.is_some_and(Job::runs_only_on_request) && self.runs().is_empty() {
            return format!("has not run yet; `mezzo job run {}` starts a run", self.id());
        }
        if self.kind() == WorkloadKind::Job {
            let running = self.instances.counts().tasks - self.unknown().count() as u32;
            return format!("{} running", counted(running, "task"));
        }

        let known = self.instances().filter(|instance| !instance.is_unknown());
        let ready = known.filter(|instance| self.serves(instance)).count();
        let mut phrase = format!("{ready} of {} ready", counted(self.expected(), "instance"));
        if self.completed() > 0 {
            phrase += &format!(", {} completed", self.completed());
        }

        let old = self.instances().filter(|old| old.is_shown_ready() && !self.serves(old));
        match old.count() {
            0 => phrase,
            count => format!("{phrase}, and {count} of an earlier release"),
        }
    }

    fn outlook_suffix(&self) -> String {
        match self.next_run() {
            Some(due) => format!("; the next run starts at {due}"),
            None if self.instances.count(Mark::Doubled) > 0 => {
                "; an agent has returned, and its spares stop soon".to_owned()
            }
            None => String::new(),
        }
    }

    /// Describes the decision that the newest release waits for, with the commands that make it.
    pub fn decision_phrase(&self) -> Option<String> {
        let id = self.id();
        Some(match &self.releases.conditions.failure {
            Some(reason) if self.releases.release_on_data().is_some() => {
                format!(
                    "the update is paused: {reason}; `mezzo app promote {id}` tries the new release again"
                )
            }
            Some(reason) => format!(
                "the update is paused: {reason}; undo it with `mezzo app rollback {id}`, or continue with `mezzo app promote {id}`"
            ),
            None if self.awaits_promotion() => format!(
                "the update waits for its promotion; continue with `mezzo app promote {id}`, or undo with `mezzo app rollback {id}`"
            ),
            None => return None,
        })
    }

    fn failure_phrase(&self) -> Option<String> {
        if self.record.failures.count() == 0 {
            return None;
        }
        let failure = self.last_failure()?;
        Some(format!("last failure on {}: {}", failure.machine(), failure.message))
    }

    /// Describes the first instance that runs, but does not listen on its checked port.
    fn closed_port_phrase(&self) -> Option<String> {
        let Instance { app, index, .. } =
            self.current().find(|instance| instance.shown_phase() == Phase::NotReady)?;
        let port = app.only_checked_port()?;
        Some(format!("instance {index} accepts no connections on its port {port}"))
    }

    fn checks_phrase(&self) -> Option<String> {
        let in_state = |state| {
            Vec::from_iter(self.instances().filter(|instance| state_of(instance) == Some(state)))
        };
        let of_all = |instances: &[&Instance]| {
            format!("{} of {}", instances.len(), counted(self.expected(), "instance"))
        };

        let unhealthy = in_state(InstanceState::Unhealthy);
        let unreachable = in_state(InstanceState::Unreachable);
        if let Some(first) = unhealthy.first()
            && let Some(cause) = &first.task.health.last_failure_cause
        {
            return Some(format!("{} unhealthy: {cause}", of_all(&unhealthy)));
        }

        let agent = &unreachable.first()?.agent;
        let host = agent.name();
        let is_one_host = unreachable.iter().all(|other| other.agent.hostname == agent.hostname);
        let others = if is_one_host { "" } else { " and other machines" };
        let resident = unreachable.iter().copied().find(|instance| instance.is_resident());
        let advice = resident.map(replacement_suffix).unwrap_or_default();
        Some(format!("{} unreachable, on {host}{others}{advice}", of_all(&unreachable)))
    }

    pub fn instance_statuses(&self) -> impl Iterator<Item = api::InstanceStatus> {
        self.instances().filter_map(|instance| {
            Some(api::InstanceStatus {
                state: state_of(instance)?,
                index: instance.index,
                task_id: instance.task_id().to_string(),
                version: instance.app.config_version(),
                outdated: !self.instances.target().is_current(instance),
                host: instance.agent.hostname.clone(),
                ports: instance.task.ports.clone(),
                started_at: instance.task.started_at,
                silent_since: instance.silent_since(),
                spare: instance.is_spare,
            })
        })
    }

    pub fn check_invariants(&self) -> Result<(), Violation> {
        if !self.instances.is_consistent() {
            let rule = "the marks and counts must match the instances";
            return Err(Violation { app: self.id().clone(), rule });
        }
        Ok(())
    }
}

/// Names the command that ends the wait for the machine of an instance with volumes.
pub(super) fn replacement_suffix(Instance { id, index, agent, .. }: &Instance) -> String {
    format!(
        "; if {} is lost, `mezzo app restore {app}` gets its last backup, and \
         `mezzo app replace {app}.{index}` starts the instance without its data",
        agent.name(),
        app = id.app
    )
}

fn state_of(instance: &Instance) -> Option<InstanceState> {
    Some(match instance.shown_phase() {
        Phase::Idle => return None,
        Phase::Inactive | Phase::Unreachable => InstanceState::Unreachable,
        Phase::Suspect => InstanceState::Unknown,
        Phase::Ready | Phase::Available => InstanceState::Ready,
        Phase::Stopping => InstanceState::Stopping,
        _ if instance.task.health.healthy == Some(false) => InstanceState::Unhealthy,
        _ if instance.task.state == TaskState::TaskKilling => InstanceState::Stopping,
        Phase::Staging | Phase::NotReady => InstanceState::Starting,
    })
}
