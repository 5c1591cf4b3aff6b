//! All instances of a release run the same image.

use std::collections::BTreeSet;

use mezzo_apps_core::{Change, Command, Error, Request, Source};
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::gangs::{TRAIN, cluster, gang};
use crate::projects::{
    after, database, file, migration, release, releases, roll_back, service, site,
};
use crate::registry::push_of;
use crate::world::{World, by_ann, id, job};

pub fn with_image(mut app: Value, name: &str) -> Value {
    app["container"]["type"] = json!("MESOS");
    app["container"]["docker"] = json!({"image": name});
    app
}

fn web(image: &str) -> Value {
    with_image(service("web", "v1", &[]), image)
}

fn pull(world: &mut World, named: &[&str]) -> Result<(), Error> {
    let pull = Some(BTreeSet::from_iter(named.iter().map(ToString::to_string)));
    let request = Request { pull, ..by_ann(Source::Command) };
    world.request(Change::Restart(vec![id("/shop")]), request, false)?;
    world.run(60.0);
    Ok(())
}

#[test]
fn moved_tag_is_reported_and_taken_only_on_request() {
    let mut shop = vec![web("shop"), with_image(database("v1", &[]), "shop")];
    let mut world = after(&[&shop]);
    world.registry.push("shop");
    let plan = world.plan(file(&world, &shop), by_ann(Source::File)).unwrap();
    assert!(plan.is_empty() && plan.warnings[1].contains("the tag shop has moved"));

    shop[0]["instances"] = json!(2);
    shop[0]["cmd"] = json!("v2");
    shop.push(with_image(service("worker", "v1", &[]), "shop"));
    release(&mut world, &shop);
    let pushes = |world: &World| Vec::from_iter(world.cluster.live_tasks().cloned().map(push_of));
    assert_eq!(pushes(&world), [0, 0, 0, 0]);

    pull(&mut world, &[]).unwrap();
    assert_eq!(pushes(&world), [0, 1, 1, 1]);
    pull(&mut world, &["db"]).unwrap();
    assert_eq!(pushes(&world), [1, 1, 1, 1]);
    assert_eq!(releases(&world)[0].apps[&id("/shop/db")].images, ["shop@sha256:1"]);
}

#[test]
fn registry_that_is_down_blocks_only_pulls() {
    let mut world = after(&[&[web("shop")]]);
    world.registry.push("shop");
    pull(&mut world, &[]).unwrap();

    world.registry.is_down = true;
    assert!(pull(&mut world, &[]).unwrap_err().to_string().contains("the registry is down"));
    roll_back(&mut world, None, false).unwrap();
    world.apply(&[json!({"id": "/shop/web", "instances": 3})]).unwrap();
    world.run(60.0);
    assert_eq!(world.tasks("/shop/web", push_of), [0, 0, 0]);
}

#[test]
fn rejects_tag_that_the_registry_lacks() {
    let error = World::new(1).apply(&[web("missing")]).unwrap_err().to_string();
    assert!(error.contains("cannot get the image missing: no such tag"), "{error}");
}

#[test]
fn database_stops_only_when_its_agent_has_the_new_image() {
    let db = |image| [with_image(database("v1", &[]), image)];
    let mut world = after(&[&db("db:1")]);
    let tasks = world.ids("/shop/db");

    world.registry.is_down = true;
    release(&mut world, &db("db:2"));
    assert_eq!(world.ids("/shop/db"), tasks);
    assert!(releases(&world)[1].reason.as_ref().unwrap().contains("cannot get the image"));
}

#[test]
fn app_from_v2_gets_the_digest_of_its_first_task_and_no_new_version() {
    let mut world = World::running(2, &[with_image(service("old", "v1", &[]), "shop")]);
    world.registry.push("shop");
    let mut app = web("shop");
    app["instances"] = json!(4);
    let plan = world.put(&[app]);
    world.run(10.0);

    world.registry.push("shop");
    world.fail_over();
    assert_eq!(world.scheduler.catalog().app(&id("/shop/web")).unwrap().version, plan.version);
    world.update("/shop/web", json!({"instances": 5}));
    assert_eq!(world.tasks("/shop/web", push_of), [1; 5]);
}

#[test]
fn force_pull_image_follows_the_tag_in_each_task_from_v2_and_in_each_file() {
    let mut app = web("shop");
    app["container"]["docker"]["forcePullImage"] = json!(true);
    let apps = [app];
    for (mut world, scaled) in [(World::running(2, &apps), [0, 1]), (after(&[&apps]), [0, 0])] {
        world.registry.push("shop");
        world.update("/shop/web", json!({"instances": 2}));
        assert_eq!(world.tasks("/shop/web", push_of), scaled);
    }

    let mut world = after(&[&apps]);
    world.registry.push("shop");
    release(&mut world, &apps);
    assert_eq!(world.tasks("/shop/web", push_of), [1]);
}

#[test]
fn explanation_names_the_remedy_for_a_pinned_image_that_is_gone() {
    let mut world = World::new(1);
    world.apply(&[web("shop")]).unwrap();
    world.registry.is_down = true;
    world.run(10.0);
    assert!(world.explain("/shop/web").contains("mezzo app restart /shop/web --pull"));
}

#[test]
fn pull_leaves_a_pruned_app_alone() {
    let mut world = after(&[&[with_image(site("web", "v1"), "shop")]]);
    world.registry.push("shop");
    let request = Request { pull: Some(BTreeSet::new()), ..by_ann(Source::File) };
    let change = file(&world, &[with_image(site("next", "hang"), "shop")]);
    world.request(change, request, false).unwrap();
    world.run(15.0);
    assert_eq!(world.tasks("/shop/web", push_of), [0]);
}

#[test]
fn apps_of_one_file_share_the_digest_of_a_tag() {
    let shop = |image, web| {
        [migration("exit", 1), service("web", web, &["migrate"])].map(|app| with_image(app, image))
    };
    let mut world = after(&[&shop("shop:1", "v1"), &shop("shop:2", "crash")]);
    world.registry.push("shop:2");
    release(&mut world, &shop("shop:2", "v2"));
    let images = |app| world.scheduler.catalog().app(&id(app)).unwrap().pinned_images();
    assert_eq!(images("/shop/web"), images("/shop/migrate"));
}

#[test]
fn rebalancing_stops_an_instance_only_for_an_agent_with_the_image() {
    let mut app = web("shop");
    app["instances"] = json!(2);
    app["upgradeStrategy"] = json!({"minimumHealthCapacity": 0.5, "maximumOverCapacity": 0});
    let mut world = World::running(1, &[app]);
    world.cluster.add_agent();

    for (is_down, launches) in [(true, 2), (false, 3)] {
        world.registry.is_down = is_down;
        world.execute(Command::Rebalance(id("/shop/web"))).unwrap();
        world.run(60.0);
        assert_eq!(world.checker.launches(), launches);
    }
}

#[test]
fn all_attempts_of_a_gang_from_v2_run_the_digest_of_its_definition() {
    for forces_pull in [false, true] {
        // One agent has an older image under the tag.
        let mut world = cluster(2);
        world.put(&[with_image(job(json!({}), "exit"), "trainer")]);
        world.run(5.0);
        world.registry.push("trainer");

        let mut definition = with_image(gang(2, 0), "trainer");
        definition["container"]["docker"]["forcePullImage"] = json!(forces_pull);
        world.put(&[definition]);
        world.registry.push("trainer");
        world.start_run(TRAIN).unwrap();
        world.run(5.0);
        assert_eq!(world.tasks(TRAIN, push_of), [1, 1]);

        world.kill(&world.ids(TRAIN)[0], false).unwrap();
        world.run(5.0);
        assert_eq!(world.tasks(TRAIN, push_of), [1, 1]);
    }
}

#[test]
fn gang_needs_a_digest_while_the_registry_is_down() {
    let mut world = cluster(2);
    world.registry.is_down = true;
    let error = world.apply(&[with_image(gang(2, 0), "trainer")]).unwrap_err().to_string();
    assert!(error.contains("write trainer@DIGEST"), "{error}");

    world.apply(&[with_image(gang(2, 0), "trainer@sha256:0")]).unwrap();
}
