//! Stored records of earlier versions.
//!
//! Each file in `records/` has the keys and values that a version wrote for [`scenario`]. Never
//! change these files. After adding a field, make the scenario use it, and add a file:
//! `MEZZO_RECORD_TO=FILE cargo test -p mezzo-apps-core records::`. `MEZZO_LIST_TO=FILE` then
//! writes `volumes.txt`, which must only gain lines.

use std::collections::BTreeSet;

use mezzo_apps_core::{Change, Command, Config, Effect, OperationRequest, Scheduler};
use mezzo_apps_model::api::{DeploymentState, RunCommand, Volume};
use mezzo_apps_model::backup::{ForgetBackups, InspectBackups, StartMove};
use mezzo_backups::ErrorKind;
use mezzo_types::Now;
use serde_json::{Value, json};

use crate::cluster::{ClusterExt, ROLE};
use crate::images::with_image;
use crate::operations::{
    self, DB, await_failure, back_up, finish, restore, run_until_step, start, succeed, writer,
};
use crate::projects;
use crate::steps::{Fault, Work};
use crate::world::{Records, World, app, id, job, resident};

const SAMPLES: [&str; 23] = [
    include_str!("records/1.tsv"),
    include_str!("records/2.tsv"),
    include_str!("records/3.tsv"),
    include_str!("records/4.tsv"),
    include_str!("records/5.tsv"),
    include_str!("records/6.tsv"),
    include_str!("records/7.tsv"),
    include_str!("records/8.tsv"),
    include_str!("records/9.tsv"),
    include_str!("records/10.tsv"),
    include_str!("records/11.tsv"),
    include_str!("records/12.tsv"),
    include_str!("records/13.tsv"),
    include_str!("records/14.tsv"),
    include_str!("records/15.tsv"),
    include_str!("records/16.tsv"),
    include_str!("records/17.tsv"),
    include_str!("records/18.tsv"),
    include_str!("records/19.tsv"),
    include_str!("records/20.tsv"),
    include_str!("records/21.tsv"),
    include_str!("records/22.tsv"),
    include_str!("records/23.tsv"),
];
/// The fields that only migrations read, without their parts.
const FORMER_FIELDS: [&str; 10] = [
    "history",
    "instance/volume_state",
    "kept",
    "operation/work/Set/destination/volumes/Instance/disks",
    "operation/work/Set/selector/Instance",
    "operation/work/Set/selector/Project",
    "step",
    "volume/stage",
    "volume/standing",
    "workload/hold/Paused",
];

fn parse(sample: &str) -> Records {
    let records = sample.lines().map(|line| line.split_once('\t').unwrap());
    records.map(|(key, value)| (key.to_owned(), value.into())).collect()
}

/// Returns records of every kind.
fn scenario() -> Records {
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

    for agent in &mut world.cluster.agents {
        agent.machine_name = Some("worker");
        agent.architecture = Some("x86_64");
    }

    let creation = world.put(&[resident("/kept", 1), app("/sick", 1, json!({"cmd": "sick"}))]);
    world.run(5.0);
    world.change(Change::RollBack(creation.id));

    world.start_run("/job").unwrap();
    world.put(&[json!({"id": "/canary", "cmd": "v2"})]);
    world.put(&[json!({"id": "/paused", "cmd": "crash"})]);

    world.set_secret("*", "registry", 1);
    let complete = include_str!("../../../model/tests/definitions/complete.json");
    world.put(&serde_json::from_str::<Vec<Value>>(complete).unwrap());

    crate::network::enable(&mut world);
    let private = json!({"networks": [{"mode": "container"}], "mezzo": {"allowFrom": ["shop"]}});
    world.put(&[app("/private", 0, private)]);
    world.put(&[json!({
        "id": "/migration", "cmd": "exit", "networks": [{"mode": "container"}],
        "healthChecks": [{"protocol": "COMMAND", "command": {"value": "true", "shell": false}}],
        "mezzo": {
            "aliases": ["setup"], "job": {"runOnDeploy": true},
            "files": [{"path": "data", "content": "AA==", "base64": true}],
        },
    })]);

    world.checker.wiped.push("gone.".to_owned());
    world.change(Change::RemoveApp(id("/gone")));
    world.run(5.0);

    // The samples have a pod whose ACCEPT has not arrived yet.
    let container = json!({
        "name": "server", "resources": {"cpus": 1, "mem": 64}, "exec": {"command": {"shell": "v1"}},
        "healthCheck": {"exec": {"command": {"shell": "true"}}},
        "volumeMounts": [{"name": "pages", "mountPath": "pages"}],
    });
    world.put(&[json!({
        "id": "/pod", "containers": [container], "volumes": [{"name": "pages"}],
        "mezzo": {"files": [{"path": "conf", "content": "a", "container": "server"}]},
    })]);
    while world.scheduler.instances(&id("/pod")).next().is_none() {
        assert!(world.step(world.cluster.now_ms));
    }

    // The remaining kinds of records appear after a restore from a backup.
    let backup = world.records.clone();
    world.restore(&backup);
    world.run(20.0);
    world.cluster.rejoin(0);
    world.run(1.0);
    world.records.retain(|key, _| {
        ["hold", "recovery", "abandoned"].iter().any(|table| key.starts_with(table))
    });

    let special =
        records_of_silent_agents().into_iter().chain(records_of_scaling()).chain(records_of_hold());
    let special = special
        .chain(records_of_releases())
        .chain(records_of_project())
        .chain(crate::built_images::records())
        .chain(crate::carry_over::records())
        .chain(crate::defaults::records())
        .chain(crate::gangs::records())
        .chain(crate::gang_reservations::records())
        .chain(crate::lifecycle::records())
        .chain(records_of_found_volumes())
        .chain(records_of_proven_volumes())
        .chain(records_of_named_machine())
        .chain(records_of_operations())
        .chain(crate::segments::records())
        .chain(crate::sets::records());
    special.chain(records_of_replacement()).chain(world.records).chain(backup).collect()
}

/// Returns the records of an autoscaled app that is switching to HTTPS, and one of whose instances
/// is moving.
fn records_of_scaling() -> Records {
    let mut world = World::new(1);
    world.cluster.add_ports();
    for (max, route) in [(3, "scaled"), (2, "https://scaled")] {
        let target = json!({"cpu": 70, "concurrency": 10, "runQueueDelay": 20});
        let autoscale =
            json!({"min": 0, "max": max, "target": target, "idleAfter": 60, "scaleDownAfter": 60});
        let settings = json!({"autoscale": autoscale, "routes": [route]});
        world.put(&[app(
            "/scaled",
            3,
            json!({"portDefinitions": [{"port": 9999}], "mezzo": settings}),
        )]);
        world.run(5.0);
    }

    world.cluster.add_agent();
    world.cluster.add_ports();
    world.execute(Command::Rebalance(id("/scaled"))).unwrap();
    world.run(0.0);

    world.records.retain(|key, _| key.contains("scaled"));
    world.records
}

/// Returns the records of an app with a spare, whose original is unreachable. The spare has
/// stopped, and waits for its cleanup.
fn records_of_silent_agents() -> Records {
    let fields = json!({"unreachableStrategy": "disabled", "mezzo": {"spare": true}});
    let mut world = World::running(2, &[app("/spared", 1, fields)]);
    world.cluster.unconfirm(0);
    world.cluster.suspect(0, true);
    world.run(1.0);
    world.cluster.set_unreachable(0, true);
    world.run(1.0);

    let spare = world.cluster.live_tasks().find(|task| task.agent == 1).unwrap().id.clone();
    world.cluster.delay_exit(&spare, 60_000);
    world.run(1.0);
    world.records.retain(|key, _| key.contains("spared"));
    world.records
}

/// Returns the records of an app with two replaced instances, one of which cannot stop yet.
fn records_of_replacement() -> Records {
    let mut world = World::running(2, &[resident("/replaced", 2)]);
    world.cluster.suspect(0, true);
    world.cluster.set_unreachable(1, true);
    world.run(1.0);

    for index in 0..2 {
        world.execute(Command::Replace { app: id("/replaced"), index }).unwrap();
    }
    world.records.retain(|key, _| key.contains("replaced"));
    world.records
}

/// Returns the records of persistent volumes that are newer than the backup.
fn records_of_found_volumes() -> Records {
    let mut world = World::running(1, &[]);
    let backup = world.records.clone();
    world.update("/found", resident("/found", 1));
    world.update("/found", json!({"instances": 0}));

    world.restore(&backup);
    world.run(60.0);
    world.records.retain(|key, _| key.starts_with("volume:found"));
    world.records
}

/// Returns the history of a volume whose task has outlasted a restore.
fn records_of_proven_volumes() -> Records {
    let mut world = World::running(1, &[resident("/proven", 1)]);
    world.restore(&world.records.clone());
    world.run(1.0);

    world.records.retain(|key, _| key.starts_with("volume:"));
    world.records
}

/// Returns the record of an app that has failed on a machine whose host name is an address.
fn records_of_named_machine() -> Records {
    let mut world = World::new(1);
    world.cluster.agents[0].hostname = "10.0.0.1".to_owned();
    world.cluster.agents[0].machine_name = Some("worker");
    world.update("/named", app("/named", 1, json!({"cmd": "crash"})));

    world.records.retain(|key, _| key.contains("named"));
    world.records
}

/// Returns the records of a held app whose task a user has killed.
fn records_of_hold() -> Records {
    let mut world = World::running(1, &[app("/held", 1, json!({}))]);
    world.restore(&world.records.clone());
    world.run(1.0);

    world.kill(&world.ids("/held")[0], false).unwrap();
    world.records.retain(|key, _| key.contains("held"));
    world.records
}

/// Returns the records of a moving route, a kept place, a release on data, and an abandoned run.
fn records_of_releases() -> Records {
    let mut world = crate::handovers::failed_move();
    let strategy = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
    let slow = json!({"upgradeStrategy": strategy, "mezzo": {"preStop": {"wait": 600}}});
    let migration = json!({"cmd": "exit", "mezzo": {"job": {"runOnDeploy": true}}});
    world.put(&[app("/placed", 1, slow), resident("/converted", 1), app("/undone", 0, migration)]);
    world.run(5.0);

    for name in ["/placed", "/converted", "/undone"] {
        world.update(name, json!({"cmd": "sick"}));
    }
    world.update("/converted", json!({"instances": 0}));
    world.update("/converted", json!({"cmd": "hang", "instances": 1}));
    world.change(Change::RollBackApp(id("/undone"), None));
    let names = ["web", "next", "placed", "converted", "undone"];
    world.records.retain(|key, _| names.iter().any(|name| key.contains(name)));
    world.records
}

/// Returns the records of a project that has partly returned, and of a one-off job.
fn records_of_project() -> Records {
    let mut world = projects::after(&[
        &[projects::site("web", "v1"), projects::database("v1", &[])],
        &[projects::site("next", "crash"), projects::database("v2", &[])],
    ]);
    let command = RunCommand { command: vec!["check".to_owned()], ..RunCommand::default() };
    world.change(Change::Run(id("/shop/db"), command));
    world.records.retain(|key, _| key.starts_with("project:") || key.contains("-run-"));
    world.records
}

/// Returns the records of a storage, of each kind of operation, and of the volumes' histories.
fn records_of_operations() -> Records {
    let mut db = writer(DB, &["data", "fixed"]);
    db["mezzo"]["backup"] = json!("@daily");
    let old = with_image(resident("/old", 1), "db:1");
    let mut world = operations::running(&[db, old, writer("/blog/db", &["files"])]);
    world.ledger = None;
    let move_app = |app, to: Option<&str>| {
        let request = StartMove { to: to.map(str::to_owned), ..StartMove::default() };
        OperationRequest::Move(id(app), request)
    };

    let mut storage = operations::storage("bucket");
    storage.storage.endpoint = Some("https://s3.example.com".to_owned());
    storage.storage.region = Some("eu".to_owned());
    storage.storage.ca_certificate = Some("-----BEGIN CERTIFICATE-----".to_owned());
    succeed(&mut world, OperationRequest::SetStorage(storage));
    succeed(&mut world, move_app(DB, None));
    let moved = world.steps.snapshots().remove(0);
    succeed(&mut world, restore(DB, moved));

    // The old reservation keeps its CPUs while its agent makes no offers.
    let moved = start(&mut world, move_app("/old", None));
    let source = world.volumes("/old")[0].0;
    run_until_step(&mut world, Work::Restore);
    world.cluster.set_deactivated(source, true);
    finish(&mut world, &moved);
    let mut retired = world.records.clone();
    retired.retain(|key, _| key.starts_with("retired:"));
    world.cluster.set_deactivated(source, false);

    world.steps.faults.insert(Work::Commit, Fault::Fails(ErrorKind::Denied));
    let failed = start(&mut world, back_up());
    await_failure(&mut world, &failed);

    // The remaining operations wait in their last step, or in the queue.
    world.steps.faults = [(Work::Restore, Fault::Hangs)].into();
    let (repository, snapshot) = world.steps.snapshots().remove(0);
    let role = ROLE.to_owned();
    let definitions_of = Some(snapshot.id.clone());
    let ids = vec![snapshot.id.clone()];
    for request in [
        restore(DB, (repository.clone(), snapshot)),
        move_app("/old", None),
        move_app("/blog", Some("host2")),
        OperationRequest::Inspect(InspectBackups {
            role: role.clone(),
            repository: repository.clone(),
            definitions_of,
        }),
        OperationRequest::Forget(ForgetBackups { role, repository, ids }),
    ] {
        start(&mut world, request);
    }
    world.run(30.0);

    let tables = ["storage:", "chain:", "operation:", "volume:/blog", "volume:old"];
    world.records.retain(|key, _| {
        tables.iter().any(|table| key.starts_with(table)) || key.ends_with("@fixed")
    });
    world.records.into_iter().chain(retired).collect()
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
                pending.extend(items.into_iter().map(|item| (path.clone(), item)));
            }
            _ => {}
        }
        paths.insert(path);
    }
    paths
}

#[test]
fn every_stored_field_has_a_sample_and_keeps_its_name() {
    // The samples of claims are in `claims.rs`, and the journal's crate has its own.
    let mut records = scenario();
    records.retain(|key, _| !key.starts_with("claim:") && !key.starts_with("journal:"));

    if let Some(path) = std::env::var_os("MEZZO_RECORD_TO") {
        let lines = records.iter().flat_map(|(key, value)| [key.as_bytes(), b"\t", value, b"\n"]);
        #[expect(clippy::disallowed_methods, reason = "a developer records a sample")]
        std::fs::write(path, Vec::from_iter(lines).concat()).unwrap();
    }
    let written = fields(&records);
    let sampled = BTreeSet::from_iter(SAMPLES.iter().flat_map(|sample| fields(&parse(sample))));
    let mut differing = Vec::from_iter(written.symmetric_difference(&sampled));
    differing.retain(|path| !FORMER_FIELDS.iter().any(|own| path.starts_with(&format!("{own}/"))));
    assert_eq!(differing, FORMER_FIELDS);
}

#[test]
fn scheduler_continues_from_each_sample() {
    for sample in SAMPLES {
        let mut world = World::new(0);
        world.records = parse(sample);
        world.fail_over();
        world.scheduler.check_invariants().unwrap();
        assert!(world.scheduler.unreadable_records().is_empty());

        let status = |name| world.scheduler.status(world.now(), &id(name), |_| true).unwrap();
        for (name, instances) in
            [("/canary", 3), ("/node", 2), ("/db", 1), ("/job", 1), ("/pod", 1)]
        {
            assert_eq!(status(name).instances.len(), instances, "{name}");
        }
        assert_eq!(status("/canary").deployment.unwrap().state, DeploymentState::AwaitingPromotion);
        assert_eq!(status("/paused").deployment.unwrap().state, DeploymentState::Paused);
        assert_eq!(status("/shop/web").app.image(), Some("shop/web:2"));
        assert!(status("/shop/web").waiting.is_some_and(|reason| {
            reason.contains("waits for /shop/db") || status("/shop/web").held
        }));
        assert!(status("/job").next_run_at.is_some());
    }
}

/// `records/volumes.txt` has the list that each sample gave when it was added.
#[test]
fn each_sample_lists_the_same_volumes() {
    let mut listed = String::new();
    for (number, sample) in (1..).zip(SAMPLES) {
        let mut world = World::new(0);
        world.records = parse(sample);
        // The second leader reads the migrated records.
        world.fail_over();
        world.fail_over();

        for volume in world.scheduler.volumes(&id("/")) {
            let Volume { app, name, index, id, role, host, size_mb, state, users, .. } = volume;
            let kind = if volume.of_project { "project" } else { "instance" };
            let users = Vec::from_iter(users.iter().map(ToString::to_string)).join(",");
            listed += &format!(
                "{number} {kind} {app} {name}[{index}] {id} {role} {host} {size_mb} {state:?} [{users}]\n"
            );
        }
    }

    if let Some(path) = std::env::var_os("MEZZO_LIST_TO") {
        #[expect(clippy::disallowed_methods, reason = "a developer records a sample")]
        std::fs::write(path, &listed).unwrap();
    }
    assert_eq!(listed, include_str!("records/volumes.txt"));
}

#[test]
fn each_sample_is_migrated_once_whichever_write_a_crash_interrupts() {
    let config = Config { batch_bytes_max: 2000, ..Config::default() };
    let load = |records: &mut Records, batches_max: usize| {
        let now = Now { mono_ns: 1, unix_ns: 1 };
        let mut scheduler = Scheduler::restore(config.clone(), now, [1, 2], records.clone(), false);
        let scheduler = scheduler.as_mut().unwrap();
        assert!(scheduler.unreadable_records().is_empty());

        let effects = std::iter::from_fn(|| scheduler.poll_effect());
        let batches = effects.filter_map(|effect| match effect {
            Effect::Persist(batch) => Some(batch),
            _ => None,
        });
        let batches = Vec::from_iter(batches.take(batches_max));
        for (key, value) in batches.iter().flatten().cloned() {
            match value {
                Some(value) => records.insert(key, value),
                None => records.remove(&key),
            };
        }
        batches
    };

    for sample in [SAMPLES[0], SAMPLES[5], SAMPLES[18]] {
        for batches in 0..=load(&mut parse(sample), usize::MAX).len() {
            let mut records = parse(sample);
            load(&mut records, batches);
            load(&mut records, usize::MAX);

            assert_eq!(records["framework:format"], b"3");
            assert!(!records.keys().any(|key| key.starts_with("step")), "{batches}");
            let rewritten = load(&mut records, usize::MAX).concat();
            assert!(rewritten.iter().all(|(key, _)| !key.contains("format")), "{batches}");
        }
    }
}

#[test]
fn migration_keeps_histories_and_the_volumes_of_a_running_move() {
    let old = parse(SAMPLES[19]);
    let mut world = World::new(0);
    world.records = old.clone();
    world.fail_over();

    let parsed = |records: &Records, table: &str| {
        let of_table = records.iter().filter(|(key, _)| key.starts_with(table));
        Vec::from_iter(of_table.map(|(_, value)| serde_json::from_slice::<Value>(value).unwrap()))
    };
    let volumes = parsed(&world.records, "volume:");
    let record = |id: &str| volumes.iter().find(|volume| volume["id"] == id);

    let mut histories = parsed(&old, "history:");
    histories.retain(|entry| record(entry[0].as_str().unwrap()).is_some());
    assert!(!histories.is_empty());
    for entry in histories {
        assert_eq!(record(entry[0].as_str().unwrap()).unwrap()["history"], entry[1]);
    }

    let operations = parsed(&old, "operation:");
    let mut copies = operations.iter().map(|own| &own["work"]["Set"]["destination"]["volumes"]);
    let instance = copies.find_map(|own| own["Instance"]["instance"].as_str()).unwrap();
    assert_eq!(record(&format!("{instance}#data")).unwrap()["attachment"], "Resource");
}

#[test]
fn records_of_a_newer_release_are_refused() {
    let records = [("framework:format".to_owned(), b"1000".to_vec())];
    let now = Now { mono_ns: 1, unix_ns: 1 };

    let refusal = Scheduler::restore(Config::default(), now, [1, 2], records, false).err().unwrap();

    assert!(refusal.to_string().contains("format 1000"), "{refusal}");
}

#[test]
fn unreadable_record_holds_only_its_app_until_it_is_readable_or_adopted() {
    for table in ["version", "workload", "instance", "plan", "volume"] {
        for is_adopted in [false, true] {
            let canary = json!({"mezzo": {"canary": 1}});
            let mut world = World::running(2, &[resident("/db", 1), app("/web", 1, canary)]);
            let volumes = world.volumes("/db");
            let broken = "{\"newer\": true}".as_bytes();
            world.put(&[json!({"id": "/db", "mem": 9000})]);
            world.run(5.0);

            let is_of_db = |key: &&String| key.contains("db") || table == "plan";
            let key = world.records.keys().filter(|key| key.starts_with(table)).find(is_of_db);
            let key = key.unwrap().clone();
            let tasks = world.ids("/db");
            let original = world.records.insert(key.clone(), broken.to_vec()).unwrap();

            // The next leader holds /db, but still scales /web.
            world.fail_over();
            world.put(&[json!({"id": "/web", "instances": 2})]);
            world.run(1000.0);
            assert_eq!(
                (world.held(), world.ids("/web").len()),
                (vec!["/db".to_owned()], 2),
                "{key}"
            );
            assert!(
                world.explain("/db").contains("is unreadable") && world.records[&key] == broken
            );
            assert_eq!(world.checker.published["/db"], tasks.into_iter().collect(), "{key}");

            world.put(&[json!({"id": "/db", "mem": 256})]);
            if is_adopted {
                world.execute(Command::Adopt(id("/db"))).unwrap();
            } else {
                world.records.insert(key.clone(), original);
            }
            world.fail_over();
            world.run(60.0);
            assert!(
                world.held().is_empty() && world.scheduler.unreadable_records().is_empty(),
                "{key}"
            );
            assert_eq!(world.volumes("/db"), volumes, "{key}");
            assert_eq!(
                world.tasks("/db", |task| task.resources.mem_mb().to_f64()),
                [256.0],
                "{key}"
            );
            assert_eq!(world.scheduler.volumes(&id("/db")).len(), 1, "{key}");
        }
    }
}
