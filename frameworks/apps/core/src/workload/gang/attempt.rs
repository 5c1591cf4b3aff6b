//! An attempt of a gang, from its COMMIT until all its tasks have ended.
//!
//! Each attempt has new instances, and begins only when the workload has no instance. All instances
//! of a gang therefore belong to one attempt.
//!
//! If the live and the successful ranks are fewer than the size, all ranks stop. A failure counts
//! only when all tasks have ended.
//!
//! - A failed, late or unreachable task and a refused COMMIT use a retry. The job's launch delay
//!   follows.
//! - An eviction, a drain, a shutdown and a user's kill use no retry.
//! - A lost COMMIT uses no retry, but uses the attempt's number, because it could still start
//!   tasks.
//! - A conflict uses neither.
//!
//! The ranks' names are published before the COMMIT, because the agents delay each command until
//! they resolve. The token of an attempt is a hash with a key that only the leader's memory has,
//! and is not stored.

use std::time::Duration;

use mezzo_apps_model::api::Run;
use mezzo_apps_model::{App, AppNames, Gang, GangLaunch, Job};
use mezzo_apps_volumes::Volumes;
use mezzo_instances::Stop;
use mezzo_instances::deliberate_bug::{Bug, is_on};
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{TaskState, TaskStatus};
use mezzo_types::Now;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::cluster::Cluster;
use crate::instance::Phase;
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::workload::instances::Instances;
use crate::workload::runs::Runs;
use crate::workload::target::is_active;
use crate::{Goal, Instance, InstanceId};

/// Maximum length of the cause of an attempt's end. The job's record has a cause for each run.
const CAUSE_CHARS_MAX: usize = 400;
const SHUTDOWN: &str = "its machine has shut down";

#[derive(Serialize, Deserialize)]
pub(in crate::workload) struct GangAttempt {
    pub run: u64,
    /// The settings at the launch.
    gang: Gang,
    has_failed: bool,
    /// True if the cluster has taken a task's machine or resources.
    was_evicted: bool,
    /// The last step of any rank towards its start. A new leader begins without it.
    #[serde(skip)]
    progressed_at_ns: Option<u64>,
}

/// The work that an attempt leaves to its run.
pub(in crate::workload) enum Sequel {
    /// The run has ended.
    Nothing,
    /// The next attempt follows a failure.
    Retry,
    /// The next attempt follows an end for which the job is not to blame.
    Restart,
}

impl GangAttempt {
    /// Begins the next attempt of a run. Also returns the values that its tasks share.
    pub fn begin(
        run: &mut Run,
        app: &App,
        gang: Gang,
        round: &mut Round,
    ) -> (GangAttempt, GangLaunch) {
        run.attempt = run.attempt.saturating_add(1);
        run.succeeded = 0;
        run.size = gang.size;

        let names = AppNames::new(&app.id, &round.config.framework_name);
        let hosts = names.iter().flat_map(|names| (0..gang.size).map(|rank| names.instance(rank)));
        let token = Sha256::digest([round.config.token_key, round.ids.next_uuid().0].concat());
        let shared = GangLaunch {
            run_id: format!("{}-{}-{}", app.id.safe_name(), run.number, run.started_at.unix_ms()),
            attempt: run.attempt,
            hosts: hosts.collect(),
            peers_name: names.as_ref().map(AppNames::all_instances),
            token: hex::encode(token),
        };
        let attempt = GangAttempt {
            run: run.number,
            gang,
            has_failed: false,
            was_evicted: false,
            progressed_at_ns: Some(round.now.mono_ns),
        };
        (attempt, shared)
    }

    /// Notes a status of a live rank. An agent reports a pull only when it has advanced.
    pub fn note_progress(&mut self, status: &TaskStatus, now: Now) {
        // An answer to RECONCILE has no UUID, and only repeats the last update.
        if status.state() == TaskState::TaskStarting && status.uuid.is_some() {
            self.progressed_at_ns = Some(now.mono_ns);
        }
    }

    /// Returns the time for which the start has not advanced. The images for training are so large
    /// that a healthy pull can outlast the launch timeout.
    pub fn stalled_for(&mut self, now: Now) -> Duration {
        now.since(*self.progressed_at_ns.get_or_insert(now.mono_ns))
    }

    /// Returns the attempt's number to its run. Call this only if no task can ever have that
    /// number, because users name checkpoints with it.
    pub fn release_number(&self, runs: &mut Runs) {
        if let Some(run) = runs.active_mut(self.run) {
            run.attempt = run.attempt.saturating_sub(1);
        }
    }

    /// Notes the last status of a rank. Returns true if the run has succeeded with it.
    ///
    /// This includes the ranks that are being stopped. The ranks fail when they lose a peer, and
    /// such a failure can arrive before the peer's eviction, or before the success of rank 0.
    pub fn note_end(
        &mut self,
        rank: &Instance,
        status: &TaskStatus,
        runs: &mut Runs,
        engine: &InstanceEngine,
    ) -> bool {
        // The agent reports TASK_KILLED after a kill, whatever the exit code is.
        if status.state() != TaskState::TaskFinished {
            let is_shutting_down = engine.conditions().get(&rank.agent.id).shutting_down;
            let eviction = eviction(status).or(is_shutting_down.then_some(SHUTDOWN));
            if let Some(cause) = eviction
                && !self.was_evicted
            {
                self.was_evicted = true;
                self.explain(rank, cause, runs);
            } else if rank.task.is_stop_requested && !self.has_failed && !self.was_evicted {
                self.explain(rank, "a user has killed it", runs);
            }
            return false;
        }

        let Some(run) = runs.active_mut(self.run) else { return false };
        run.succeeded += 1;
        run.succeeded == self.gang.size || (self.gang.until_first && rank.index == 0)
    }

    /// Notes the failure of a rank. The other ranks must then stop, so that their ends count as no
    /// further failures.
    pub fn fail(&mut self, rank: &Instance, cause: &str, runs: &mut Runs) {
        if !self.has_failed && !self.was_evicted {
            self.explain(rank, cause, runs);
        }
        self.has_failed = true;
    }

    /// Tells the run why the attempt ends.
    fn explain(&self, rank: &Instance, cause: &str, runs: &mut Runs) {
        let Some(run) = runs.active_mut(self.run) else { return };
        let Instance { index, agent, .. } = rank;
        let cause = mezzo_text::truncated(cause, CAUSE_CHARS_MAX);
        run.interruption = Some(format!(
            "attempt {} has lost rank {index} on {}: {cause}",
            run.attempt,
            agent.name()
        ));
    }

    /// Returns whether the run goes on, and each rank has succeeded or may still succeed.
    pub fn is_whole(&self, runs: &Runs, instances: &Instances) -> bool {
        let live = instances.iter().filter(|rank| is_live(rank)).count() as u32;
        runs.active(self.run).is_some_and(|run| live + run.succeeded >= self.gang.size)
    }

    /// Returns whether the attempt has used up the retries of its run.
    pub fn fails_run(&self, job: &Job, runs: &Runs) -> bool {
        let is_last = runs.active(self.run).is_some_and(|run| run.failed >= job.retries);
        is_last && self.has_failed && !self.was_evicted
    }

    /// Counts the attempt after all its tasks have ended.
    pub fn conclude(
        self,
        job: &Job,
        runs: &mut Runs,
        instances: &mut Instances,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> Sequel {
        let uses_retry = self.has_failed && !self.was_evicted && runs.active(self.run).is_some();
        if uses_retry {
            runs.count(self.run, false);
            runs.end_decided(job, instances, round, cluster, volumes);
        }

        match runs.active(self.run) {
            None => Sequel::Nothing,
            Some(_) if uses_retry => Sequel::Retry,
            Some(_) => Sequel::Restart,
        }
    }
}

/// Returns whether a rank has a task that is meant to continue.
pub(in crate::workload) fn is_live(rank: &Instance) -> bool {
    !rank.is_idle() && !rank.task.stopping
}

/// Stops all ranks for good. The gate refuses that during a hold.
pub(in crate::workload) fn stop_ranks(
    instances: &mut Instances,
    round: &mut Round,
    cluster: &mut Cluster,
    volumes: &mut Volumes,
) {
    for id in instances.ids(|rank| rank.goal == Goal::Running && !is_on(Bug::SparesRanks)) {
        instances.stop(&id, Goal::Decommissioned, Stop::Retire, round, cluster, volumes);
        if is_on(Bug::OverlapsAttempts) {
            instances.forget(&id, round, cluster);
        }
    }
}

/// Returns the unreachable ranks to give up. If no rank is reachable, the masters may be cut off
/// from a gang that works, so the rules for [all jobs](super::unreachable) apply.
pub(in crate::workload) fn lost_ranks(instances: &Instances) -> Vec<InstanceId> {
    let is_reachable = |rank: &Instance| rank.confirmed && is_active(rank) && !rank.is_suspect();
    if !instances.iter().any(is_reachable) {
        return Vec::new();
    }
    instances.ids(|rank| rank.confirmed && rank.phase() == Phase::Inactive)
}

/// Returns a rank for whose address `waiting` waits. All ranks time out together, but only such a
/// rank and its agent are to blame.
pub(in crate::workload) fn awaited_rank<'a>(
    waiting: &Instance,
    instances: &'a Instances,
) -> Option<&'a Instance> {
    if waiting.app.gang().is_none() || waiting.task.addresses.is_empty() {
        return None;
    }
    instances.iter().find(|rank| is_live(rank) && rank.task.addresses.is_empty())
}

/// Returns whether the agent of a rank has reported a pull, but not yet the address that follows.
pub(in crate::workload) fn is_pulling(rank: &Instance) -> bool {
    rank.app.gang().is_some()
        && rank.task.state == TaskState::TaskStarting
        && rank.task.addresses.is_empty()
}

/// Describes the first pull for which all ranks wait.
pub(in crate::workload) fn describe_pull(instances: &Instances) -> Option<String> {
    let Instance { index, agent, .. } = instances.iter().find(|rank| is_pulling(rank))?;
    let host = agent.name();
    Some(format!(
        "the gang waits until {host} has pulled the image for rank {index}; `mezzo ps` shows the \
         progress"
    ))
}

/// Describes the wait for the last tasks of an attempt that cannot go on. Returns `None` once only
/// a user can end that wait.
pub(in crate::workload) fn describe_teardown(instances: &Instances) -> Option<String> {
    match instances.iter().find(|rank| rank.awaits_kill()) {
        Some(rank) if rank.is_unreachable() => None,
        Some(rank) => Some(format!(
            "the last attempt ends when {} answers or counts as unreachable",
            rank.agent.name()
        )),
        None => Some("the last attempt ends when its tasks have stopped".to_owned()),
    }
}

/// Returns the cause, if the cluster has taken a task's resources.
fn eviction(status: &TaskStatus) -> Option<&'static str> {
    match (status.reason(), status.state()) {
        (Reason::ContainerPreempted, _) => Some("it was evicted"),
        (Reason::AgentDraining, _) => Some("its agent is being drained"),
        // An answer to RECONCILE lacks the cause, and can overtake the update of an eviction.
        (Reason::Reconciliation, TaskState::TaskGone) => Some("it is gone, probably evicted"),
        _ => None,
    }
}
