//! Stored records of earlier versions.
//!
//! Each file in `records/` has the keys and values that a version wrote for [`scenario`]. Never change these files. After
//! adding a field, make the scenario use it, and add a file: `MEZZO_RECORD_TO=FILE cargo test -p mezzo-marathon-core records::`.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_marathon_core::Change;
use mezzo_marathon_model::api::DeploymentState;
use serde_json::{Value, json};

use crate::world::{World, app, id, job, resident};

type Records = BTreeMap<String, Vec<u8>>;

const SAMPLES: [&str; 1] = [include_str!("records/1.tsv")];

fn parse(sample: &str) -> Records {
    let records = sample.lines().map(|line| line.split_once('\t').unwrap());
    records.map(|(key, value)| (key.to_owned(), value.into())).collect()
}

/// Returns a world that has stored every kind of record.
fn scenario() -> World {
    let schedule = json!({"cron": "0 3 * * *", "timeZone": "Europe/Berlin"});
    let mut world = World::running(
        2,
        &[
            app("/canary", 2, json!({"mezzo": {"canary": 1}})),
            app("/paused", 1, json!({"mezzo": {"maxFailures": 1, "onFailure": "pause"}})),
            app("/node", 1, json!({"mezzo": {"instances": "every"}})),
            resident("/db", 1),
            resident("/gone", 1),
            job(json!({"timeout": 60, "schedule": schedule}), "endless"),
        ],
    );
    world.execute(mezzo_marathon_core::Command::StartRun(id("/job"))).unwrap();
    world.put(&[json!({"id": "/canary", "cmd": "v2"})]);
    world.put(&[json!({"id": "/paused", "cmd": "crash"})]);
    let complete = include_str!("../../../model/tests/definitions/complete.json");
    world.put(&serde_json::from_str::<Vec<Value>>(complete).unwrap());
    world.checker.wiped.push("gone.".to_owned());
    world.change(Change::RemoveApp(id("/gone")));
    world.run(5.0);

    // The simulated master cannot launch pods, so the scenario ends before the ACCEPT arrives.
    let container = json!({
        "name": "server", "resources": {"cpus": 1, "mem": 64}, "exec": {"command": {"shell": "v1"}},
        "healthCheck": {"exec": {"command": {"shell": "true"}}},
        "volumeMounts": [{"name": "pages", "mountPath": "pages"}],
    });
    world.put(&[json!({"id": "/pod", "containers": [container], "volumes": [{"name": "pages"}]})]);
    while world.scheduler.instances(&id("/pod")).next().is_none() {
        assert!(world.step(world.cluster.now_ms));
    }
    world
}

/// Returns the paths of all values, such as `instance/task/state`.
fn fields(records: &Records) -> BTreeSet<String> {
    let table = |key: &str| key.split(':').next().unwrap().to_owned();
    let values = records.iter().map(|(key, value)| (table(key), serde_json::from_slice(value)));
    let mut pending = Vec::from_iter(values.map(|(table, value)| (table, value.unwrap())));
    let mut paths = BTreeSet::new();
    while let Some((path, value)) = pending.pop() {
        match value {
            Value::Object(fields) => pending
                .extend(fields.into_iter().map(|(name, value)| (format!("{path}/{name}"), value))),
            Value::Array(items) => {
                pending.extend(items.into_iter().map(|item| (path.clone(), item)))
            }
            _ => {}
        }
        paths.insert(path);
    }
    paths
}

#[test]
fn every_stored_field_has_a_sample_and_keeps_its_name() {
    let records = scenario().records;
    if let Some(path) = std::env::var_os("MEZZO_RECORD_TO") {
        let lines = records.iter().flat_map(|(key, value)| [key.as_bytes(), b"\t", value, b"\n"]);
        #[expect(clippy::disallowed_methods, reason = "a developer records a sample")]
        std::fs::write(path, Vec::from_iter(lines).concat()).unwrap();
    }
    let written = fields(&records);
    let sampled = BTreeSet::from_iter(SAMPLES.iter().flat_map(|sample| fields(&parse(sample))));
    assert_eq!(Vec::from_iter(written.symmetric_difference(&sampled)), Vec::<&String>::new());
}

#[test]
fn scheduler_continues_from_each_sample() {
    for sample in SAMPLES {
        let mut world = World::new(0);
        world.records = parse(sample);
        world.fail_over();
        world.scheduler.check_invariants().unwrap();
        let status = |name| world.scheduler.status(world.now(), &id(name), |_| true).unwrap();
        for (name, instances) in
            [("/canary", 3), ("/node", 2), ("/db", 1), ("/job", 1), ("/pod", 1)]
        {
            assert_eq!(status(name).instances.len(), instances, "{name}");
        }
        assert_eq!(status("/canary").deployment.unwrap().state, DeploymentState::AwaitingPromotion);
        assert_eq!(status("/paused").deployment.unwrap().state, DeploymentState::Paused);
        assert_eq!(status("/shop/web").app.image(), Some("shop/web:2"));
        assert!(status("/job").next_run_at.is_some());
    }
}
