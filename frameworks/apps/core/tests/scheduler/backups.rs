//! Storages, backups and their schedules.

use mezzo_apps_core::{Change, Command, Error, OperationRequest, Source};
use mezzo_apps_model::backup::{
    DEFINITIONS_FORMAT, ForgetBackups, OperationPhase, SnapshotDefinitions, StartBackup,
};
use mezzo_apps_model::{App, BackupMode};
use mezzo_backups::{Action, ErrorKind, Kind, Step};
use mezzo_proto::v1::TaskState;
use serde_json::{Value, json};

use crate::cluster::ROLE;
use crate::data_ledger::PROJECT;
use crate::data_owner::{keep, replace, volumes};
use crate::disks::Content;
use crate::operations::{
    DB, WEB, add_storage, assert_no_remains, await_failure, back_up, backups, finish, history,
    home, latest_snapshot, move_db, operation, places, refusal, run_until, run_until_step, running,
    shop, start, storage, succeed, tasks, writer,
};
use crate::projects::{file, release};
use crate::steps::Fault;
use crate::steps::Work::{Check, Commit, Snapshot, Upload};
use crate::world::{World, app, by_ann, id};

const JOB: &str = "/shop/report";
const HOUR_SECONDS: f64 = 3600.0;

pub fn back_up_with_stop() -> OperationRequest {
    let request = StartBackup { mode: Some(BackupMode::Stop), ..StartBackup::default() };
    OperationRequest::BackUp(id(DB), request)
}

/// Returns the shop shortly after midnight, with a backup at each full hour.
fn hourly_shop() -> World {
    let mut world = shop();
    let mut db = writer(DB, &["files"]);
    db["mezzo"]["backup"] = json!({"cron": "0 * * * *", "keep": "7d,4w"});
    world.update(DB, db);
    world
}

#[test]
fn storage_takes_effect_only_if_its_test_succeeds() {
    let mut world = shop();
    world.steps.faults.insert(Check, Fault::Fails(ErrorKind::WrongPassword));

    let test = start(&mut world, OperationRequest::SetStorage(storage("other")));
    assert!(await_failure(&mut world, &test).contains("the password does not open"));

    world.fail_over();
    assert_eq!(world.scheduler.backup_storage(ROLE), Some(&storage("bucket")));
}

#[test]
fn snapshot_that_is_removed_or_in_a_former_storage_is_no_backup() {
    let mut world = shop();
    succeed(&mut world, back_up());
    succeed(&mut world, OperationRequest::SetStorage(storage("bucket")));
    assert!(backups(&world).last_backup.is_some());

    let (repository, snapshot) = latest_snapshot(&world);
    let forget = ForgetBackups { role: ROLE.to_owned(), repository, ids: vec![snapshot.id] };
    succeed(&mut world, OperationRequest::Forget(forget));
    assert_eq!(backups(&world).last_backup, None);

    succeed(&mut world, back_up());
    succeed(&mut world, OperationRequest::SetStorage(storage("other")));
    assert_eq!(backups(&world).last_backup, None);
}

#[test]
fn return_to_a_replaced_volume_brings_no_lost_backup_back() {
    for is_forgotten in [true, false] {
        let mut world = running(&[writer(DB, &["files"])]);
        add_storage(&mut world);
        succeed(&mut world, back_up());
        let former = volumes(&world).remove(0);
        assert!(replace(&mut world, &id(DB), 0));
        world.run(30.0);

        let (repository, snapshot) = latest_snapshot(&world);
        let forget = ForgetBackups { role: ROLE.to_owned(), repository, ids: vec![snapshot.id] };
        let request = if is_forgotten {
            OperationRequest::Forget(forget)
        } else {
            OperationRequest::SetStorage(storage("other"))
        };
        succeed(&mut world, request);

        assert!(keep(&mut world, &former));
        assert_eq!(backups(&world).last_backup, None, "{is_forgotten}");
    }
}

#[test]
fn backup_that_ends_in_a_former_storage_is_no_backup() {
    let mut world = shop();
    world.steps.faults.insert(Commit, Fault::Hangs);
    let backup = start(&mut world, back_up());
    run_until_step(&mut world, Commit);
    succeed(&mut world, OperationRequest::SetStorage(storage("other")));

    world.steps.faults.clear();
    let ended = finish(&mut world, &backup);

    assert_eq!(backups(&world).last_backup, None);
    assert!(ended.backup.unwrap().warning.unwrap().contains("former storage"));
}

#[test]
fn step_gets_the_pinned_versions_of_its_secrets() {
    let mut world = shop();
    start(&mut world, back_up());

    let mut secrets = run_until_step(&mut world, Upload).secrets;
    secrets.sort();
    assert_eq!(secrets, ["backup-password@1", "backup-secret-key@2"]);
}

#[test]
fn refuses_a_role_without_storage_and_files_of_the_machines_users() {
    let mut world = shop();
    world.execute(Command::RemoveBackupStorage(ROLE.to_owned())).unwrap();
    assert!(refusal(&mut world, back_up()).contains("mezzo backup storage set"));

    let mut privileged = writer(DB, &["files"]);
    privileged["container"] = json!({"docker": {"image": "db", "privileged": true}});
    let mut world = running(&[privileged]);
    add_storage(&mut world);
    assert!(refusal(&mut world, back_up()).contains("privileged"));
}

#[test]
fn backup_pauses_the_whole_set_and_restarts_nothing() {
    let mut world = shop();
    let before = tasks(&world);

    let ended = succeed(&mut world, back_up());

    let (_, snapshot) = latest_snapshot(&world);
    assert_eq!(history(&world), [Upload, Snapshot, Commit]);
    assert!(matches!(
        world.steps.contents(&snapshot.id)[..],
        [Content::After(_), Content::After(_)]
    ));
    assert_eq!(snapshot.origin.apps, [DB, WEB]);
    assert_eq!(ended.downtime.unwrap().0.as_secs(), 1);
    assert_eq!(tasks(&world), before);
    assert_no_remains(&world);

    world.fail_over();
    assert_eq!(backups(&world).last_backup.unwrap().id, snapshot.id);
}

/// Returns an app of the project with a definition of over 200 kB.
fn large_app(name: &str) -> Value {
    let text = "ä".repeat(50_000);
    app(name, 0, json!({"env": {"FIRST": text, "SECOND": text}}))
}

/// Makes a backup, and returns the ids of the apps that its commit has got, and its warning.
fn saved_apps(world: &mut World) -> (Vec<String>, Option<String>) {
    let backup = start(world, back_up());
    let variables = run_until_step(world, Commit).env;
    let json = Step::join_definitions(|name| variables.get(name).cloned());
    let SnapshotDefinitions::<App> { apps } = DEFINITIONS_FORMAT.read(json.as_bytes()).unwrap();

    finish(world, &backup);
    let ids = apps.iter().map(|app| app.id.to_string()).collect();
    (ids, backups(world).last_backup.unwrap().warning)
}

#[test]
fn definitions_without_a_format_stay_readable() {
    let read = |json: &str| DEFINITIONS_FORMAT.read::<SnapshotDefinitions<App>>(json.as_bytes());
    let stored = include_str!("records/19.tsv").lines().filter(|line| line.starts_with("version:"));
    let records = stored.map(|line| line.split_once('\t').unwrap().1);
    let records = records.map(|json| serde_json::from_str::<serde_json::Value>(json).unwrap());
    let apps = records.map(|record| record[2].to_string());
    let apps = Vec::from_iter(apps.filter(|app| app != "null"));

    assert_eq!(read(&format!("[{}]", apps.join(","))).unwrap().apps.len(), apps.len());
    assert!(read("null").unwrap().apps.is_empty() && !apps.is_empty());
}

#[test]
fn snapshot_gets_large_definitions() {
    let mut world = shop();
    world.put(&[large_app("/shop/a"), large_app("/shop/b")]);

    let (ids, warning) = saved_apps(&mut world);

    assert_eq!(ids, ["/shop/a", "/shop/b", DB, WEB]);
    assert_eq!(warning, None);
}

#[test]
fn backup_names_the_definitions_that_do_not_fit() {
    let mut world = shop();
    world.put(&["/shop/a", "/shop/b", "/shop/c"].map(large_app));

    let (ids, warning) = saved_apps(&mut world);

    let warning = warning.expect("the backup should warn");
    assert!(warning.contains("lacks the definitions of /shop/c,"), "{warning}");
    assert_eq!(ids, ["/shop/a", "/shop/b", DB, WEB]);
}

#[test]
fn backup_with_a_stop_starts_the_apps_before_it_commits() {
    let mut world = shop();
    let before = places(&world);
    world.steps.faults.insert(Commit, Fault::Hangs);
    let backup = start(&mut world, back_up_with_stop());

    run_until_step(&mut world, Upload);
    assert_eq!(places(&world), before);
    run_until_step(&mut world, Snapshot);
    assert_eq!(places(&world), []);
    run_until_step(&mut world, Commit);
    world.run(5.0);
    assert_eq!(places(&world), before);

    world.steps.faults.clear();
    assert_eq!(finish(&mut world, &backup).phase, OperationPhase::Succeeded);
}

#[test]
fn backup_stops_no_task_of_an_app_that_has_given_up() {
    let mut db = writer(DB, &["files"]);
    db["instances"] = json!(2);
    db["mezzo"]["restart"] = json!({"attempts": 0});
    let mut world = running(&[db]);
    add_storage(&mut world);
    world.cluster.report(&world.ids(DB)[0], TaskState::TaskFailed);
    world.run(30.0);
    let survivor = world.ids(DB);
    assert_eq!(survivor.len(), 1);

    let backup = start(&mut world, back_up_with_stop());

    let error = await_failure(&mut world, &backup);
    assert_eq!(world.ids(DB), survivor);
    assert!(error.contains("`mezzo app restart /shop/db`"), "{error}");
}

/// Starts a job in the shop's set, and returns its task.
fn start_job(world: &mut World, is_migration: bool) -> String {
    let mut job = writer(JOB, &["files"]);
    job["mezzo"]["job"] = json!({"runOnDeploy": is_migration});
    job.as_object_mut().unwrap().retain(|key, _| key != "instances");
    job["healthChecks"] = json!([]);

    world.put(&[job]);
    world.run(30.0);
    world.ids(JOB).remove(0)
}

#[test]
fn backup_and_move_stop_their_set_only_after_its_jobs() {
    for is_migration in [false, true] {
        for request in [back_up_with_stop(), move_db()] {
            let mut world = shop();
            let task = start_job(&mut world, is_migration);
            let before = tasks(&world);

            let started = start(&mut world, request);
            run_until(&mut world, |world| {
                operation(world, &started).phase == OperationPhase::Stopping
            });
            world.run(60.0);
            assert_eq!(world.ids(JOB), [task.as_str()]);
            assert_eq!(tasks(&world), before);

            world.cluster.report(&task, TaskState::TaskFinished);
            assert_eq!(finish(&mut world, &started).phase, OperationPhase::Succeeded);
        }
    }
}

#[test]
fn scheduled_backup_that_a_long_job_has_prevented_is_repeated_soon() {
    let mut world = shop();
    let mut db = writer(DB, &["files"]);
    db["mezzo"]["backup"] = json!({"cron": "0 1 * * *", "mode": "stop"});
    world.put(&[db]);
    let task = start_job(&mut world, false);

    world.run(HOUR_SECONDS + 600.0);
    assert_eq!((world.ids(JOB), world.steps.snapshots().len()), (vec![task.clone()], 0));

    world.cluster.report(&task, TaskState::TaskFinished);
    world.run(HOUR_SECONDS / 2.0);
    assert_eq!(world.steps.snapshots().len(), 1);
}

#[test]
fn scheduled_backup_pauses_an_app_whose_stop_might_lose_files() {
    for (volume, is_down, warning) in [
        (Some("/var/spool"), false, Some("/shop/db would lose the files in /var/spool")),
        (None, true, Some("could not be checked")),
        (None, false, None),
    ] {
        let mut world = running(&[scheduled(DB, json!({"cron": "@hourly", "mode": "stop"}))]);
        add_storage(&mut world);
        let old = world.ids(DB);
        world.registry.volumes.extend(volume.map(str::to_owned));
        world.registry.is_down = is_down;

        world.run(1.5 * HOUR_SECONDS);

        let actual = backups(&world).last_backup.unwrap().warning.unwrap_or_default();
        assert!(warning.map_or(actual.is_empty(), |text| actual.contains(text)), "{actual}");
        assert_eq!(world.ids(DB) == old, warning.is_some());
    }
}

#[test]
fn pass_whose_pause_has_not_held_is_never_committed() {
    for fault in [Fault::Hangs, Fault::LosesPause, Fault::IgnoresPause] {
        let mut world = shop();
        world.steps.faults.insert(Snapshot, fault);

        let backup = start(&mut world, back_up());

        let error = await_failure(&mut world, &backup);
        assert!(error.contains("pause"), "{fault:?}: {error}");
        assert!(!history(&world).contains(&Commit), "{fault:?}");
    }
}

#[test]
fn failed_backup_leaves_the_apps_running_and_the_last_good_backup_listed() {
    for work in [Upload, Snapshot, Commit] {
        for request in [back_up(), back_up_with_stop()] {
            let mut world = shop();
            let before = places(&world);
            let good = succeed(&mut world, back_up()).backup;
            world.steps.faults.insert(work, Fault::Fails(ErrorKind::Unreachable));

            let backup = start(&mut world, request);

            let error = await_failure(&mut world, &backup);
            assert!(error.contains("could not reach the backup storage"), "{error}");
            assert_eq!(backups(&world).last_backup, good);
            assert!(backups(&world).last_failure.is_some());
            assert_eq!(places(&world), before);
            assert_no_remains(&world);
        }
    }
}

#[test]
fn killed_step_is_repeated() {
    for work in [Upload, Snapshot, Commit] {
        let mut world = shop();
        world.steps.faults.insert(work, Fault::Crashes);
        let backup = start(&mut world, back_up());

        run_until_step(&mut world, work);
        world.steps.faults.clear();

        assert_eq!(finish(&mut world, &backup).phase, OperationPhase::Succeeded, "{work:?}");
        assert_eq!(world.steps.snapshots().len(), 1);
    }
}

#[test]
fn backup_survives_an_answer_that_overtakes_the_result_of_its_step() {
    for work in [Upload, Snapshot, Commit] {
        let mut world = shop();
        let backup = start(&mut world, back_up());

        // The result waits behind the unacknowledged TASK_RUNNING.
        let task = run_until_step(&mut world, work);
        world.cluster.events.clear();
        run_until(&mut world, |world| !world.cluster.tasks.contains_key(&task.id));
        world.reconnect();

        assert_eq!(finish(&mut world, &backup).phase, OperationPhase::Succeeded, "{work:?}");
    }
}

#[test]
fn sets_of_one_repository_take_turns() {
    let mut world = running(&[writer(DB, &["files"]), writer(WEB, &["cache"])]);
    add_storage(&mut world);

    let started = world.operate(OperationRequest::BackUp(id(PROJECT), StartBackup::default()));
    world.run(60.0);

    for backup in started.unwrap() {
        assert_eq!(operation(&world, &backup.id).phase, OperationPhase::Succeeded);
    }
    assert_eq!(history(&world), [[Upload, Snapshot, Commit]; 2].concat());
}

#[test]
fn lost_agent_does_not_block_the_backups_of_other_sets() {
    let mut db = writer(DB, &["data"]);
    db["instances"] = json!(2);
    let mut world = running(&[db]);
    add_storage(&mut world);
    let backups = world.operate(back_up()).unwrap();

    let task = run_until_step(&mut world, Upload);
    world.cluster.set_unreachable(task.agent, true);

    let phases = Vec::from_iter(backups.iter().map(|backup| finish(&mut world, &backup.id).phase));
    assert!(
        phases.contains(&OperationPhase::Failed) && phases.contains(&OperationPhase::Succeeded),
        "{phases:?}"
    );
}

#[test]
fn schedule_survives_a_failover_and_an_apply_that_names_none() {
    let mut world = hourly_shop();
    world.apply(&[writer(DB, &["files"])]).unwrap();
    world.run(HOUR_SECONDS);
    world.fail_over();
    world.run(HOUR_SECONDS);

    let snapshots = world.steps.snapshots();
    let kinds = Vec::from_iter(snapshots.iter().map(|(_, snapshot)| snapshot.origin.kind));
    assert_eq!(kinds, [Kind::Scheduled; 2]);
    let Action::Commit { keep, .. } = &world.steps.history.last().unwrap().action else { panic!() };
    assert_eq!(*keep, "7d,4w".parse().ok());
    assert!(!backups(&world).overdue);
}

/// Returns a writer of the volume `files`, with this value of `mezzo.backup`.
fn scheduled(name: &str, backup: Value) -> Value {
    let mut app = writer(name, &["files"]);
    app["mezzo"]["backup"] = backup;
    app
}

/// Returns the retention with which the next scheduled backup removes snapshots.
fn next_retention(world: &mut World) -> String {
    world.steps.history.clear();
    world.run(1.5 * HOUR_SECONDS);

    let mut actions = world.steps.history.iter().map(|step| &step.action);
    let keep = actions.find_map(|action| match action {
        Action::Commit { keep, .. } => *keep,
        _ => None,
    });
    keep.unwrap().to_string()
}

#[test]
fn retention_outlasts_a_rename_and_a_removal_until_a_user_changes_it() {
    let renamed = "/shop/postgres";
    let mut world = running(&[scheduled(DB, json!({"cron": "@hourly", "keep": "12m"}))]);
    add_storage(&mut world);
    assert_eq!(next_retention(&mut world), "12m");

    release(&mut world, &[scheduled(renamed, json!("@hourly"))]);
    assert_eq!(next_retention(&mut world), "24,24h,7d,4w,12m");

    world.change(Change::RemoveApp(id(renamed)));
    world.run(60.0);
    world.fail_over();
    world.put(&[scheduled(DB, json!("@hourly"))]);
    assert_eq!(next_retention(&mut world), "24,24h,7d,4w,12m");

    world.put(&[scheduled(DB, json!({"cron": "@hourly", "keep": "3d"}))]);
    assert_eq!(next_retention(&mut world), "3d");
}

#[test]
fn retention_from_a_backup_of_the_masters_spares_the_earlier_snapshots() {
    let mut world = running(&[scheduled(DB, json!("@hourly"))]);
    add_storage(&mut world);
    let backup = world.records.clone();
    world.put(&[scheduled(DB, json!({"cron": "@hourly", "keep": "12m"}))]);
    assert_eq!(next_retention(&mut world), "12m");
    let (_, protected) = latest_snapshot(&world);

    world.restore(&backup);
    world.run(60.0);
    world.fail_over();
    assert_eq!(next_retention(&mut world), "24,24h,7d,4w");

    let last = &world.steps.history.last().unwrap().action;
    let Action::Commit { keep_since_ms, origin, .. } = last else { panic!("{last:?}") };
    assert!((protected.origin.time_ms + 1..origin.time_ms).contains(keep_since_ms));
}

#[test]
fn rename_needs_force_if_it_ends_the_schedule_of_a_mounted_volume() {
    let rename = |app: Value| {
        let mut world = running(&[scheduled(DB, json!("@hourly"))]);
        world.request(file(&world, &[app]), by_ann(Source::File), false)
    };

    let refusal = rename(writer("/shop/postgres", &["files"])).unwrap_err().to_string();
    assert!(refusal.contains("the backups of files end"), "{refusal}");
    rename(scheduled("/shop/postgres", json!("@daily"))).unwrap();
    let Err(Error::Unconfirmed(off)) = rename(scheduled(DB, json!("off"))) else { panic!() };
    assert_eq!(off.0[0].implied_by, Some(mezzo_harms::ImpliedBy::Request));
}

#[test]
fn times_that_pass_without_a_scheduler_give_one_late_backup() {
    let mut world = hourly_shop();

    world.cluster.now_ms += 5 * 3_600_000;
    world.fail_over();
    world.run(300.0);

    assert_eq!(world.steps.snapshots().len(), 1);
}

#[test]
fn set_is_overdue_while_its_agent_is_lost() {
    let mut world = hourly_shop();
    let agent = home(&world);

    world.cluster.set_unreachable(agent, true);
    world.run(4.0 * HOUR_SECONDS);
    assert!(backups(&world).overdue, "{:#?}", backups(&world));

    world.cluster.set_unreachable(agent, false);
    world.run(HOUR_SECONDS);
    let state = backups(&world);
    assert!(!state.overdue && state.last_failure.is_none(), "{state:#?}");
}

#[test]
fn contested_set_becomes_overdue() {
    let mut world = hourly_shop();
    world.run(HOUR_SECONDS);
    succeed(&mut world, move_db());

    world.restore(&world.records.clone());
    world.run(60.0);
    assert!(!backups(&world).overdue);
    world.run(3.0 * HOUR_SECONDS);

    let state = backups(&world);
    assert!(state.overdue, "{state:#?}");
    assert!(state.refusal.unwrap().contains("mezzo app volumes keep"));
}

#[test]
fn backup_of_an_old_volume_does_not_count_for_its_empty_successor() {
    let mut world = shop();
    succeed(&mut world, back_up());
    let (_, first) = latest_snapshot(&world);

    assert!(replace(&mut world, &id(DB), 0));
    world.run(30.0);
    assert_eq!(backups(&world).last_backup, None);

    succeed(&mut world, back_up());
    let (_, second) = latest_snapshot(&world);
    assert_ne!(first.volumes[0].volume.lineage, second.volumes[0].volume.lineage);
    assert!(!second.volumes[0].volume.chosen);
}
