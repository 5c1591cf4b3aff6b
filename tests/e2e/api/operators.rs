//! Operator calls over HTTP and from the CLI, with daemon crashes in between.

use mezzo_sdk::v1::TaskState;
use mezzo_sdk::v1::task_status::Reason;
use mezzo_tests_harness::{Cluster, Options};
use serde_json::{Value, json};

use crate::api::http::{JSON, request};
use crate::framework::{Probe, task};

/// Sends an operator call as JSON. Returns status and body.
fn call(cluster: &Cluster, call: &Value) -> (u16, String) {
    let response = request(cluster, "POST", "/api/v1", &[JSON], call.to_string().as_bytes());
    (response.code, response.body())
}

fn call_ok(cluster: &Cluster, request: &Value) {
    assert_eq!(call(cluster, request), (200, String::new()), "{request}");
}

fn query(cluster: &Cluster, call_type: &str) -> Value {
    let (code, body) = call(cluster, &json!({ "type": call_type }));
    assert_eq!(code, 200, "{call_type}: {body}");
    serde_json::from_str(&body).expect("the JSON should parse")
}

/// Runs `mezzo` and returns its JSON output.
fn mezzo_json(cluster: &Cluster, arguments: &[&str]) -> Value {
    let output =
        cluster.mezzo(&[&["--output", "json"], arguments].concat()).expect("mezzo should run");
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    serde_json::from_slice(&output.stdout).expect("the JSON should parse")
}

fn mezzo(cluster: &Cluster, arguments: &[&str]) {
    let output = cluster.mezzo(arguments).expect("mezzo should run");
    assert!(output.status.success(), "{arguments:?}: {output:?}");
}

/// Runs a `mezzo` command that must fail, and returns its stderr.
fn stderr_of_failure(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = cluster.mezzo(arguments).expect("mezzo should run");
    assert!(!output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn agent_id_and_state(cluster: &Cluster) -> (String, String) {
    let agents = mezzo_json(cluster, &["agents"]);
    // Default to empty strings, because a newly elected master may not list any agent yet.
    let text = |key: &str| agents[0][key].as_str().unwrap_or_default().to_owned();
    (text("agent_id"), text("state"))
}

#[test]
fn weights_and_quotas_survive_master_restart() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");

    let weights = json!({ "type": "UPDATE_WEIGHTS", "update_weights": {
        "weight_infos": [{ "role": "eng", "weight": 2.5 }, { "role": "ops", "weight": 3.0 }] } });
    call_ok(&cluster, &weights);
    mezzo(&cluster, &["weights", "set", "ops=1"]);
    let error = stderr_of_failure(&cluster, &["weights", "set", "eng=-1"]);
    assert!(error.contains("positive"), "{error}");

    mezzo(&cluster, &["quota", "set", "eng", "--guarantee", "cpus:2", "--limit", "cpus:4;mem:512"]);
    let error = stderr_of_failure(&cluster, &["quota", "set", "ops", "--guarantee", "cpus:63"]);
    assert!(error.contains("add up to cpus:65"), "{error}");

    let nested = json!({ "type": "UPDATE_QUOTA", "update_quota": {
        "quota_configs": [{ "role": "eng/web", "guarantees": { "cpus": { "value": 3 } } }] } });
    let (code, message) = call(&cluster, &nested);
    assert_eq!((code, message.contains("sub-roles of 'eng'")), (400, true), "{message}");

    // Kill the master right after its responses, to check that it had already persisted the
    // accepted changes.
    cluster.kill_master().expect("the master should be killed");
    cluster.start_master().expect("the master should restart");
    assert_eq!(
        mezzo_json(&cluster, &["weights", "list"]),
        json!([{ "role": "eng", "weight": 2.5 }])
    );

    let quotas = json!([{
        "role": "eng", "preemptible": false,
        "guarantees": { "cpus": 2.0 }, "limits": { "cpus": 4.0, "mem": 512.0 } }]);
    assert_eq!(mezzo_json(&cluster, &["quota", "list"]), quotas);
    let response = query(&cluster, "GET_QUOTA");
    assert_eq!(response["get_quota"]["status"]["configs"][0]["limits"]["mem"]["value"], 512.0);

    let legacy = request(&cluster, "GET", "/master/weights", &[], b"");
    let legacy: Value = serde_json::from_str(&legacy.body()).expect("the JSON should parse");
    assert_eq!(legacy, json!([{ "role": "eng", "weight": 2.5 }]));

    let put = request(&cluster, "PUT", "/weights", &[], br#"[{"role":"eng","weight":1.0}]"#);
    assert_eq!(put.code, 200);
    assert_eq!(request(&cluster, "DELETE", "/quota/eng", &[], b"").code, 200);
    assert_eq!(mezzo_json(&cluster, &["quota", "list"]), json!([]));
    assert_eq!(mezzo_json(&cluster, &["weights", "list"]), json!([]));
}

#[tokio::test]
async fn drain_continues_after_master_restart() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("stubborn").shell("trap '' TERM; while :; do sleep 0.1; done"));
    probe.until_running("stubborn").await;
    let (id, state) = agent_id_and_state(&cluster);
    assert_eq!(state, "active");

    let error = stderr_of_failure(&cluster, &["drain", "nobody"]);
    assert!(error.contains("agent \"nobody\" was not found"), "{error}");

    mezzo(&cluster, &["drain", &id, "--now", "--max-grace", "2s"]);
    let agent_address = cluster.agent_address().to_owned();
    let body = json!({ "type": "GET_AGENT" }).to_string();
    let is_draining = || post_to(&agent_address, "/api/v1", &body).contains("\"drain_config\"");
    probe.until_seen("the agent to learn that it is draining", is_draining).await;

    cluster.kill_master().expect("the master should be killed");
    cluster.start_master().expect("the master should restart");
    let status = probe.until_state("stubborn", TaskState::TaskKilled).await;
    assert_eq!(status.reason(), Reason::AgentDraining);

    probe
        .until_seen("the agent to be drained", || agent_id_and_state(&cluster).1 == "drained")
        .await;
    let agents = query(&cluster, "GET_AGENTS");
    assert_eq!(agents["get_agents"]["agents"][0]["drain_info"]["state"], "DRAINED");
    probe.until_seen("the agent to clear its drain", || !is_draining()).await;

    mezzo(&cluster, &["reactivate", &id]);
    let error = stderr_of_failure(&cluster, &["reactivate", &id]);
    assert!(error.contains("not deactivated"), "{error}");
    let status = probe.run(task("next").shell("true")).await;
    assert_eq!(status.state(), TaskState::TaskFinished);

    mezzo(&cluster, &["deactivate", &id]);
    assert_eq!(agent_id_and_state(&cluster).1, "deactivated");
    mezzo(&cluster, &["drain", &id, "--now", "--mark-gone"]);
    // Keep handling events, so that the last task's terminal update is acknowledged.
    probe.until_seen("the agent to be gone", || agent_id_and_state(&cluster).1 == "gone").await;
    let exit_status = cluster.wait_for_agent_exit().expect("the agent should exit");
    assert!(!exit_status.success());
}

#[tokio::test]
async fn maintenance_takes_machine_down_and_up() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("t").shell("sleep 1000"));
    probe.until_running("t").await;

    let machine = "127.0.0.1";
    let error = stderr_of_failure(&cluster, &["maintenance", "start", machine]);
    assert!(error.contains("not part of a maintenance schedule"), "{error}");

    mezzo(&cluster, &["maintenance", "schedule", machine, "--in", "1h", "--for", "2h"]);
    let schedule = mezzo_json(&cluster, &["maintenance", "schedule"]);
    assert_eq!(schedule[0]["machine"], machine);
    assert_eq!(schedule[0]["duration_seconds"], 7200.0);

    cluster.kill_master().expect("the master should be killed");
    cluster.start_master().expect("the master should restart");
    let status = request(&cluster, "GET", "/maintenance/status", &[], b"");
    assert!(status.body().contains("draining_machines"));

    let connected = || {
        let response = query(&cluster, "GET_FRAMEWORKS");
        response["get_frameworks"]["frameworks"][0]["connected"] == true
    };
    let reconnected = || agent_id_and_state(&cluster).1 == "active" && connected();
    probe.until_seen("the agent and the framework to reconnect", reconnected).await;

    let down = request(&cluster, "POST", "/machine/down", &[], br#"[{"ip":"127.0.0.1"}]"#);
    assert_eq!((down.code, down.body()), (200, String::new()));
    let status = probe.until_state("t", TaskState::TaskLost).await;
    assert_eq!(status.reason(), Reason::AgentRemoved);

    let exit_status = cluster.wait_for_agent_exit().expect("the agent should exit");
    assert!(!exit_status.success());
    assert!(cluster.container_cgroups().is_empty(), "the agent's tasks should have been killed");
    assert_eq!(mezzo_json(&cluster, &["maintenance", "status"])[0]["mode"], "down");

    // While its machine is down for maintenance, the agent is refused and keeps retrying. It joins
    // once the maintenance ends.
    cluster.start_agent_alone().expect("the agent should start");
    cluster
        .wait("the agent to be refused", |cluster| {
            cluster.logs().contains("the machine is down for maintenance").then_some(())
        })
        .expect("the wait should succeed");

    mezzo(&cluster, &["maintenance", "stop", machine]);
    cluster
        .wait("the agent to join", |cluster| {
            (agent_id_and_state(cluster).1 == "active").then_some(())
        })
        .expect("the wait should succeed");

    let status = probe.run(task("next").shell("true")).await;
    assert_eq!(status.state(), TaskState::TaskFinished);
}

#[test]
fn master_reports_flags_and_raises_log_level_temporarily() {
    let mut options = Options::default();
    options.master_flags.push("--offer-timeout=30secs".to_owned());
    let cluster = Cluster::start(options).expect("the cluster should start");

    let flags = request(&cluster, "GET", "/flags", &[], b"").body();
    let flags: Value = serde_json::from_str(&flags).expect("the JSON should parse");
    assert_eq!(flags["flags"]["offer_timeout"], "30secs");

    let response = query(&cluster, "GET_FLAGS");
    let flag_count = flags["flags"].as_object().expect("the flags should be a JSON object").len();
    assert_eq!(response["get_flags"]["flags"].as_array().map(Vec::len), Some(flag_count));

    let level = |cluster: &Cluster| {
        query(cluster, "GET_LOGGING_LEVEL")["get_logging_level"]["level"].clone()
    };
    assert_eq!(level(&cluster), 0);

    let set_level_call = |level: u32, nanoseconds: i64| {
        json!({ "type": "SET_LOGGING_LEVEL", "set_logging_level": {
            "level": level, "duration": { "nanoseconds": nanoseconds } } })
    };
    call_ok(&cluster, &set_level_call(1, 3_600_000_000_000));
    assert_eq!(level(&cluster), 1);
    assert!(cluster.logs().contains("changed the log verbosity"), "{}", cluster.logs());

    // Level 1 was set for an hour. This call replaces it with level 2 for 1 ms, after which the
    // level must return to 0, not to 1.
    call_ok(&cluster, &set_level_call(2, 1_000_000));
    let mut cluster = cluster;
    cluster
        .wait("the temporary log level to expire", |cluster| (level(cluster) == 0).then_some(()))
        .expect("the wait should succeed");

    let (code, message) = call(&cluster, &set_level_call(1, -1));
    assert_eq!((code, message.contains("negative")), (400, true), "{message}");

    let response = request(&cluster, "POST", "/teardown", &[], b"frameworkId=nobody");
    assert_eq!((response.code, response.body().contains("No framework found")), (400, true));
}

fn post_to(address: &str, path: &str, body: &str) -> String {
    use std::io::{Read, Write};
    let mut stream = std::net::TcpStream::connect(address).expect("connect should succeed");
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/json\r\nConnection: \
         close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(head.as_bytes()).expect("the bytes should be sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("the response should be readable");
    response
}
