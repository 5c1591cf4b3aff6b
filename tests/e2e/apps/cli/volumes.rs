//! Persistent volumes in rollbacks, updates and drains.

use nix::sys::signal::Signal;
use serde_json::json;

use super::assert_contains;
use crate::apps::{Fixture, sleeper, wait, with};
use crate::apps::{items, text};
use crate::images::assert_failed;

#[test]
fn database_outlives_rollbacks_and_grows_with_its_data() {
    let fixture = Fixture::start();
    let volume = json!({ "containerPath": "data", "mode": "RW", "persistent": { "size": 16 } });
    let fields = json!({
        "cmd": "printf x >> data/starts; cat data/starts; exec sleep 1000",
        "container": { "type": "MESOS", "volumes": [volume] },
        "mezzo": { "minHealthyTime": 0 },
    });
    let database = with(sleeper("/db", 1), fields);
    let unplaceable = with(sleeper("/web", 1), json!({ "cpus": 1000 }));
    let file = fixture.scratch_file("shop.json", &json!([database, unplaceable]).to_string());

    let wait_for_starts = |starts| {
        wait(starts, || {
            (fixture.try_cli("app logs db").stdout.trim_ascii() == starts.as_bytes()).then_some(())
        });
    };
    let volumes = || fixture.cli_json("app volumes ls");

    // /web keeps the deployment from finishing. The rollback removes /db, but keeps its volume.
    let deployment = fixture.cli_json(&format!("app apply -f {file}"))["deployment_id"].clone();
    wait_for_starts("x");
    let path = format!("/v2/deployments/{}", deployment.as_str().unwrap());
    fixture.expect(200, "DELETE", &path, &json!(null));
    fixture.wait_until_deployed();
    assert_eq!(volumes()[0]["state"], "kept");
    assert_failed(&fixture.try_cli("app volumes rm db"), "add --delete-data");

    let file = fixture.scratch_file("db.json", &database.to_string());
    assert_contains(&fixture.cli(&format!("app apply -f {file} --wait")), "gets its kept volumes");
    wait_for_starts("xx");

    // An update that does not fit leaves the running task alone.
    let tasks = fixture.task_ids("/db");
    fixture.cli("app update db --cpus 1000");
    wait("the reason", || fixture.cli("app explain db").contains("not enough cpus").then_some(()));
    fixture.cli("app rollback db --wait");
    assert_eq!(fixture.task_ids("/db"), tasks);

    fixture.cli("app update db --mem 64 --persistent-volume data:48M --wait");
    wait_for_starts("xxx");
    assert_contains(&fixture.cli("app rollback db --wait"), "keeps its size of 48 MiB");
    wait_for_starts("xxxx");
    assert_eq!(volumes()[0]["size_mb"], 48.0);

    assert_failed(&fixture.try_cli("app update db --persistent-volume data:32M"), "cannot shrink");
    assert_contains(&fixture.cli("app rm db --delete-data --dry-run"), "the volume data[0] of /db");
}

#[test]
fn full_volume_stops_its_app_gracefully_until_it_grows() {
    let fixture = Fixture::start();
    let script = "trap 'sleep 1; printf stop, >>data/log; exit' TERM; printf start, >>data/log; cat data/log; \
                  head -c 6M /dev/zero >>data/table; while :; do sleep 0.2; done";
    let create = ["app", "create", "db", "--grace=30s", "--persistent-volume=data:4M", "--"];
    fixture.mezzo(&[&create[..], &["sh", "-c", script]].concat());
    wait("the refusal", || {
        fixture.cli("app explain db").contains("has overfilled it").then_some(())
    });

    let grow = "app update /db --persistent-volume data:";
    assert_contains(&String::from_utf8_lossy(&fixture.try_cli("status").stdout), grow);
    fixture.cli(&format!("{grow}20M"));
    wait("the second start", || {
        (fixture.try_cli("app logs db").stdout.trim_ascii() == b"start,stop,start,").then_some(())
    });
}

#[test]
fn drain_is_refused_while_an_instance_cannot_move() {
    let fixture = Fixture::start();
    fixture.cli("app create web --wait -- exec sleep 1000");
    fixture.cli("app create db --persistent-volume data:10M --wait -- exec sleep 1000");
    let stopped = |fixture: &Fixture| {
        let rows = fixture.cli_json("drain 127.0.0.1 --dry-run");
        Vec::from_iter(items(&rows).iter().map(|row| text(&row["name"]).to_owned()))
    };
    assert_eq!(stopped(&fixture), ["/db", "/web"]);

    let _second = fixture.add_agent(&["--hostname=second"]);
    wait("room for the app without data", || (stopped(&fixture) == ["/db"]).then_some(()));
    for flags in ["", " --now"] {
        let refusal = fixture.try_cli(&format!("drain 127.0.0.1{flags}"));
        assert_failed(&refusal, "--move-volumes");
        assert_failed(&refusal, "add --allow-downtime");
    }

    fixture.marathon.signal(Signal::SIGKILL).unwrap();
    assert_failed(&fixture.try_cli("drain 127.0.0.1 --dry-run"), "the list is incomplete");
    assert_failed(&fixture.try_cli("drain 127.0.0.1 --allow-downtime"), "add --unchecked");
    assert!(items(&fixture.cli_json("agents")).iter().all(|agent| agent["state"] == "active"));
    fixture.cli("drain 127.0.0.1 --unchecked");
}

#[test]
fn old_release_starts_on_converted_data_only_on_request() {
    let fixture = Fixture::start();
    fixture.cli("app create db --persistent-volume data:16M --min-healthy-time 1s --wait -- exec sleep 1000");

    // A repeated command changes nothing, and must fail too.
    for _ in 0..2 {
        let update = fixture.try_cli("app update db --wait -- touch data/v2; exit 1");
        assert_failed(&update, "only `mezzo app rollback /db` starts the old release");
    }
    assert_contains(&fixture.cli("app rollback db --wait"), "data that a later release has used");
}
