//! Evictions and held agents for demands.

use super::*;
use crate::tests::operator_commands::schedule;

#[test]
fn does_not_evict_on_an_agent_whose_maintenance_the_task_avoids() {
    let mut world = World::new(&["cpus:2"]);
    world.fill(&[(1, "cpus:2")]);
    world.set_quota("web", "cpus:2", false);
    let start = world.cluster.now.unix_ns + 240_000_000_000;
    assert_done(&mut world.cluster, schedule(&["host"], start));
    let web = world.scheduler("web");
    let demand = Demand { maintenance_margin_seconds: Some(300.0), ..preempting("cpus:1") };
    world.submit(web, "cpus:1", demand);
    world.run(10.0);
    assert!(world.victims.is_empty());

    assert_done(&mut world.cluster, schedule(&[], 0));
    world.run(3.0);
    assert_eq!((world.victims.len(), world.launched(web).len()), (1, 1));
}

#[test]
fn tries_another_agent_after_a_decline() {
    let mut world = World::new(&["cpus:2", "cpus:2"]);
    let batch = world.fill(&[(1, "cpus:2"), (4, "cpus:0.5")]);
    world.set_quota("web", "cpus:1", false);

    let web = world.claim("web", "cpus:1");
    world.schedulers[web].avoided = Some(world.agent(0));
    world.run(3.0);
    assert_eq!(world.victims.len(), 1);

    // The first agent becomes the cheapest again.
    world.submit(batch, "cpus:1", demand("cpus:1"));
    world.run(2.5);
    assert_eq!(world.victims.len(), 1, "the wait has doubled");

    world.run(2.0);
    assert_eq!(world.launched(web), [world.agent(1)]);
    assert_eq!(world.victims.len(), 3);
}

#[test]
fn free_agent_that_the_framework_declines_does_not_block_preemption() {
    let mut world = World::new(&["cpus:2", "cpus:2"]);
    world.fill(&[(2, "cpus:1")]);
    world.set_quota("web", "cpus:1", false);
    let web = world.claim("web", "cpus:1");
    world.schedulers[web].avoided = Some(world.agent(1));
    for _ in 0..6 {
        world.run(0.5);
        world.call(web, call::Type::Revive);
    }
    assert_eq!(world.launched(web), [world.agent(0)]);
}

#[test]
fn reservation_of_another_task_does_not_count_as_room() {
    let mut world = World::new(&["cpus:4"]);
    let label = v1::Label { key: "task".to_owned(), value: Some("db".to_owned()) };
    let mut resources = crate::tests::cluster::resources("cpus:0.5");
    resources[0].reservations.push(v1::resource::ReservationInfo {
        r#type: Some(v1::resource::reservation_info::Type::Dynamic as i32),
        role: Some("web".to_owned()),
        labels: Some(v1::Labels { labels: vec![label] }),
        ..Default::default()
    });
    let reserve = v1::offer::Operation {
        r#type: Some(v1::offer::operation::Type::Reserve as i32),
        reserve: Some(v1::offer::operation::Reserve { source: Vec::new(), resources }),
        ..Default::default()
    };
    world.cluster.operate(&world.agent(0), reserve).unwrap();

    world.fill(&[(7, "cpus:0.5")]);
    world.set_quota("web", "cpus:3", false);
    let web = world.claim("web", "cpus:1");
    world.run(2.5);
    assert_eq!((world.victims.len(), world.launched(web).len()), (2, 1));
}

#[test]
fn impossible_demand_and_restating_do_not_delay_other_demands() {
    let mut world = World::new(&["cpus:4"]);
    world.fill(&[(4, "cpus:0.9")]);
    world.set_quota("web", "cpus:4", false);

    let web = world.scheduler("web");
    let elsewhere = Demand { agent_id: Some(agent_id("gone")), ..preempting("cpus:0.1") };
    world.submit(web, "cpus:0.1", elsewhere);
    world.submit(web, "cpus:1", preempting("cpus:1"));
    world.submit(web, "cpus:0.9", preempting("cpus:0.9"));

    for _ in 0..7 {
        world.run(0.5);
        world.restate(web);
        // The small rest of the agent is offered and declined again.
        world.call(web, call::Type::Revive);
    }
    assert_eq!((world.victims.len(), world.launched(web).len()), (2, 2));
}

#[test]
fn small_offers_that_the_role_holds_do_not_use_up_its_guarantee() {
    let mut world = World::new(&["cpus:4", "cpus:4", "cpus:4"]);
    world.fill(&[(4, "cpus:0.9"); 3]);
    world.set_quota("web", "cpus:1", false);
    world.frozen("web");
    let web = world.claim("web", "cpus:1");
    world.run(3.0);
    assert_eq!((world.victims.len(), world.launched(web).len()), (1, 1));
}

#[test]
fn evicts_the_task_that_has_the_demanded_port() {
    let mut world = World::new(&["cpus:4;ports:[80-81]"]);
    let batch = world.fill(&[(1, "cpus:1;ports:[80-80]")]);
    world.submit(batch, "cpus:1", demand("cpus:1"));
    world.set_quota("web", "cpus:1", false);
    let web = world.scheduler("web");
    world.submit(web, "cpus:1;ports:[80-80]", Demand { ports: vec![80], ..preempting("cpus:1") });
    world.run(3.0);
    assert_eq!(world.victims, ["batch.0"]);
    assert_eq!(world.launched(web).len(), 1);
}

#[test]
fn demand_without_preempt_or_withdrawn_evicts_nothing() {
    let mut world = World::new(&["cpus:4"]);
    world.fill(&[(4, "cpus:1")]);
    world.set_quota("web", "cpus:4", false);
    let web = world.claim("web", "cpus:1");
    world.run(1.0);
    world.state(web, "web", vec![demand("cpus:1")]).unwrap();
    world.run(5.0);
    assert!(world.victims.is_empty());
    assert!(world.reason(web).contains("no waiting task that may preempt"));
}

#[test]
fn held_back_agent_offers_only_the_reservations_of_other_roles() {
    let mut world = World::new(&["cpus:3.5;cpus(db):0.5"]);
    let batch = world.fill(&[(2, "cpus:1")]);
    let guest = world.claim("guest", "cpus:3");
    world.run(31.0);
    let link = world.agents[0].0;
    let framework = world.schedulers[batch].id.clone();
    world.cluster.update(link, &framework, "batch.0", v1::TaskState::TaskFinished, 1);
    world.run(0.1);

    world.submit(batch, "cpus:1", demand("cpus:1"));
    let db = world.scheduler("db");
    world.run(0.1);
    world.submit(db, "cpus(db):0.5", demand("cpus:0.5"));
    world.run(0.2);
    assert_eq!((world.launched(db).len(), world.launched(batch).len()), (1, 2));

    world.cluster.update(link, &framework, "batch.1", v1::TaskState::TaskFinished, 2);
    world.run(0.1);
    assert_eq!(world.launched(guest).len(), 1);
}
