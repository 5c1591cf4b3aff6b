//! The order in which developers and operators act.

use std::fmt::Display;

use mezzo_services_core::api::{NodeAction, PlanAction};

use super::app_api::AppApi;
use super::developer::{AppAction, Developer};
use super::operator::{Operator, OperatorAction};
use super::scheduler::SchedulerId;
use super::services::ServiceAction;
use super::shell::Shell;
use crate::network::Client;
use crate::rng::Rng;
use crate::world::World;

/// A request, or a fault that only this tier has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    App(AppAction),
    Service(ServiceAction),
    Operator(OperatorAction),
    FillCluster,
    CrashScheduler,
    BreakStream,
    ChangeSuspicion,
}

/// Each action, the number of times that a run tries it during the faults, and its weight among
/// the changes after the faults.
pub const ACTIONS: &[(Action, usize, u64)] = &[
    (Action::App(AppAction::Create), 3, 12),
    (Action::App(AppAction::Recreate), 3, 2),
    (Action::App(AppAction::Release), 8, 10),
    (Action::App(AppAction::ReleaseCanary), 2, 1),
    (Action::App(AppAction::Scale), 3, 6),
    (Action::App(AppAction::SetBounds), 2, 1),
    (Action::App(AppAction::SetStrategy), 2, 1),
    (Action::App(AppAction::GrowVolume), 1, 1),
    (Action::App(AppAction::Restart), 2, 2),
    (Action::App(AppAction::RestartSilent), 2, 0),
    (Action::App(AppAction::RollBack), 4, 2),
    (Action::App(AppAction::Promote), 1, 1),
    (Action::App(AppAction::UndoDeployment), 1, 1),
    (Action::App(AppAction::CancelDeployment), 1, 1),
    (Action::App(AppAction::Remove), 1, 4),
    (Action::App(AppAction::Prune), 1, 1),
    (Action::App(AppAction::DeleteKeptVolumes), 1, 1),
    (Action::App(AppAction::Kill), 1, 1),
    (Action::App(AppAction::KillAndScale), 1, 1),
    (Action::App(AppAction::Wipe), 1, 1),
    (Action::App(AppAction::Replace), 1, 1),
    (Action::App(AppAction::Rebalance), 1, 1),
    (Action::App(AppAction::ResetDelay), 1, 0),
    (Action::App(AppAction::StartRun), 1, 1),
    (Action::App(AppAction::StopRuns), 1, 1),
    (Action::App(AppAction::Adopt), 5, 2),
    (Action::App(AppAction::Discard), 1, 1),
    (Action::App(AppAction::ChangeTraffic), 2, 1),
    (Action::App(AppAction::CrashInstance), 3, 0),
    (Action::App(AppAction::CutOffInstance), 1, 0),
    (Action::Service(ServiceAction::Create), 2, 1),
    (Action::Service(ServiceAction::Update), 1, 1),
    (Action::Service(ServiceAction::Resize), 1, 1),
    (Action::Service(ServiceAction::RollBack), 1, 0),
    (Action::Service(ServiceAction::AddNode), 1, 0),
    (Action::Service(ServiceAction::Node(NodeAction::Update)), 1, 0),
    (Action::Service(ServiceAction::Node(NodeAction::Remove)), 1, 1),
    (Action::Service(ServiceAction::Node(NodeAction::Start)), 1, 0),
    (Action::Service(ServiceAction::Node(NodeAction::Stop)), 1, 0),
    (Action::Service(ServiceAction::Node(NodeAction::Restart)), 1, 0),
    (Action::Service(ServiceAction::Node(NodeAction::Replace)), 1, 1),
    (Action::Service(ServiceAction::Run), 1, 0),
    (Action::Service(ServiceAction::Plan(PlanAction::Pause)), 1, 0),
    (Action::Service(ServiceAction::Plan(PlanAction::Resume)), 1, 0),
    (Action::Service(ServiceAction::Plan(PlanAction::Retry)), 1, 0),
    (Action::Service(ServiceAction::Plan(PlanAction::Cancel)), 1, 0),
    (Action::Service(ServiceAction::Adopt), 2, 1),
    (Action::Service(ServiceAction::Delete), 1, 1),
    (Action::Service(ServiceAction::DeleteData), 1, 1),
    (Action::Operator(OperatorAction::SetQuotas), 2, 10),
    (Action::Operator(OperatorAction::ChangeMaintenance), 2, 2),
    (Action::Operator(OperatorAction::Drain), 1, 2),
    (Action::Operator(OperatorAction::Deactivate), 1, 2),
    (Action::Operator(OperatorAction::Reactivate), 5, 6),
    (Action::Operator(OperatorAction::BackUp), 1, 0),
    (Action::Operator(OperatorAction::Restore), 1, 0),
    (Action::CrashScheduler, 4, 0),
    (Action::BreakStream, 3, 0),
    (Action::ChangeSuspicion, 5, 0),
];

/// Changes that make roles compete, which few random sequences do: a preemptible app takes all
/// room, other apps wait, and their roles get guarantees.
pub(super) const COMPETITION: [Action; 6] = [
    Action::Operator(OperatorAction::Reactivate),
    Action::Operator(OperatorAction::ClearQuotas),
    Action::FillCluster,
    Action::App(AppAction::Create),
    Action::App(AppAction::Create),
    Action::Operator(OperatorAction::RaiseQuotas),
];

impl Action {
    /// Returns the actions for the time of the faults, in random order.
    pub(super) fn shuffled(rng: &mut Rng) -> Vec<Action> {
        let mut actions = Vec::new();
        for (action, count, _) in ACTIONS {
            for _ in 0..*count {
                let position = rng.between(0, actions.len() as u64);
                actions.insert(position as usize, *action);
            }
        }
        actions
    }

    /// Returns a change for the time after the faults.
    pub(super) fn calm(rng: &mut Rng) -> Action {
        let weights = Vec::from_iter(ACTIONS.iter().map(|(_, _, weight)| *weight));
        ACTIONS[rng.weighted(&weights).unwrap_or(0)].0
    }
}

pub(super) struct Users {
    developer: Developer,
    operator: Operator,
}

impl Users {
    pub(super) fn new(developer: Developer, operator: Operator) -> Self {
        Users { developer, operator }
    }

    /// Tries an action, and notes its outcome in the trace. Returns false if it was not possible.
    pub(super) fn act(&mut self, action: Action, world: &mut World, rng: &mut Rng) -> bool {
        let outcome = self.try_action(action, world, rng);
        world.note(format_args!("{action:?}: {}", outcome.as_deref().unwrap_or("not possible")));
        outcome.is_some()
    }

    fn try_action(&mut self, action: Action, world: &mut World, rng: &mut Rng) -> Option<String> {
        let scheduler = rng.choose(&SchedulerId::ALL);
        match action {
            Action::App(action) => {
                return AppApi::call(world, |api| self.developer.act(action, api, rng))?
                    .map(describe);
            }
            Action::Service(action) => return action.perform(world, rng).map(describe),
            Action::Operator(action) => self.operator.act(action, world, rng)?,
            Action::FillCluster => super::fill_cluster(world, rng),
            Action::CrashScheduler => world.with_shell(scheduler, Shell::restart),
            Action::BreakStream => world.break_connections(Client::Scheduler(scheduler)),
            Action::ChangeSuspicion => world.change_suspicion(rng, 30),
        }
        Some("done".to_owned())
    }
}

fn describe(answer: Result<(), impl Display>) -> String {
    match answer {
        Ok(()) => "done".to_owned(),
        Err(error) => format!("refused: {error}"),
    }
}
