//! Routes under constant load.

use std::net::TcpListener;
use std::path::Path;
use std::sync::mpsc::{self, Sender, TryRecvError};
use std::thread::JoinHandle;
use std::time::Duration;

use mezzo_tests_harness::{Marathon, Options, http_request};
use serde_json::{Value, json};

use super::instances::cgi_server;
use super::{Fixture, WEB_SERVER, items, routed, text, wait, web_server, with};

pub(super) const HOST: &str = "web.localhost";

/// Returns `/web` with a route for [`HOST`].
pub(super) fn routed_app(instances: u32, text: &str) -> Value {
    with(web_server("/web", instances, text), json!({ "mezzo": { "routes": [HOST] } }))
}

/// Like [`routed_app`], but an instance exits when `directory` has a file that is named after its
/// task.
pub(super) fn mortal_app(instances: u32, directory: &Path) -> Value {
    let file = directory.join("$MESOS_TASK_ID");
    let command = format!("({WEB_SERVER}) & until [ -e {} ]; do sleep 0.2; done", file.display());
    with(routed_app(instances, "one"), json!({ "cmd": command }))
}

/// A client that sends one request after another to a router.
pub(super) struct Load {
    stop: Sender<()>,
    client: JoinHandle<()>,
}

impl Load {
    pub(super) fn start(copy: &Marathon, path: &'static str) -> Load {
        let router = copy.router_address().to_owned();
        wait("the route", || routed(&router, HOST));

        let (stop, stopped) = mpsc::channel();
        let client = std::thread::spawn(move || {
            while stopped.try_recv() == Err(TryRecvError::Empty) {
                let reply = http_request(&router, HOST, "GET", path, "")
                    .expect("the router should respond");
                assert!(reply.status == 200 && !reply.body.is_empty(), "{reply:?}");
                // Limits the CPU time of the test.
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        Load { stop, client }
    }

    pub(super) fn finish(self) {
        drop(self.stop);
        self.client.join().expect("no request should fail");
    }
}

#[test]
fn update_rollback_and_graceful_drain_fail_no_request() {
    // A stall must not end the lease, because the API refuses requests during a failover.
    let flags = ["--lease-timeout=600secs"];
    let fixture = Fixture::start_with(Options::default(), &flags);
    let standby =
        Marathon::start(fixture.cluster.address(), &flags).expect("the standby should start");

    // The body of this response arrives late, so the router cannot hide an early kill by a retry.
    let app = |text| with(routed_app(3, text), json!({ "cmd": cgi_server("sleep 0.2; echo end") }));
    fixture.deploy(&app("one"));
    let first = fixture.get("/v2/apps/web")["app"].take();
    let loads = [&fixture.marathon, &standby]
        .map(|copy| ["/", "/cgi-bin/run"].map(|path| Load::start(copy, path)));

    let assert_served = |expected: &str| {
        assert_eq!(routed(fixture.marathon.router_address(), HOST).as_deref(), Some(expected));
        wait("the route of the standby", || {
            routed(standby.router_address(), HOST).filter(|body| body == expected)
        });
    };
    fixture.deploy(&app("two"));
    assert_served("two");

    fixture.deploy(&json!({ "id": "/web", "version": first["version"] }));
    assert_served("one");

    let _second_agent = fixture.add_agent(&[]);
    let drained = text(&first["tasks"][0]["slaveId"]);
    fixture.mezzo(&["drain", "--graceful", drained]);
    wait("the instances to move", || {
        let app = fixture.get("/v2/apps/web")["app"].take();
        (app["tasksHealthy"] == 3
            && items(&app["tasks"]).iter().all(|task| task["slaveId"] != drained))
        .then_some(())
    });

    for load in loads.into_iter().flatten() {
        load.finish();
    }
}

#[test]
fn scheduler_refuses_and_names_a_router_of_an_unsupported_release() {
    let fixture = Fixture::start();
    let report = json!({ "process": 1, "router": { "name": "edge-1" } });

    fixture.expect(400, "POST", "/mezzo/v1/router/reports", &report);

    wait("the refusal in the log", || {
        let is_refusal = |line: &str| line.contains("edge-1") && line.contains("masters' release");
        fixture.marathon.logs().lines().any(is_refusal).then_some(())
    });
}

#[test]
fn route_belongs_to_one_group_and_ends_with_its_apps() {
    let fixture = Fixture::start();
    let router = fixture.marathon.router_address();
    fixture.deploy(&with(routed_app(1, "blue"), json!({ "id": "/shop/blue" })));
    fixture.deploy(&with(routed_app(1, "green"), json!({ "id": "/shop/green" })));
    fixture.expect(422, "PUT", "/v2/apps/other/web", &routed_app(1, "thief"));
    for text in ["blue", "green"] {
        wait(text, || routed(router, HOST).filter(|body| body == text));
    }

    let mut updates =
        fixture.marathon.events("/mezzo/v1/endpoints").expect("the stream should open");
    assert_eq!(
        Vec::from_iter(updates.by_ref().take(3).map(|mut update| update["type"].take())),
        ["app", "app", "synced"]
    );

    fixture.expect(200, "PATCH", "/v2/apps/shop/blue", &json!({ "instances": 0 }));
    assert!(
        updates.any(|update| update["instances"][0]["draining"] == true
            && update["routes"][HOST] == json!([]))
    );
    assert!(updates.any(|update| update["instances"] == json!([])));
    assert!((0..4).all(|_| routed(router, HOST).as_deref() == Some("green")));

    fixture.expect(200, "DELETE", "/v2/groups/shop?force=true", &Value::Null);
    wait("the router to drop the route", || {
        http_request(router, HOST, "GET", "/", "").ok().filter(|reply| reply.status == 404)
    });
}

#[test]
fn routers_without_master_avoid_a_reused_port() -> anyhow::Result<()> {
    let mut fixture = Fixture::start();
    let exits = tempfile::tempdir()?;
    let standby = Marathon::start(fixture.cluster.address(), &[])?;
    fixture.deploy(&mortal_app(1, exits.path()));
    wait("the route of the standby", || routed(standby.router_address(), HOST));
    let task = fixture.get("/v2/apps/web/tasks")["tasks"][0].take();

    let status = |copy: &Marathon| {
        http_request(copy.router_address(), HOST, "GET", "/", "").map(|reply| reply.status)
    };
    let age = |copy: &Marathon| {
        let metrics = copy.request("GET", "/metrics", &Value::Null).ok()?.json();
        metrics["gauges"]["marathon.routes.age.seconds.gauge"]["value"].as_f64()
    };

    fixture.cluster.kill_master()?;
    std::fs::write(exits.path().join(text(&task["id"])), "")?;
    let copies = [&fixture.marathon, &standby];
    for copy in copies {
        wait("the backend to be dropped", || status(copy).ok().filter(|status| *status == 503));
    }

    let stranger = TcpListener::bind(format!("0.0.0.0:{}", task["ports"][0]))?;
    for copy in copies {
        assert_eq!(status(copy)?, 503);
        assert!(age(copy) >= Some(3.0));
    }
    drop(stranger);

    fixture.cluster.start_master()?;
    for copy in copies {
        wait("the replacement", || routed(copy.router_address(), HOST));
        wait("a confirmation", || age(copy).filter(|age| *age < 3.0));
    }
    assert_ne!(fixture.get("/v2/apps/web/tasks")["tasks"][0]["ports"], task["ports"]);
    Ok(())
}
