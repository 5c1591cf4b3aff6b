//! Decides which step may begin.
//!
//! One plan has the turn at a time, and gives it up between steps. Steps that stop nothing which
//! serves need no turn, because the plan that has the turn may be waiting for them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::Service;
use crate::action::{Action, Invocation, update_actions};
use crate::api::{PlanState, PlanStatus};
use crate::backups::BACKUP_PLAN;
use crate::context::Context;
use crate::node::{Goal, Mode, Node};
use crate::plan::{Header, Origin, Patience, Plan, Step, Work};
use crate::{Operation, StepState};

/// Number of ended plans in the status.
const HISTORY_MAX: usize = 20;

/// Time after which a backup stops waiting for a step that runs no task. It exceeds the usual
/// duration of a restart.
const PATIENCE: Duration = Duration::from_secs(600);

impl Service {
    /// Returns true if a step or a plan has changed its state, so that another call may get
    /// further.
    pub(super) fn advance_plans(&mut self, cx: &Context) -> bool {
        self.match_claims();
        self.session.is_changing =
            self.plans.iter().any(|plan| plan.header.origin <= Origin::Sequel);

        let mut plans = std::mem::take(&mut self.plans);
        let mut has_changed = false;
        for plan in &mut plans {
            if self.continue_steps(plan, cx) {
                has_changed = true;
                break;
            }
        }

        let ended = plans.extract_if(.., |plan| !plan.steps().any(Step::is_open)).next();
        has_changed |= ended.is_some();
        if !has_changed {
            has_changed = self.give_turn(&mut plans, cx);
        }
        self.plans = plans;

        if let Some(plan) = ended {
            self.finish(plan, cx);
        }

        // A service serves its clients during its first backup, and even if that backup fails.
        let is_deploying = |plan: &Plan| match plan.header.origin {
            Origin::Sequel => plan.header.name != BACKUP_PLAN,
            origin => origin == Origin::Configuration,
        };
        self.is_deployed |= !self.plans.iter().any(is_deploying)
            && self.nodes.values().all(|node| node.mode != Mode::Bootstrap);
        has_changed
    }

    /// Restarts the steps whose nodes a replacement has taken over, and ends the claims of steps
    /// that are over.
    fn match_claims(&mut self) {
        let mut claimed = BTreeSet::new();
        for plan in &mut self.plans {
            let id = plan.header.id;
            for step in plan.steps_mut().filter(|step| step.is_committed) {
                match self.nodes.get(&step.node).and_then(|node| node.claim) {
                    Some(claim) if claim.plan == id => {
                        claimed.insert(step.node.clone());
                    }
                    _ => step.reset(StepState::Pending),
                }
            }
        }

        for node in self.nodes.values_mut().filter(|node| !claimed.contains(&node.name)) {
            node.claim = None;
        }
    }

    fn continue_steps(&mut self, plan: &mut Plan, cx: &Context) -> bool {
        for phase in &mut plan.phases {
            for step in &mut phase.steps {
                self.resume_if_ready(step);
                if step.state != StepState::Running {
                    continue;
                }

                let was_committed = step.is_committed;
                // A gate's result is outdated after a pause, and the reason for a stop can vanish
                // while its gate runs.
                let is_at_gate = !was_committed && step.operation.is_some_and(Operation::stops);
                if is_at_gate && (plan.is_paused || self.actions(&phase.work, step, cx).is_empty())
                {
                    step.reset(StepState::Pending);
                }

                self.drive(&plan.header, step, cx);
                if !step.is_open() {
                    plan.operations.extend(step.operation);
                }
                if (step.state, step.is_committed) != (StepState::Running, was_committed) {
                    return true;
                }
            }
        }
        false
    }

    fn give_turn(&mut self, plans: &mut [Plan], cx: &Context) -> bool {
        if self.awaited_service(&cx.services).is_some() {
            return false;
        }

        // Plans whose gates keep failing alternate.
        let mut order = Vec::from_iter(0..plans.len());
        order.sort_by_key(|index| {
            (plans[*index].steps().map(|step| step.retry_at_ns).max(), plans[*index].header.origin)
        });

        for index in order {
            if blocker(plans, &plans[index]).is_some() {
                spend_patience(&mut plans[index], cx);
            }
            let has_turn = blocker(plans, &plans[index]).is_none();
            if self.begin_step(&mut plans[index], has_turn, cx) {
                return true;
            }
        }
        false
    }

    fn begin_step(&mut self, plan: &mut Plan, has_turn: bool, cx: &Context) -> bool {
        if plan.is_paused || plan.has(StepState::Failed) {
            return false;
        }
        let Some(phase) =
            plan.phases.iter_mut().find(|phase| phase.steps.iter().any(Step::is_open))
        else {
            return false;
        };
        if !phase.is_parallel && phase.steps.iter().any(|step| step.state == StepState::Running) {
            return false;
        }

        let mut steps =
            Vec::from_iter(phase.steps.iter_mut().filter(|step| step.state == StepState::Pending));
        if phase.work.operation().is_some_and(Operation::stops) {
            // Broken nodes go first, because they block the gates of the other nodes. The leader
            // goes last.
            steps.sort_by_key(|step| self.nodes.get(&step.node).and_then(Node::readiness));
        }
        if !phase.is_parallel {
            steps.truncate(1);
        }

        for step in steps {
            let actions = self.actions(&phase.work, step, cx);
            if actions.is_empty()
                || (self.may_begin(&plan.header, step, has_turn) && cx.is_due(step.retry_at_ns))
            {
                step.state = StepState::Running;
                step.actions = actions.into();
                self.drive(&plan.header, step, cx);
            }
            if step.state != StepState::Pending {
                return true;
            }
        }
        false
    }

    fn may_begin(&self, plan: &Header, step: &Step, has_turn: bool) -> bool {
        match step.operation.zip(self.nodes.get(&step.node)) {
            Some((Operation::Start, _)) => true,
            // A removal during the first deployment may wait for a peer of its node.
            Some((Operation::Deploy, node)) if node.claim.is_none() && !node.is_leaving => true,
            Some((Operation::Replace, node)) => {
                has_turn || !node.is_serving() || node.claim.is_some()
            }
            // The step only reserves resources, and starts may follow it.
            None if plan.origin == Origin::Configuration => true,
            None if self.password_of(plan).is_some() => has_turn && !self.is_running_hook(),
            _ => has_turn || plan.origin == Origin::Recovery,
        }
    }

    /// Returns no actions if the step has become unnecessary.
    fn actions(&self, work: &Work, step: &Step, cx: &Context) -> Vec<Action> {
        let (operation, node) = match (work, self.nodes.get(&step.node)) {
            (Work::Task(task), _) => {
                return vec![Action::Prepare(Invocation {
                    hook: None,
                    task: task.clone(),
                    remaining: [].into(),
                })];
            }
            (Work::Reserve, Some(_)) => return vec![Action::Reserve],
            (Work::Update, Some(node)) if node.is_outdated() || node.is_on_trial() => {
                let is_needed = node.goal == Goal::Running || node.claim.is_some();
                return if is_needed { update_actions(node) } else { Vec::new() };
            }
            (Work::Operation(operation), Some(node)) => (*operation, node),
            _ => return Vec::new(),
        };

        let is_needed = match operation {
            Operation::Replace => true,
            Operation::Remove => node.is_leaving,
            Operation::Drain => node.goal == Goal::Running && cx.is_draining(node),
            // The outcome of the other operation decides.
            _ if node.claim.is_some() => true,
            Operation::Deploy | Operation::Add => node.goal == Goal::Held,
            Operation::Start => node.goal != Goal::Running && !node.is_blank(),
            Operation::Restart => node.goal == Goal::Running,
            Operation::Stop => node.goal != Goal::Stopped && !node.is_blank(),
        };
        if is_needed { operation.actions(node) } else { Vec::new() }
    }

    fn finish(&mut self, plan: Plan, cx: &Context) {
        let Header { id, name, origin, .. } = plan.header.clone();
        if !plan.is_cancelled {
            self.finish_rotation(&plan.header);
            if origin.is_package() {
                self.last_success.insert(name.clone(), cx.now.unix_ns / 1_000_000_000);
                if let Some(schedule) = self.schedules.get_mut(&name) {
                    schedule.unfinished_since_unix_ms = None;
                }
            }
            for (sequel, spec) in &Arc::clone(&self.definition.package).spec.plans {
                if spec.after.iter().any(|operation| plan.operations.contains(operation)) {
                    self.trigger(sequel, Origin::Sequel);
                }
            }
        }

        let state = if plan.is_cancelled { PlanState::Cancelled } else { PlanState::Complete };
        self.history.push_front(PlanStatus { id, name, state, phases: Vec::new() });
        self.history.truncate(HISTORY_MAX);
    }
}

/// Returns the plan for which `plan` must wait. A sequel also waits for all planned changes.
/// Backups and similar plans overtake a plan that is stuck.
pub(super) fn blocker<'a>(plans: &'a [Plan], plan: &Plan) -> Option<&'a Plan> {
    let is_exhausted = plan.patience == Patience::Exhausted;
    let mut others = plans.iter().filter(|other| other.header.id != plan.header.id);
    others.find(|other| match plan.header.origin {
        Origin::Sequel => other.holds_turn() || other.header.origin == Origin::Configuration,
        Origin::Manual | Origin::Schedule => {
            let is_stuck = !other.has_task() && (is_exhausted || other.has(StepState::Failed));
            other.holds_turn() && !is_stuck
        }
        _ => other.holds_turn(),
    })
}

fn spend_patience(plan: &mut Plan, cx: &Context) {
    if plan.patience == Patience::Unused {
        plan.patience = Patience::EndsAtNs(cx.now.plus(PATIENCE));
    }
    if let Patience::EndsAtNs(end) = plan.patience
        && cx.is_due(end)
    {
        plan.patience = Patience::Exhausted;
    }
}
