//! The validation, budgets and lifetime of demands.

use super::*;
use crate::RefusalKind;

#[test]
fn rejects_invalid_demands() {
    let one = || demand("cpus:1");
    let negative = [("cpus".to_owned(), v1::value::Scalar { value: -1.0 })].into();
    let cases = [
        (vec![one(); 33], "demand.demands has 33 entries: it may have at most 32"),
        (vec![one(), Demand::default()], "demand.demands[1] asks for no resources"),
        (vec![Demand { quantities: negative, ..one() }], "invalid amount -1 for resource 'cpus'"),
        (vec![Demand { ports: vec![80; 65], ..one() }], "ports has 65 entries"),
        (vec![Demand { ports: vec![70_000], ..one() }], "invalid port 70000"),
        (vec![Demand { excluded_agent_ids: vec![agent_id("a"); 1025], ..one() }], "1025 entries"),
        (vec![Demand { maintenance_margin_seconds: Some(f64::NAN), ..one() }], "margin_seconds"),
        (vec![Demand { max_offers: Some(0), ..one() }], "max_offers 0"),
        (vec![Demand { constraints: Some(Default::default()), ..one() }], "groups is empty"),
    ];

    let mut world = World::new(&[]);
    let web = world.scheduler("web");
    for (demands, expected) in cases {
        let refusal = world.state(web, "web", demands).unwrap_err();
        assert_eq!(refusal.kind, RefusalKind::Invalid);
        assert!(refusal.to_string().contains(expected), "{refusal} lacks {expected}");
    }

    assert_eq!(world.state(web, "other", vec![one()]), Ok(Answer::Accepted));
}

#[test]
fn demands_count_against_the_budget_until_they_end() {
    let mut world = World::new(&[]);
    let first = world.scheduler("web");
    let second = world.scheduler("web");
    *world.cluster.master.frameworks.budget_bytes_max() = 400 << 10;
    let demands = vec![demand("cpus:1"); 32];

    for _ in 0..2 {
        assert_eq!(world.state(first, "web", demands.clone()), Ok(Answer::Accepted));
    }
    assert_eq!(
        world.state(second, "web", demands.clone()).unwrap_err().kind,
        RefusalKind::TooLarge
    );

    world.cluster.input(Input::StreamClosed { stream: world.schedulers[first].stream });
    assert_eq!(world.state(second, "web", demands), Ok(Answer::Accepted));
}

#[test]
fn demands_of_one_team_leave_room_for_the_demands_of_another_team() {
    let mut world = World::new(&[]);
    let mut roles = Vec::from_iter((0..32).map(|number| format!("shop/{number}")));
    roles.push("bank".to_owned());
    let info = v1::FrameworkInfo { roles: roles.clone(), ..in_role("bank") };
    let stream = world.cluster.subscribe(info);
    let id = world.cluster.events[&stream][0].subscribed.clone().unwrap().framework_id;

    let amounts = Vec::from_iter((0..64).map(|number| format!("r{number}:1"))).join(";");
    let mut answers = Vec::new();
    for role in roles {
        let demands =
            call::Demands { role, demands: vec![demand(&amounts); 32], limit_offers: None };
        answers.push(world.cluster.call(stream, &id, call::Type::Demand, |call| {
            call.demand = Some(Box::new(demands));
        }));
    }

    assert_eq!(answers.pop(), Some(Ok(Answer::Accepted)));
    let refusal = answers.pop().unwrap().unwrap_err().to_string();
    assert!(refusal.contains("role 'shop'"), "{refusal}");
}

#[test]
fn demands_survive_an_update_and_end_with_the_role_or_the_subscription() {
    let mut world = World::new(&[]);
    world.set_quota("web", "cpus:1", false);
    let web = world.claim("web", "cpus:1");
    let id = world.schedulers[web].id.clone();
    let info = |role| v1::FrameworkInfo { id: Some(id.clone()), ..in_role(role) };
    let update = |world: &mut World, role| {
        let update = call::UpdateFramework { framework_info: info(role), ..Default::default() };
        let stream = world.schedulers[web].stream;
        let result = world.cluster.call(stream, &id, call::Type::UpdateFramework, |call| {
            call.update_framework = Some(Box::new(update));
        });
        result.unwrap();
    };

    update(&mut world, "web");
    assert!(world.reason(web).starts_with("may preempt"));

    update(&mut world, "other");
    update(&mut world, "web");
    assert!(world.reason(web).contains("no waiting task"));

    world.restate(web);
    assert!(world.reason(web).starts_with("may preempt"));
    world.cluster.subscribe(info("web"));
    assert!(world.reason(web).contains("no waiting task"));
}

#[test]
fn refused_demands_end_the_limit_on_offers() {
    let mut world = World::new(&["cpus:1"; 40]);
    let web = world.scheduler("web");
    world.call(web, call::Type::Suppress);
    world.run(0.1);
    let Scheduler { stream, id, .. } = world.schedulers.remove(web);

    let valid = Demand { max_offers: Some(3), ..demand("cpus:1") };
    for (demand, offers) in [(valid, 3), (Demand::default(), 40)] {
        let role = "web".to_owned();
        let list = call::Demands { role, demands: vec![demand], limit_offers: Some(true) };
        let cluster = &mut world.cluster;
        cluster
            .call(stream, &id, call::Type::Demand, |call| call.demand = Some(Box::new(list)))
            .ok();
        cluster.call(stream, &id, call::Type::Revive, |_| {}).unwrap();

        cluster.advance(STEP);
        assert_eq!(cluster.master.statistics().outstanding_offers, offers);
    }
}
