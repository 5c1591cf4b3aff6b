//! Status codes and bodies of `/v2`.

use std::process::Command;

use mezzo_tests_harness::{http_request, output};
use serde_json::Value::{self, Null};
use serde_json::json;

use super::{Fixture, items, sleeper, text, wait, with};
use crate::images::succeeded;

fn ids(list: &Value) -> Vec<&str> {
    items(list).iter().map(|item| text(&item["id"])).collect()
}

#[test]
fn app_is_created_filtered_changed_and_removed() {
    let fixture = Fixture::start();
    let web = with(
        sleeper("/shop/web", 2),
        json!({ "labels": { "tier": "web" }, "mezzo": { "maxFailures": 7 } }),
    );

    let created = fixture.expect(201, "POST", "/v2/apps", &web);
    let first = created.json();
    assert_eq!(created.header("Marathon-Deployment-Id"), first["deployments"][0]["id"].as_str());
    assert!(created.header("Location").is_some_and(|url| url.ends_with("/v2/apps/shop/web")));

    fixture.expect(409, "POST", "/v2/apps", &web);
    fixture.expect(201, "PUT", "/v2/apps/idle", &json!({ "cmd": "true", "instances": 0 }));
    fixture.wait_until_deployed();

    for query in ["id=SHOP", "cmd=sleep", "label=tier+in+(web,db)"] {
        assert_eq!(ids(&fixture.get(&format!("/v2/apps?{query}"))["apps"]), ["/shop/web"]);
    }
    assert_eq!(ids(&fixture.get("/v2/apps/shop/*")["*"]), ["/shop/web"]);
    assert_eq!(fixture.get("/v2/tasks?status=staging"), json!({ "tasks": [] }));
    assert_eq!(items(&fixture.get("/v2/tasks?status=running")["tasks"]).len(), 2);

    let url = format!("http://{}/v2/apps/shop/web/tasks", fixture.marathon.address());
    let curl = output(Command::new("curl").args(["--header", "Accept: text/plain", &url]));
    let line = succeeded(&curl.expect("curl should run"));
    assert!(
        line.starts_with("shop_web\t15000\t") && line.matches("127.0.0.1:").count() == 2,
        "{line}"
    );

    // A client that does not know the key `mezzo` writes the app back.
    let app = fixture.get("/v2/apps/shop/web")["app"].take();
    let tasks = fixture.task_ids("/shop/web");
    assert_eq!((&app["tasksRunning"], app.get("mezzo")), (&json!(2), None));
    fixture.expect(422, "PUT", "/v2/apps/shop/web", &app);
    fixture.expect(200, "PUT", "/v2/apps/shop/web?partialUpdate=false", &app);
    fixture.wait_until_deployed();
    assert_eq!(fixture.task_ids("/shop/web"), tasks);

    let app = fixture.get("/v2/apps/shop/web?embed=mezzo&embed=app.taskStats")["app"].take();
    assert_eq!(app["mezzo"], web["mezzo"]);
    assert_eq!(app["tasksStats"]["withLatestConfig"]["stats"]["counts"]["running"], 2);

    fixture.expect(200, "POST", "/v2/tasks/delete?scale=true", &json!({ "ids": [tasks.first()] }));
    fixture.wait_until_deployed();
    assert!(fixture.task_ids("/shop/web").iter().eq(tasks.last()));

    // A rollback to the first version restores the second instance.
    fixture.expect(200, "PUT", "/v2/apps/shop/web", &json!({ "version": first["version"] }));
    assert_eq!(fixture.get("/v2/apps/shop/web")["app"]["instances"], 2);
    assert_eq!(items(&fixture.get("/v2/apps/shop/web/versions")["versions"]).len(), 3);

    fixture.expect(200, "DELETE", "/v2/apps/shop/web", &Null);
    fixture.wait_until_deployed();
    assert_eq!(ids(&fixture.get("/v2/apps")["apps"]), ["/idle"]);
    assert!(!fixture.mezzo(&["ps"]).contains("running"));
}

#[test]
fn invalid_requests_change_nothing() {
    let fixture = Fixture::start();
    let address = fixture.marathon.address();
    let malformed = http_request(address, address, "POST", "/v2/apps", "{")
        .expect("the scheduler should respond");
    assert_eq!(malformed.status, 400);

    let good = sleeper("good", 1);
    let bad = with(sleeper("bad", 1), json!({ "cpus": "many" }));
    for (method, path, body, field) in [
        ("POST", "/v2/apps", bad.clone(), "/cpus"),
        ("PUT", "/v2/apps", json!([good, bad]), "/(1)/cpus"),
        ("PUT", "/v2/groups/shop", json!({ "apps": [good, bad] }), "/apps(1)/cpus"),
        ("PUT", "/v2/apps/Web", good.clone(), "/id"),
    ] {
        assert_eq!(fixture.expect(422, method, path, &body).json()["details"][0]["path"], field);
    }

    for (status, method, path) in [
        (404, "GET", "/v2/nothing"),
        (404, "GET", "/v2/pods/none"),
        (404, "PATCH", "/v2/apps/good"),
        (404, "DELETE", "/v2/groups/shop"),
        (404, "DELETE", "/v2/deployments/1"),
        (405, "DELETE", "/v2/apps"),
        (422, "GET", "/v2/apps?label=a=b"),
        (400, "POST", "/v2/tasks/delete?scale=true&wipe=true"),
    ] {
        let body = if method.starts_with('P') { json!({ "ids": [] }) } else { Null };
        assert!(fixture.expect(status, method, path, &body).json()["message"].is_string());
    }

    let root = fixture.get("/v2/groups");
    assert_eq!((&root["apps"], &root["groups"]), (&json!([]), &json!([])));
}

#[test]
fn events_report_task_starting_although_the_agent_omits_it() {
    let fixture = Fixture::start();
    let events = fixture
        .marathon
        .events("/v2/events?event_type=status_update_event")
        .expect("the stream should open");

    fixture.expect(201, "POST", "/v2/apps", &sleeper("/web", 1));
    let states = events.map(|mut event| event["taskStatus"].take()).filter(Value::is_string);
    assert_eq!(Vec::from_iter(states.take(2)), ["TASK_STARTING", "TASK_RUNNING"]);

    fixture.wait_until_deployed();
    let updates = fixture.cluster.master_metric("master/valid_status_updates");
    assert_eq!(updates.ok(), Some(1.0));
}

#[test]
fn group_starts_in_order_of_dependencies_and_rolls_back() {
    let fixture = Fixture::start();
    let events = fixture
        .marathon
        .events("/v2/events?event_type=status_update_event")
        .expect("the stream should open");
    let api = with(sleeper("api", 1), json!({ "dependencies": ["/shop/data"] }));
    let shop = json!({ "id": "/shop", "apps": [api], "groups": [{ "id": "data", "apps": [sleeper("db", 1)] }] });

    let plan = fixture.expect(200, "PUT", "/v2/groups/shop?dryRun=true", &shop).json();
    assert_eq!(
        plan["steps"][2],
        json!({ "actions": [{ "action": "ScaleApplication", "app": "/shop/api" }] })
    );

    let first = fixture.expect(201, "POST", "/v2/groups", &shop).json()["version"].take();
    fixture.expect(409, "POST", "/v2/groups", &shop);
    let running = events
        .filter(|event| event["taskStatus"] == "TASK_RUNNING")
        .map(|mut event| event["appId"].take());
    assert_eq!(Vec::from_iter(running.take(2)), ["/shop/data/db", "/shop/api"]);
    fixture.wait_until_deployed();

    fixture.expect(200, "PUT", "/v2/groups/shop", &json!({ "apps": [] }));
    fixture.wait_until_deployed();
    assert_eq!(ids(&fixture.get("/v2/groups/shop/apps")), ["/shop/data/db"]);
    assert_eq!(fixture.get("/v2/groups/shop/versions")[1], first);
    assert_eq!(
        ids(&fixture.get(&format!("/v2/groups/shop/versions/{}", text(&first)))["apps"]),
        ["/shop/api"]
    );

    fixture.expect(200, "PUT", "/v2/groups/shop", &json!({ "version": first }));
    fixture.wait_until_deployed();

    fixture.expect(200, "PATCH", "/v2/groups/shop", &json!({ "enforceRole": true }));
    let shop = fixture.get("/v2/groups/shop?embed=group.apps&embed=group.apps.counts");
    assert_eq!(
        json!([shop["apps"][0]["tasksRunning"], shop["groups"], shop["enforceRole"]]),
        json!([1, [], true])
    );

    fixture.expect(200, "DELETE", "/v2/groups/shop", &Null);
    assert_eq!(fixture.get("/v2/groups")["groups"], json!([]));
}

#[test]
fn stuck_deployment_locks_app_and_is_explained() {
    let fixture = Fixture::start();
    let huge = with(sleeper("/huge", 1), json!({ "cpus": 100 }));
    let deployment =
        fixture.expect(201, "PUT", "/v2/apps/huge", &huge).json()["deploymentId"].take();
    let locked = fixture.expect(409, "PATCH", "/v2/apps/huge", &json!({ "cpus": 1 }));
    assert_eq!(locked.json()["deployments"], json!([{ "id": deployment }]));

    wait("a declined offer", || {
        let queue = fixture.get("/v2/queue?embed=lastUnusedOffers");
        (queue["queue"][0]["lastUnusedOffers"][0]["reason"] == json!(["InsufficientCpus"]))
            .then_some(())
    });

    fixture.expect(204, "DELETE", "/v2/queue/huge/delay", &Null);
    fixture.expect(
        202,
        "DELETE",
        &format!("/v2/deployments/{}?force=true", text(&deployment)),
        &Null,
    );
    assert_eq!(fixture.get("/v2/deployments"), json!([]));

    // Only the master knows that a quota holds the offers back.
    fixture.mezzo(&["quota", "set", "poor", "--limit", "cpus:0;mem:0"]);
    fixture.expect(
        201,
        "POST",
        "/v2/apps",
        &with(sleeper("/poor/web", 1), json!({ "role": "poor" })),
    );
    wait("the master's explanation", || {
        text(&fixture.get("/mezzo/v1/explain/poor/web")["summary"])
            .contains("quota limit")
            .then_some(())
    });

    // This quota allows offers, but they are too small.
    fixture.mezzo(&["quota", "set", "tight", "--limit", "cpus:1"]);
    let app = with(sleeper("/tight/web", 1), json!({ "role": "tight", "cpus": 2 }));
    fixture.expect(201, "POST", "/v2/apps", &app);
    wait("the quota behind the small offers", || {
        text(&fixture.get("/mezzo/v1/explain/tight/web")["summary"])
            .contains("quota limit for cpus of the role 'tight'")
            .then_some(())
    });
}
