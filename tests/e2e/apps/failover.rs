//! Failures of the leading scheduler and of the leading master.

use std::collections::BTreeSet;

use mezzo_tests_harness::{Cluster, Marathon, Masters, Options, http_request};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::traffic::{HOST, Load, routed_app};
use super::{Fixture, items, routed, sleeper, text, wait};

const SHORT_LEASE: &str = "--lease-timeout=3secs";

fn start_copy(cluster: &Cluster) -> Marathon {
    Marathon::start(cluster.address(), &[SHORT_LEASE]).expect("the scheduler should start")
}

/// Returns `None` if the request fails, as it may during a failover.
fn try_get(copy: &Marathon, path: &str) -> Option<Value> {
    let reply = copy.request("GET", path, &Value::Null).ok()?;
    (reply.status == 200).then(|| reply.json())
}

fn known_leader(copy: &Marathon) -> Option<String> {
    try_get(copy, "/v2/leader")?["leader"].as_str().map(str::to_owned)
}

/// Makes `from` abdicate until `to` leads. After a stall, either copy can hold the lease.
fn hand_over(from: &Marathon, to: &Marathon) {
    wait("the handover", || {
        if known_leader(from)? == to.address() {
            return Some(());
        }
        let reply = from.request("DELETE", "/v2/leader", &Value::Null).ok()?;
        assert!(matches!(reply.status, 200 | 502..=504), "{reply:?}");
        None
    });
}

/// Repeats the request until the scheduler confirms it.
fn scale(copy: &Marathon, instances: usize) {
    let body = json!({ "instances": instances });
    wait("the API", || {
        copy.request("PATCH", "/v2/apps/web?force=true", &body)
            .ok()
            .filter(|reply| reply.status == 200)
    });
}

/// Waits for the deployment, and checks that the agent has never run other tasks than the `count`
/// instances of `/web`.
fn assert_none_lost_or_doubled(fixture: &Fixture, count: usize) {
    wait("the deployment", || {
        (fixture.marathon.request("GET", "/v2/deployments", &Value::Null).ok()?.json() == json!([]))
            .then_some(())
    });
    let tasks = wait("the tasks", || try_get(&fixture.marathon, "/v2/apps/web/tasks"));
    let running = items(&tasks["tasks"]).iter().filter(|task| task["state"] == "TASK_RUNNING");
    let running = BTreeSet::from_iter(running.map(|task| text(&task["id"]).to_owned()));

    let state = http_request(fixture.cluster.agent_address(), "localhost", "GET", "/state", "")
        .expect("the agent should respond")
        .json();
    let executors = ["executors", "completed_executors"]
        .map(|key| items(&state["frameworks"][0][key]))
        .concat();
    let started =
        BTreeSet::from_iter(executors.iter().map(|executor| text(&executor["id"]).to_owned()));

    assert_eq!((started.len(), started), (count, running));
}

/// Unlike [`Fixture::deploy`], tolerates a stall that ends the [`SHORT_LEASE`].
fn deploy_two_instances(fixture: &Fixture) {
    let apps = json!([routed_app(2, "one")]);
    wait("the app", || {
        let reply = fixture.marathon.request("PUT", "/v2/apps?force=true", &apps).ok()?;
        (reply.status == 200).then_some(())
    });
    assert_none_lost_or_doubled(fixture, 2);
}

#[test]
fn leader_without_launches_says_so_and_removes_apps() {
    let fixture = Fixture::start_with(Options::default(), &["--no-launches"]);
    fixture.expect(201, "POST", "/v2/apps", &sleeper("/web", 1));
    assert!(fixture.mezzo(&["app", "explain", "/web"]).contains("launches are off"));
    fixture.mezzo(&["app", "rm", "/web"]);
    fixture.wait_until_deployed();
    assert_eq!(fixture.get("/v2/apps")["apps"], json!([]));
}

#[test]
fn standby_replaces_killed_frozen_and_abdicating_leader() {
    let mut fixture = Fixture::start_with(Options::default(), &[SHORT_LEASE]);
    deploy_two_instances(&fixture);

    for (signal, instances) in [(Signal::SIGKILL, 4), (Signal::SIGSTOP, 6)] {
        let leader = std::mem::replace(&mut fixture.marathon, start_copy(&fixture.cluster));
        let standby = &fixture.marathon;
        let load = Load::start(standby, "/");

        // An expired lease ends the stream.
        wait("a forwarded event", || {
            hand_over(standby, &leader);
            let mut events = standby.events("/v2/events").ok()?;
            scale(standby, instances);
            events.find(|event| event["eventType"] == "api_post_event")
        });

        leader.signal(signal).expect("the signal should be sent");
        wait("the standby to lead", || {
            known_leader(standby).filter(|address| address == standby.address())
        });

        if signal == Signal::SIGSTOP {
            leader.signal(Signal::SIGCONT).expect("the signal should be sent");
            wait("both copies to name the same leader", || {
                (known_leader(&leader)? == known_leader(standby)?).then_some(())
            });
            // The first handover does nothing unless the lease has expired again.
            hand_over(&leader, standby);
            hand_over(standby, &leader);
        }

        assert_none_lost_or_doubled(&fixture, instances);
        load.finish();
    }
}

#[test]
fn deployment_survives_killed_and_frozen_master() {
    let mut masters = Masters::prepare(3).expect("the masters should be set up");
    masters.set_flags(&["--root-submissions"]);
    masters.start_founders().expect("the masters should start");
    let mut cluster = Cluster::prepare(Options::default()).expect("the agent should be set up");
    cluster.set_master(&masters.addresses());
    cluster.start_agent_alone().expect("the agent should start");
    let fixture = Fixture { marathon: start_copy(&cluster), cluster };
    deploy_two_instances(&fixture);
    let load = Load::start(&fixture.marathon, "/");

    let leader = masters.leader().expect("a master should lead");
    scale(&fixture.marathon, 4);
    masters.signal_and_wait(leader, Signal::SIGKILL).expect("the master should exit");
    assert_none_lost_or_doubled(&fixture, 4);
    masters.start_founder(leader).expect("the master should start");

    let leader = masters.leader().expect("a master should lead");
    scale(&fixture.marathon, 6);
    masters.signal(leader, Signal::SIGSTOP).expect("the signal should be sent");
    assert_none_lost_or_doubled(&fixture, 6);
    masters.signal(leader, Signal::SIGCONT).expect("the signal should be sent");
    scale(&fixture.marathon, 7);
    assert_none_lost_or_doubled(&fixture, 7);
    load.finish();
}

#[test]
fn routes_and_names_serve_without_master() {
    let mut fixture = Fixture::start();
    let standby = start_copy(&fixture.cluster);
    fixture.deploy(&routed_app(1, "one"));
    wait("the route of the standby", || routed(standby.router_address(), HOST));
    let resolver = super::instances::Resolver::start(&fixture);
    wait("the name", || resolver.resolves("web.marathon.mesos").then_some(()));

    // A round that is still publishing the resolver's name would wait for the master, and delay the
    // disconnection. This request changes nothing, but is answered only in a later round.
    fixture.expect(404, "DELETE", "/v2/apps/missing", &Value::Null);

    fixture.cluster.kill_master().expect("the master should exit");
    wait("the disconnection", || {
        fixture.get("/v2/info")["marathon_config"]["master"].is_null().then_some(())
    });
    fixture.expect(503, "POST", "/v2/apps", &sleeper("/late", 1));
    for copy in [&fixture.marathon, &standby] {
        assert_eq!(routed(copy.router_address(), HOST).as_deref(), Some("one"));
    }
    assert!(resolver.resolves("web.marathon.mesos"));

    fixture.cluster.start_master().expect("the master should start");
    scale(&standby, 2);
    fixture.wait_until_deployed();
}

#[test]
fn apps_return_after_teardown_of_framework() {
    let fixture = Fixture::start();
    fixture.deploy(&sleeper("/web", 1));
    let former = fixture.task_ids("/web");
    fixture.mezzo(&["frameworks", "remove", "marathon", "--allow-downtime"]);
    wait("a new instance", || {
        let reply =
            fixture.marathon.request("GET", "/v2/tasks?status=running", &Value::Null).ok()?.json();
        (!former.contains(reply["tasks"][0]["id"].as_str()?)).then_some(())
    });
}
