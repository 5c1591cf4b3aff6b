//! The demands that the scheduler states, and the rescinded offers that the demands of other
//! frameworks cause.

use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::task_status::Reason;

use crate::cluster::AGENTS;
use crate::sizes::fill;
use crate::world::World;

#[test]
fn node_demands_room_on_its_agent_until_it_has_grown() {
    let mut world = World::deployed();
    assert_eq!(world.cluster.demands, []);
    let taken = Vec::from_iter((0..AGENTS).map(|agent| fill(&mut world, agent)));
    world.set("mem", 512).unwrap();
    world.wait(20);
    let stated = world.cluster.demands.clone();
    assert!(!stated.is_empty());
    for demand in &stated {
        assert!(demand.agent_id.is_some() && demand.reservation_labels.is_some());
        assert!(demand.quantities.contains_key("mem") && !demand.preempt());
    }

    world.fail_over();
    world.wait(20);
    assert_eq!(world.cluster.demands, stated);

    for (agent, resources) in world.cluster.agents.iter_mut().zip(taken) {
        agent.free += resources;
    }
    world.fail_over();
    world.finish();
    world.wait(20);
    assert_eq!(world.cluster.demands, []);
}

#[test]
fn rescinded_offer_is_no_failed_start() {
    let mut world = World::deployed();
    let server = world.cluster.find("server", "data-1").unwrap();
    world.cluster.tasks.get_mut(&server).unwrap().status.set_reason(Reason::InvalidOffers);
    world.cluster.report(&server, TaskState::TaskDropped);
    world.tick();
    assert!(world.status().nodes.iter().all(|node| node.failed_task.is_none()));
    world.finish();
}
