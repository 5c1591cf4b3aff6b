//! The commands for projects, pinned images, and `mezzo app run`.

use mezzo_tests_harness::Registry;
use serde_json::json;

use super::{Fixture, assert_contains};
use crate::images::assert_failed;

#[test]
fn project_is_released_returned_and_removed_as_a_whole() {
    let fixture = Fixture::start();
    let apply = |web: &str, text: &str| {
        let settings = json!({"minHealthyTime": 1, "maxFailures": 1});
        let project = json!({"id": "/shop", "apps": [
            {"id": "web", "cpus": 0.1, "cmd": web, "mezzo": settings},
            {"id": "worker", "cpus": 0.1, "cmd": "echo $TEXT; exec sleep 1000", "env": {"TEXT": text}, "mezzo": settings},
            {"id": "report", "cpus": 0.1, "cmd": "true", "mezzo": {"job": {"schedule": {"cron": "@yearly"}}}},
        ]});
        let file = fixture.scratch_file("shop.json", &project.to_string());
        format!("app apply -f {file} -m {text} --wait")
    };
    fixture.cli(&apply("exec sleep 1000", "one"));
    fixture.cli(&apply("exec sleep 1000", "two"));

    let broken = fixture.try_cli(&apply("echo no database; exit 3", "three"));
    assert_failed(&broken, "release 3 of /shop failed and was rolled back");
    assert_eq!(fixture.cli("app logs shop --failed"), "no database");
    assert_contains(&fixture.cli("app logs shop"), "two");
    assert_contains(&fixture.cli("app show shop"), "4, succeeded");
    assert_contains(&fixture.cli("app ls shop"), "/shop/report");
    assert_failed(&fixture.try_cli("app ls /shpo"), "found no app or job in /shpo");
    assert_eq!(fixture.cli_json("app versions shop")[1]["message"], "three");
    assert_eq!(fixture.cli_json("app versions shop/web")[1]["outcome"], "returned");

    assert_failed(&fixture.try_cli("app rollback shop --to 3"), "has not succeeded");
    assert_contains(&fixture.cli("app rollback shop --wait"), "returns to release 1");
    let run = fixture.try_cli("app run shop/worker -- echo $TEXT; exit 7");
    assert_eq!((run.status.code(), &run.stdout[..]), (Some(7), &b"one\n"[..]), "{run:?}");
    assert_eq!(fixture.cli_json("job ls").as_array().map(Vec::len), Some(1));

    let tasks = fixture.task_ids("/shop/web");
    fixture.cli("app restart shop --wait");
    assert!(fixture.task_ids("/shop/web").is_disjoint(&tasks));
    assert_failed(&fixture.try_cli("app rm shop/ --force"), "the name is incomplete");

    let blog = fixture
        .scratch_file("blog.json", r#"{"id": "/shop/blog/web", "cmd": "true", "instances": 0}"#);
    fixture.cli(&format!("app apply -f {blog} --wait"));
    fixture.cli("app rm shop --force --wait");

    // A deployment that never ends does not call for --force.
    fixture.cli("app update shop/blog/web --instances 1 --cpus 1000");
    assert_contains(&fixture.cli("app rm shop/blog --wait"), "/shop/blog/web: remove");
    assert_eq!([fixture.cli_json("app ls"), fixture.cli_json("job ls")], [json!([]), json!([])]);
}

#[test]
fn release_keeps_its_image_while_the_tag_moves_and_the_registry_fails() {
    let fixture = Fixture::start();
    let mut registry = Registry::start().unwrap();
    let image = registry.push_busybox("web", "echo one > version", &[]).unwrap();
    let version = || fixture.cli("app run web -- cat /version");
    fixture.cli(&format!("app create web --image {image} --min-healthy-time 0 --min-capacity 0 --max-surge 0 --wait -- exec sleep 1000"));
    assert_failed(
        &fixture.try_cli(&format!("app update web --image {image}-missing")),
        "cannot get the image",
    );

    registry.push_busybox("web", "echo two > version", &[]).unwrap();
    assert_contains(&fixture.cli("app restart web --wait"), "has moved");
    assert_eq!(version(), "one");
    fixture.cli("app restart web --pull --wait");
    assert_eq!(version(), "two");

    registry.stop().unwrap();
    fixture.cli("app rollback web --wait");
    fixture.cli("app scale web 2 --wait");
    assert_eq!(version(), "one");
}
