//! The actions of which each operation consists.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::Operation;
use crate::node::{Goal, Mode, Node};
use crate::package::{Hook, TaskSpec};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Action {
    /// Waits until no other planned stop is in effect.
    Guard,
    Commit,
    /// Becomes one `Prepare` for each task of the hook.
    Hook(Hook),
    /// Evaluates `when` and `each`, and becomes `Run`.
    Prepare(Invocation),
    Run(Invocation),
    Stop(Goal),
    /// Waits until the additional resources for the newest release are reserved.
    ReserveRoom,
    /// Gives the stopped node the newest release.
    ApplyRelease,
    /// Waits until a node with data has a reserved replacement for its volume.
    ReserveReplacement,
    RetireVolume,
    Reserve,
    MarkInitialized,
    Start,
    AwaitReady,
    DeleteRetiredVolumes,
    DeleteNode,
}

/// A task of a package in a step.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Invocation {
    /// The hook that is invoked. A plan of the package has no hook.
    pub hook: Option<Hook>,
    pub task: TaskSpec,
    /// The nodes on which a task with `each` has yet to run.
    pub remaining: VecDeque<String>,
}

impl Operation {
    pub(crate) fn stops(self) -> bool {
        !matches!(self, Operation::Deploy | Operation::Add | Operation::Start)
    }

    pub(crate) fn actions(self, node: &Node) -> Vec<Action> {
        use Action::{
            Commit, DeleteNode, DeleteRetiredVolumes, Reserve, ReserveReplacement, RetireVolume,
            Stop,
        };
        let hook = Action::Hook;

        match self {
            Operation::Deploy | Operation::Add | Operation::Start => {
                [vec![Commit], start(node.is_initialized(), node.mode)].concat()
            }
            Operation::Restart => {
                [stop(Hook::BeforeStop, Goal::Held), start(true, node.mode)].concat()
            }
            Operation::Stop => stop(Hook::BeforeStop, Goal::Stopped),
            Operation::Drain => stop(Hook::BeforeStop, Goal::Maintenance),
            Operation::Remove => {
                [stop(Hook::Decommission, Goal::Held), vec![hook(Hook::Removed), DeleteNode]]
                    .concat()
            }
            // The interrupted deployment starts the node.
            Operation::Replace if node.is_blank() => {
                vec![Commit, Stop(Goal::Held), RetireVolume, Reserve, DeleteRetiredVolumes]
            }
            Operation::Replace => {
                // The replacement's agent can be lost at any time, so the action is repeated.
                let reserve = vec![ReserveReplacement];
                let forget = vec![hook(Hook::Forget), ReserveReplacement, RetireVolume];
                let stop = stop(Hook::BeforeStop, Goal::Held);
                [reserve.clone(), stop, reserve, forget, start(false, Mode::Replace)].concat()
            }
        }
    }
}

/// Returns the actions of a step of an update.
pub(crate) fn update_actions(node: &Node) -> Vec<Action> {
    let stop = stop(Hook::BeforeStop, Goal::Held);
    [vec![Action::ReserveRoom], stop, vec![Action::ApplyRelease], start(true, node.mode)].concat()
}

fn stop(preparation: Hook, goal: Goal) -> Vec<Action> {
    use Action::{Commit, Guard, Stop};
    // The situation can change while the gate runs, so the guard is repeated.
    vec![Guard, Action::Hook(Hook::Gate), Guard, Commit, Action::Hook(preparation), Stop(goal)]
}

fn start(is_initialized: bool, mode: Mode) -> Vec<Action> {
    let mut actions = Vec::new();
    if !is_initialized {
        actions.extend([Action::Reserve, Action::Hook(Hook::Init), Action::MarkInitialized]);
    }

    actions.extend([Action::Hook(Hook::BeforeStart), Action::Start]);
    if mode != Mode::Restart {
        actions.push(Action::Hook(Hook::Join));
    }

    actions.extend([Action::AwaitReady, Action::Hook(Hook::AfterStart)]);
    if mode == Mode::Replace {
        actions.push(Action::DeleteRetiredVolumes);
    }
    actions
}
