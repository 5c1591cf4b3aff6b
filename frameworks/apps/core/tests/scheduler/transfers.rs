//! Imports and exports of a project's volumes.

use mezzo_apps_core::{
    Change, Command, Error, OperationError, OperationRequest, TransferError, VolumeId,
};
use mezzo_apps_model::api::VolumeState::{Contested, Kept, Replaced, Used};
use mezzo_apps_model::api::{DeploymentState, RunCommand};
use mezzo_apps_model::backup::Direction::{self, Export, Import};
use mezzo_apps_model::backup::{OperationPhase, StartTransfer};
use mezzo_proto::v1::TaskState;
use mezzo_tests_scripted_master::Task;
use serde_json::{Value, json};

use crate::cluster::{ClusterExt, ROLE};
use crate::operations::{
    self, add_storage, await_failure, back_up, latest_snapshot, operation, run_until,
    run_until_step, succeed,
};
use crate::steps::{Fault, Work};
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

fn request(direction: Direction, request: StartTransfer) -> OperationRequest {
    OperationRequest::Transfer(id("/shop"), StartTransfer { direction, ..request })
}

/// Returns the id of the operation.
fn start(world: &mut World, direction: Direction, transfer: StartTransfer) -> String {
    world.checker.killed.push("shop_".to_owned());
    world.checker.wiped.extend(["volume@", "import@"].map(str::to_owned));
    let id = operations::start(world, request(direction, transfer));
    world.run(20.0);
    id
}

fn refusal(world: &mut World, direction: Direction, transfer: StartTransfer) -> TransferError {
    match world.operate(request(direction, transfer)) {
        Err(Error::Operation(OperationError::Transfer(error))) => error,
        other => panic!("{other:?}"),
    }
}

fn finish(world: &mut World, id: &str) -> Result<(), Error> {
    let outcome = world.execute(Command::ConfirmCopy(id.to_owned()));
    world.run(20.0);
    outcome
}

fn task(world: &World, id: &str) -> Task {
    world.cluster.tasks[&operation(world, id).task.unwrap().task_id].clone()
}

/// Returns the agent and the volume of a transfer's task, in the form of [`World::views`].
fn views(world: &World, id: &str) -> Vec<(usize, Vec<String>)> {
    let task = task(world, id);
    vec![(task.agent, vec![task.views[0].volume.clone()])]
}

fn journal_of_import(world: &World) -> Vec<&str> {
    let entries = world.scheduler.journal().after(0);
    let texts = entries.filter_map(|entry| entry.summary.strip_prefix("import of data "));
    texts.map(|text| text.split(':').next().unwrap()).filter(|verb| *verb != "cancelled").collect()
}

#[test]
fn export_stops_only_writers_and_only_on_request() {
    let mut world = shop();
    let data = world.views(DB);
    let reader = world.ids(READER);
    let error = refusal(&mut world, Export, StartTransfer { stop: false, ..stopping() });
    assert!(matches!(error, TransferError::InUse { app, .. } if app == id(DB)));

    let transfer = start(&mut world, Export, stopping());
    assert_eq!(views(&world, &transfer), data);
    assert!(!task(&world, &transfer).views[0].is_writable);
    assert!(world.ids(DB).is_empty());
    assert!(world.explain(DB).contains("export has locked"), "{}", world.explain(DB));
    assert!(operations::refusal(&mut world, request(Import, stopping())).contains("has locked"));

    finish(&mut world, &transfer).unwrap();
    assert_eq!((world.views(DB), world.ids(READER)), (data, reader));
}

#[test]
fn export_stops_no_task_of_an_app_that_has_given_up() {
    let mut db = user(DB, 2, json!({}));
    db["mezzo"]["restart"] = json!({"attempts": 0});
    let mut world = World::running(2, &[db]);
    world.cluster.report(&world.ids(DB)[0], TaskState::TaskFailed);
    world.run(20.0);

    let answer = world.operate(request(Export, stopping()));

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
    let transfer = start(&mut world, Import, stopping());
    let new = views(&world, &transfer);
    assert!(new != old && new[0].0 == old[0].0, "{new:?}");

    world.fail_over();
    world.run(30.0);
    assert!(world.ids(DB).is_empty() && world.ids(READER).is_empty());

    finish(&mut world, &transfer).unwrap();
    assert_eq!([&world.views(DB), &world.views(READER)], [&new; 2]);
    assert_eq!((states(&world), world.cluster.volumes().len()), (vec![Used, Replaced], 2));
    assert_eq!(journal_of_import(&world), ["started", "succeeded"]);
}

#[test]
fn snapshot_of_imported_data_is_not_chosen_because_apply_imports_by_itself() {
    let mut world = shop();
    add_storage(&mut world);
    let transfer = start(&mut world, Import, stopping());
    finish(&mut world, &transfer).unwrap();

    succeed(&mut world, back_up());

    assert!(!latest_snapshot(&world).1.volumes[0].volume.chosen);
}

#[test]
fn import_that_ends_in_any_other_way_changes_nothing() {
    let endings: [fn(&mut World, &str); 3] = [
        |world, _| world.run(60.0),
        |world, id| world.execute(Command::CancelOperation(id.to_owned())).unwrap(),
        |world, id| world.cluster.report(&task(world, id).id, TaskState::TaskFailed),
    ];
    for end in endings {
        let mut world = shop();
        let before = (world.views(DB), world.cluster.volumes());
        let transfer = start(&mut world, Import, stopping());

        end(&mut world, &transfer);
        world.run(15.0);
        assert_eq!(world.views(DB), before.0);
        assert!(finish(&mut world, &transfer).is_err());
        world.run(60.0);
        assert_eq!((world.views(DB), world.cluster.volumes()), before);
        assert_eq!(journal_of_import(&world), ["started", "failed"]);
    }
}

#[test]
fn transfer_that_cannot_start_stops_no_task() {
    let mut world = World::running(1, &[user(DB, 1, json!({"size": 600}))]);
    let tasks = world.ids(DB);

    let transfer = start(&mut world, Import, stopping());
    assert!(await_failure(&mut world, &transfer).contains("no agent can take the new volumes"));
    assert_eq!(world.ids(DB), tasks);
}

#[test]
fn copying_waits_for_the_end_of_the_writer() {
    let mut world = shop();
    world.checker.killed.push("shop_".to_owned());
    let transfer = operations::start(&mut world, request(Export, stopping()));
    run_until(&mut world, |world| !operation(world, &transfer).stopped.is_empty());

    assert_eq!(operation(&world, &transfer).stopped, [id(DB)]);
    assert!(finish(&mut world, &transfer).is_err());
    finish(&mut world, &transfer).unwrap();
}

#[test]
fn release_outlasts_its_deadline_during_a_transfer() {
    let mut world = shop();
    let transfer = start(&mut world, Export, stopping());
    let mut update = user(DB, 1, json!({}));
    update["env"] = json!({"VERSION": "2"});
    update["mezzo"]["progressDeadline"] = json!(10);
    let plan = world.put(&[update]);
    world.run(30.0);
    assert!(world.ids(DB).is_empty());

    finish(&mut world, &transfer).unwrap();
    assert_eq!(world.state(&plan), DeploymentState::Succeeded);
}

#[test]
fn transfer_of_one_replica_leaves_the_other_replica_free() {
    let mut world = World::running(2, &[user(DB, 2, json!({"perReplica": true}))]);
    let before = world.views(DB);
    assert!(matches!(refusal(&mut world, Export, stopping()), TransferError::NoIndex(_)));

    let transfer = start(&mut world, Export, StartTransfer { index: Some(1), ..stopping() });
    world.cluster.report(&world.ids(DB)[0], TaskState::TaskFailed);
    world.run(20.0);
    assert_eq!([world.views(DB), views(&world, &transfer)].concat(), before);
}

#[test]
fn import_creates_an_external_volume() {
    let mut world = World::new(2);
    assert!(matches!(refusal(&mut world, Export, stopping()), TransferError::NoVolume(_)));
    let transfer = start(&mut world, Import, stopping());
    let imported = views(&world, &transfer);
    finish(&mut world, &transfer).unwrap();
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
fn transfer_on_a_lost_machine_names_the_remedy() {
    for direction in [Import, Export] {
        let mut world = shop();
        world.cluster.set_unreachable(world.views(DB)[0].0, true);
        world.run(5.0);

        let explanation = refusal(&mut world, direction, stopping()).to_string();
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

    let transfer = start(&mut world, Import, stopping());
    let imported = views(&world, &transfer).remove(0);
    finish(&mut world, &transfer).unwrap();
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

#[test]
fn transfer_does_not_wait_for_the_backup_of_another_set() {
    let mut other = user("/shop/other", 1, json!({}));
    other["mezzo"]["volumes"][0]["name"] = json!("files");
    let mut world = World::running(2, &[user(DB, 1, json!({})), other]);
    add_storage(&mut world);
    world.steps.faults.insert(Work::Upload, Fault::Hangs);
    operations::start(&mut world, OperationRequest::BackUp(id("/shop/other"), Default::default()));
    run_until_step(&mut world, Work::Upload);

    let transfer = start(&mut world, Export, stopping());
    finish(&mut world, &transfer).unwrap();

    assert_eq!(operation(&world, &transfer).phase, OperationPhase::Succeeded);
}

#[test]
fn simultaneous_imports_put_the_volumes_of_a_new_set_on_one_agent() {
    let mut db = user(DB, 0, json!({}));
    db["mezzo"]["volumes"].as_array_mut().unwrap().push(json!({"name": "logs", "path": "/logs"}));
    let mut world = World::running(3, &[db]);

    let transfers = ["data", "logs"].map(|name| {
        let transfer = StartTransfer { name: name.to_owned(), ..stopping() };
        operations::start(&mut world, request(Import, transfer))
    });
    world.run(20.0);

    assert_eq!(task(&world, &transfers[0]).agent, task(&world, &transfers[1]).agent);
    for transfer in transfers {
        finish(&mut world, &transfer).unwrap();
        assert_eq!(operation(&world, &transfer).phase, OperationPhase::Succeeded);
    }
}

#[test]
fn job_of_a_transfer_from_release_0_3_loses_its_volume() {
    let mut world = shop();
    let command = RunCommand { command: vec!["sleep".to_owned()], ..RunCommand::default() };
    let job = world.change(Change::Run(id(DB), command)).apps.keys().next().unwrap().clone();
    let prefix = format!("version:{job}");
    let (_, record) = world.records.iter_mut().find(|(key, _)| key.starts_with(&prefix)).unwrap();
    let mut version: Value = serde_json::from_slice(record).unwrap();
    version[2]["mezzo"]["job"]["oneOff"]["transfer"] =
        json!({"direction": "import", "index": null});
    *record = version.to_string().into();
    world.records.remove("framework:format");

    world.fail_over();

    assert!(world.scheduler.unreadable_records().is_empty());
    assert!(!world.scheduler.catalog().app(&job).unwrap().has_mounts());
}

fn volume_ids(world: &World) -> Vec<VolumeId> {
    world.scheduler.volumes(&id("/")).iter().map(|volume| volume.id.parse().unwrap()).collect()
}

#[test]
fn volume_is_not_deleted_during_its_export() {
    let mut world = World::new(2);
    let import = start(&mut world, Import, stopping());
    finish(&mut world, &import).unwrap();
    let export = start(&mut world, Export, stopping());

    assert!(world.execute(Command::DeleteVolumes(volume_ids(&world))).is_err());
    finish(&mut world, &export).unwrap();
}

#[test]
fn neither_a_replacement_nor_a_choice_aborts_an_import() {
    let mut world = shop();
    world.cluster.add_disk(10_000);
    let former = volume_ids(&world);
    let import = start(&mut world, Import, stopping());
    finish(&mut world, &import).unwrap();
    let import = start(&mut world, Import, stopping());
    let filled = views(&world, &import);

    assert!(world.execute(Command::Replace { app: id(DB), index: 0 }).is_err());
    assert!(world.keep(former).is_err());
    finish(&mut world, &import).unwrap();
    assert_eq!(world.views(DB), filled);
}

#[test]
fn import_outlasts_the_removal_of_the_apps() {
    let mut world = shop();
    let import = start(&mut world, Import, stopping());

    world.change(Change::RemoveGroup(id("/shop")));
    world.run(10.0);

    finish(&mut world, &import).unwrap();
    assert_eq!(operation(&world, &import).error, None);
    assert_eq!(states(&world), [Kept, Replaced]);
}

#[test]
fn failed_import_has_the_cause_that_its_client_has_named() {
    let mut world = shop();
    let import = start(&mut world, Import, stopping());
    let failure = || Command::FailCopy { id: import.clone(), cause: "tar: bad header".to_owned() };

    world.execute(failure()).unwrap();

    assert_eq!(await_failure(&mut world, &import), "tar: bad header");
    assert!(world.execute(failure()).is_err());
}

#[test]
fn export_can_follow_a_choice_at_once() {
    let mut world = World::new(2);
    let mut first = Vec::new();
    for _ in 0..2 {
        first = volume_ids(&world);
        let import = start(&mut world, Import, stopping());
        finish(&mut world, &import).unwrap();
    }
    world.disks.choose(first[0].as_str());
    world.keep(first.clone()).unwrap();

    let export = start(&mut world, Export, stopping());
    assert_eq!(task(&world, &export).views[0].volume, first[0].as_str());
    finish(&mut world, &export).unwrap();
}

#[test]
fn import_can_follow_a_replacement_at_once() {
    let mut world = shop();
    world.checker.killed.push("shop_".to_owned());
    world.execute(Command::Replace { app: id(DB), index: 0 }).unwrap();
    run_until(&mut world, |world| volume_ids(world).len() == 2);

    let import = start(&mut world, Import, stopping());
    let filled = views(&world, &import);
    finish(&mut world, &import).unwrap();
    assert_eq!(world.views(DB), filled);
}

#[test]
fn volume_of_a_further_replica_gets_the_role_of_the_other_replicas() {
    let mut world = World::new(2);
    for (index, role) in [(0, None), (1, Some("other".to_owned()))] {
        let import =
            start(&mut world, Import, StartTransfer { index: Some(index), role, ..stopping() });
        finish(&mut world, &import).unwrap();
    }

    let roles = world.scheduler.volumes(&id("/shop")).into_iter().map(|volume| volume.role);
    assert_eq!(Vec::from_iter(roles), [ROLE; 2]);
}

#[test]
fn import_does_not_fill_a_namesake_of_a_persistent_volume() {
    let mut world = crate::resident_data::database();
    for direction in [Import, Export] {
        let error = refusal(&mut world, direction, stopping());
        assert!(matches!(error, TransferError::Persistent { .. }), "{error}");
    }
}

#[test]
fn replaced_instance_is_said_to_wait_for_its_old_task() {
    let mut world = World::running(2, &[user(DB, 1, json!({}))]);
    world.checker.killed.push("shop_".to_owned());
    let task = world.ids(DB).remove(0);
    world.execute(Command::Replace { app: id(DB), index: 0 }).unwrap();
    world.cluster.delay_exit(&task, 20_000);
    world.run(10.0);

    assert!(!world.explain(DB).contains("no agent has offered"), "{}", world.explain(DB));
}
