//! Moves of sets to other agents. The [`Disks`](crate::disks) check that no move loses a write.

use mezzo_apps_core::{Change, Command, OperationRequest};
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::VolumeState::{Replaced, Used};
use mezzo_apps_model::backup::{Operation, OperationPhase, StartBackup, StartMove};
use mezzo_backups::ErrorKind;
use serde_json::json;

use crate::data_owner::volumes;
use crate::operations::{
    DB, WEB, add_storage, assert_no_remains, await_failure, back_up, backups, copy, finish,
    history, home, latest_snapshot, move_db, operation, places, refusal, report_clients, run_until,
    run_until_step, running, shop, start, succeed, tasks, unfinished, writer,
};
use crate::steps::Fault;
use crate::steps::Work::{self, Commit, Prefill, Restore, Snapshot, Upload};
use crate::volumes::states;
use crate::world::{World, app, id};

const STEPS: [Work; 5] = [Upload, Prefill, Snapshot, Commit, Restore];

fn move_to(agent: usize) -> OperationRequest {
    let to = Some(format!("host{agent}"));
    OperationRequest::Move(id(DB), StartMove { to, ..StartMove::default() })
}

fn other_agent(world: &World) -> usize {
    (home(world) + 1) % 3
}

/// Starts a move without a storage, and runs until its client may copy.
fn await_copy() -> (World, Operation) {
    let mut world = running(&[writer(DB, &["files"]), writer(WEB, &["cache", "files"])]);
    let id = start(&mut world, move_db());
    run_until(&mut world, |world| operation(world, &id).phase == OperationPhase::Stopping);
    report_clients(&mut world);
    run_until(&mut world, |world| operation(world, &id).copy.is_some());

    let copying = operation(&world, &id);
    (world, copying)
}

#[test]
fn move_stops_the_set_only_for_the_last_changes_and_keeps_the_old_volumes() {
    let mut world = shop();
    let before = tasks(&world);
    let target = other_agent(&world);

    let id = start(&mut world, move_to(target));
    run_until_step(&mut world, Prefill);
    assert_eq!(tasks(&world), before);
    let ended = finish(&mut world, &id);

    assert_eq!((ended.phase, history(&world)), (OperationPhase::Succeeded, STEPS.into()));
    assert!(ended.downtime.unwrap().0.as_secs() < 5, "{ended:#?}");
    assert_eq!([DB, WEB].map(|app| world.tasks(app, |task| task.agent)), [[target]; 2]);
    assert_eq!(states(&world), [Used, Replaced, Used, Replaced]);
    assert_no_remains(&world);
}

#[test]
fn moved_set_keeps_its_lineage_and_its_last_backup() {
    let mut world = shop();
    succeed(&mut world, back_up());
    let (_, before) = latest_snapshot(&world);

    succeed(&mut world, move_db());
    assert!(backups(&world).last_backup.is_some());

    succeed(&mut world, back_up());
    assert_eq!(latest_snapshot(&world).1.volumes, before.volumes);
}

#[test]
fn failed_or_cancelled_move_continues_on_the_old_volumes() {
    let faults = [Fault::Fails(ErrorKind::DiskFull), Fault::Crashes, Fault::Hangs];
    for work in STEPS {
        for fault in faults {
            let mut world = shop();
            let before = (places(&world), world.cluster.volumes());
            world.steps.faults.insert(work, fault);

            let id = start(&mut world, move_db());
            if fault == Fault::Hangs {
                run_until_step(&mut world, work);
                world.execute(Command::CancelOperation(id.clone())).unwrap();
            }

            await_failure(&mut world, &id);
            assert_eq!((places(&world), world.cluster.volumes()), before, "{work:?} {fault:?}");
            assert_no_remains(&world);
        }
    }
}

#[test]
fn step_that_hangs_does_not_keep_the_set_stopped() {
    for work in [Snapshot, Commit, Restore] {
        let mut world = shop();
        let before = places(&world);
        world.steps.faults.insert(work, Fault::Hangs);

        let id = start(&mut world, move_db());

        await_failure(&mut world, &id);
        assert_eq!(places(&world), before, "{work:?}");
    }
}

#[test]
fn set_continues_on_its_old_volumes_if_the_target_is_lost() {
    for work in STEPS {
        let mut world = shop();
        let before = (places(&world), world.cluster.volumes());
        let target = other_agent(&world);
        let id = start(&mut world, move_to(target));

        run_until_step(&mut world, work);
        world.cluster.set_unreachable(target, true);
        await_failure(&mut world, &id);
        assert_eq!(places(&world), before.0, "{work:?}");

        world.cluster.set_unreachable(target, false);
        world.run(120.0);
        assert_eq!((places(&world), world.cluster.volumes()), before, "{work:?}");
        assert_no_remains(&world);
    }
}

#[test]
fn move_does_not_copy_while_the_writers_are_cut_off() {
    let mut world = shop();
    let before = places(&world);
    let source = home(&world);
    let id = start(&mut world, move_db());

    run_until_step(&mut world, Prefill);
    world.cluster.set_unreachable(source, true);
    await_failure(&mut world, &id);

    world.cluster.set_unreachable(source, false);
    world.run(60.0);
    assert_eq!((places(&world), history(&world)), (before, vec![Upload, Prefill]));
}

#[test]
fn moved_set_never_returns_to_its_old_volumes_by_itself() {
    let mut world = shop();
    let target = other_agent(&world);
    start(&mut world, move_to(target));
    run_until(&mut world, |world| world.tasks(DB, |task| task.agent) == [target]);

    world.cluster.mark_gone(target);
    world.fail_over();
    world.run(4000.0);

    assert_eq!((places(&world), unfinished(&world)), (vec![], vec![]));
}

#[test]
fn move_without_room_on_its_target_stops_no_task() {
    let mut world = shop();
    let before = tasks(&world);
    let target = other_agent(&world);
    let constraints = json!([["hostname", "IS", format!("host{target}")]]);
    world.update("/other", app("/other", 1, json!({"mem": 8000, "constraints": constraints})));

    let id = start(&mut world, move_to(target));

    let error = await_failure(&mut world, &id);
    assert!(error.contains("not enough mem"), "{error}");
    assert_eq!(tasks(&world), before);
    assert_no_remains(&world);
}

#[test]
fn move_keeps_the_room_of_the_set_on_both_agents() {
    let mut world = shop();
    let target = other_agent(&world);
    let id = start(&mut world, move_to(target));

    run_until_step(&mut world, Snapshot);
    let anywhere = json!({"mem": 8000, "constraints": [["hostname", "UNIQUE"]]});
    world.put(&[app("/other", 3, anywhere)]);
    run_until_step(&mut world, Restore);
    assert_eq!(world.ids("/other").len(), 1);

    assert_eq!(finish(&mut world, &id).phase, OperationPhase::Succeeded);
    assert_eq!((home(&world), world.ids("/other").len()), (target, 2));
}

#[test]
fn release_that_adds_a_volume_during_a_move_does_not_split_the_set() {
    for work in STEPS {
        let mut world = shop();
        let id = start(&mut world, move_db());
        run_until_step(&mut world, work);

        let change = world.define(&[writer(WEB, &["cache", "files", "logs"])]);
        let is_accepted = world.try_change(change, true).is_ok();
        finish(&mut world, &id);

        let db = world.views(DB).remove(0);
        let web = world.views(WEB).remove(0);
        assert_eq!((web.0, web.1.len()), (db.0, if is_accepted { 3 } else { 2 }), "{work:?}");
        assert_no_remains(&world);
    }
}

#[test]
fn removal_of_the_project_during_a_move_keeps_its_data() {
    for work in STEPS {
        let mut world = shop();
        let operation = start(&mut world, move_db());
        run_until_step(&mut world, work);

        world.change(Change::RemoveGroup(id("/shop")));
        finish(&mut world, &operation);
        assert_no_remains(&world);

        world.update(DB, writer(DB, &["files"]));
        assert_eq!(world.ids(DB).len(), 1, "{work:?}");
    }
}

#[test]
fn replicas_move_one_after_the_other() {
    let mut db = writer(DB, &["data"]);
    db["instances"] = json!(2);
    let mut world = running(&[db]);
    add_storage(&mut world);
    let before = world.views(DB);

    assert_eq!(world.operate(move_db()).unwrap().len(), 2);
    run_until(&mut world, |world| {
        assert!(!world.checker.published[DB].is_empty());
        unfinished(world).is_empty()
    });

    let after = world.views(DB);
    assert!(after[0].0 != before[0].0 && after[1].0 != before[1].0, "{after:?}");
}

#[test]
fn replica_that_does_not_start_on_its_new_agent_ends_the_moves_of_the_others() {
    let mut db = writer(DB, &["data"]);
    db["instances"] = json!(2);
    db["cmd"] = json!("picky");
    let mut world = running(&[]);
    world.cluster.set_deactivated(0, true);
    world.update(DB, db);
    world.cluster.set_deactivated(0, false);
    add_storage(&mut world);
    let second = world.ids(DB).remove(1);

    for operation in world.operate(move_to(0)).unwrap() {
        await_failure(&mut world, &operation.id);
    }

    assert!(world.ids(DB).contains(&second));
}

#[test]
fn move_does_not_switch_to_an_agent_that_is_leaving() {
    let mut world = shop();
    let before = places(&world);
    let id = start(&mut world, move_db());

    let task = run_until_step(&mut world, Restore);
    world.cluster.set_shutting_down(task.agent, true);

    await_failure(&mut world, &id);
    assert_eq!(places(&world), before);
}

#[test]
fn move_from_an_agent_takes_only_its_sets() {
    let mut db = writer(DB, &["data"]);
    db["instances"] = json!(2);
    let mut world = running(&[db]);
    add_storage(&mut world);
    let leaving = home(&world);
    let staying = world.ids(DB).remove(1);

    let from = Some(format!("host{leaving}"));
    succeed(
        &mut world,
        OperationRequest::Move(PathId::root(), StartMove { from, ..StartMove::default() }),
    );

    assert_ne!(home(&world), leaving);
    assert_eq!(world.ids(DB)[1], staying);
}

#[test]
fn backup_of_the_masters_does_not_repeat_a_move_or_destroy_its_data() {
    for work in STEPS {
        let mut world = shop();
        let id = start(&mut world, move_db());
        run_until_step(&mut world, work);
        let backup = world.records.clone();
        finish(&mut world, &id);
        let moved = (places(&world), world.cluster.volumes());

        world.ledger.as_mut().unwrap().restore(&world.cluster);
        world.restore(&backup);
        world.run(60.0);
        for held in world.held() {
            world.execute(Command::Adopt(held.parse().unwrap())).unwrap();
        }
        world.run(4000.0);

        assert_eq!((places(&world), world.cluster.volumes()), moved, "{work:?}");
        assert_eq!((unfinished(&world), volumes(&world).len()), (vec![], 4), "{work:?}");
    }
}

#[test]
fn client_copies_the_stopped_set_of_a_role_without_storage() {
    let (mut world, copying) = await_copy();
    assert_eq!(places(&world), []);

    copy(&mut world, &copying).unwrap();

    assert_eq!(finish(&mut world, &copying.id).phase, OperationPhase::Succeeded);
    assert_eq!(states(&world), [Used, Replaced, Used, Replaced]);
    assert_no_remains(&world);
}

#[test]
fn set_starts_on_its_old_volumes_if_the_client_dies() {
    let (mut world, copying) = await_copy();

    await_failure(&mut world, &copying.id);

    assert!(world.execute(Command::ConfirmCopy(copying.id)).is_err());
    assert_eq!(states(&world), [Used, Used]);
    assert_no_remains(&world);
}

#[test]
fn move_without_a_storage_stops_no_task_if_its_client_is_gone() {
    let mut world = running(&[writer(DB, &["files"]), writer(WEB, &["cache", "files"])]);
    let before = tasks(&world);

    let id = start(&mut world, move_db());

    let error = await_failure(&mut world, &id);
    assert!(error.contains("client"), "{error}");
    assert_eq!(tasks(&world), before);
    assert_no_remains(&world);
}

#[test]
fn apps_do_not_return_to_their_old_volumes_on_a_deactivated_agent() {
    let mut world = shop();
    let source = home(&world);
    let old =
        Vec::from_iter(world.scheduler.project_volumes(&id("/shop")).map(|own| own.id().clone()));
    succeed(&mut world, move_db());

    world.cluster.set_deactivated(source, true);
    world.run(5.0);

    let error = world.keep(old).unwrap_err();
    assert!(error.to_string().contains("mezzo reactivate"), "{error}");
}

#[test]
fn contested_set_is_refused_instead_of_left_out() {
    let mut world = running(&[writer(DB, &["files"]), writer(WEB, &["cache"])]);
    add_storage(&mut world);
    succeed(&mut world, move_db());

    // The old volume still exists, and a user may have returned to it since the backup.
    world.restore(&world.records.clone());
    world.run(60.0);
    assert!(world.held().is_empty());

    let from = Some(format!("host{}", home(&world)));
    let drain = OperationRequest::Move(PathId::root(), StartMove { from, ..StartMove::default() });
    let of_project = OperationRequest::BackUp(id("/shop"), StartBackup::default());
    for request in [drain, of_project, move_db(), back_up()] {
        assert!(refusal(&mut world, request).contains("mezzo app volumes keep"));
    }
    succeed(&mut world, OperationRequest::BackUp(id(WEB), StartBackup::default()));
}
