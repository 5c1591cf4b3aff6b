//! The user of the simulation, who issues every command at any time.

use std::collections::BTreeSet;

use mezzo_services_core::api::{NewNodes, NodeAction, NodeSelection, PlanAction};
use mezzo_services_core::{Command, Error, Values};
use serde_json::Value;

use crate::world::{BROKEN, CRASHING, World, creation};

const VERSIONS: [u64; 5] = [1, 2, 3, BROKEN, CRASHING];

const NODE_ACTIONS: [NodeAction; 5] = [
    NodeAction::Restart,
    NodeAction::Remove,
    NodeAction::Replace,
    NodeAction::Stop,
    NodeAction::Start,
];

const PLAN_ACTIONS: [PlanAction; 4] =
    [PlanAction::Pause, PlanAction::Resume, PlanAction::Retry, PlanAction::Cancel];

/// Issues a random command. Some commands are invalid, and must then change nothing.
pub fn request(world: &mut World) {
    let node = format!("data-{}", world.random(5));
    let version = pick(world, &VERSIONS);
    let number = world.random(3);
    let force = world.random(4) == 0;
    let before = world.status().parameters;

    let (outcome, named) = match world.random(20) {
        0..3 => (world.set("version", version), "version"),
        3 => (world.set("nodes", 3 + number), "nodes"),
        4 => (world.set("mem", 64 << number), "mem"),
        5 => (world.set("disk", 1024 << number), "disk"),
        6 => (world.set("schedule", "*/20 * * * * *"), "schedule"),
        7 => (set_own_version(world, &node, Some(version)), ""),
        8..10 => {
            roll_back(world);
            return;
        }
        10..14 => (act_on_node(world, node, force), "nodes"),
        14..17 => (act_on_plans(world, force), "nodes"),
        17 => (add_node(world), "nodes"),
        18 => (run_plan(world), ""),
        _ if force => (world.adopt(false), ""),
        _ => (delete_and_revive(world), ""),
    };

    for (name, value) in world.status().parameters {
        // The plan `grow` can add a node at any time.
        let may_change = (name == named && outcome.is_ok()) || name == "nodes";
        assert!(may_change || value == before[&name], "the command has changed {name}");
    }
}

pub fn set_own_version(world: &mut World, node: &str, version: Option<u64>) -> Result<(), Error> {
    let parameters = [("version".to_owned(), version.map_or(Value::Null, Value::from))].into();
    let selection = NodeSelection { nodes: vec![node.to_owned()], parameters };
    world.command(Command::Nodes { action: NodeAction::Update, selection, force: false })
}

fn pick<T: Copy>(world: &mut World, choices: &[T]) -> T {
    choices[world.random(choices.len() as u64) as usize]
}

fn roll_back(world: &mut World) {
    let before = world.status();
    let Ok(draft) = world.scheduler.draft("db", Command::Rollback, &mut || 0) else { return };
    let after = world.scheduler.preview(&draft);
    assert_eq!(after.parameters["nodes"], before.parameters["nodes"], "a rollback scales");
    let version = after.parameters["version"].as_u64().unwrap();
    assert!(world.checker.working_versions.contains(&version), "version {version} never worked");
    world.command(Command::Rollback).unwrap();
}

fn act_on_node(world: &mut World, node: String, force: bool) -> Result<(), Error> {
    let action = pick(world, &NODE_ACTIONS);
    let selection = NodeSelection { nodes: vec![node.clone()], ..NodeSelection::default() };
    let command = Command::Nodes { action, selection, force };
    let draft = world.scheduler.draft("db", command.clone(), &mut || 0)?;

    if force {
        let old = BTreeSet::from_iter(world.status().plans.iter().map(|plan| plan.id));
        let plans = world.scheduler.status(&draft.service).plans.into_iter();
        let new = plans.filter(|plan| !old.contains(&plan.id) && plan.name == action.to_string());
        world.checker.forced_plans.extend(new.map(|plan| plan.id));
    }
    if matches!(action, NodeAction::Stop | NodeAction::Remove) {
        world.checker.spoiled.remove(&node);
    }

    world.command(command)
}

fn act_on_plans(world: &mut World, force: bool) -> Result<(), Error> {
    let action = pick(world, &PLAN_ACTIONS);
    match action {
        PlanAction::Retry if force => {
            let plans = world.status().plans;
            world.checker.forced_plans.extend(plans.iter().map(|plan| plan.id));
        }
        // The node of an aborted step is like a crashed node, which only the package's gate
        // considers.
        PlanAction::Cancel => world.checker.stopped.clear(),
        _ => {}
    }

    if matches!(action, PlanAction::Retry | PlanAction::Cancel) {
        world.checker.deadly.clear();
    }
    world.command(Command::Plan { action, plan: None, force })
}

fn add_node(world: &mut World) -> Result<(), Error> {
    world.command(Command::AddNodes(NewNodes { r#type: "data".to_owned(), ..NewNodes::default() }))
}

fn run_plan(world: &mut World) -> Result<(), Error> {
    world.checker.deadly.clear();
    world.command(Command::Run { plan: "grow".to_owned(), arguments: Values::new() })
}

fn delete_and_revive(world: &mut World) -> Result<(), Error> {
    world.checker.allows_stops = true;
    world.command(Command::Delete { data: false, force: false })?;
    let seconds = world.random(8);
    world.wait(seconds);
    world.checker.deadly.clear();
    let outcome = world.command(Command::Create(creation(&world.manifest)));
    world.checker.allows_stops = false;
    world.checker.stopped.clear();
    outcome
}
