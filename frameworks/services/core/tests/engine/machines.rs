//! Agents that fall silent, shut down or have a full disk, and the name of the leader.

use std::net::IpAddr;

use mezzo_harms::Action;
use mezzo_services_core::api::{NodeAction, NodeState, ServiceState};

use crate::cluster::{AGENTS, Condition};
use crate::world::{MANIFEST, World};

fn check(world: &mut World, node: &str, exit_code: i32) {
    let id = world.cluster.find("server", node).unwrap();
    world.cluster.check(&id, exit_code);
}

#[track_caller]
fn expect_primary(world: &mut World, node: Option<&str>) {
    world.tick();
    let address: Option<IpAddr> = node.map(|node| world.names[&format!("{node}.db")].unwrap());
    assert_eq!(world.names.get("primary.db").copied().flatten(), address);
}

fn has_stopped_a_node(world: &World) -> bool {
    world.checker.history.iter().any(|line| line.starts_with("stop"))
}

#[test]
fn leader_keeps_its_name_after_a_failed_check_until_it_denies_the_claim() {
    let mut world = World::deployed();
    check(&mut world, "data-0", 1);
    expect_primary(&mut world, Some("data-0"));
    world.names.clear();
    world.fail_over();
    expect_primary(&mut world, Some("data-0"));
    for exit_code in [0, 1] {
        check(&mut world, "data-0", exit_code);
        expect_primary(&mut world, None);
    }
}

#[test]
fn silent_leader_keeps_its_name_until_another_node_claims_it() {
    for condition in [Condition::Suspect, Condition::Unreachable] {
        let mut world = World::deployed();
        world.set_condition(world.agent_of("data-0"), condition);
        expect_primary(&mut world, Some("data-0"));
        for exit_code in [10, 1] {
            check(&mut world, "data-1", exit_code);
            expect_primary(&mut world, Some("data-1"));
        }
        world.crash("data-1");
        expect_primary(&mut world, None);
    }
}

#[test]
fn silent_leader_that_the_backup_lacks_yields_its_name() {
    for condition in [Condition::Suspect, Condition::Unreachable] {
        let mut world = World::deployed();
        let backup = world.store.clone();
        world.crash("data-0");
        world.finish();
        world.restore(&backup);
        world.wait(60);
        expect_primary(&mut world, Some("data-0"));

        world.set_condition(world.agent_of("data-0"), condition);
        check(&mut world, "data-1", 10);
        expect_primary(&mut world, Some("data-1"));
    }
}

#[test]
fn resumed_leader_does_not_take_the_name_from_its_successor() {
    let mut world = World::deployed();
    check(&mut world, "data-0", 1);
    world.tick();
    check(&mut world, "data-1", 10);
    expect_primary(&mut world, Some("data-1"));

    world.fail_over();
    world.wait(5);
    check(&mut world, "data-0", 10);
    expect_primary(&mut world, Some("data-1"));
    let leaders = world.status().nodes.into_iter().filter(|node| node.leader);
    assert_eq!(Vec::from_iter(leaders.map(|node| node.name)), ["data-1"]);

    // A node that has followed makes a new claim.
    check(&mut world, "data-0", 0);
    check(&mut world, "data-0", 10);
    expect_primary(&mut world, Some("data-0"));
}

#[test]
fn suspect_node_is_unknown_and_delays_drains() {
    let mut world = World::deployed();
    let agent = world.agent_of("data-2");
    world.set_condition(agent, Condition::Suspect);
    world.tick();
    let status = world.status();
    let node = status.nodes.iter().find(|node| node.name == "data-2").unwrap();
    assert_eq!((status.state, node.state), (ServiceState::Degraded, NodeState::Unknown));
    let seconds = world.now.unix_ns / 1_000_000_000;
    let sentence = format!("data-2 is unknown: {agent} has not answered for {seconds} s");
    assert!(status.reasons.contains(&sentence) && status.problems.contains(&sentence));

    world.set_condition(world.agent_of("data-1"), Condition::Draining);
    world.wait(60);
    assert!(world.checker.history.is_empty());
    world.set_condition(agent, Condition::Up);
    world.run_until(has_stopped_a_node);
}

#[test]
fn silent_agent_delays_a_stop_that_has_passed_its_gate() {
    let mut world = World::deployed();
    world.act(NodeAction::Restart, "data-1").unwrap();
    world.run_until(|world| world.cluster.find("before_stop", "").is_some());

    world.set_condition(world.agent_of("data-2"), Condition::Suspect);
    world.wait_because("the agent of data-2 does not answer");
    world.fail_over();
    world.wait(30);

    world.set_condition(world.agent_of("data-2"), Condition::Unreachable);
    world.wait(30);
    assert!(!has_stopped_a_node(&world));

    world.set_condition(world.agent_of("data-2"), Condition::Up);
    assert!(world.finish().contains("stop data-1"));
}

#[test]
fn no_server_stops_when_all_agents_return() {
    let mut world = World::deployed();
    for condition in [Condition::Suspect, Condition::Unreachable, Condition::Up] {
        for agent in 0..AGENTS {
            world.set_condition(agent, condition);
            expect_primary(&mut world, Some("data-0"));
        }
        world.wait(900);
        world.fail_over();
    }
    assert_eq!(world.finish(), "");
}

#[test]
fn shutdown_stops_nodes_without_gates_or_failures_and_leader_hands_over() {
    for (node, hook_exit_code, expected) in [
        ("data-1", 0, "stop restart"),
        ("data-0", 0, "before_stop stop restart after_start"),
        ("data-0", 1, "stop restart after_start"),
        ("data-0", 75, "stop restart after_start"),
    ] {
        let mut world = World::deployed();
        world.exit_codes.extend([("gate", 1), ("before_stop", hook_exit_code)]);
        world.set_condition(world.agent_of("data-2"), Condition::Suspect);

        let agent = world.agent_of(node);
        world.set_condition(agent, Condition::ShuttingDown);
        for _ in 0..15 {
            world.tick();
            let status = world.status();
            assert_ne!(status.state, ServiceState::Failed);
            assert!(status.nodes.iter().all(|node| node.failed_task.is_none()));
        }
        assert!(world.cluster.tasks.values().all(|task| task.agent != agent));

        for agent in 0..AGENTS {
            world.set_condition(agent, Condition::Up);
        }
        let history = world.finish();
        let events = history.split(", ").filter_map(|line| line.strip_suffix(node));
        assert_eq!(String::from_iter(events).trim_end(), expected);
        assert_eq!(world.agent_of(node), agent);
    }
}

#[test]
fn full_disk_gets_no_new_node() {
    let mut world = World::new(1, MANIFEST);
    for agent in 0..AGENTS {
        world.cluster.set_disk_full(agent, true);
    }
    world.wait_because("the disk is nearly full");
    assert!(world.cluster.agents.iter().all(|agent| agent.free.persistent_volumes().is_empty()));
    for agent in 0..AGENTS {
        world.cluster.set_disk_full(agent, false);
    }
    world.finish();
}

#[test]
fn dead_leader_loses_its_name_during_a_slow_cleanup() {
    let mut world = World::deployed();
    world.cluster.is_cleanup_stuck = true;
    let server = world.cluster.find("server", "data-0").unwrap();
    world.cluster.delay_exit(&server, 0);
    expect_primary(&mut world, None);

    world.fail_over();
    world.wait(60);
    assert_eq!(world.status().problems, ["data-0: still unmounting", "1 of 5 nodes is down"]);

    world.cluster.is_cleanup_stuck = false;
    world.finish();
    world.expect_ready("data-0");
}

#[test]
fn node_on_a_full_disk_restarts_only_when_space_is_free() {
    let mut world = World::deployed();
    let agent = world.agent_of("data-1");
    world.cluster.set_problem(agent, mezzo_types::ProblemKind::FullDisk, Some("free some space"));
    world.wait(1);
    world.act(NodeAction::Restart, "data-1").unwrap();
    world.wait_because("the disk is full");
    assert!(!has_stopped_a_node(&world));

    world.cluster.set_problem(agent, mezzo_types::ProblemKind::FullDisk, None);
    assert!(world.finish().contains("stop data-1"));
}

#[test]
fn node_restarts_only_when_its_agent_would_start_it() {
    let mut world = World::deployed();
    let agent = world.agent_of("data-1");
    world.cluster.agents[agent].refusal = Some("plugin 'audit' is down");
    world.act(NodeAction::Restart, "data-1").unwrap();
    world.wait_because("data-1 could not start again, because plugin 'audit' is down");
    world.fail_over();
    world.wait(60);
    assert!(!has_stopped_a_node(&world));

    world.cluster.agents[agent].refusal = None;
    assert!(world.finish().contains("stop data-1"));
}

#[test]
fn restart_whose_gate_cannot_run_lets_an_update_go_ahead() {
    let gate = r#"gate: [{any: meta, where: "parameters.version > 2", run: gate}]"#;
    let mut world = World::new(0, &MANIFEST.replace("gate: gate", gate));
    world.finish();
    world.act(NodeAction::Restart, "data-1").unwrap();
    world.wait(10);
    assert!(!has_stopped_a_node(&world));

    world.set("version", 2).unwrap();

    world.run_until(|world| world.version("meta-1") == Some(2));
    assert_eq!(world.version("data-1"), Some(1));
}

#[test]
fn node_on_a_deactivated_agent_restarts_only_after_the_reactivation() {
    let mut world = World::deployed();
    let agent = world.agent_of("data-1");
    world.cluster.set_deactivated(agent, true);
    world.wait(1);
    world.act(NodeAction::Restart, "data-1").unwrap();
    world.wait_because("its agent is deactivated");
    assert!(!has_stopped_a_node(&world));

    world.cluster.set_deactivated(agent, false);
    assert!(world.finish().contains("stop data-1"));
}

fn has_harm(world: &World, action: &Action) -> bool {
    !world.scheduler.impact(world.scheduler.service("db").unwrap(), action).harms.is_empty()
}

#[test]
fn second_drain_cannot_count_on_the_node_of_the_first() {
    let mut world = World::deployed();
    let agent_id = world.agent_of("data-2").to_string();
    let drain = Action::Drain { agent_id, moves_volumes: false, together_with: Vec::new() };
    assert!(!has_harm(&world, &drain));

    let first = world.agent_of("data-1");
    world.cluster.set_deactivated(first, true);
    world.wait(1);
    assert!(has_harm(&world, &drain));
}

#[test]
fn lost_machine_of_a_node_that_its_peers_can_replace_has_no_sole_copy() {
    let mut world = World::deployed();
    let agent = world.agent_of("data-2");
    let removal = Action::RemoveAgent { agent_id: agent.to_string(), machine: "a".to_owned() };
    assert!(has_harm(&world, &removal));

    for condition in [Condition::Suspect, Condition::Unreachable] {
        world.set_condition(agent, condition);
        world.wait(1);
        assert!(!has_harm(&world, &removal));
    }
}
