//! The images that fill a new volume.

use mezzo_proto::v1::TaskInfo;
use serde_json::{Value, json};

use crate::world::{World, app};

fn user(name: &str, mut mount: Value) -> Value {
    mount["name"] = json!("conf");
    mount["path"] = json!(format!("/{name}"));
    mount["size"] = json!(10);
    let container = json!({"type": "MESOS", "docker": {"image": name}});
    app(&format!("/shop/{name}"), 0, json!({"container": container, "mezzo": {"volumes": [mount]}}))
}

/// Returns the paths of the seeds in the next launch.
fn next_seeds(world: &mut World) -> Vec<String> {
    let launch = |world: &World| -> Option<TaskInfo> {
        let operations = world.calls.front()?.accept.iter().flat_map(|accept| &accept.operations);
        operations
            .flat_map(|operation| &operation.launch)
            .flat_map(|all| &all.task_infos)
            .next()
            .cloned()
    };
    let end_ms = world.cluster.now_ms + 30_000;
    while launch(world).is_none() {
        assert!(world.step(end_ms));
    }

    let volumes = launch(world).unwrap().container.unwrap().volumes.into_iter();
    let views = volumes.filter_map(|volume| volume.source?.view);
    views.flat_map(|view| view.seeds).map(|seed| seed.path).collect()
}

#[test]
fn only_the_first_task_brings_the_images_of_all_users_with_writers_first() {
    let mut apps = [
        user("a-reader", json!({"readOnly": true})),
        user("b-dependent", json!({})),
        user("cron", json!({})),
        user("plain", json!({"noCopy": true})),
    ];
    apps[1]["dependencies"] = json!(["/shop/cron"]);
    let mut world = World::running(1, &apps);

    world.put(&[json!({"id": "/shop/plain", "instances": 1})]);
    assert_eq!(next_seeds(&mut world), ["/cron", "/b-dependent", "/a-reader"]);

    world.run(10.0);
    world.put(&[json!({"id": "/shop/cron", "instances": 1})]);
    assert_eq!(next_seeds(&mut world), [""; 0]);
}
