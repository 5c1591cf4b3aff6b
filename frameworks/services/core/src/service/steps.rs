//! Carries out the actions of a step.

use mezzo_toolkit::mark_gone_advice;

use super::Service;
use super::conditions::obstacle_of_agent;
use super::launch_checks::{ask_again_later, await_consent};
use crate::action::{Action, Invocation};
use crate::context::Context;
use crate::node::{Claim, Goal, Mode, Node, Stage};
use crate::package::Hook;
use crate::plan::{Consent, Header, Shortage, Step};
use crate::{Error, Operation, StepState};

/// The result of an attempt to carry out an action.
pub(super) enum Progress {
    Done,
    /// The action consists of these actions.
    Becomes(Vec<Action>),
    /// The action is under way.
    Underway,
    /// The action is unsafe or impossible at the moment.
    Blocked(Obstacle),
}

/// The reason why a step waits.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("{0} is down for maintenance")]
    Maintenance(String),
    #[error("the operation '{1}' on {0} has not ended")]
    Busy(String, Operation),
    #[error("the master has not yet reported the state of {0}")]
    Unconfirmed(String),
    #[error(
        "{0} may still be running on its unreachable agent; if the agent is lost, {advice}",
        advice = mark_gone_advice("AGENT")
    )]
    Unreachable(String),
    #[error("the agent of {0} does not answer")]
    Suspect(String),
    #[error("the machine of {0} is shutting down")]
    Shutdown(String),
    #[error("{0} could not start again, because its agent is deactivated; run `mezzo reactivate`")]
    Deactivated(String),
    #[error("{0} could not start again, because {1}")]
    Refused(String, String),
    #[error("{0} is not ready")]
    Unready(String),
    #[error("{0} is down, or its agent is draining")]
    Down(String),
    #[error("no other suitable node of the type {0} is running")]
    NoPeer(String),
    #[error("{0} keeps its volume until a replacement is reserved")]
    Replacement(String),
    #[error("{0} is not stopped until its agent has room for the new sizes")]
    Room(String),
}

impl From<Option<Obstacle>> for Progress {
    fn from(obstacle: Option<Obstacle>) -> Progress {
        obstacle.map_or(Progress::Done, Progress::Blocked)
    }
}

impl Service {
    /// Carries out actions until the step ends or has to wait.
    pub(super) fn drive(&mut self, plan: &Header, step: &mut Step, cx: &Context) {
        let has_answer = matches!(step.consent, Consent::Answered(_));

        while step.state == StepState::Running {
            step.host = None;
            if let Err(error) = self.check_start(step, cx) {
                step.fail(error.to_string());
                step.has_failed_start = true;
                return;
            }

            let Some(action) = step.actions.pop_front() else {
                step.reset(StepState::Complete);
                return;
            };
            match self.attempt(&action, plan, step, cx) {
                Ok(Progress::Done) if step.is_committed => step.message.clear(),
                Ok(Progress::Done) => {}
                Ok(Progress::Becomes(actions)) => {
                    for action in actions.into_iter().rev() {
                        step.actions.push_front(action);
                    }
                }
                Ok(Progress::Underway) => {
                    step.actions.push_front(action);
                    return;
                }
                Ok(Progress::Blocked(obstacle)) => {
                    step.actions.push_front(action);
                    step.wait(obstacle.to_string());
                    if has_answer && !step.is_committed {
                        ask_again_later(step, cx);
                    }
                    return;
                }
                Err(error) => {
                    step.actions.push_front(action);
                    step.fail(error.to_string());
                    return;
                }
            }
        }
    }

    fn attempt(
        &mut self,
        action: &Action,
        plan: &Header,
        step: &mut Step,
        cx: &Context,
    ) -> Result<Progress, Error> {
        Ok(match (action, self.nodes.get(&step.node)) {
            (_, None) if step.operation.is_some() => Progress::Done,
            (Action::Prepare(invocation), _) => self.prepare(invocation, plan, step, cx)?,
            (Action::Run(invocation), _) => self.choose_host(invocation, plan, step, cx)?,
            (Action::ReserveReplacement, Some(node)) => {
                await_reservation(step, Shortage::Replacement, node.lacks_replacement())
            }
            (Action::ReserveRoom, Some(_)) => {
                let is_missing = self.lacks_room(&step.node, cx)?;
                await_reservation(step, Shortage::Room, is_missing)
            }
            // A later update may need more than the step has reserved. That update gets its own
            // step.
            (Action::ApplyRelease, Some(_)) => {
                if self.lacks_room(&step.node, cx)? {
                    Progress::Done
                } else {
                    self.change_node(action, plan, step)
                }
            }
            (Action::Guard, Some(node)) if !plan.force => match self.guard(node, step) {
                Some(obstacle) => Progress::Blocked(obstacle),
                None => await_consent(node, step),
            },
            (Action::Stop(_), Some(node)) if !plan.force => match self.guard_stop(node) {
                Some(obstacle) => Progress::Blocked(obstacle),
                None => self.change_node(action, plan, step),
            },
            (Action::Hook(hook), Some(node)) => self.expand(*hook, node, plan, step),
            _ => self.change_node(action, plan, step),
        })
    }

    fn change_node(&mut self, action: &Action, plan: &Header, step: &mut Step) -> Progress {
        let are_all_reachable = !self.nodes.values().any(Node::is_unreachable);
        let Some(node) = self.nodes.get_mut(&step.node) else { return Progress::Done };

        match action {
            Action::Commit => return commit(node, plan, step, are_all_reachable),
            Action::Stop(goal) => return stop(node, *goal, plan.force && step.gives_up_volume()),
            Action::Reserve if node.created_volume().is_none() => return Progress::Underway,
            // A new node that cannot start must not block its own removal.
            Action::AwaitReady if !node.is_ready() && node.is_abandoned() => step.actions.clear(),
            Action::AwaitReady if !node.is_ready() => return Progress::Underway,
            Action::ApplyRelease => node.apply(self.releases.newest),
            Action::RetireVolume => node.retire_volume(),
            Action::MarkInitialized => {
                if let Some(volume) = &mut node.volume {
                    volume.stage = Stage::Initialized;
                }
            }
            Action::Start => {
                node.goal = Goal::Running;
                node.forget_failures();
                if let Some(claim) = &mut node.claim {
                    claim.expects_exit = false;
                }
            }
            Action::DeleteRetiredVolumes => self.doomed.append(&mut node.retired),
            Action::DeleteNode => self.delete_node(&step.node),
            _ => {}
        }
        Progress::Done
    }

    /// Allows one planned stop at a time. The nodes of one agent count as one stop during its
    /// maintenance.
    fn guard(&self, node: &Node, step: &Step) -> Option<Obstacle> {
        if node.is_unreachable() {
            return Some(Obstacle::Unreachable(node.name.clone()));
        }
        if !node.is_confirmed() {
            return Some(Obstacle::Unconfirmed(node.name.clone()));
        }
        if node.pod.is_some()
            && let Some(obstacle) = obstacle_of_agent(node)
        {
            return Some(obstacle);
        }
        if node.is_serving() && step.operation == Some(Operation::Restart) {
            if node.condition.deactivated {
                return Some(Obstacle::Deactivated(node.name.clone()));
            }
            if let Some(problem) = node.condition.refusal(true) {
                return Some(Obstacle::Refused(node.name.clone(), problem.to_string()));
            }
        }

        // A node that is down restarts for its decommission, and so serves again by the time of its
        // stop.
        let is_disruptive = node.is_serving()
            || (step.operation == Some(Operation::Remove) && node.goal == Goal::Running);
        if is_disruptive && let Some(obstacle) = self.agent_obstacle() {
            return Some(obstacle);
        }

        let mut others =
            self.nodes.values().filter(|other| is_disruptive && other.name != node.name);
        others.find_map(|other| match other.claim {
            Some(claim) => Some(Obstacle::Busy(other.name.clone(), claim.operation)),
            None if other.goal == Goal::Maintenance && other.agent() != node.agent() => {
                Some(Obstacle::Maintenance(other.name.clone()))
            }
            // The step that has stopped the other node was interrupted, for example by a second
            // replacement.
            None if other.mode == Mode::Replace
                || (other.goal == Goal::Held && !other.is_blank()) =>
            {
                Some(Obstacle::Unready(other.name.clone()))
            }
            None => None,
        })
    }

    /// Checks the agents again just before a server stops, because the hooks after the gate can
    /// take hours.
    fn guard_stop(&self, node: &Node) -> Option<Obstacle> {
        if node.is_unreachable() {
            return Some(Obstacle::Unreachable(node.name.clone()));
        }
        if !node.is_serving() || node.condition.shutting_down {
            return None;
        }

        // In a new subscription, the master reports the agents' conditions before the tasks.
        if !node.is_confirmed() {
            return Some(Obstacle::Unconfirmed(node.name.clone()));
        }
        if node.claim.is_some_and(|claim| claim.needs_all_reachable)
            && let Some(other) = self.nodes.values().find(|other| other.is_unreachable())
        {
            return Some(Obstacle::Unreachable(other.name.clone()));
        }
        self.agent_obstacle()
    }

    fn expand(&self, hook: Hook, node: &Node, plan: &Header, step: &Step) -> Progress {
        let is_skipped = match hook {
            Hook::Gate => plan.force || !(node.is_serving() || step.gives_up_volume()),
            Hook::BeforeStop => plan.force || !node.is_serving(),
            _ => false,
        };
        match self.definition.type_of(node).hooks.get(&hook) {
            _ if is_skipped => Progress::Done,
            Some(tasks) => {
                let invocations = tasks.0.iter().map(|task| Invocation {
                    hook: Some(hook),
                    task: task.clone(),
                    remaining: [].into(),
                });
                Progress::Becomes(invocations.map(Action::Prepare).collect())
            }
            None if hook == Hook::Gate => self.default_gate(node, step).into(),
            None => Progress::Done,
        }
    }

    fn default_gate(&self, node: &Node, step: &Step) -> Option<Obstacle> {
        let mut peers = self
            .of_type(&node.kind)
            .filter(|peer| peer.name != node.name && !peer.is_blank())
            .peekable();
        if peers.peek().is_none() && step.operation == Some(Operation::Replace) {
            return Some(Obstacle::NoPeer(node.kind.clone()));
        }
        peers
            .find(|peer| !peer.is_ready() || !peer.is_confirmed())
            .map(|peer| Obstacle::Unready(peer.name.clone()))
    }
}

fn await_reservation(step: &mut Step, shortage: Shortage, is_missing: bool) -> Progress {
    if !is_missing {
        if step.shortage.take().is_some() {
            step.message.clear();
        }
        return Progress::Done;
    }
    step.shortage = Some(shortage);
    Progress::Blocked(match shortage {
        Shortage::Replacement => Obstacle::Replacement(step.node.clone()),
        Shortage::Room => Obstacle::Room(step.node.clone()),
    })
}

fn commit(node: &mut Node, plan: &Header, step: &mut Step, are_all_reachable: bool) -> Progress {
    if let Some(claim) = node.claim
        && step.operation != Some(Operation::Replace)
    {
        return Progress::Blocked(Obstacle::Busy(node.name.clone(), claim.operation));
    }

    node.claim = step.operation.map(|operation| Claim {
        plan: plan.id,
        operation,
        expects_exit: operation.stops(),
        needs_all_reachable: are_all_reachable,
    });
    step.is_committed = true;
    step.retry_at_ns = 0;
    Progress::Done
}

/// Tasks that are abandoned on an unreachable agent are killed if the agent returns.
fn stop(node: &mut Node, goal: Goal, may_abandon: bool) -> Progress {
    node.goal = goal;
    if node.is_unreachable() {
        if !may_abandon {
            return Progress::Blocked(Obstacle::Unreachable(node.name.clone()));
        }
        node.pod = None;
    }
    if node.pod.is_some() { Progress::Underway } else { Progress::Done }
}
