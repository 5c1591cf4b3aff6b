//! Tier 5: volumes of both kinds under backups, restores, moves, imports and choices.
//!
//! The checks are those of [`contents`](crate::contents) and of tier 3's decisions, and:
//!
//! - `operations-end`: after the faults, each operation ends.
//! - `data-returns`: the steps of the manual then bring each app back, unless an agent is missing.

use std::fmt::Display;

use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{ApplyMode, VolumeState};
use mezzo_proto::storage::v1::agent_record::State;
use serde_json::json;

use super::app_api::AppApi;
use super::custodian::{self, DataAction, Owner};
use super::developer::find_container;
use super::operator::{Operator, OperatorAction};
use super::scheduler::now;
use super::{START_NS, SchedulerId, Shell, successors, wait};
use crate::faults::Faults;
use crate::network::Client;
use crate::rng::Rng;
use crate::world::{MS, SimEvent, World};

/// The number of faults of tier 3 would let few operations finish.
pub(super) const STEPS_PER_FAULT: u64 = 15;
const ACTIONS_PER_RUN: usize = 70;
/// Upper bounds of the pauses between actions and between faults, which end at about the same time.
const ACTION_PAUSE_MAX_NS: u64 = 40_000 * MS;
const FAULT_PAUSE_MAX_NS: u64 = 140_000 * MS;
/// Interval at which the clients of operations look for work.
const CLIENT_INTERVAL_NS: u64 = 1_000 * MS;
/// Time between two attempts to bring the apps back.
const REPAIR_PAUSE_NS: u64 = 60_000 * MS;
/// Number of these attempts. They outlast the longest backoff, and each limit of an operation.
const REPAIRS_MAX: usize = 70;

/// A request, or a fault that tier 1 lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Data(DataAction),
    Operator(OperatorAction),
    ToggleStorage,
    CrashScheduler,
    BreakStream,
}

/// Each action with its weight.
pub const DATA_ACTIONS: &[(Action, u64)] = &[
    (Action::Data(DataAction::BackUp), 5),
    (Action::Data(DataAction::Restore), 5),
    (Action::Data(DataAction::Move), 12),
    (Action::Data(DataAction::Import), 5),
    (Action::Data(DataAction::Export), 3),
    (Action::Data(DataAction::Cancel), 2),
    (Action::Data(DataAction::Choose), 8),
    (Action::Data(DataAction::Replace), 2),
    (Action::Data(DataAction::Delete), 2),
    (Action::Data(DataAction::Restart), 4),
    (Action::Data(DataAction::Toggle), 2),
    (Action::Data(DataAction::Adopt), 12),
    (Action::Data(DataAction::CutOff), 3),
    (Action::Operator(OperatorAction::BackUp), 2),
    (Action::Operator(OperatorAction::Restore), 3),
    (Action::ToggleStorage, 2),
    (Action::CrashScheduler, 3),
    (Action::BreakStream, 2),
];

pub(super) fn simulate(world: &mut World, rng: &mut Rng, faults: u64) {
    for owner in Owner::ALL {
        AppApi::create(world, owner.definitions(rng));
    }
    if rng.chance(70) {
        AppApi::call(world, custodian::toggle_storage);
    }
    wait(world, START_NS);
    let mut operator = Operator::new(world);

    world.faults = Faults::new(rng.fork(4), faults).with_pause_max(FAULT_PAUSE_MAX_NS);
    world.queue.push(world.now_ns, SimEvent::Fault);
    let weights = Vec::from_iter(DATA_ACTIONS.iter().map(|(_, weight)| *weight));
    for _ in 0..ACTIONS_PER_RUN {
        let (action, _) = DATA_ACTIONS[rng.weighted(&weights).unwrap_or(0)];
        act(action, &mut operator, world, rng);
        pass_time(world, rng.skewed(300 * MS, ACTION_PAUSE_MAX_NS));
    }
    while world.monitor.failure().is_none() && !world.faults.is_done() {
        pass_time(world, CLIENT_INTERVAL_NS);
    }

    world.heal();
    recover(world);
}

fn act(action: Action, operator: &mut Operator, world: &mut World, rng: &mut Rng) {
    if world.monitor.failure().is_some() {
        return;
    }

    let owner = rng.choose(&Owner::ALL);
    let outcome = match action {
        Action::Data(action) => {
            AppApi::call(world, |api| action.perform(owner, api, rng)).flatten().map(describe)
        }
        Action::ToggleStorage => AppApi::call(world, custodian::toggle_storage).map(describe),
        Action::Operator(action) => {
            // A power loss is the usual reason for a restore, and some machines return late.
            if action == OperatorAction::Restore
                && rng.chance(70)
                && let Some(agent) = agent_of(owner, world)
            {
                let needs_start = !world.agents[agent].start_scheduled;
                world.lose_power(agent);
                if needs_start {
                    world.start_agent_later(agent, rng.between(2, 400) * 1_000 * MS);
                }
            }
            if action == OperatorAction::Restore {
                world.excuse_running_writers();
            }
            operator.act(action, world, rng).map(|()| "done".to_owned())
        }
        Action::CrashScheduler => {
            world.with_shell(SchedulerId::Apps, Shell::restart);
            Some("done".to_owned())
        }
        Action::BreakStream => {
            world.break_connections(Client::Scheduler(SchedulerId::Apps));
            Some("done".to_owned())
        }
    };
    let outcome = outcome.as_deref().unwrap_or("not possible");
    world.note(format_args!("{owner:?} {action:?}: {outcome}"));
}

/// Returns the agent on which the app of `owner` runs.
fn agent_of(owner: Owner, world: &World) -> Option<usize> {
    let instance = world.app_scheduler()?.instances(&owner.app()).next()?;
    find_container(instance, world).map(|(agent, _)| agent)
}

fn describe(answer: Result<(), impl Display>) -> String {
    answer.map_or_else(|error| format!("refused: {error}"), |()| "done".to_owned())
}

/// Runs the cluster while the clients of operations do their work.
fn pass_time(world: &mut World, duration_ns: u64) {
    let end_ns = world.now_ns + duration_ns;
    while world.now_ns < end_ns && world.monitor.failure().is_none() {
        excuse_unknowable_volumes(world);
        wait(world, CLIENT_INTERVAL_NS.min(end_ns - world.now_ns));

        let operations = world.app_scheduler().map(|core| core.operations(&PathId::root()));
        for operation in operations.unwrap_or_default().iter().filter(|own| own.phase.has_ended()) {
            if world.rules.ended_operations.insert(operation.id.clone()) {
                let kind = if operation.set.of_project { Owner::Project } else { Owner::Instance };
                let error = operation.error.as_deref().unwrap_or_default();
                world
                    .note(format_args!("{kind:?} {}: {} {error}", operation.kind, operation.phase));
            }
        }
        AppApi::call(world, custodian::attend);
    }
}

/// After a restore, the masters cannot wait for a machine that has joined since the backup, or
/// that an operator has given up.
fn excuse_unknowable_volumes(world: &mut World) {
    let registry = &world.log.registry;
    if registry.counters.restored_revision == 0 {
        return;
    }

    let awaited = registry.agents.values().filter(|record| record.state() != State::Gone);
    let hosts = Vec::from_iter(awaited.filter_map(|record| Some(&record.info.as_ref()?.hostname)));
    let unknown = world.agents.iter().filter(|agent| !hosts.contains(&&agent.info.hostname));
    let lost = Vec::from_iter(unknown.flat_map(|agent| agent.host.volumes.keys()));
    if let Some(contents) = &mut world.contents {
        contents.forget(|volume| lost.iter().any(|(_, id)| id == volume));
    }
}

/// Follows the manual until all operations have ended, and both apps run.
fn recover(world: &mut World) {
    let mut failure = None;
    for attempt in 0..REPAIRS_MAX {
        pass_time(world, REPAIR_PAUSE_NS);
        failure = obstacle(world);
        if failure.is_none() || world.monitor.failure().is_some() {
            return;
        }

        for owner in Owner::ALL {
            AppApi::call(world, |api| repair(owner, attempt, api));
        }
    }

    if let Some((name, detail)) = failure {
        world.monitor.fail(name, detail);
    }
}

/// Returns the check that does not hold yet, and the reason.
fn obstacle(world: &World) -> Option<(&'static str, String)> {
    let Some(core) = world.app_scheduler() else {
        return Some(("data-returns", "no scheduler leads".to_owned()));
    };
    if let Some(running) =
        core.operations(&PathId::root()).iter().find(|own| !own.phase.has_ended())
    {
        return Some(("operations-end", format!("{running:?}")));
    }

    let is_down = |app: &PathId| !core.instances(app).any(|instance| instance.is_ready());
    let down = Owner::ALL.map(Owner::app).into_iter().find(is_down)?;
    let explanation = core.explain(now(world.now_ns), &down, |_| true);
    let detail = format!("{down}: {}", explanation.map(|own| own.summary).unwrap_or_default());
    (!successors::lacks_agents(world)).then_some(("data-returns", detail))
}

fn repair(owner: Owner, attempt: usize, api: &mut AppApi) {
    let app = owner.app();
    _ = api.apply(json!({"id": app, "instances": 1}), ApplyMode::Update, true);
    _ = custodian::adopt(owner, api);
    if api.core.instances(&app).any(|instance| instance.is_ready()) {
        return;
    }

    let listed = api.core.volumes(&app);
    let is_latest = |id: &str| api.world.contents.as_ref().is_some_and(|own| own.is_latest(id));
    let mut contested = listed.iter().filter(|volume| volume.state == VolumeState::Contested);
    if let Some(volume) = contested.find(|volume| is_latest(&volume.id)) {
        _ = custodian::choose(volume, &listed, api);
    }

    // A backup can name volumes that were deleted since, and a choice can split a set.
    if attempt % 20 == 19 {
        api.world.note(format_args!("a user gives up the volumes of {app}"));
        _ = custodian::replace(owner, api);
    }
}
