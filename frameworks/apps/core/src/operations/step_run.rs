//! The tasks that run one step, until one of them succeeds.

use std::time::Duration;

use mezzo_apps_model::backup::StepTask;
use mezzo_apps_model::{PathId, Seconds};
use mezzo_backups::{ErrorKind, Outcome, Report, printable};
use mezzo_instances::deliberate_bug::{Bug, is_on};
use mezzo_instances::{Stop, TaskRelation, has_ended};
use mezzo_proto::v1::task_status::{Reason, pause};
use mezzo_proto::v1::{TaskState, TaskStatus, scheduler};
use mezzo_toolkit::{AgentProfile, Mismatch, Rejections, Statement};
use mezzo_types::{NetworkMode, Now, TaskId};
use serde::{Deserialize, Serialize};

use super::task_spec::TaskSpec;
use super::wait::{OperationWait, no_offer_phrase};
use crate::OperationError;
use crate::offer::Offer;
use crate::reservation_id::InstanceEngine;

/// Maximum number of tasks for one step.
const ATTEMPTS_MAX: u32 = 3;

/// The result of a step that has succeeded.
#[derive(Default)]
pub(super) struct StepResult {
    pub report: Report,
    pub pause: Option<Seconds>,
}

/// A step of an operation. A further task starts only when the previous task is known to have
/// ended, so a step never runs twice at the same time.
#[derive(Serialize, Deserialize)]
pub(super) struct StepRun {
    /// The agent of the step's volumes; `None` if any agent will do.
    site: Option<AgentProfile>,
    /// The task that may still run.
    task: Option<Launched>,
    attempts: u32,
    #[serde(skip)]
    rejections: Rejections,
}

#[derive(Serialize, Deserialize)]
struct Launched {
    id: String,
    agent: AgentProfile,
    state: StepState,
    is_idle: bool,
    pauses: bool,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum StepState {
    Staging,
    Running,
    /// An answer to RECONCILE has overtaken the update that has the result.
    AwaitingResult,
    /// The operation no longer needs the task.
    Killed,
}

/// The effect of a task's status on its step.
pub(super) enum StepVerdict {
    Open,
    /// The step needs a further task.
    Repeat,
    Succeeded(StepResult),
    Failed(OperationError),
}

impl StepRun {
    pub fn new(site: Option<AgentProfile>) -> StepRun {
        StepRun { site, task: None, attempts: 0, rejections: Rejections::default() }
    }

    pub fn has_task(&self) -> bool {
        self.task.is_some()
    }

    pub fn is_running(&self) -> bool {
        self.task.as_ref().is_some_and(|task| task.state == StepState::Running)
    }

    pub fn is_about(&self, status: &TaskStatus) -> bool {
        self.task.as_ref().is_some_and(|task| task.id == status.task_id.value)
    }

    pub fn task(&self) -> Option<StepTask> {
        let Launched { id, agent, .. } = self.task.as_ref()?;
        Some(StepTask { task_id: id.clone(), agent_id: agent.id.to_string() })
    }

    /// Returns the demand for the next task, if the step needs a task.
    pub fn demand(&self, role: &str, is_idle: bool) -> Option<scheduler::Demand> {
        if self.has_task() {
            return None;
        }

        let mut statement = Statement::new(&TaskSpec::demand(role, is_idle))?;
        if let Some(site) = &self.site {
            statement.require_agent(&site.id);
        }
        statement.into_message(false)
    }

    /// Returns whether the step needs a task, and may run on the offer's agent.
    pub fn wants(&self, offer: &Offer) -> bool {
        let is_site = self.site.as_ref().is_none_or(|site| site.id == offer.agent().id);
        !self.has_task() && is_site && !offer.is_full()
    }

    /// Launches the next task if the offer fits. Returns false otherwise.
    pub fn launch(
        &mut self,
        spec: &TaskSpec,
        (id, name): (TaskId, String),
        offer: &mut Offer,
        engine: &InstanceEngine,
    ) -> bool {
        let agent = AgentProfile::clone(offer.agent());
        let demand = TaskSpec::demand(offer.role(), spec.is_idle());
        let taken = match self.check_agent(offer, engine) {
            Some(mismatch) => Err(vec![mismatch]),
            None => offer.take_free(&demand),
        };

        let allocation = match taken {
            Ok(allocation) => allocation,
            Err(mismatches) => {
                self.rejections.record(&agent, mismatches);
                return false;
            }
        };
        offer.launch(spec.task_info(name, &id, &agent.id, &allocation));

        self.attempts += 1;
        self.task = Some(Launched {
            id: id.to_string(),
            agent,
            state: StepState::Staging,
            is_idle: spec.is_idle(),
            pauses: spec.pause.is_some() && !is_on(Bug::AssumesPause),
        });
        true
    }

    pub fn reject(&mut self, offer: &Offer, mismatch: Mismatch) {
        self.rejections.record(offer.agent(), vec![mismatch]);
    }

    /// A step with volumes has no other agent, so only a refusal of that agent keeps it away.
    fn check_agent(&self, offer: &Offer, engine: &InstanceEngine) -> Option<Mismatch> {
        if self.site.is_some() {
            return engine.conditions().get(&offer.agent().id).refusal(true);
        }
        engine.conditions().check(&offer.agent().id, &NetworkMode::Host)
    }

    /// Applies a status of the step's [task](Self::is_about).
    pub fn update(&mut self, status: &TaskStatus) -> (TaskRelation, StepVerdict) {
        let Some(task) = &mut self.task else { return (TaskRelation::Obsolete, StepVerdict::Open) };
        let state = status.state();

        if task.state == StepState::Killed {
            if has_ended(state) {
                self.task = None;
            }
            return (TaskRelation::Obsolete, StepVerdict::Open);
        }

        let verdict = match state {
            TaskState::TaskRunning if task.state == StepState::Staging => {
                task.state = StepState::Running;
                StepVerdict::Open
            }
            TaskState::TaskUnreachable => {
                StepVerdict::Failed(OperationError::Unreachable(task.agent.name().to_owned()))
            }
            _ if !has_ended(state) => StepVerdict::Open,
            _ if !task.is_idle && lacks_result(status) => {
                task.state = StepState::AwaitingResult;
                StepVerdict::Open
            }
            _ => {
                let verdict = task.judge(status, self.attempts < ATTEMPTS_MAX);
                self.task = None;
                verdict
            }
        };
        (TaskRelation::Recorded, verdict)
    }

    pub fn wait(&self, role: &str, engine: &InstanceEngine) -> OperationWait {
        let Some(task) = &self.task else {
            let site = self.site.as_ref();
            return site.and_then(|site| OperationWait::for_agent(site, engine)).unwrap_or_else(
                || {
                    let no_offer = || no_offer_phrase(site.map(AgentProfile::name), role);
                    OperationWait::Offer(self.rejections.summary().unwrap_or_else(no_offer))
                },
            );
        };

        let host = task.agent.name().to_owned();
        match task.state {
            _ if engine.conditions().get(&task.agent.id).suspicion.is_some() => {
                OperationWait::Silent(host)
            }
            StepState::Staging => OperationWait::Launch(host),
            StepState::Running if task.is_idle => OperationWait::Client,
            StepState::Running | StepState::Killed => OperationWait::Task,
            StepState::AwaitingResult => OperationWait::Result(host),
        }
    }

    /// Asks the master about the task, whose launch or status may have been lost.
    pub fn reconcile(&self, now: Now, engine: &mut InstanceEngine) {
        if let Some(task) =
            self.task.as_ref().filter(|task| task.state != StepState::AwaitingResult)
            && engine.is_subscribed()
        {
            engine.reconcile(now, task.id.as_str().into(), task.agent.id.clone());
        }
    }

    /// Kills the task. Each further status of that task repeats the kill.
    pub fn kill(&mut self, engine: &mut InstanceEngine) {
        self.task.take_if(|task| task.state == StepState::AwaitingResult);
        if let Some(task) = &mut self.task {
            task.state = StepState::Killed;
            engine.kill(&PathId::root(), task.id.as_str().into(), Stop::Retire);
        }
    }
}

impl Launched {
    /// Judges the status with which the task has ended.
    fn judge(&self, status: &TaskStatus, may_repeat: bool) -> StepVerdict {
        let (error, is_transient) = match self.result(status) {
            Ok(result) => return StepVerdict::Succeeded(result),
            Err(failure) => failure,
        };
        if is_transient && may_repeat { StepVerdict::Repeat } else { StepVerdict::Failed(error) }
    }

    /// An error comes with true if another task may succeed.
    fn result(&self, status: &TaskStatus) -> Result<StepResult, (OperationError, bool)> {
        let pause = status.pause.as_ref();
        if let Some(pause) = pause.filter(|pause| pause.failure.is_some()) {
            return Err(match pause.failure() {
                pause::Failure::TimeOver => (OperationError::PauseTooShort, false),
                failure => (OperationError::PauseBroken, failure == pause::Failure::Interrupted),
            });
        }

        match (status.state(), Outcome::parse(status.data())) {
            // An agent that ignores the request for a pause reports no pause.
            (TaskState::TaskFinished, Some(_)) if self.pauses && pause.is_none() => {
                Err((OperationError::PauseBroken, false))
            }
            (TaskState::TaskFinished, Some(Outcome::Succeeded(report))) if !self.is_idle => {
                let nanoseconds =
                    pause.and_then(|pause| pause.duration).map(|time| time.nanoseconds);
                let pause = nanoseconds.map(|count| Duration::from_nanos(count.unsigned_abs()));
                Ok(StepResult { report, pause: pause.map(Seconds) })
            }
            // The step has already waited for an unreachable storage.
            (_, Some(Outcome::Failed(error))) => {
                let is_transient =
                    error.kind.is_transient() && error.kind != ErrorKind::Unreachable;
                Err((OperationError::Step(error), is_transient))
            }
            (state, _) => {
                let text = status.message.as_deref().unwrap_or(state.as_str_name());
                let error =
                    OperationError::NoResult { task: self.id.clone(), message: printable(text) };

                // A client's copy cannot continue in another task.
                let has_client = self.is_idle && self.state != StepState::Staging;
                Err((error, !has_client && status.reason() != Reason::MaxCompletionTimeReached))
            }
        }
    }
}

/// Returns whether a status has only the final state of a task whose last update will follow.
fn lacks_result(status: &TaskStatus) -> bool {
    matches!(status.state(), TaskState::TaskFinished | TaskState::TaskFailed)
        && status.uuid.is_none()
        && status.reason() == Reason::Reconciliation
}
