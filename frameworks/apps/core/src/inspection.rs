//! Finds out whether a failed release has changed its volumes. If not, the old release may return.
//!
//! 1. The apps with new code on the volumes neither start nor replace instances.
//! 2. Their agents examine the volumes. A change or a doubt ends the inspection of an app, and of
//!    the apps that share its volumes. Nothing has been stopped so far.
//! 3. The new tasks that still run are stopped, because they could write after the answer. A ready
//!    task stops only if its agent has the old release's images, and would start it.
//! 4. The agents examine those volumes again.
//!
//! An inspection is not stored. The next leader sees the same failure, and inspects again.
//!
//! Each write, rename, deletion, `chown` and `chmod` is a change, including those of other apps and
//! of old instances. A temporary file that is gone counts only in a volume of more than about 1,000
//! entries. A release that has started no process needs no inspection.
//!
//! These cases are a doubt: an external or host volume, a custom executor, a file system other than
//! ext4, XFS, Btrfs and F2FS, and an agent that has restarted, is too old, or does not answer in
//! time.
//!
//! During the following pause, an instance whose persistent volumes the new release has used runs
//! that release, and the other instances run the old release. With other volumes, the new release
//! replaces the old instances that end, except beside a canary.

mod findings;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_model::project::ReleaseId;
use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_apps_volumes::Volumes;
use mezzo_proto::v1::agent::VolumeChanges;
use mezzo_types::{AgentId, Now};

pub(crate) use self::findings::InspectionFindings;
use self::findings::InspectionObstacle;
pub(crate) use self::writer::InspectedWriter;
use crate::built_images::ImageView;
use crate::cluster::Cluster;
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::timers::Timer;
use crate::workloads::Workloads;
use crate::{Effect, Examination, LaunchCheck, Pull};

/// Time for the answers of one round, and for a stop beyond its grace period. An agent examines a
/// volume for at most 20 s.
const PATIENCE: Duration = Duration::from_secs(60);
/// Time after which an agent without a final answer is asked again.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The failure of an app's deployment.
pub(crate) struct FailedRelease {
    pub app: PathId,
    /// The app's `lastConfigChangeAt`.
    pub release: Timestamp,
    pub reason: String,
    /// The task whose logs may show the cause.
    pub task: Option<String>,
    /// True if the instances run, and only a check that kills nothing has failed.
    pub is_only_unhealthy: bool,
}

impl FailedRelease {
    /// Returns whether the instances stay, because they may be in the middle of a migration.
    pub fn keeps_running(&self, findings: &InspectionFindings) -> bool {
        self.is_only_unhealthy && !findings.is_unchanged(&self.app)
    }
}

/// The next thing that the scheduler must do for an inspection.
pub(crate) enum InspectionStep {
    Wait,
    /// Decide which apps return, and call [`Inspection::stop_writers`].
    Choose,
    /// React to the failure with the findings.
    Conclude,
}

#[derive(Clone, Copy, PartialEq)]
enum InspectionPhase {
    FirstRound,
    Stopping,
    SecondRound,
}

/// A question without a final answer.
struct OpenQuestion {
    examination: Examination,
    /// The monotonic time of the next attempt; `None` while an answer is awaited.
    due_ns: Option<u64>,
    /// True if a launch was on its way at the last attempt, so the agent may not have known it.
    was_early: bool,
}

pub(crate) struct Inspection {
    pub failed: FailedRelease,
    /// The open release of the failed app.
    pub release: Option<ReleaseId>,
    /// All apps of the failed change. Their own failures wait for this inspection.
    pub members: BTreeSet<PathId>,
    writers: BTreeMap<PathId, InspectedWriter>,
    obstacles: BTreeMap<PathId, InspectionObstacle>,
    /// The writers whose tasks could still write.
    running: BTreeSet<PathId>,
    questions: BTreeMap<(PathId, AgentId), OpenQuestion>,
    /// True if an agent would start a writer's old release; `None` until it has answered.
    consents: BTreeMap<(PathId, AgentId), Option<bool>>,
    phase: InspectionPhase,
    deadline_ns: u64,
}

impl Inspection {
    /// Begins to inspect the `subjects`, and the `candidates` that share volumes with them.
    pub fn new(
        failed: FailedRelease,
        release: Option<ReleaseId>,
        candidates: BTreeMap<PathId, Option<InspectedWriter>>,
        subjects: &BTreeSet<PathId>,
        workloads: &Workloads,
        round: &mut Round,
    ) -> Inspection {
        let members = candidates.keys().cloned().collect();
        let mut writers =
            BTreeMap::from_iter(candidates.into_iter().filter_map(|(id, app)| Some((id, app?))));
        let connected = connected(&writers, subjects.iter());
        writers.retain(|id, _| connected.contains_key(id));

        let partners = writers.iter().filter_map(|(id, writer)| {
            Some((
                id.clone(),
                InspectionObstacle::Partner(writer.unexamined_partner(&writers, workloads)?),
            ))
        });
        let obstacles = partners.collect();

        let mut inspection = Inspection {
            failed,
            release,
            members,
            writers,
            obstacles,
            running: BTreeSet::new(),
            questions: BTreeMap::new(),
            consents: BTreeMap::new(),
            phase: InspectionPhase::FirstRound,
            deadline_ns: 0,
        };
        inspection.begin_round(
            Vec::from_iter(inspection.writers.keys().cloned()),
            workloads,
            round,
        );
        inspection
    }

    /// Returns whether an app must neither start nor replace instances.
    pub fn freezes(&self, id: &PathId) -> bool {
        self.failed.app == *id || self.writers.contains_key(id)
    }

    /// Returns whether the writers still have the inspected releases, and may be stopped.
    pub fn is_current(&self, workloads: &Workloads, engine: &InstanceEngine) -> bool {
        self.writers.iter().all(|(id, writer)| {
            !engine.holds.contains(id) && workloads.get(id).is_some_and(|app| writer.is_in(app))
        })
    }

    /// Returns the findings so far. They are final once the inspection has concluded.
    pub fn findings(&self) -> InspectionFindings {
        let mut findings = InspectionFindings::default();
        let origins = connected(&self.writers, self.obstacles.keys());
        for id in self.writers.keys() {
            let origin = origins.get(id).and_then(|origin| self.obstacles.get_key_value(origin));
            findings.insert(id, origin);
        }
        findings
    }

    /// Asks the questions that are due.
    pub fn advance(
        &mut self,
        workloads: &Workloads,
        round: &mut Round,
        images: ImageView,
    ) -> InspectionStep {
        let is_late = round.now.mono_ns >= self.deadline_ns;
        if self.phase == InspectionPhase::Stopping {
            let has_tasks = |id: &&PathId| !self.writers[*id].live_instances(workloads).is_empty();
            let stopping = Vec::from_iter(self.running.iter().filter(has_tasks).cloned());
            if !stopping.is_empty() && !is_late {
                return self.wait(round);
            }

            self.obstacles.extend(stopping.into_iter().map(|id| (id, InspectionObstacle::NoStop)));
            self.phase = InspectionPhase::SecondRound;
            let stopped = std::mem::take(&mut self.running);
            self.begin_round(stopped, workloads, round);
        } else if is_late {
            for (id, _) in std::mem::take(&mut self.questions).into_keys() {
                self.obstacles.entry(id).or_insert(InspectionObstacle::Silence);
            }
        }

        let findings = self.findings();
        self.questions.retain(|(id, _), _| findings.is_unchanged(id));
        if self.questions.is_empty() && self.phase != InspectionPhase::FirstRound {
            return InspectionStep::Conclude;
        }
        if self.questions.is_empty() && (self.collect_consents(workloads, round, images) || is_late)
        {
            return InspectionStep::Choose;
        }

        for ((id, _), question) in &mut self.questions {
            if question.due_ns.take_if(|due_ns| *due_ns <= round.now.mono_ns).is_some() {
                question.was_early = self.writers[id].is_launching(workloads);
                round.ask(Effect::Examine(question.examination.clone()));
            }
        }
        self.wait(round)
    }

    /// Asks the agents of the running writers. Returns true once all of them have answered.
    fn collect_consents(
        &mut self,
        workloads: &Workloads,
        round: &mut Round,
        images: ImageView,
    ) -> bool {
        for id in &self.running {
            for (instance, earlier) in self.writers[id].replacements(workloads) {
                let agent = &instance.agent.id;
                self.consents.entry((id.clone(), agent.clone())).or_insert_with(|| {
                    if Pull::is_needed(earlier, agent, instance) {
                        Pull::start(earlier, agent, round, images);
                    } else {
                        check_launch(earlier, agent, round);
                    }
                    None
                });
            }
        }
        self.consents.values().all(Option::is_some)
    }

    pub fn pulled(&mut self, Pull { app, agent, .. }: &Pull, has_images: bool, round: &mut Round) {
        match self.consent(app, agent) {
            Some(None) if has_images => check_launch(app, agent, round),
            Some(consent @ None) => *consent = Some(false),
            _ => {}
        }
    }

    pub fn launch_checked(&mut self, check: &LaunchCheck, has_agreed: bool) {
        if let Some(consent) = self.consent(&check.app, &check.agent) {
            *consent = Some(has_agreed);
        }
    }

    /// Returns the answer of `agent`, if this inspection has asked it about `app`.
    fn consent(&mut self, app: &App, agent: &AgentId) -> Option<&mut Option<bool>> {
        self.writers.get(&app.id).filter(|writer| writer.returns_to(app))?;
        self.consents.get_mut(&(app.id.clone(), agent.clone()))
    }

    /// Takes the answer of an agent; `None` if the call has failed.
    pub fn answer(&mut self, asked: &Examination, answer: Option<&VolumeChanges>, now: Now) {
        let key = (asked.app.clone(), asked.agent.clone());
        let Some(question) = self.questions.get_mut(&key) else { return };
        if question.examination != *asked {
            return;
        }

        let is_final = |changes: &&VolumeChanges| match InspectionObstacle::of(changes) {
            Some(InspectionObstacle::Doubt(_)) => !question.was_early,
            Some(_) => true,
            // An agent reports the end of a task before it has killed the task's other processes.
            None => !changes.is_running || self.phase == InspectionPhase::FirstRound,
        };
        let Some(changes) = answer.filter(is_final) else {
            question.due_ns = Some(now.plus(RETRY_DELAY));
            return;
        };

        self.questions.remove(&key);
        if let Some(obstacle) = InspectionObstacle::of(changes) {
            self.obstacles.entry(asked.app.clone()).or_insert(obstacle);
        } else if changes.is_running {
            self.running.insert(asked.app.clone());
        }
    }

    /// Gives up the running writers that must not be stopped: those that would not return, those
    /// that could not start again, and working servers, unless that keeps a site down. Returns
    /// false if the findings have stayed the same.
    pub fn spare_writers(
        &mut self,
        returning: &BTreeSet<PathId>,
        workloads: &Workloads,
        engine: &InstanceEngine,
    ) -> bool {
        let findings = self.findings();
        self.running.retain(|id| findings.is_unchanged(id));

        let is_site_down = workloads.get(&self.failed.app).is_some_and(|failed| {
            let has_old_instance = failed.instances().any(|instance| {
                instance.is_ready() && instance.app.config_version() != self.failed.release
            });
            !failed.app().mezzo.routes.is_empty() && !has_old_instance
        });
        let may_stop = |id: &PathId| {
            let writer = &self.writers[id];
            let mut consents = self.consents.iter().filter(|((app, _), _)| app == id);
            returning.contains(id)
                && consents.all(|(_, consent)| *consent == Some(true))
                && writer.may_stop(workloads, engine)
                && (is_site_down || !writer.is_highly_available(workloads))
        };
        let spared = Vec::from_iter(self.running.iter().filter(|id| !may_stop(id)).cloned());
        self.obstacles.extend(spared.iter().map(|id| (id.clone(), InspectionObstacle::Running)));
        !spared.is_empty()
    }

    /// Stops the new tasks of the remaining writers.
    pub fn stop_writers(
        &mut self,
        workloads: &mut Workloads,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let mut stop_time = Duration::ZERO;
        for id in &self.running {
            let writer = &self.writers[id];
            let live = writer.live_instances(workloads).into_iter();
            let ids = Vec::from_iter(live.map(|instance| instance.id.clone()));
            workloads.change(id, |workload| workload.suspend(&ids, round, cluster, volumes));
            stop_time = stop_time.max(writer.stop_time());
        }

        self.phase = InspectionPhase::Stopping;
        self.deadline_ns = round.now.plus(stop_time.saturating_add(PATIENCE));
    }

    fn begin_round(
        &mut self,
        apps: impl IntoIterator<Item = PathId>,
        workloads: &Workloads,
        round: &mut Round,
    ) {
        self.deadline_ns = round.now.plus(PATIENCE);
        for app in apps {
            let tasks = match self.writers[&app].tasks(workloads) {
                Ok(tasks) => tasks,
                Err(obstacle) => {
                    self.obstacles.insert(app, obstacle);
                    continue;
                }
            };

            for (agent, tasks) in tasks {
                let key = (app.clone(), agent.clone());
                let examination_id = round.ids.next_uuid();
                let examination =
                    Examination { app: app.clone(), agent, tasks, round: examination_id };
                let question = OpenQuestion { examination, due_ns: Some(0), was_early: false };
                self.questions.insert(key, question);
            }
        }
    }

    fn wait(&self, round: &mut Round) -> InspectionStep {
        let retries = self.questions.values().filter_map(|question| question.due_ns);
        let next_ns = retries.fold(self.deadline_ns, u64::min);
        let delay = Duration::from_nanos(next_ns.saturating_sub(round.now.mono_ns));
        round.set_timer(Timer::Inspection(self.failed.app.clone()), Some(delay));
        InspectionStep::Wait
    }
}

fn check_launch(app: &Arc<App>, agent: &AgentId, round: &mut Round) {
    round.ask(Effect::CheckLaunch(LaunchCheck { app: app.clone(), agent: agent.clone() }));
}

/// Returns the writers that share volumes with any of `origins`, also through other writers, each
/// with that origin.
fn connected<'a>(
    writers: &BTreeMap<PathId, InspectedWriter>,
    origins: impl Iterator<Item = &'a PathId>,
) -> BTreeMap<PathId, PathId> {
    let mut found = BTreeMap::from_iter(origins.map(|id| (id.clone(), id.clone())));
    let mut pending = Vec::from_iter(found.clone());
    while let Some((id, origin)) = pending.pop() {
        let Some(writer) = writers.get(&id) else { continue };
        for (other_id, other) in writers {
            if !found.contains_key(other_id) && writer.shares_volume_with(other) {
                found.insert(other_id.clone(), origin.clone());
                pending.push((other_id.clone(), origin.clone()));
            }
        }
    }
    found
}
