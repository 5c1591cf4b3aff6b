//! The files and the WebSocket of the web interface, without a browser.

use std::io::Write;
use std::process::{Command, Stdio};

use anyhow::Result;
use mezzo_tests_harness::{Cluster, Masters, Options, Tab, binary, http_request};
use serde_json::{Value, json};

use crate::framework::{Probe, task};
use crate::security::access::{BOB, Keys, OPS};

fn window(table: &str) -> Value {
    json!({"table": table, "first": 0, "count": 10})
}

fn master_with(master_flags: Vec<String>) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(Options { master_flags, ..Options::default() })?;
    cluster.start_master()?;
    Ok(cluster)
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T>, expected: &str) {
    let error = format!("{:#}", result.expect_err(expected));
    assert!(error.contains(expected), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn users_see_and_do_only_what_acls_allow() -> Result<()> {
    let keys = Keys::new();
    let deny =
        |objects: &str| json!([{"principals": {"values": ["bob"]}, objects: {"type": "NONE"}}]);
    let acls = json!({
        "view_tasks": deny("users"),
        "teardown_frameworks": deny("framework_principals"),
        "drain_agents": deny("agents"),
    });
    let master_flags = vec![
        keys.flag("credentials", "known"),
        format!("--acls={acls}"),
        "--authenticate-http-readonly=false".to_owned(),
        "--authenticate-http-frameworks=false".to_owned(),
        "--authenticate-agents=false".to_owned(),
    ];
    let cluster = Cluster::start(Options { master_flags, ..Options::default() })?;

    let open = |headers: &[(&str, &str)]| Tab::open(cluster.address(), "", headers);
    assert_fails(open(&[]), "401");
    assert_fails(open(&[OPS, ("Origin", "http://other.example")]), "403");

    let mut ops = open(&[OPS])?;
    let mut bob = open(&[BOB])?;
    let tasks = ops.start("window", window("tasks"))?;
    ops.until(tasks, |update| update["total"] == 0)?;

    let mut probe = Probe::connect(&cluster).await;
    probe.run(task("secret-failure").shell("exit 3")).await;
    let failed = ops.until(tasks, |update| update["rows"][0]["endedAt"].is_number())?;
    let detail = ops.call("task", failed["rows"][0].clone())?;
    assert_eq!(
        detail["statuses"].as_array().and_then(|all| all.last()).map(|last| &last["exitCode"]),
        Some(&json!(3))
    );

    probe.launch(task("secret").shell("sleep 1000"));
    probe.until_running("secret").await;
    let update = ops.until(tasks, |update| update["rows"][0]["state"] == "TASK_RUNNING")?;
    assert_eq!(
        (&update["total"], &update["rows"][1]),
        (&json!(2), &Value::Null),
        "only the new row"
    );

    // No view reveals the tasks to Bob.
    let row = &update["rows"][0];
    for (method, params) in [
        ("window", window("tasks")),
        ("task", row.clone()),
        ("search", json!({"text": "SECRET"})),
        ("overview", json!({})),
        ("map", json!({})),
    ] {
        assert!(ops.call(method, params.clone())?.to_string().contains("secret"), "{method}");
        assert!(!bob.call(method, params)?.to_string().contains("secret"), "{method}");
    }

    let explanation = ops.call("explain", json!({"frameworkId": row["frameworkId"]}))?;
    assert!(explanation["names"].to_string().contains("probe"), "{explanation}");

    assert_fails(bob.call("killTask", row.clone()), "rule 1 of teardown_frameworks");
    ops.call("killTask", row.clone())?;
    probe.until_ended("secret").await;
    ops.until(tasks, |update| update["rows"][0]["state"] == "TASK_KILLED")?;

    let permission = json!({"action": "drain_agents"});
    assert_eq!(ops.call("permission", permission.clone())?, Value::Null);
    assert!(bob.call("permission", permission)?.to_string().contains("rule 1 of drain_agents"));

    let drain =
        json!({"type": "DRAIN_AGENT", "drain_agent": {"agent_id": {"value": row["agentId"]}}});
    assert_fails(bob.call("operator", drain.clone()), "rule 1 of drain_agents");

    let agent = bob.start("agent", row.clone())?;
    ops.call("operator", drain)?;
    bob.until(agent, |agent| agent["state"] == "drained")?;

    let log = cluster.logs();
    for action in ["KILL_TASK", "DRAIN_AGENT"] {
        for (principal, outcome) in [("ops", "carried out"), ("bob", "refused")] {
            let parts = ["mezzo::audit", action, principal, outcome];
            assert!(
                log.lines().any(|line| parts.iter().all(|part| line.contains(part))),
                "{parts:?}: {log}"
            );
        }
    }
    Ok(())
}

#[test]
fn every_master_serves_page_and_socket_ends_with_leadership() -> Result<()> {
    let mut masters = Masters::bootstrap(3)?;
    let leader = masters.leader()?;

    for address in (0..3).map(|index| masters.address(index)) {
        let get = |path: &str| http_request(address, address, "GET", path, "");
        assert_eq!(get("/")?.header("location"), Some("/ui/"));

        let page = get("/ui/tasks/f/t.js")?;
        assert_eq!(page.header("cache-control"), Some("no-cache"));
        assert!(
            page.header("content-security-policy")
                .is_some_and(|policy| policy.contains("script-src 'self';"))
        );

        let script = page.body.split('"').find(|part| part.ends_with(".js")).expect("a script");
        assert_eq!(get(script)?.header("content-type"), Some("text/javascript; charset=utf-8"));
        assert_eq!(get("/ui/assets/../../../etc/passwd")?.status, 404);
    }

    let mut tab = Tab::open(masters.address(leader), "", &[])?;
    let group = tab.start("masters", json!({}))?;
    tab.until(group, |group| (0..3).all(|index| group["masters"][index]["active"] == true))?;

    tab.start("handOver", json!({"nodeId": 0}))?;
    tab.until_closed()
}

#[test]
fn change_of_acls_closes_socket() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let socket = directory.path().join("plugin");
    let mut plugin =
        Command::new(binary("examples/plugin")?).arg(&socket).stdin(Stdio::piped()).spawn()?;
    let cluster = master_with(vec![format!("--acls=unix://{}", socket.display())])?;

    let mut tab = Tab::open(cluster.address(), "", &[])?;
    tab.call("window", window("tasks"))?;

    writeln!(plugin.stdin.as_mut().expect("a pipe"), r#"{{"permissive": false}}"#)?;
    let closed = tab.until_closed();

    plugin.kill()?;
    plugin.wait()?;
    closed
}

#[test]
fn socket_enforces_limits_and_outlives_header_timeout() -> Result<()> {
    let cluster = master_with(Vec::new())?;
    let open = || Tab::open(cluster.address(), "", &[]);
    let mut tab = open()?;

    assert_fails(tab.call("nothing", json!({})), "unknown method");
    assert_fails(
        tab.call("window", json!({"table": "tasks", "first": 0, "count": 501})),
        "at most 500",
    );
    assert_fails(tab.call("operator", json!({"type": "GET_STATE"})), "open a window");

    let first = tab.start("map", json!({}))?;
    for _ in 1..256 {
        tab.start("map", json!({}))?;
    }
    assert_fails(tab.call("map", json!({})), "256 open requests");
    tab.send(&json!({"id": first, "method": "cancel"}))?;
    tab.call("map", json!({}))?;

    for garbage in [json!("no request"), json!({"id": 1, "method": "m".repeat(300_000)})] {
        let mut hostile = open()?;
        // The master may close the socket before the message is complete.
        hostile.send(&garbage).ok();
        hostile.until_closed()?;
    }

    // Three heartbeats take longer than the 10 s that a client has for the headers of an HTTP
    // request.
    for _ in 0..3 {
        while tab.receive()?["type"] != "heartbeat" {}
    }
    Ok(())
}
