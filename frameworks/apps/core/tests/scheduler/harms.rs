//! The harms that depend on an app's history, or on other agents. `tests/e2e/harms` has the table
//! of all kinds.

use mezzo_apps_core::{Error, Source};
use mezzo_harms::{Action, HarmKind};
use serde_json::{Value, json};

use crate::world::{World, app, by_ann};

fn writer(id: &str, instances: u32) -> Value {
    app(id, instances, json!({"mezzo": {"volumes": [{"name": "data", "path": "data"}]}}))
}

fn adds_writer(world: &World, app: Value) -> Result<bool, Error> {
    let plan = world.plan(world.define(&[app]), by_ann(Source::Command))?;
    Ok(plan.harms.iter().any(|harm| harm.kind == HarmKind::SecondWriter))
}

fn after(steps: &[&[Value]]) -> World {
    let mut world = World::running(1, &[]);
    for apps in steps {
        world.put(apps);
        world.run(30.0);
    }
    world
}

#[test]
fn stopped_app_becomes_a_second_writer_unless_it_has_run_beside_the_first() {
    let old = |instances| writer("/shop/old", instances);
    let new = |instances| writer("/shop/new", instances);

    let replaced = after(&[&[old(1)], &[old(0)], &[new(1)]]);
    assert!(adds_writer(&replaced, old(1)).unwrap());
    assert!(!adds_writer(&replaced, writer("/shop/unstarted", 0)).unwrap());

    let paused = after(&[&[old(1), new(1)], &[new(0)], &[old(0)], &[new(1)]]);
    assert!(!adds_writer(&paused, old(1)).unwrap());
}

fn within(id: &str, subpath: Option<&str>) -> Value {
    let mut app = writer(id, 1);
    app["mezzo"]["volumes"][0]["subpath"] = subpath.into();
    app
}

#[test]
fn whole_volume_has_the_files_of_each_subpath() {
    let world = after(&[&[within("/shop/a", Some("a")), within("/shop/b", Some("b"))]]);

    assert!(adds_writer(&world, within("/shop/b", None)).unwrap());
    assert!(adds_writer(&world, within("/shop/third", None)).unwrap());
    assert!(!adds_writer(&world, within("/shop/b", Some("b/inner"))).unwrap());
}

#[test]
fn apps_in_separate_subpaths_are_no_second_writers() {
    for (first, second, expected) in [
        (Some("a"), "b", false),
        (Some("a"), "a/b", true),
        (Some("a"), "./a", true),
        (None, "a", true),
        (None, ".mezzo-replaced", false),
    ] {
        let world = after(&[&[within("/shop/first", first)]]);
        let adds = adds_writer(&world, within("/shop/second", Some(second))).unwrap();
        assert_eq!(adds, expected, "{first:?} and {second}");
    }
}

#[test]
fn agent_that_stops_at_the_same_time_has_no_room_for_an_instance() {
    let world = World::running(2, &[app("/web", 1, json!({}))]);
    let ids = Vec::from_iter(world.cluster.agents.iter().map(|agent| agent.id.value.clone()));
    let harms = |together_with: &[String]| -> usize {
        let counts = ids.iter().cloned().map(|agent_id| {
            let together_with = together_with.to_vec();
            let action = Action::Drain { agent_id, moves_volumes: false, together_with };
            world
                .scheduler
                .impact(world.now(), &action, Some(&world.listing()), &|_| true)
                .harms
                .len()
        });
        counts.sum()
    };

    assert_eq!((harms(&[]), harms(&ids)), (0, 1));
}

#[test]
fn agents_that_stop_together_share_the_remaining_room() {
    let world = World::running(3, &[app("/web", 2, json!({"mem": 5000}))]);
    let web = "/web".parse().unwrap();
    let ids = Vec::from_iter(world.scheduler.instances(&web).map(|own| own.agent.id.to_string()));

    let harms = ids.iter().cloned().flat_map(|agent_id| {
        let action = Action::Drain { agent_id, moves_volumes: false, together_with: ids.clone() };
        world.scheduler.impact(world.now(), &action, Some(&world.listing()), &|_| true).harms
    });
    assert_eq!(harms.count(), 1);
}

#[test]
fn impact_hides_the_names_of_other_roles() {
    let world = after(&[&[writer("/bank/vault", 1)]]);
    let agent_id = world.cluster.agents[0].id.value.clone();
    let action = Action::RemoveAgent { agent_id, machine: "a1".to_owned() };

    let impact = world.scheduler.impact(world.now(), &action, Some(&world.listing()), &|_| false);
    assert!(!impact.harms.is_empty() && !format!("{impact:?}").contains("bank"), "{impact:?}");
}
