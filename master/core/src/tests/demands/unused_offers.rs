//! Offers that a framework holds while another framework waits.

use super::*;
use crate::tests::operator_commands::{NONE, quota, quotas, schedule};

const AGENT: &str = "cpus:4;mem:4096;ports:[31000-31009]";

#[test]
fn demand_gets_an_offer_that_was_unused_for_five_seconds() {
    let mut world = World::new(&[AGENT, AGENT]);
    // The holder's role comes first in the allocation order.
    assert_done(
        &mut world.cluster,
        OperatorCommand::UpdateWeights(vec![v1::WeightInfo {
            role: Some("holder".to_owned()),
            weight: 1000.0,
        }]),
    );
    let holder = world.frozen("holder");
    let web = world.scheduler("web");

    world.submit(web, "cpus:1", demand("cpus:1"));
    world.run(4.5);
    assert_eq!(world.rescinded(holder), 0);
    let holders = world.explain(web).offer_holders;
    assert_eq!((holders.len(), holders[0].name.as_str(), holders[0].offers), (1, "test", 2));

    world.run(0.6);
    assert_eq!(world.launched(web).len(), 1);
    world.run(20.0);
    assert_eq!(world.rescinded(holder), 1, "one offer was enough");
    assert_eq!(world.cluster.master.statistics().offers_reclaimed, 1);
}

#[test]
fn frameworks_cannot_pass_an_offer_between_them_for_ever() {
    let mut world = World::new(&["cpus:4"]);
    let web = world.scheduler("web");
    // A running task puts the role behind the idle roles in the allocation order.
    world.submit(web, "cpus:1", demand("cpus:1"));
    world.run(1.0);

    let holders = [world.frozen("a"), world.frozen("b")];
    world.submit(web, "cpus:1", demand("cpus:1"));
    for second in 0..8 {
        assert!(second > 4 || world.launched(web).len() == 1, "the order holds for five seconds");
        world.run(1.0);

        // Read both streams first, so that the next holder keeps its new offer for a second.
        let received = holders.map(|holder| {
            let Scheduler { stream, id, .. } = &world.schedulers[holder];
            (*stream, id.clone(), world.cluster.take_events(*stream))
        });
        for (stream, id, events) in received {
            let offers = events.into_iter().filter_map(|event| event.offers);
            let offer_ids = offers.flat_map(|all| all.offers).map(|offer| offer.id).collect();
            let filters = Some(v1::Filters { refuse_seconds: Some(0.0) });
            let decline = Some(call::Decline { offer_ids, filters });
            world
                .cluster
                .call(stream, &id, call::Type::Decline, |call| call.decline = decline)
                .unwrap();
        }
    }

    assert_eq!(world.launched(web).len(), 2);
}

#[test]
fn many_tasks_get_stale_offers_without_further_waits() {
    let mut world = World::new(&["cpus:1"; 8]);
    world.frozen("holder");
    world.run(5.0);
    let web = world.scheduler("web");
    for _ in 0..8 {
        world.submit(web, "cpus:1", demand("cpus:1"));
    }
    world.run(0.5);
    assert_eq!(world.launched(web).len(), 8);
}

#[test]
fn stale_offers_of_several_holders_add_up() {
    let mut world = World::new(&[AGENT]);
    let limits = vec![quota("a", NONE, 1.5), quota("b", NONE, 1.5)];
    assert_done(&mut world.cluster, quotas(limits));
    let holders = [world.frozen("a"), world.frozen("b")];
    let web = world.scheduler("web");
    world.submit(web, "cpus:4", demand("cpus:4"));
    world.run(7.0);
    assert_eq!(world.launched(web).len(), 1);
    assert_eq!(holders.map(|holder| world.rescinded(holder)), [1, 1]);
}

#[test]
fn holder_keeps_an_offer_that_no_demand_would_get() {
    type Setup = fn(&mut World, usize) -> Option<Demand>;
    let cases: [(&str, Setup); 9] = [
        ("no demand", |_, _| None),
        ("too large", |_, _| Some(demand("cpus:5"))),
        ("other port", |_, _| Some(Demand { ports: vec![80], ..demand("cpus:1") })),
        ("revocable", |_, _| Some(Demand { revocable: Some(true), ..demand("cpus:1") })),
        ("reserved", |_, _| {
            Some(Demand { accepted_roles: vec!["web".to_owned()], ..demand("cpus:1") })
        }),
        ("excluded", |world, _| {
            Some(Demand { excluded_agent_ids: vec![agent_id(&world.agent(0))], ..demand("cpus:1") })
        }),
        ("limit", |world, _| {
            assert_done(&mut world.cluster, quotas(vec![quota("web", NONE, 0.5)]));
            Some(demand("cpus:1"))
        }),
        ("maintenance", |world, _| {
            let start = world.cluster.now.unix_ns + 240_000_000_000;
            assert_done(&mut world.cluster, schedule(&["host"], start));
            Some(Demand { maintenance_margin_seconds: Some(300.0), ..demand("cpus:1") })
        }),
        ("suppressed", |world, web| {
            world.call(web, call::Type::Suppress);
            Some(demand("cpus:1"))
        }),
    ];

    for (case, setup) in cases {
        let mut world = World::new(&[AGENT]);
        let web = world.scheduler("web");
        let demands = Vec::from_iter(setup(&mut world, web));
        world.run(0.1);
        let holder = world.frozen("holder");
        if case != "suppressed" {
            world.call(web, call::Type::Revive);
        }

        world.state(web, "web", demands).unwrap();
        world.run(10.0);
        assert!(world.cluster.master.statistics().outstanding_offers > 0, "{case}");
        assert_eq!(world.rescinded(holder), 0, "{case}");
    }
}

#[test]
fn framework_that_ignores_its_offer_gets_no_further_offers_rescinded() {
    let mut world = World::new(&[AGENT, AGENT, AGENT]);
    let holder = world.frozen("holder");
    let web = world.frozen("web");
    world.submit(web, "cpus:1", demand("cpus:1"));
    world.run(30.0);
    assert_eq!(world.rescinded(holder), 1);
}

#[test]
fn many_demands_of_one_role_do_not_delay_another_role() {
    let mut world = World::new(&["cpus:1"; 32]);
    world.frozen("holder");
    world.run(5.0);
    for _ in 0..16 {
        let greedy = world.scheduler("greedy");
        world.state(greedy, "greedy", vec![demand("cpus:2"); 32]).unwrap();
    }
    let web = world.scheduler("web");
    world.submit(web, "cpus:1", demand("cpus:1"));
    world.run(0.1);
    assert_eq!(world.launched(web).len(), 1);
}
