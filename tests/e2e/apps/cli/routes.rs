//! Paths, TCP routes, `mezzo routes`, and the labels of marathon-lb.

use std::net::TcpListener;

use mezzo_tests_harness::{Options, http_request};
use serde_json::{Value, json};

use crate::apps::{Fixture, WEB_SERVER, routed, wait, web_server, with};

/// Runs `mezzo`, and checks its outcome and its stderr.
#[track_caller]
fn expect(fixture: &Fixture, line: &str, succeeds: bool, message: &str) {
    let output = fixture.try_cli(line);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() == succeeds && stderr.contains(message), "{line}: {stderr}");
}

fn occupy_port() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port should be free");
    let port = listener.local_addr().expect("the port should be bound").port();
    (listener, port)
}

#[test]
fn new_routes_work_after_wait_and_restart_no_instance() {
    let fixture = Fixture::start();
    let cmd = format!("ln -s . api; {WEB_SERVER}");
    fixture.deploy(&with(web_server("/web", 1, "hello"), json!({ "cmd": cmd })));
    let tasks = fixture.task_ids("/web");

    // Only the first listener stays open, so `port` is free.
    let (_listener, occupied) = occupy_port();
    let (_, port) = occupy_port();
    let update = |port| {
        format!(
            "app update web --route web.test/api --route tcp://:{port} --min-healthy-time 0 --wait --allow-downtime"
        )
    };
    expect(&fixture, &update(port), false, "--tcp-ports");

    fixture.cli(&format!("cluster router --tcp-ports {port},{occupied}"));
    expect(&fixture, &update(occupied), false, "the routers cannot serve");
    expect(&fixture, &update(port), true, "answers at http://web.test:");

    let tcp = format!("127.0.0.1:{port}");
    assert_eq!(routed(&tcp, "any").as_deref(), Some("hello"));
    let router = fixture.marathon.router_address();
    assert_eq!(http_request(router, "web.test", "GET", "/api/", "").unwrap().body, "hello");
    assert_eq!(routed(router, "web.test"), None);
    assert_eq!(fixture.task_ids("/web"), tasks);
    wait("the router's report", || {
        (fixture.cli_json("routes")["routes"][0]["traffic"]["requests"] == 1).then_some(())
    });

    expect(&fixture, "cluster router --tcp-ports none", false, "the routers close port");
    fixture.cli("cluster router --tcp-ports none --force");
    wait("the port to close", || routed(&tcp, "any").is_none().then_some(()));
    assert!(fixture.cli("routes").contains("is not published"));

    expect(&fixture, &format!("cluster router --tcp-ports {port}"), true, "now leads to /web");
    expect(
        &fixture,
        "app update web --route https://web.test --wait --allow-downtime",
        false,
        "no HTTPS port",
    );
    assert_eq!(http_request(router, "web.test", "GET", "/api/", "").unwrap().body, "hello");

    // The router's HTTP port cannot become a TCP port.
    let (_, http_port) = router.rsplit_once(':').unwrap();
    let own_port = format!("cluster router --tcp-ports {http_port}");
    assert_eq!(fixture.cli(&own_port), "TCP ports: none\nDomain: none");
}

#[test]
fn app_is_degraded_while_no_router_reaches_its_route() {
    let fixture = Fixture::start();
    let gate = fixture.scratch_path("listen");
    fixture.cli(&format!(
        "app create web --ports 1 --route web.test --no-health-check --wait -- \
         until [ -e {gate} ]; do sleep 0.1; done; {WEB_SERVER}"
    ));
    let wait_for_state = |state: &str| {
        wait(state, || (fixture.cli_json("app ls")[0]["state"] == state).then_some(()));
    };

    assert_eq!(routed(fixture.marathon.router_address(), "web.test"), None);
    wait_for_state("degraded");
    let explanation = fixture.cli("app explain web");
    assert!(explanation.contains("; make /web listen on its port"), "{explanation}");
    let report = String::from_utf8(fixture.try_cli("status").stdout).unwrap();
    assert!(report.contains("1 degraded (/web)") && !report.contains("allow TCP"), "{report}");

    std::fs::write(gate, "").unwrap();
    wait_for_state("running");
}

#[test]
fn labels_publish_only_the_unprotected_apps_of_the_haproxy_group() {
    let fixture = Fixture::start_with(Options::default(), &["--haproxy-group=external"]);
    assert!(fixture.cli("cluster router --tcp-ports 1024-65535").contains("-8079,8081-"));

    let mut apps = [("public", "external"), ("private", "internal"), ("admin", "external")].map(
        |(name, group)| {
            let labels = json!({ "HAPROXY_GROUP": group, "HAPROXY_0_VHOST": name });
            let fields = json!({ "labels": labels, "mezzo": { "minHealthyTime": 0 } });
            with(web_server(name, 1, name), fields)
        },
    );
    let (_, port) = occupy_port();
    apps[0]["portDefinitions"] = json!([{ "port": port }]);
    apps[2]["labels"]["HAPROXY_0_AUTH"] = json!("realm:user:hash");

    let file = fixture.scratch_file("apps.json", &json!(apps).to_string());
    let output = fixture.try_cli(&format!("app apply -f {file} --wait"));
    let printed = format!("{output:?}");
    assert!(
        output.status.success() && printed.contains("/admin ignores HAPROXY_0_AUTH"),
        "{printed}"
    );

    let router = fixture.marathon.router_address();
    let bodies = ["public", "private", "admin"].map(|host| routed(router, host));
    assert_eq!(bodies, [Some("public".to_owned()), None, None]);
    assert_eq!(routed(&format!("127.0.0.1:{port}"), "any").as_deref(), Some("public"));
    assert_eq!(fixture.cli_json("routes")["routes"][2], Value::Null);
    assert_eq!(fixture.cli_json("app show public --definition")["mezzo"]["routes"], Value::Null);
}
