//! A plan consists of phases, a phase of steps, and a step of actions.

use std::collections::{BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::Values;
use crate::action::{Action, Invocation};
use crate::package::TaskSpec;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub header: Header,
    pub phases: Vec<Phase>,
    /// The operations that have finished, which select the plans that follow.
    pub operations: BTreeSet<Operation>,
    pub is_paused: bool,
    pub is_cancelled: bool,
    #[serde(skip)]
    pub patience: Patience,
}

/// The progress of a plan's wait for another plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Patience {
    #[default]
    Unused,
    EndsAtNs(u64),
    Exhausted,
}

/// The part of a plan that its steps read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Header {
    pub id: u64,
    pub name: String,
    pub origin: Origin,
    pub force: bool,
    pub arguments: Values,
}

/// The cause of a plan, in the order of priority.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Origin {
    Recovery,
    Maintenance,
    /// An operation on chosen nodes.
    #[default]
    Nodes,
    Configuration,
    /// A plan of the package that follows an operation, or that changes a password.
    Sequel,
    /// A plan of the package that the user has started.
    Manual,
    Schedule,
}

impl Origin {
    pub fn is_package(self) -> bool {
        !matches!(self, Origin::Maintenance | Origin::Nodes | Origin::Configuration)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Phase {
    pub name: String,
    pub work: Work,
    pub is_parallel: bool,
    pub steps: Vec<Step>,
}

/// The work of each step of a phase.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Work {
    Reserve,
    /// A restart with the newest release, if the node still needs it.
    Update,
    Operation(Operation),
    Task(TaskSpec),
}

/// A change of one node, as packages see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    Deploy,
    Add,
    Start,
    Restart,
    Stop,
    Drain,
    Replace,
    Remove,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Step {
    /// A node, or the node type of a task with `any`, `add` or `remove`.
    pub node: String,
    pub state: StepState,
    pub operation: Option<Operation>,
    /// True once the step has passed its gate. Until then, the step can start over without harm.
    pub is_committed: bool,
    pub actions: VecDeque<Action>,
    /// The id of the task that carries out the first action.
    pub attempt: Option<String>,
    /// The reason why the step waits or has failed.
    pub message: String,
    /// True if the step has failed because its node ended. Only the user may then repeat the plan.
    #[serde(default)]
    pub has_killed_node: bool,
    /// True if the step has last failed because its server did not start.
    #[serde(default)]
    pub has_failed_start: bool,
    /// The node on which the step's task has ended without success, and the time until which the
    /// step is blamed for a crash of that node.
    #[serde(skip)]
    pub blame: Option<(String, u64)>,
    /// The node on which the first action waits to be launched.
    #[serde(skip)]
    pub host: Option<String>,
    /// The reservation for which the step waits. Before its commit, such a step lets other plans go
    /// ahead.
    #[serde(skip)]
    pub shortage: Option<Shortage>,
    #[serde(skip)]
    pub retry_at_ns: u64,
    #[serde(skip)]
    pub consent: Consent,
}

/// The state of the question whether an agent would start a step's node again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Consent {
    #[default]
    Unasked,
    Wanted,
    Asked,
    /// The agent's answer, which is the reason for a refusal, or `None` for consent.
    Answered(Option<String>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    Replacement,
    Room,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "snake_case")]
pub enum StepState {
    #[default]
    Pending,
    Running,
    Failed,
    Complete,
}

impl Work {
    pub fn operation(&self) -> Option<Operation> {
        match self {
            Work::Update => Some(Operation::Restart),
            Work::Operation(operation) => Some(*operation),
            Work::Reserve | Work::Task(_) => None,
        }
    }
}

impl Phase {
    pub fn new<'a>(
        name: String,
        work: Work,
        is_parallel: bool,
        nodes: impl IntoIterator<Item = &'a String>,
    ) -> Phase {
        let step = |node: &String| Step {
            node: node.clone(),
            operation: work.operation(),
            ..Step::default()
        };
        Phase { name, steps: nodes.into_iter().map(step).collect(), work, is_parallel }
    }
}

impl Plan {
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.phases.iter().flat_map(|phase| &phase.steps)
    }

    pub fn steps_mut(&mut self) -> impl Iterator<Item = &mut Step> {
        self.phases.iter_mut().flat_map(|phase| &mut phase.steps)
    }

    pub fn has(&self, state: StepState) -> bool {
        self.steps().any(|step| step.state == state)
    }

    /// Returns whether other plans must wait. A plan that waits at a gate or for resources lets
    /// them go ahead.
    pub fn holds_turn(&self) -> bool {
        self.steps().any(|step| {
            let has_task = step.attempt.is_some() || step.host.is_some();
            step.is_committed || has_task || step.consent != Consent::Unasked
        })
    }

    pub fn has_task(&self) -> bool {
        self.steps().any(|step| step.attempt.is_some())
    }

    /// Drops all steps except those that must be finished.
    pub fn keep_committed_steps(&mut self) {
        for phase in &mut self.phases {
            phase.steps.retain(|step| step.is_committed);
        }
        self.phases.retain(|phase| !phase.steps.is_empty());
    }

    pub fn retry(&mut self) {
        for step in self.steps_mut() {
            step.retry_at_ns = 0;
            step.has_killed_node = false;
            step.blame = None;
            match step.state {
                StepState::Failed if step.is_committed => step.state = StepState::Running,
                StepState::Failed => step.reset(StepState::Pending),
                _ => {}
            }
        }
    }
}

impl Step {
    pub fn is_open(&self) -> bool {
        self.state != StepState::Complete
    }

    /// Returns whether the step has yet to give its node the newest release.
    pub fn will_apply_release(&self) -> bool {
        self.actions.iter().any(|action| matches!(action, Action::ApplyRelease))
    }

    /// Forgets the step's progress. Its task is then killed, and its claim on the node ends.
    pub fn reset(&mut self, state: StepState) {
        self.state = state;
        self.is_committed = false;
        self.attempt = None;
        self.host = None;
        self.consent = Consent::Unasked;
        self.actions.clear();
        if !self.is_open() {
            self.message = String::new();
            self.retry_at_ns = 0;
            self.shortage = None;
        }
    }

    /// Records why the step cannot continue. Before its commit, the step gives up its turn and
    /// starts over.
    pub fn wait(&mut self, reason: String) {
        self.message = reason;
        if !self.is_committed {
            self.reset(StepState::Pending);
        }
    }

    pub fn fail(&mut self, reason: String) {
        self.state = StepState::Failed;
        self.message = reason;
        self.host = None;
        self.has_failed_start = false;
    }

    pub fn gives_up_volume(&self) -> bool {
        matches!(self.operation, Some(Operation::Replace | Operation::Remove))
    }

    pub fn invocation(&self) -> Option<&Invocation> {
        match self.actions.front()? {
            Action::Run(invocation) => Some(invocation),
            _ => None,
        }
    }
}
