//! Restores of snapshots into new volumes. `restore.rs` has the restores of the masters.

use mezzo_apps_core::{Change, OperationRequest};
use mezzo_apps_model::api::VolumeState::{Kept, Replaced, Used};
use mezzo_apps_model::backup::{OperationPhase, StartBackup, StartRestore};
use mezzo_backups::ErrorKind;
use serde_json::json;

use crate::disks::Content;
use crate::operations::{
    DB, WEB, add_storage, assert_no_remains, await_failure, back_up, finish, home, latest_snapshot,
    operation, places, refusal, restore, restore_of, run_until, run_until_step, running, shop,
    start, succeed, tasks, unfinished, writer,
};
use crate::steps::{Fault, Work};
use crate::volumes::states;
use crate::world::{World, id};

/// Returns the shop with a backup, and the request that restores this backup.
pub fn saved_shop() -> (World, OperationRequest) {
    let mut world = shop();
    succeed(&mut world, back_up());
    let request = restore(DB, latest_snapshot(&world));
    (world, request)
}

/// Checks that the next task of an app with both volumes starts on the data of the latest snapshot.
#[track_caller]
fn assert_starts_on_snapshot(world: &mut World, app: &str) {
    let old = world.ids(app);
    run_until(world, |world| world.ids(app).iter().any(|task| !old.contains(task)));

    let (_, volumes) = world.views(app).remove(0);
    let found = Vec::from_iter(volumes.iter().map(|volume| world.disks.content(volume)));
    assert_eq!(found, world.steps.contents(&latest_snapshot(world).1.id));
    assert!(!found.contains(&Content::Empty));
}

#[test]
fn restore_fills_new_volumes_while_the_apps_run_and_keeps_the_old_volumes() {
    let (mut world, request) = saved_shop();
    let before = tasks(&world);
    let agent = home(&world);

    let operation = start(&mut world, request);
    run_until_step(&mut world, Work::Restore);
    assert_eq!(tasks(&world), before);

    assert_starts_on_snapshot(&mut world, WEB);
    assert_eq!(finish(&mut world, &operation).phase, OperationPhase::Succeeded);
    assert_eq!((home(&world), states(&world)), (agent, vec![Used, Replaced, Used, Replaced]));
    assert_no_remains(&world);
}

#[test]
fn app_that_is_created_again_gets_the_restored_volume() {
    let (mut world, request) = saved_shop();
    succeed(&mut world, request);
    let restored = world.views(DB);

    world.change(Change::RemoveGroup(id("/shop")));
    world.run(30.0);
    world.update(DB, writer(DB, &["files"]));

    assert_eq!((world.views(DB), world.cluster.volumes().len()), (restored, 4));
}

#[test]
fn failed_restore_changes_no_volume_and_stops_no_task() {
    use ErrorKind::{Damaged, DiskFull, Unreachable, WrongPassword};

    for kind in [WrongPassword, Unreachable, DiskFull, Damaged] {
        let (mut world, request) = saved_shop();
        let before = (tasks(&world), world.cluster.volumes());
        world.steps.faults.insert(Work::Restore, Fault::Fails(kind));

        let operation = start(&mut world, request);

        let error = await_failure(&mut world, &operation);
        assert!(error.contains(&kind.because("simulated").to_string()), "{error}");
        assert_eq!((tasks(&world), world.cluster.volumes()), before);
        assert_no_remains(&world);
    }
}

#[test]
fn restore_is_refused_until_an_unreachable_agent_is_marked_as_gone() {
    let (mut world, request) = saved_shop();
    let lost = home(&world);
    world.cluster.set_unreachable(lost, true);
    world.run(5.0);

    for _ in 0..2 {
        let error = refusal(&mut world, request.clone());
        assert!(error.contains("mark-agent-gone"), "{error}");
        world.fail_over();
        world.run(5.0);
    }

    world.cluster.mark_gone(lost);
    world.run(5.0);
    world.fail_over();
    world.run(5.0);
    let operation = start(&mut world, request);
    assert_starts_on_snapshot(&mut world, WEB);
    assert_eq!(finish(&mut world, &operation).phase, OperationPhase::Succeeded);
    assert_ne!(home(&world), lost);
}

#[test]
fn restore_does_not_switch_while_the_old_writers_are_cut_off() {
    let (mut world, OperationRequest::Restore(target, mut request)) = saved_shop() else {
        unreachable!()
    };
    let before = places(&world);
    let old = home(&world);
    request.to = Some(format!("host{}", (old + 1) % 3));

    let operation = start(&mut world, OperationRequest::Restore(target, request));
    run_until_step(&mut world, Work::Restore);
    world.cluster.set_unreachable(old, true);
    await_failure(&mut world, &operation);

    world.cluster.set_unreachable(old, false);
    world.run(60.0);
    assert_eq!(places(&world), before);
}

#[test]
fn restore_into_another_project_leaves_the_original_alone() {
    let (mut world, _) = saved_shop();
    // The ledger knows only one project.
    world.ledger = None;
    let before = tasks(&world);

    let request = restore("/copy", latest_snapshot(&world));
    succeed(&mut world, request);
    world.put(&[writer("/copy/web", &["cache", "files"])]);

    assert_starts_on_snapshot(&mut world, "/copy/web");
    assert_eq!(tasks(&world), before);
}

#[test]
fn new_cluster_needs_only_the_storage() {
    let (old, _) = saved_shop();
    let request = restore("/shop", latest_snapshot(&old));
    let mut stopped = writer(WEB, &["cache", "files"]);
    stopped["instances"] = json!(0);
    let mut world = running(&[stopped]);
    world.steps = old.steps;
    add_storage(&mut world);

    succeed(&mut world, request);
    assert!(!states(&world).contains(&Replaced));

    world.put(&[json!({"id": WEB, "instances": 1})]);
    assert_starts_on_snapshot(&mut world, WEB);
}

#[test]
fn app_that_is_created_during_a_restore_never_starts_empty() {
    let (old, _) = saved_shop();
    let mut world = running(&[]);
    world.steps = old.steps;
    add_storage(&mut world);
    world.steps.faults.insert(Work::Restore, Fault::Hangs);

    let request = restore("/shop", latest_snapshot(&world));
    start(&mut world, request);
    world.update(WEB, writer(WEB, &["cache", "files"]));
    assert!(world.ids(WEB).is_empty());
    assert!(!states(&world).contains(&Kept));

    world.steps.faults.clear();
    assert_starts_on_snapshot(&mut world, WEB);
}

/// Returns two sets with backups, and the requests that restore the sets of `WEB` and of `DB`.
fn two_saved_sets() -> (World, [OperationRequest; 2]) {
    let mut world = running(&[writer(WEB, &["files"]), writer(DB, &["data"])]);
    add_storage(&mut world);

    let requests = [WEB, DB].map(|app| {
        succeed(&mut world, OperationRequest::BackUp(id(app), StartBackup::default()));
        restore("/shop", latest_snapshot(&world))
    });
    (world, requests)
}

#[test]
fn app_waits_for_a_restore_that_is_still_queued() {
    let (old, requests) = two_saved_sets();
    let mut world = running(&[]);
    world.steps = old.steps;
    add_storage(&mut world);
    world.steps.faults.insert(Work::Restore, Fault::Hangs);

    for request in requests {
        start(&mut world, request);
    }
    world.update(DB, writer(DB, &["data"]));
    assert!(world.ids(DB).is_empty());
}

#[test]
fn restore_does_not_wait_for_an_app_that_may_need_its_data() {
    let (mut world, requests) = two_saved_sets();
    world.update(WEB, json!({"cmd": "sick"}));

    let [web, db] = requests.map(|request| start(&mut world, request));
    assert_eq!(finish(&mut world, &db).phase, OperationPhase::Succeeded);
    assert_eq!(operation(&world, &web).phase, OperationPhase::Starting);
}

/// Returns two running replicas, each with a backup of its own volume.
fn saved_replicas() -> World {
    let mut db = writer(DB, &["data"]);
    db["instances"] = json!(2);
    let mut world = running(&[db]);
    add_storage(&mut world);

    world.operate(back_up()).unwrap();
    world.run(60.0);
    world
}

#[test]
fn refuses_to_restore_a_second_replica_while_the_app_runs() {
    let mut world = saved_replicas();
    let [first, second] = world.steps.snapshots().try_into().unwrap();
    world.steps.faults.insert(Work::Restore, Fault::Hangs);
    start(&mut world, restore(DB, first));

    let error = refusal(&mut world, restore(DB, second.clone()));
    assert!(error.contains("mezzo app scale /shop/db 0"), "{error}");

    world.update(DB, json!({"instances": 0}));
    start(&mut world, restore(DB, second));
}

#[test]
fn request_for_several_running_replicas_starts_nothing_without_force() {
    let mut world = saved_replicas();
    let [(repository, first), (_, second)] = world.steps.snapshots().try_into().unwrap();
    let both = restore_of(repository, vec![first, second]);

    let error = refusal(&mut world, OperationRequest::Restore(id(DB), both.clone()));
    assert!(error.contains("2 replicas"), "{error}");
    assert_eq!(unfinished(&world), []);

    let forced = OperationRequest::Restore(id(DB), StartRestore { force: true, ..both });
    let [first, second] = world.operate(forced).unwrap().try_into().unwrap();
    assert_eq!(
        [first, second].map(|own| finish(&mut world, &own.id).phase),
        [OperationPhase::Succeeded; 2]
    );
}

#[test]
fn restored_data_begins_a_new_lineage() {
    let (mut world, request) = saved_shop();
    let (_, first) = latest_snapshot(&world);

    succeed(&mut world, request);
    succeed(&mut world, back_up());

    let (_, second) = latest_snapshot(&world);
    assert_ne!(first.volumes[0].volume.lineage, second.volumes[0].volume.lineage);
    assert!(!first.volumes[0].volume.chosen && second.volumes[0].volume.chosen);
}
