//! `mezzo app apply`.

use serde_json::json;

use crate::apps::{Fixture, sleeper, with};
use crate::images::assert_failed;

#[test]
fn export_of_all_groups_is_applied_unchanged() {
    let source = Fixture::start();
    let target = Fixture::start();

    // The first service port that Marathon assigns.
    let web = with(sleeper("web", 2), json!({ "ports": [10_000] }));
    let front = json!({ "id": "front", "dependencies": ["../db"], "apps": [web] });
    let db = with(sleeper("db", 1), json!({ "ports": [10_500], "labels": { "tier": "data" } }));
    let shop = json!({ "id": "shop", "enforceRole": true, "apps": [db], "groups": [front, { "id": "empty" }] });
    source.expect(201, "POST", "/v2/groups", &shop);
    source.wait_until_deployed();

    let export = source.scratch_file("export.json", &source.get("/v2/groups").to_string());
    let apply = format!("app apply -f {export} --wait");

    target.deploy(&sleeper("bystander", 0));
    assert_eq!(target.cli(&apply), "/shop/db: create\n/shop/front/web: create");
    assert_eq!(target.task_ids("/shop/front/web").len(), 2);
    target.get("/v2/apps/bystander");

    let without_times = |fixture: &Fixture| {
        let group = format!("{:#}", fixture.get("/v2/groups/shop"));
        group.lines().filter(|line| !line.contains("Z\"")).collect::<String>()
    };
    assert_eq!(without_times(&target), without_times(&source));

    for fixture in [&source, &target] {
        assert_eq!(fixture.cli(&apply), "/shop/db: unchanged\n/shop/front/web: unchanged");
    }
}

#[test]
fn yaml_documents_are_applied_together_or_not_at_all() {
    let fixture = Fixture::start();
    let apply =
        |yaml: &str| format!("app apply -f {} --wait", fixture.scratch_file("apps.yaml", yaml));
    let yaml = "id: a\ncmd: sleep 1000\n---\nid: b\ncmd: sleep 1000\nenv:\n  DEBUG: ";
    assert_failed(
        &fixture.try_cli(&apply(&format!("{yaml}1"))),
        "/(1)/env/DEBUG: must be a string",
    );
    assert_failed(&fixture.try_cli(&apply(&format!("{yaml}["))), "could not read");
    assert_eq!(fixture.cli(&apply(&format!("{yaml}'1'"))), "/a: create\n/b: create");
    assert_eq!(fixture.cli(&apply(&fixture.cli("app show b --definition"))), "/b: unchanged");
}
