//! Imports and exports of a project's volumes.

use mezzo_apps_core::{Change, Command, Error, TransferError};
use mezzo_apps_model::Direction::{self, Export, Import};
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::VolumeState::{Contested, Kept, Replaced, Used};
use mezzo_apps_model::api::{DeploymentState, StartTransfer};
use mezzo_proto::v1::TaskState;
use serde_json::{Value, json};

use crate::operations::{add_storage, back_up, latest_snapshot, succeed};
use crate::volumes::states;
use crate::world::{World, app, id};

const DB: &str = "/shop/db";
const READER: &str = "/shop/reader";

/// Returns an app that mounts the volume `data` with these options.
fn user(name: &str, instances: u32, mut mount: Value) -> Value {
    mount["name"] = json!("data");
    mount["path"] = json!("/data");
    let container = json!({"docker": {"image": "db"}});
    app(name, instances, json!({"container": container, "mezzo": {"volumes": [mount]}}))
}

fn shop() -> World {
    World::running(2, &[user(DB, 1, json!({})), user(READER, 1, json!({"readOnly": true}))])
}

fn stopping() -> StartTransfer {
    StartTransfer { name: "data".to_owned(), stop: true, ..StartTransfer::default() }
}

fn start(world: &mut World, direction: Direction, request: StartTransfer) -> PathId {
    world.checker.killed.push("shop_".to_owned());
    world.checker.wiped.extend(["volume@", "import@"].map(str::to_owned));
    let plan = world.try_change(Change::Transfer(id("/shop"), direction, request), false).unwrap();
    world.run(20.0);
    plan.apps.keys().next().unwrap().clone()
}

fn refusal(world: &mut World, direction: Direction, request: StartTransfer) -> TransferError {
    match world.try_change(Change::Transfer(id("/shop"), direction, request), false) {
        Err(Error::Transfer(error)) => error,
        other => panic!("{other:?}"),
    }
}

fn finish(world: &mut World, job: &PathId) -> Result<(), Error> {
    let outcome = world.execute(Command::FinishTransfer(job.clone()));
    world.run(20.0);
    outcome
}

fn journal_of_import(world: &World) -> Vec<&str> {
    let entries = world.scheduler.journal().after(0);
    entries.filter_map(|entry| entry.summary.strip_prefix("import of the volume data ")).collect()
}

#[test]
fn export_stops_only_writers_and_only_on_request() {
    let mut world = shop();
    let data = world.views(DB);
    let reader = world.ids(READER);
    let error = refusal(&mut world, Export, StartTransfer { stop: false, ..stopping() });
    assert!(matches!(error, TransferError::InUse { app, .. } if app == id(DB)));

    let job = start(&mut world, Export, stopping());
    assert_eq!(world.views(job.as_str()), data);
    assert_eq!(world.tasks(job.as_str(), |task| task.views[0].is_writable), [false]);
    assert!(world.ids(DB).is_empty());
    assert!(world.explain(DB).contains("an export has locked"), "{}", world.explain(DB));
    assert!(matches!(refusal(&mut world, Import, stopping()), TransferError::Unavailable(_)));

    finish(&mut world, &job).unwrap();
    assert_eq!((world.views(DB), world.ids(READER)), (data, reader));
}

#[test]
fn export_stops_no_task_of_an_app_that_has_given_up() {
    let mut db = user(DB, 2, json!({}));
    db["mezzo"]["restart"] = json!({"attempts": 0});
    let mut world = World::running(2, &[db]);
    world.cluster.report(&world.ids(DB)[0], TaskState::TaskFailed);
    world.run(20.0);

    let answer = world.try_change(Change::Transfer(id("/shop"), Export, stopping()), false);

    assert!(matches!(answer, Err(Error::GaveUp(app)) if app == id(DB)));
}

#[test]
fn export_interrupts_no_job() {
    const MIGRATION: &str = "/shop/migration";
    let mut migration = user(MIGRATION, 1, json!({}));
    migration["mezzo"]["job"] = json!({"runOnDeploy": true});
    migration["healthChecks"] = json!([]);
    migration.as_object_mut().unwrap().remove("instances");
    let mut world = shop();
    world.put(&[migration]);
    world.run(30.0);

    let error = refusal(&mut world, Export, stopping());
    assert!(matches!(error, TransferError::JobRunning { job, .. } if job == id(MIGRATION)));

    world.cluster.report(&world.ids(MIGRATION)[0], TaskState::TaskFinished);
    world.run(20.0);
    start(&mut world, Export, stopping());
}

#[test]
fn import_keeps_its_lock_through_a_failover_and_keeps_the_former_data() {
    let mut world = shop();
    let old = world.views(DB);
    let job = start(&mut world, Import, stopping());
    let new = world.views(job.as_str());
    assert!(new != old && new[0].0 == old[0].0, "{new:?}");

    world.fail_over();
    world.run(30.0);
    assert!(world.ids(DB).is_empty() && world.ids(READER).is_empty());

    finish(&mut world, &job).unwrap();
    assert_eq!([&world.views(DB), &world.views(READER)], [&new; 2]);
    assert_eq!((states(&world), world.cluster.volumes().len()), (vec![Used, Replaced], 2));
    assert_eq!(journal_of_import(&world), ["started", "completed"]);
}

#[test]
fn snapshot_of_imported_data_is_not_chosen_because_apply_imports_by_itself() {
    let mut world = shop();
    add_storage(&mut world);
    let job = start(&mut world, Import, stopping());
    finish(&mut world, &job).unwrap();

    succeed(&mut world, back_up());

    assert!(!latest_snapshot(&world).1.volumes[0].volume.chosen);
}

#[test]
fn import_that_ends_in_any_other_way_changes_nothing() {
    let endings: [fn(&mut World, &PathId); 4] = [
        |world, _| world.run(60.0),
        |world, job| _ = world.change(Change::RemoveApp(job.clone())),
        |world, job| world.execute(Command::StopRuns(job.clone())).unwrap(),
        |world, job| world.cluster.report(&world.ids(job.as_str())[0], TaskState::TaskFailed),
    ];
    for end in endings {
        let mut world = shop();
        let before = (world.views(DB), world.cluster.volumes());
        let job = start(&mut world, Import, stopping());

        end(&mut world, &job);
        world.run(15.0);
        assert_eq!(world.views(DB), before.0);
        assert!(finish(&mut world, &job).is_err());
        world.run(60.0);
        assert_eq!((world.views(DB), world.cluster.volumes()), before);
        assert_eq!(journal_of_import(&world), ["started", "abandoned"]);
    }
}

#[test]
fn transfer_that_cannot_start_stops_no_task() {
    let mut world = World::running(1, &[user(DB, 1, json!({"size": 600}))]);
    let tasks = world.ids(DB);

    let job = start(&mut world, Import, stopping());
    assert!(finish(&mut world, &job).is_err());
    assert_eq!(world.ids(DB), tasks);
}

#[test]
fn copying_waits_for_the_end_of_the_writer() {
    let mut world = shop();
    let plan = world.change(Change::Transfer(id("/shop"), Export, stopping()));
    let job = plan.apps.keys().next().unwrap();
    world.checker.killed.push("shop_".to_owned());
    while world.scheduler.awaited_by_transfer(job).is_err() {
        assert!(world.step(world.cluster.now_ms + 20_000));
    }

    assert_eq!(world.scheduler.awaited_by_transfer(job).unwrap(), [id(DB)].into());
    assert!(finish(&mut world, job).is_err());
    finish(&mut world, job).unwrap();
}

#[test]
fn release_outlasts_its_deadline_during_a_transfer() {
    let mut world = shop();
    let job = start(&mut world, Export, stopping());
    let mut update = user(DB, 1, json!({}));
    update["env"] = json!({"VERSION": "2"});
    update["mezzo"]["progressDeadline"] = json!(10);
    let plan = world.put(&[update]);
    world.run(30.0);
    assert!(world.ids(DB).is_empty());

    finish(&mut world, &job).unwrap();
    assert_eq!(world.state(&plan), DeploymentState::Succeeded);
}

#[test]
fn transfer_of_one_replica_leaves_the_other_replica_free() {
    let mut world = World::running(2, &[user(DB, 2, json!({"perReplica": true}))]);
    let before = world.views(DB);
    assert!(matches!(refusal(&mut world, Export, stopping()), TransferError::NoIndex(_)));

    let job = start(&mut world, Export, StartTransfer { index: Some(1), ..stopping() });
    world.cluster.report(&world.ids(DB)[0], TaskState::TaskFailed);
    world.run(20.0);
    assert_eq!([world.views(DB), world.views(job.as_str())].concat(), before);
}

#[test]
fn import_creates_an_external_volume() {
    let mut world = World::new(2);
    assert!(matches!(refusal(&mut world, Export, stopping()), TransferError::NoVolume(_)));
    let job = start(&mut world, Import, stopping());
    let imported = world.views(job.as_str());
    finish(&mut world, &job).unwrap();
    assert_eq!(states(&world), [Kept]);

    world.put(&[user(DB, 1, json!({"external": true}))]);
    world.run(20.0);
    assert_eq!(world.views(DB), imported);
}

#[test]
fn refuses_a_volume_whose_files_belong_to_users_of_the_machine() {
    let mut privileged = user(DB, 1, json!({}));
    privileged["container"]["docker"]["privileged"] = json!(true);
    let mut world = World::running(1, &[privileged]);
    assert!(matches!(refusal(&mut world, Import, stopping()), TransferError::HostOwners { .. }));
}

#[test]
fn transfer_that_waits_for_a_lost_machine_names_the_remedy() {
    for direction in [Import, Export] {
        let mut world = shop();
        world.cluster.set_unreachable(world.views(DB)[0].0, true);
        world.run(5.0);

        let job = start(&mut world, direction, stopping());
        let explanation = world.explain(job.as_str());
        assert!(explanation.contains("`mezzo app replace /shop/db.0`"), "{explanation}");
    }
}

#[test]
fn import_after_a_replacement_does_not_wait_for_the_lost_machine() {
    let mut world = shop();
    world.cluster.set_unreachable(world.views(DB)[0].0, true);
    world.run(20.0);
    world.checker.killed.push("shop_".to_owned());
    world.execute(Command::Replace { app: id(DB), index: 0 }).unwrap();
    world.run(20.0);

    let job = start(&mut world, Import, stopping());
    let imported = world.views(job.as_str()).remove(0);
    finish(&mut world, &job).unwrap();
    assert!(world.views(DB).contains(&imported));
}

#[test]
fn import_that_a_restore_interrupts_does_not_become_the_data() {
    let mut world = World::running(1, &[user(DB, 0, json!({}))]);
    let backup = world.records.clone();
    start(&mut world, Import, stopping());

    world.restore(&backup);
    world.run(60.0);
    assert_eq!(states(&world), [Contested]);
}
