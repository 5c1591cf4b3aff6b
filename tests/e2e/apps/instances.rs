//! Checks, secrets, volumes and DNS names of instances.

use std::fs;
use std::net::TcpListener;

use mezzo_tests_harness::{Options, assert_becomes, http_request};
use serde_json::{Value, json};

use super::traffic::{HOST, routed_app};
use super::{Fixture, WEB_SERVER, items, routed, sleeper, wait, web_server, with};
use crate::api::http::{JSON, request_to};

/// Returns the command of a web server that runs `script` for each request to `/cgi-bin/run`.
pub(super) fn cgi_server(script: &str) -> String {
    let head = r#"printf "Content-Type: text/plain\r\n\r\n""#;
    format!(
        "mkdir cgi-bin; printf '%s\\n' '#!/bin/sh' '{head}; {script}' > cgi-bin/run; \
         chmod +x cgi-bin/run; {WEB_SERVER}"
    )
}

/// Runs the script of an app's [`cgi_server`], without the router.
fn run_script(port: &Value, query: &str) -> String {
    let address = format!("127.0.0.1:{port}");
    let path = format!("/cgi-bin/run?{query}");
    wait("the script", || http_request(&address, "localhost", "GET", &path, "").ok()).body
}

fn first_task(fixture: &Fixture, app: &str) -> Value {
    wait("a task", || {
        items(&fixture.get(&format!("/v2/apps{app}/tasks"))["tasks"]).first().cloned()
    })
}

/// An app that looks names up as every task would. Holds the app's port.
pub(super) struct Resolver(Value);

impl Resolver {
    pub(super) fn start(fixture: &Fixture) -> Resolver {
        let command = cgi_server("getent hosts $QUERY_STRING");
        fixture.deploy(&with(sleeper("/resolver", 1), json!({ "cmd": command })));
        Resolver(first_task(fixture, "/resolver")["ports"][0].take())
    }

    pub(super) fn resolves(&self, name: &str) -> bool {
        run_script(&self.0, name).contains(name)
    }
}

/// Returns an app that counts its starts in a persistent volume, and answers with an `x` for each
/// start.
pub(super) fn resident_app() -> Value {
    let volume = json!({ "containerPath": "data", "mode": "RW", "persistent": { "size": 32 } });
    let fields = json!({
        "cmd": format!("printf x >> data/starts; TEXT=$(cat data/starts); {WEB_SERVER}"),
        "container": { "type": "MESOS", "volumes": [volume] },
        "mezzo": { "routes": ["db.localhost"], "preStop": { "wait": 0 } },
    });
    with(web_server("/db", 1, ""), fields)
}

#[test]
fn instance_gets_route_and_name_only_when_ready() {
    let fixture = Fixture::start();
    let resolver = Resolver::start(&fixture);
    let fields = json!({
        "cmd": cgi_server("touch ../ready"),
        "readinessChecks": [{ "path": "/ready", "portName": "default", "intervalSeconds": 2, "timeoutSeconds": 1 }],
        "check": { "tcp": { "portIndex": 0 }, "delaySeconds": 0, "intervalSeconds": 1 },
    });

    fixture.expect(201, "PUT", "/v2/apps/shop/web", &with(routed_app(1, "one"), fields));
    let task = wait("the other checks to pass", || {
        let task = first_task(&fixture, "/shop/web");
        (task["healthCheckResults"][0]["alive"] == true
            && task["checkResult"]["tcp"]["succeeded"] == true)
            .then_some(task)
    });
    assert_eq!(
        fixture.get("/v2/deployments")[0]["currentActions"][0]["readinessCheckResults"][0]["ready"],
        false
    );
    assert_eq!(routed(fixture.marathon.router_address(), HOST), None);
    assert!(resolver.resolves("marathon.mesos") && !resolver.resolves("web-shop.marathon.mesos"));

    run_script(&task["ports"][0], "");
    fixture.wait_until_deployed();
    assert_becomes("the page", Some("one".to_owned()), || {
        routed(fixture.marathon.router_address(), HOST)
    });
    wait("the name", || resolver.resolves("web-shop.marathon.mesos").then_some(()));
}

#[test]
fn removed_app_leaves_no_dns_record() {
    let fixture = Fixture::start();
    fixture.deploy(&sleeper("/web", 1));

    let list = json!({ "framework_id": fixture.get("/v2/info")["frameworkId"] });
    let call = json!({ "namespace": "marathon", "list_names": list }).to_string();
    let has_record = || {
        let reply = request_to(
            fixture.cluster.address(),
            "POST",
            "/api/v1/state",
            &[JSON],
            call.as_bytes(),
        );
        assert_eq!(reply.code, 200);
        reply.body().contains(r#""web""#)
    };
    wait("the record", || has_record().then_some(()));

    fixture.expect(200, "DELETE", "/v2/apps/web", &Value::Null);
    wait("the removal of the record", || (!has_record()).then_some(()));
}

#[test]
fn instance_is_replaced_when_one_of_its_checks_fails() {
    let fixture = Fixture::start();
    let checks = [
        json!({ "protocol": "TCP" }),
        json!({ "protocol": "COMMAND", "command": { "value": "true" }, "delaySeconds": 0 }),
        json!({ "protocol": "HTTP", "path": "/index.html", "maxConsecutiveFailures": 2 }),
    ];
    let checks = checks.map(|check| with(check, json!({ "intervalSeconds": 1 })));
    fixture.deploy(&with(
        sleeper("/web", 1),
        json!({ "cmd": cgi_server("rm ../index.html"), "healthChecks": checks }),
    ));
    let task = first_task(&fixture, "/web");
    let mut events = fixture.marathon.events("/v2/events").expect("the stream should open");

    run_script(&task["ports"][0], "");
    assert!(events.any(|event| event["eventType"] == "failed_health_check_event"));
    assert!(events.any(|event| event["eventType"] == "unhealthy_instance_kill_event"
        && event["taskId"] == task["id"]));
    assert!(
        events
            .any(|event| event["eventType"] == "health_status_changed_event"
                && event["alive"] == true)
    );
    assert_eq!(fixture.get("/v2/apps/web")["app"]["lastTaskFailure"]["taskId"], task["id"]);
}

#[test]
fn https_checks_accept_any_certificate() {
    let fixture = Fixture::start();
    let command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other \
         -keyout key -out cert; exec openssl s_server -accept $PORT0 -key key -cert cert -www";
    let fields = json!({
        "cmd": command,
        "healthChecks": [
            { "protocol": "HTTPS", "intervalSeconds": 1 },
            { "protocol": "MESOS_HTTPS", "intervalSeconds": 1, "delaySeconds": 0 },
        ],
        "readinessChecks": [{ "protocol": "HTTPS", "portName": "default", "intervalSeconds": 2, "timeoutSeconds": 1 }],
    });
    fixture.deploy(&with(sleeper("/web", 1), fields));
    assert_eq!(fixture.get("/v2/apps/web")["app"]["tasksHealthy"], 1);
}

#[test]
fn app_reads_only_secrets_of_its_role() {
    let secrets = tempfile::tempdir().expect("a temporary directory should be created");
    fs::create_dir_all(secrets.path().join("roles/shop")).expect("the directory should be created");
    fs::write(secrets.path().join("roles/shop/password"), "sesame")
        .expect("the write should succeed");
    let agent_flags = vec![format!("--secrets={}", secrets.path().display())];
    let fixture = Fixture::start_with(Options { agent_flags, ..Options::default() }, &[]);

    let fields = json!({
        "cmd": format!("TEXT=$PASSWORD,$(cat key); {WEB_SERVER}"),
        "secrets": { "db": { "source": "password" } },
        "env": { "PASSWORD": { "secret": "db" } },
        "container": { "type": "MESOS", "volumes": [{ "containerPath": "key", "secret": "db" }] },
    });

    fixture.deploy(&with(
        with(routed_app(1, ""), fields.clone()),
        json!({ "id": "/shop/web", "role": "shop" }),
    ));
    assert_becomes("the page", Some("sesame,sesame".to_owned()), || {
        routed(fixture.marathon.router_address(), HOST)
    });
    assert!(!fixture.get("/v2/apps/shop/web").to_string().contains("sesame"));

    fixture.expect(201, "POST", "/v2/apps", &with(sleeper("/other", 1), fields));
    wait("the launch to fail", || {
        fixture.get("/v2/apps/other")["app"]["lastTaskFailure"]["message"]
            .as_str()?
            .contains("secret")
            .then_some(())
    });
}

#[test]
fn resident_app_keeps_its_volume_until_it_is_wiped() {
    let fixture = Fixture::start();
    let wait_for_starts = |starts| {
        wait(starts, || {
            routed(fixture.marathon.router_address(), "db.localhost").filter(|body| body == starts)
        })
    };

    fixture.deploy(&resident_app());
    assert_eq!(first_task(&fixture, "/db")["localVolumes"][0]["containerPath"], "data");

    let _empty_agent = fixture.add_agent(&[]);
    fixture.expect(200, "DELETE", "/v2/apps/db/tasks", &Value::Null);
    wait_for_starts("xx");

    fixture.deploy(&json!({ "id": "/db", "instances": 0 }));
    fixture.deploy(&json!({ "id": "/db", "instances": 1, "labels": { "new": "version" } }));
    wait_for_starts("xxx");

    fixture.expect(200, "DELETE", "/v2/apps/db/tasks?wipe=true", &Value::Null);
    wait_for_starts("x");

    let has_reservations = || {
        fixture
            .cluster
            .get(fixture.cluster.address(), "/slaves")
            .expect("the master should respond")
            .contains("DYNAMIC")
    };
    assert!(has_reservations());

    fixture.expect(200, "DELETE", "/v2/apps/db", &Value::Null);
    wait("the reservations to end", || (!has_reservations()).then_some(()));
}

/// Two entries precede the launch: the instance and its placement. Two entries follow: TASK_RUNNING
/// and the DNS name.
#[test]
fn replacement_shares_log_entries_with_failed_task() {
    let fixture = Fixture::start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let port = listener.local_addr().unwrap().port();
    let command = format!("exec bash -c 'read < /dev/tcp/127.0.0.1/{port}'");
    fixture.deploy(&with(sleeper("/web", 1), json!({ "cmd": command, "backoffSeconds": 0 })));
    let entries = || fixture.cluster.master_metric("registrar/state_store_ms/count").unwrap();

    // On a busy machine, an offer or a start can be too late to share an entry.
    wait("a replacement with at most four log entries", || {
        let (connection, _) = listener.accept().ok()?;
        let old_tasks = fixture.task_ids("/web");
        let before = entries();
        drop(connection);
        wait("the replacement", || fixture.task_ids("/web").difference(&old_tasks).next().cloned());
        (entries() - before <= 4.0).then_some(())
    });
}
