//! The order of steps, and the ways in which plans wait, fail and interrupt each other.

use std::time::Duration;

use mezzo_proto::v1;
use mezzo_services_core::api::{NewNodes, NodeAction, NodeSelection, PlanAction, ServiceState};
use mezzo_services_core::{Command, Input, Values};

use crate::cluster::Condition;
use crate::world::{BROKEN, MANIFEST, World, creation};

const RESTART: &str =
    "gate data-1, before_stop data-1, stop data-1, restart data-1, after_start data-1";

fn stops(history: &str) -> Vec<&str> {
    history.split(", ").filter_map(|line| line.strip_prefix("stop ")).collect()
}

#[test]
fn update_restarts_the_leader_last_and_then_rests() {
    let mut world = World::deployed();
    world.set("version", 2).unwrap();
    assert_eq!(stops(&world.finish()), ["meta-0", "meta-1", "data-1", "data-2", "data-0"]);
    assert_eq!(world.names["primary.db"], world.names["data-0.db"]);
    world.wait(5);
    assert!(world.cluster.is_suppressed);

    // Only the search for unknown tasks remains.
    assert_eq!(world.scheduler.poll_timeout().unwrap() / 1_000_000_000, 601);
}

#[test]
fn nodes_that_deploy_together_do_not_wait_for_each_other() {
    let manifest = MANIFEST.replace("default: 1}", &format!("default: {BROKEN}}}"));
    let mut world = World::new(0, &format!("{manifest}deploy_together: true"));
    world.run_until(|world| world.status().nodes.iter().all(|node| node.task.is_some()));
    world.set("version", 1).unwrap();
    world.finish();
}

#[test]
fn own_setting_restarts_only_its_node() {
    let mut world = World::deployed();
    let selection = NodeSelection {
        nodes: vec!["data-1".to_owned()],
        parameters: [("version".to_owned(), "2".into())].into(),
    };
    world.command(Command::Nodes { action: NodeAction::Update, selection, force: false }).unwrap();
    assert_eq!(world.finish(), RESTART);
}

#[test]
fn gate_sees_the_parameters_of_an_update_before_the_stop() {
    let gates =
        "gate: [{run: gate}, {run: gate, when: new_parameters and new_parameters.version == 2}]";
    let mut world = World::new(0, &MANIFEST.replace("gate: gate", gates));
    world.finish();

    world.set("version", 2).unwrap();
    assert!(world.finish().contains(&format!("gate data-1, {RESTART}")));

    world.act(NodeAction::Restart, "data-1").unwrap();
    assert_eq!(world.finish(), RESTART);
}

#[test]
fn update_can_remove_nodes_before_its_restarts_and_add_nodes_afterwards() {
    let manifest = MANIFEST
        .replace("count: nodes", "count: nodes\n    scale_around_update: true")
        .replace("nodes.data | length", "parameters.nodes");
    let mut world = World::new(0, &manifest);
    world.finish();

    world.set("nodes", 2).unwrap();
    assert_eq!(stops(&world.finish()), ["data-2", "data-1", "data-0"]);

    world.set("nodes", 3).unwrap();
    let history = world.finish();
    let (before_addition, _) = history.split_once("init data-3").unwrap();
    assert_eq!(stops(before_addition).len(), 2, "{history}");
}

#[test]
fn conditional_type_follows_the_count_of_another_type() {
    let manifest = MANIFEST.replace("count: 2", "count: 2\n    when: parameters.nodes > 2");
    let mut world = World::new(0, &manifest);
    world.finish();
    assert!(world.act(NodeAction::Remove, "meta-0").is_err());

    // The checker recognizes a removal by hooks that the type `meta` lacks.
    world.checker.allows_stops = true;
    world.checker.allows_deletion = true;
    world.set("nodes", 2).unwrap();
    let history = world.finish();
    assert!(history.contains("destroy meta-0") && history.contains("destroy meta-1"), "{history}");

    let data = NewNodes { r#type: "data".to_owned(), ..NewNodes::default() };
    world.command(Command::AddNodes(data)).unwrap();
    world.finish();
    world.expect_ready("meta-2");
    world.expect_ready("meta-3");

    // The cancellation keeps the node whose removal had turned the condition false.
    world.exit_codes.insert("gate", 1);
    world.act(NodeAction::Remove, "data-3").unwrap();
    world.plans(PlanAction::Cancel);
    assert_eq!(world.status().parameters["nodes"], 3);
}

#[test]
fn scaling_restarts_no_peer_and_reuses_no_index() {
    let mut world = World::deployed();
    world.set("nodes", 2).unwrap();
    assert_eq!(
        world.finish(),
        "gate data-2, decommission data-2, stop data-2, removed data-2, destroy data-2"
    );
    assert_eq!(world.names["data-2.db"], None);

    let add = |index| {
        Command::AddNodes(NewNodes {
            r#type: "data".to_owned(),
            indexes: Some((index, index)),
            parameters: Values::new(),
        })
    };
    assert!(world.command(add(2)).is_err());

    world.command(add(9)).unwrap();
    assert_eq!(
        world.finish(),
        "init data-9, join data-9, after_start data-9, cleanup data-0, cleanup data-1, cleanup data-9"
    );
    assert_eq!(world.status().parameters["nodes"], 3);
}

#[test]
fn new_configuration_supersedes_a_stuck_update() {
    let mut world = World::deployed();
    world.set("version", BROKEN).unwrap();
    world.wait(100);
    world.set("version", 1).unwrap();
    assert_eq!(stops(&world.finish()), ["meta-0"]);
}

#[test]
fn started_decommission_finishes_before_scaling_up() {
    let mut world = World::deployed();
    world.exit_codes.insert("decommission", 75);
    world.set("nodes", 2).unwrap();
    world.wait_because("decommission on data-2: not now");
    world.set("nodes", 3).unwrap();
    world.exit_codes.clear();
    assert!(world.finish().contains("removed data-2, destroy data-2, init data-3"));
}

#[test]
fn failover_repeats_the_gate() {
    let mut world = World::deployed();
    world.act(NodeAction::Restart, "data-1").unwrap();
    world.wait_because("running gate");
    let gate = world.cluster.tasks.keys().find(|id| id.contains("gate")).unwrap().clone();
    world.cluster.exit(&gate, 0, "");
    world.fail_over();
    assert_eq!(world.finish(), format!("gate data-1, {RESTART}"));
}

#[test]
fn cancelling_a_failed_step_runs_after_start() {
    let mut world = World::deployed();
    world.exit_codes.insert("before_stop", 1);
    world.act(NodeAction::Restart, "data").unwrap();
    world.run_until(|world| world.status().state == ServiceState::Failed);
    world.plans(PlanAction::Cancel);
    assert_eq!(world.finish(), "gate data-1, after_start data-1");
}

#[test]
fn node_is_replaced_only_when_its_agent_is_gone() {
    let mut world = World::deployed();
    let agent = world.agent_of("data-1");
    let ports = world.status().nodes[3].ports.clone();

    world.set_condition(agent, Condition::Unreachable);
    world.wait(100);
    world.act(NodeAction::Restart, "data-1").unwrap();
    world.wait_because("may still be running");
    assert!(world.checker.history.is_empty());

    world.set_condition(agent, Condition::Gone);
    assert!(world.finish().starts_with(
        "gate data-1, forget data-1, init data-1, replace data-1, after_start data-1"
    ));
    assert_eq!(world.status().nodes[3].ports, ports);
}

#[test]
fn maintenance_stops_a_node_when_its_window_begins() {
    let mut world = World::deployed();
    let start = v1::TimeInfo { nanoseconds: world.now.advanced(Duration::from_secs(100)).unix_ns };
    let agent_id = Some(v1::AgentId { value: world.agent_of("data-1").to_string() });
    let offer = v1::InverseOffer {
        agent_id,
        unavailability: v1::Unavailability { start, duration: None },
        ..Default::default()
    };

    world.cluster.events.push_back(Input::InverseOffers(vec![offer]));
    world.run_until(|world| world.cluster.accepted_drains == 1);
    assert!(world.now.unix_ns > start.nanoseconds);
    assert_eq!(world.finish(), RESTART);
}

#[test]
fn missed_runs_collapse_and_a_plan_can_add_a_node() {
    let mut world = World::deployed();
    world.set("schedule", "0 * * * *").unwrap();
    world.now = world.now.advanced(Duration::from_secs(5 * 3600));
    world.fail_over();
    assert!(world.finish().starts_with("measure data-1, init data-3"));
    assert!(world.status().last_success["grow"] > 5 * 3600);
}

#[test]
fn recovery_runs_beside_a_stuck_plan() {
    let recovery = "plans:\n  recover: {recover: 'not nodes.meta[0].ready', phases: [{any: data, run: recover}]}";
    let mut world = World::new(0, &MANIFEST.replace("plans:", recovery));
    assert!(!world.finish().contains("recover"));
    world.set("version", BROKEN).unwrap();
    world.run_until(|world| world.status().last_success.contains_key("recover"));
}

#[test]
fn deleted_service_returns_with_its_data() {
    let mut world = World::deployed();
    world.checker.allows_stops = true;
    world.command(Command::Delete { data: false, force: false }).unwrap();
    world.run_until(|world| world.status().state == ServiceState::Deleted);
    world.command(Command::Create(creation(MANIFEST))).unwrap();
    assert_eq!(world.finish().matches("restart").count(), 5);
}

#[test]
fn plan_removes_one_chosen_node_at_a_time() {
    let plan = "plans:\n  shrink: {phases: [{remove: data, where: node.index < 2}]}";
    let mut world = World::new(0, &MANIFEST.replace("plans:", plan));
    world.finish();

    let shrink = Command::Run { plan: "shrink".to_owned(), arguments: Values::new() };
    world.exit_codes.insert("gate", 1);
    world.command(shrink.clone()).unwrap();
    world.wait_because("not now");
    world.command(shrink).unwrap();
    world.wait(20);

    world.exit_codes.clear();
    assert_eq!(
        world.finish(),
        "gate data-1, decommission data-1, stop data-1, removed data-1, destroy data-1"
    );
    assert_eq!(world.status().parameters["nodes"], 2);
}
