//! A planted password reaches no viewer, no plan and no event. Here `ann` may view everything, and
//! change nothing.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::{Child, ChildStdout, Command, Output, Stdio};

use mezzo_tests_harness::output;
use serde_json::Value::{self, Null};
use serde_json::json;

use super::{Secured, tls_flags};
use crate::apps::{sleeper, text, wait, with};
use crate::images::succeeded;

const PASSWORD: &str = "hunter2";
const HIDDEN_FAILURE: &str = "Failed to launch container: (hidden)";

/// The source of the scheduler's routes, so that the test covers each new route.
const TABLE: &str = include_str!("../../../../frameworks/apps/src/api/table.rs");

#[test]
fn password_reaches_no_viewer_plan_or_event() {
    let secured = Secured::with_acls(&acls());
    let events = |caller| Stream::open(secured.curl(&secured.leader, caller, "/v2/events"));
    let viewer_events = events("ann");
    let manager_events = events("ops");
    let master_events = Stream::open(call(&secured, secured.cluster.address(), "ann", "SUBSCRIBE"));

    let request = json!({ "definition": definitions() });
    let plan = secured.expect(200, "ops", "POST", "/mezzo/v1/apply", &request);
    for id in ["/shop/web", "/shop/pod"] {
        wait("the manager to see the cause of the failure", || {
            let status = secured.expect(200, "ops", "GET", &format!("/mezzo/v1/apps{id}"), &Null);
            status["lastFailure"]["message"].as_str()?.contains(PASSWORD).then_some(())
        });
    }

    viewer_events.assert_clean_until(HIDDEN_FAILURE);
    master_events.assert_clean_until(HIDDEN_FAILURE);
    manager_events.assert_clean_until(HIDDEN_FAILURE);
    assert_routes_are_clean(&secured, text(&plan["deploymentId"]));
    assert_daemons_are_clean(&secured);

    let search = format!("/v2/apps?cmd={PASSWORD}");
    assert_eq!(secured.expect(200, "ann", "GET", &search, &Null)["apps"], json!([]));
    assert_ne!(secured.expect(200, "ops", "GET", &search, &Null)["apps"], json!([]));

    let export = secured.expect(200, "ann", "GET", "/mezzo/v1/apps/shop/web", &Null);
    let refusal = secured.expect(
        422,
        "ops",
        "POST",
        "/mezzo/v1/apply",
        &json!({ "definition": export["app"] }),
    );
    assert!(refusal.to_string().contains("placeholder"), "{refusal}");

    assert_changes_are_clean(&secured);
}

fn acls() -> Value {
    let all =
        |kind: &str| json!([{ "principals": { "values": ["ann"] }, kind: { "type": "ANY" } }]);
    json!({
        "permissive": false,
        "administrators": { "values": ["ops", "agent", "marathon"] },
        "view_apps": all("apps"), "view_roles": all("roles"), "get_endpoints": all("paths"),
        "view_frameworks": all("users"), "view_tasks": all("users"), "view_executors": all("users"),
    })
}

/// Returns an app and a pod whose downloads fail, so that they stay in the queue.
fn definitions() -> Value {
    let command = format!("true {PASSWORD}");
    let fetch = json!([{ "uri": format!("/missing/{PASSWORD}") }]);
    let app = json!({
        "cmd": command, "env": { "KEY": PASSWORD }, "fetch": fetch, "backoffSeconds": 300,
        "healthChecks": [{ "protocol": "COMMAND", "command": { "value": command } }],
        "mezzo": { "files": [{ "path": "a", "content": PASSWORD }], "preStop": { "command": command } },
    });
    let pod = json!({
        "id": "/shop/pod", "environment": { "KEY": PASSWORD },
        "containers": [{ "name": "a", "exec": { "command": { "shell": command } }, "artifacts": fetch }],
        "scheduling": { "backoff": { "backoff": 300 } },
    });
    json!([with(sleeper("/shop/web", 1), app), pod])
}

fn assert_routes_are_clean(secured: &Secured, deployment: &str) {
    let app = secured.expect(200, "ann", "GET", "/v2/apps/shop/web", &Null);
    let version = text(&app["app"]["version"]);
    let query = "embed=mezzo&embed=failures&embed=group.apps&embed=group.pods&showValues=true";

    let mut paths = BTreeSet::new();
    for line in TABLE.lines().filter(|line| !line.contains("Stream(")) {
        let [_, "GET", _, pattern, _] = Vec::from_iter(line.split('"'))[..] else { continue };
        let item = if pattern.contains("deployments") { deployment } else { version };
        for id in ["shop/web", "shop/pod"] {
            paths.insert(pattern.replace("APP", id).replace("GROUP", "shop").replace("ITEM", item));
        }
    }
    assert!(paths.len() > 50, "{paths:?}");

    for path in paths {
        let answer = read(secured.curl(&secured.leader, "ann", &format!("{path}?{query}")));
        assert!(!answer.contains(PASSWORD), "{path}: {answer}");
    }
    Stream::open(secured.curl(&secured.leader, "ann", "/mezzo/v1/endpoints"))
        .assert_clean_until("/shop/web");
}

fn assert_daemons_are_clean(secured: &Secured) {
    let pages = succeeded(&mezzo(secured, "ann", "--output json ps --all"));
    assert!(pages.contains("(hidden)") && !pages.contains(PASSWORD), "{pages}");

    for address in [secured.cluster.address(), secured.cluster.agent_address()] {
        for (caller, sees_values) in [("ann", false), ("ops", true)] {
            for request in [
                secured.curl_at(address, caller, "/state"),
                call(secured, address, caller, "GET_STATE"),
            ] {
                let answer = read(request);
                assert_eq!(answer.contains(PASSWORD), sees_values, "{caller}: {answer}");
                assert_eq!(answer.contains("(hidden)"), !sees_values, "{caller}: {answer}");
            }
        }
    }
}

fn assert_changes_are_clean(secured: &Secured) {
    for (caller, line) in [
        ("ops", "--output json app update /shop/web -e KEY=new --force"),
        ("ops", "--output json app versions /shop/web"),
        ("ann", "app versions /shop/web"),
    ] {
        let printed = succeeded(&mezzo(secured, caller, line));
        assert!(printed.contains("env.KEY") && !printed.contains(PASSWORD), "{printed}");
    }
    assert!(!mezzo(secured, "ann", "app versions /shop/web --show-values").status.success());
}

fn mezzo(secured: &Secured, caller: &str, line: &str) -> Output {
    let flags = tls_flags(&secured.cluster.directory().display().to_string(), caller);
    let words = flags.iter().map(String::as_str).chain(line.split(' '));
    secured.cluster.mezzo(&Vec::from_iter(words)).expect("mezzo should run")
}

/// Returns a call to the operator API of a master or an agent.
fn call(secured: &Secured, address: &str, caller: &str, kind: &str) -> Command {
    let mut curl = secured.curl_at(address, caller, "/api/v1");
    curl.args(["--json", &json!({ "type": kind }).to_string()]);
    curl
}

fn read(mut curl: Command) -> String {
    succeeded(&output(&mut curl).expect("curl should run"))
}

/// A response that does not end.
struct Stream {
    curl: Child,
    body: BufReader<ChildStdout>,
}

impl Stream {
    /// Returns when the server has accepted the request.
    fn open(mut curl: Command) -> Stream {
        curl.args(["--dump-header", "-"]).stdout(Stdio::piped());
        let mut curl = curl.spawn().expect("curl should start");
        let mut body = BufReader::new(curl.stdout.take().expect("the output should be piped"));
        body.fill_buf().expect("the server should answer");
        Stream { curl, body }
    }

    /// Reads up to the first line that contains `marker`.
    #[track_caller]
    fn assert_clean_until(mut self, marker: &str) {
        for line in (&mut self.body).lines().map_while(Result::ok) {
            assert!(!line.contains(PASSWORD), "{line}");
            if line.contains(marker) {
                return;
            }
        }
        panic!("the stream ended without '{marker}'");
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.curl.kill().ok();
        self.curl.wait().ok();
    }
}
