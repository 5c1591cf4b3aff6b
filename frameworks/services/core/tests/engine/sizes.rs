//! Nodes that grow, shrink or move.

use mezzo_services_core::Command;
use mezzo_services_core::api::{Changes, NodeAction, NodeState, PlanAction};
use mezzo_types::{ResourceName, Resources};

use crate::cluster::{AGENTS, Condition};
use crate::world::World;

/// Takes all unreserved resources of an agent, as other frameworks would.
pub fn fill(world: &mut World, agent: usize) -> Resources {
    let free = &mut world.cluster.agents[agent].free;
    let taken = free.filter(|resource| resource.reservations.is_empty());
    *free = free.without(&taken);
    taken
}

fn volume_sizes(world: &World) -> Vec<f64> {
    let resources = world.cluster.pods.values().flat_map(|pod| &pod.executor_info.resources);
    let volumes = resources.filter(|resource| resource.disk.is_some());
    volumes.map(|volume| volume.scalar.unwrap().value).collect()
}

fn unreserved_memory(world: &World) -> f64 {
    let free = world.cluster.agents.iter().flat_map(|agent| agent.free.iter());
    let memory = free.filter(|free| free.name == ResourceName::MEM && free.reservations.is_empty());
    memory.map(|memory| memory.to_proto().scalar.unwrap().value).sum()
}

#[test]
fn added_memory_is_reserved_and_removed_memory_is_freed() {
    let mut world = World::deployed();
    let before = unreserved_memory(&world);
    world.set("mem", 512).unwrap();
    world.finish();
    world.act(NodeAction::Stop, "data-1").unwrap();
    world.wait(20);
    let agent = world.agent_of("data-1");
    let taken = fill(&mut world, agent);
    world.act(NodeAction::Start, "data-1").unwrap();
    assert!(world.finish().ends_with("after_start data-1"));

    world.cluster.agents[agent].free += taken;
    world.set("mem", 64).unwrap();
    world.finish();
    world.wait(20);
    assert_eq!(unreserved_memory(&world), before);
    assert!(world.cluster.is_suppressed);
}

#[test]
fn volumes_grow_in_place_and_no_rollback_shrinks_them() {
    let mut world = World::deployed();
    world.set("disk", 4096).unwrap();
    assert!(!world.finish().contains("init"));
    assert_eq!(volume_sizes(&world), [4096.0; 5]);
    world.command(Command::Rollback).unwrap();
    assert_eq!(world.finish(), "");
    world.act(NodeAction::Replace, "data-1").unwrap();
    world.finish();
    assert_eq!(volume_sizes(&world), [4096.0; 5]);
}

#[test]
fn update_changes_a_port() {
    let mut world = World::deployed();
    world.set("port", 31007).unwrap();
    world.finish();
    let server = &world.cluster.tasks[&world.cluster.find("server", "data-1").unwrap()];
    assert_eq!(server.env["NODE_PORT_CLIENT"], "31007");
}

#[test]
fn node_keeps_running_until_its_agent_has_room() {
    for (parameter, reason) in [("mem", "not enough mem"), ("disk", "no disk for the volume")] {
        let mut world = World::deployed();
        let agent = world.agent_of("meta-0");
        let taken = fill(&mut world, agent);
        world.set(parameter, 2048).unwrap();
        world.wait_because(reason);
        world.wait(60);
        assert!(world.checker.history.is_empty());
        world.cluster.agents[agent].free += taken;
        world.finish();
    }
}

#[test]
fn node_keeps_running_until_its_replacement_is_reserved() {
    let mut world = World::deployed();
    for agent in 0..AGENTS {
        fill(&mut world, agent);
    }
    world.act(NodeAction::Replace, "data-1").unwrap();
    world.wait_because("no disk for the volume");
    world.wait(60);
    assert!(world.status().nodes.iter().all(|node| node.state == NodeState::Ready));
    world.plans(PlanAction::Cancel);
    assert_eq!(world.finish(), "");
}

#[test]
fn replacement_on_the_same_agent_needs_only_disk_space() {
    let mut world = World::deployed();
    let own = world.agent_of("data-1");
    for agent in 0..AGENTS {
        let taken = fill(&mut world, agent);
        if agent == own {
            world.cluster.agents[agent].free +=
                taken.filter(|free| free.name == ResourceName::DISK);
        }
    }

    world.act(NodeAction::Replace, "data-1").unwrap();
    assert!(world.finish().ends_with("replace data-1, after_start data-1, destroy data-1"));
    assert_eq!(world.agent_of("data-1"), own);
}

#[test]
fn busy_service_reports_its_unreachable_nodes() {
    let mut world = World::deployed();
    world.set_condition(world.agent_of("meta-0"), Condition::Unreachable);
    world.set("version", 2).unwrap();
    world.wait(20);
    assert_eq!(world.status().problems, ["1 of 5 nodes is down"]);
}

fn waiting_for_room(name: &str) -> (World, Resources) {
    let mut world = World::deployed();
    let agent = world.agent_of(name);
    let taken = fill(&mut world, agent);
    world.set("mem", 2048).unwrap();
    world.wait_because("not enough mem");
    world.wait(20);
    world.expect_ready(name);
    (world, taken)
}

#[test]
fn restarted_node_without_room_keeps_its_release() {
    let (mut world, _) = waiting_for_room("data-0");
    world.act(NodeAction::Restart, "data-0").unwrap();
    world.wait(1200);
    world.expect_ready("data-0");
}

#[test]
fn restarted_node_does_not_get_a_cancelled_release() {
    let (mut world, _) = waiting_for_room("data-0");
    world.plans(PlanAction::Cancel);
    world.wait(10);
    world.act(NodeAction::Restart, "data-0").unwrap();
    world.wait(300);
    world.expect_ready("data-0");
}

#[test]
fn drained_node_without_room_keeps_its_release() {
    let (mut world, _) = waiting_for_room("data-0");
    let agent = world.agent_of("data-0");
    world.set_condition(agent, Condition::Draining);
    world.wait(60);
    world.set_condition(agent, Condition::Up);
    world.wait(300);
    world.expect_ready("data-0");
}

#[test]
fn node_replaced_on_its_full_agent_keeps_its_release() {
    let (mut world, taken) = waiting_for_room("data-0");
    let own = world.agent_of("data-0");
    for agent in 0..AGENTS {
        fill(&mut world, agent);
    }
    world.cluster.agents[own].free += taken.filter(|free| free.name == ResourceName::DISK);
    world.act(NodeAction::Replace, "data-0").unwrap();
    world.wait(300);
    world.expect_ready("data-0");
}

#[test]
fn crashing_node_without_room_keeps_its_release() {
    let (mut world, _) = waiting_for_room("meta-0");
    world.crash_times("meta-0", 3);
    world.wait(300);
    world.expect_ready("meta-0");
}

#[test]
fn only_a_larger_disk_counts_as_enlarging_volumes() {
    let world = World::deployed();
    for (parameter, value, enlarges) in
        [("disk", 2048, true), ("disk", 512, false), ("mem", 2048, false)]
    {
        let parameters = [(parameter.to_owned(), value.into())].into();
        let update = Command::Update(Changes { parameters, ..Changes::default() });
        let draft = world.scheduler.draft("db", update, &mut || 0).unwrap();
        let old = world.scheduler.service("db").unwrap();
        assert_eq!(draft.service.enlarges_volumes_of(old), enlarges, "{parameter}={value}");
    }
}
