//! The start, checks and stop of instances.

use std::fs;

use mezzo_tests_harness::{Options, assert_becomes};
use serde_json::json;

use super::assert_contains;
use crate::apps::{Fixture, items, wait, web_server, with};
use crate::images::assert_failed;

#[test]
fn instance_is_routed_while_ready_and_all_health_checks_pass() {
    let fixture = Fixture::start();
    let page = fixture.scratch_file("index.html", "hi");
    let alive = fixture.scratch_file("alive", "");
    let check = |protocol, path| json!({ "protocol": protocol, "path": path, "intervalSeconds": 1, "maxConsecutiveFailures": 0 });
    let fields = json!({
        "cmd": format!("exec busybox httpd -f -p $PORT_DEFAULT -h $(dirname {page})"),
        "healthChecks": [check("TCP", "/"), check("HTTP", "/alive")],
        "readinessChecks": [{ "portName": "default", "path": "/warm", "intervalSeconds": 2, "timeoutSeconds": 1 }],
        "mezzo": { "routes": ["web.localhost"] },
    });
    let file =
        fixture.scratch_file("web.json", &with(web_server("web", 1, ""), fields).to_string());

    fixture.cli(&format!("app apply -f {file}"));
    let wait_for =
        |count| wait(count, || (fixture.get("/v2/apps/web")["app"][count] == 1).then_some(()));
    wait_for("tasksHealthy");
    assert_eq!(fixture.web_page(), None);

    fixture.scratch_file("warm", "");
    fixture.cli(&format!("app apply -f {file} --wait"));
    assert_eq!(fixture.web_page().unwrap(), "hi");

    fs::remove_file(alive).unwrap();
    wait_for("tasksUnhealthy");
    assert_becomes("the page", None::<String>, || fixture.web_page());
}

#[test]
fn pre_stop_command_ends_before_the_signal() {
    let fixture = Fixture::start();
    let log = fixture.scratch_path("log");
    let hook = format!("--pre-stop=sleep 0.2; echo $MARATHON_APP_ID >> {log}");
    let script = format!("trap 'echo signal >> {log}; exit' TERM; touch {log}; sleep 1000 & wait");
    fixture.mezzo(&["app", "create", "web", &hook, "--wait", "--", "sh", "-c", &script]);
    wait("the signal handler", || fs::metadata(&log).ok());
    fixture.cli("app rm web --wait");
    assert_eq!(fs::read_to_string(log).unwrap(), "/web\nsignal\n");
}

#[test]
fn changed_file_is_deployed_and_rolled_back() {
    let fixture = Fixture::start();
    let log = fixture.scratch_path("log");
    let file = |content| format!("--file {}:conf:template", fixture.scratch_file("conf", content));
    let expect_log =
        |text: &str| wait(text, || (fs::read_to_string(&log).ok()? == text).then_some(()));

    let first = file("{{ MARATHON_APP_ID }};");
    let script = format!("cat conf >> {log}; exec sleep 1000");
    fixture.cli(&format!("app create web {first} --min-healthy-time 0 --wait -- {script}"));
    expect_log("/web;");

    assert_contains(&fixture.cli(&format!("app update web {first}")), "unchanged");
    fixture.cli(&format!("app update web {} --wait", file("second;")));
    expect_log("/web;second;");

    fixture.cli("app rollback web --wait");
    expect_log("/web;second;/web;");
}

#[test]
fn scheduler_gives_up_after_the_allowed_restarts() {
    let fixture = Fixture::start();
    let log = fixture.scratch_path("log");
    fixture.cli(&format!(
        "app create crash --max-restarts 1 -- echo $MEZZO_INSTANCE_INDEX >> {log}; exit 7"
    ));
    wait("the app to fail", || fixture.cli("app ls").contains("failed").then_some(()));
    assert_eq!(fixture.cli_json("app ls")[0]["state"], "down");
    assert_contains(&fixture.cli("app explain crash"), "status 7");
    let unchanged = fixture.try_cli("app update crash --max-restarts 1 --wait");
    assert_failed(&unchanged, "gave up after 2 failures");
    assert_eq!(fs::read_to_string(log).unwrap(), "0\n0\n");
}

#[test]
fn new_agent_gets_an_instance_of_a_per_agent_app() {
    let fixture = Fixture::start();
    fixture.cli("app create monitor --instances every --wait -- exec sleep 1000");
    let _agent = fixture.add_agent(&[]);
    wait("the second instance", || (fixture.task_ids("/monitor").len() == 2).then_some(()));
    let response = fixture.get("/v2/tasks");
    let [first, second] = items(&response["tasks"]) else { panic!("{response}") };
    assert_ne!(first["slaveId"], second["slaveId"]);
}

#[test]
fn persistent_volume_keeps_a_secret_across_restarts() {
    let secrets = tempfile::tempdir().unwrap();
    fs::create_dir(secrets.path().join("all")).unwrap();
    fs::write(secrets.path().join("all/word"), "sesame").unwrap();
    let agent_flags = vec![format!("--secrets={}", secrets.path().display())];
    let fixture = Fixture::start_with(Options { agent_flags, ..Options::default() }, &[]);

    let script = "echo $WORD >> var/data/log; cat var/data/log; exec sleep 1000";
    fixture.cli(&format!("app create db --persistent-volume var/data:64 --secret WORD=word --min-healthy-time 0 --wait -- {script}"));
    let wait_for = |log| wait(log, || (fixture.cli("app logs db") == log).then_some(()));
    wait_for("sesame");

    fixture.cli("app restart db --wait");
    wait_for("sesame\nsesame");

    fixture.cli("app rm db --force --wait");
    assert_eq!(fixture.cli_json("app volumes ls")[0]["state"], "kept");
}

#[test]
fn lack_of_memory_is_one_line_with_a_remedy_except_for_marathon() {
    let fixture = Fixture::start();
    let remedy = "app update /hog --mem 64MB";
    let line =
        format!("out of memory: the task reached its limit of 32.0 MiB; run `mezzo {remedy}`");
    let created = fixture.try_cli("app create hog --mem 32 --max-restarts 0 --min-healthy-time 1m --wait -- exec tail /dev/zero");
    assert_failed(&created, &line);

    for command in ["app show hog", "app explain hog", "events hog"] {
        let text = fixture.cli(command);
        assert!(text.contains(&line) && !text.contains("STATISTICS"), "{command}: {text}");
    }
    let failure = &fixture.get("/v2/apps/hog")["app"]["lastTaskFailure"];
    assert_contains(&failure["message"].to_string(), "Memory limit exceeded: Requested: 32MB");
    fixture.cli(&format!("{remedy} --dry-run"));
}
