//! The manifests that backups add, and the one that the scheduler chooses for a restore.

use std::collections::BTreeSet;

use mezzo_apps_core::{Change, Command, Error, OperationRequest, VolumeId};
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::VolumeState;
use mezzo_apps_model::backup::{ChooseBackup, ChosenBackup, ForgetBackups, StartBackup};
use mezzo_backups::{Action, ErrorKind, Repository, Sample, SnapshotId};
use serde_json::json;

use crate::cluster::ROLE;
use crate::data_ledger::PROJECT;
use crate::operations::{
    DB, WEB, add_storage, await_failure, back_up, finish, history, latest_snapshot, move_db,
    restore, running, start, storage, succeed, writer,
};
use crate::steps::{Fault, Work};
use crate::world::{World, id};

pub fn choose(world: &World, owner: &PathId) -> Result<ChosenBackup, Error> {
    let listing = world.steps.listing(&Repository::of(owner.as_str()));
    let role = ROLE.to_owned();
    let request = ChooseBackup { role, owner: owner.clone(), listing, number: None, force: false };
    world.scheduler.choose_backup(&request, &world.listing())
}

/// Returns the number of the chosen backup, and the snapshot of each volume.
fn chosen(world: &World) -> (u64, Vec<(String, SnapshotId)>) {
    let backup = choose(world, &id(PROJECT)).unwrap();
    let snapshots = backup.sets.into_iter().map(|set| set.snapshot);
    let mut contents = Vec::from_iter(snapshots.map(|own| (own.volumes[0].volume.label(), own.id)));
    contents.sort();
    (backup.number.unwrap(), contents)
}

/// Returns a project with two sets, each on its own agent, and with one backup.
fn two_sets() -> World {
    let on_host = |app, volume, host| {
        let mut app = writer(app, &[volume]);
        app["constraints"] = json!([["hostname", "LIKE", host]]);
        app
    };
    let mut world = running(&[on_host(DB, "data", "host[02]"), on_host(WEB, "files", "host1")]);
    world.ledger = None;
    add_storage(&mut world);
    back_up_project(&mut world);
    world
}

fn back_up_project(world: &mut World) {
    let request = OperationRequest::BackUp(id(PROJECT), StartBackup::default());
    for operation in world.operate(request).unwrap() {
        assert_eq!(finish(world, &operation.id).error, None);
    }
}

fn take_over() -> OperationRequest {
    OperationRequest::BackUp(id(DB), StartBackup { take_over: true, ..StartBackup::default() })
}

fn failure_of(world: &mut World, request: OperationRequest) -> String {
    let id = start(world, request);
    await_failure(world, &id)
}

fn volume_ids(world: &World, state: VolumeState) -> Vec<VolumeId> {
    let volumes = world.scheduler.volumes(&id(PROJECT)).into_iter();
    volumes.filter(|own| own.state == state).map(|own| own.id.parse().unwrap()).collect()
}

#[test]
fn sets_of_one_request_are_one_backup_and_other_sets_keep_their_snapshots() {
    let mut world = two_sets();
    let (number, first) = chosen(&world);
    assert_eq!((number, first.len()), (1, 2));

    world.fail_over();
    succeed(&mut world, back_up());

    let (number, second) = chosen(&world);
    assert_eq!((number, &second[1]), (2, &first[1]));
    assert_eq!(second[0].1, latest_snapshot(&world).1.id);
}

#[test]
fn restore_and_its_undoing_decide_the_next_restore_even_after_a_removal() {
    let mut world = two_sets();
    let good = chosen(&world).1;
    let first = world.steps.snapshots().into_iter().find(|(_, own)| own.id == good[0].1).unwrap();
    succeed(&mut world, back_up());
    let damaged = chosen(&world).1;

    succeed(&mut world, restore(DB, first.clone()));
    assert_eq!(chosen(&world).1, good);

    world.checker.killed.push("shop_".to_owned());
    world.keep(volume_ids(&world, VolumeState::Replaced)).unwrap();
    world.run(60.0);
    assert_eq!(chosen(&world).1, damaged);

    succeed(&mut world, restore(DB, first));
    world.checker.wiped.extend(["volume@", "import@"].map(str::to_owned));
    world.change(Change::Remove { id: id(PROJECT), deletes_data: true });
    world.run(60.0);
    world.fail_over();
    assert_eq!(chosen(&world).1, good);
}

#[test]
fn deleted_volume_leaves_the_next_backup() {
    let mut world = two_sets();

    world.checker.wiped.push("volume@".to_owned());
    world.change(Change::Remove { id: id(WEB), deletes_data: true });
    world.run(60.0);
    assert_eq!(chosen(&world).1.len(), 2);

    succeed(&mut world, back_up());
    assert_eq!(chosen(&world).1.len(), 1);
}

#[test]
fn backup_that_has_failed_after_its_commit_is_not_chosen() {
    let mut world = two_sets();
    let before = chosen(&world);

    world.steps.faults.insert(Work::Commit, Fault::Crashes);
    failure_of(&mut world, back_up());

    assert_eq!((world.steps.snapshots().len(), chosen(&world)), (3, before));
}

#[test]
fn restored_masters_take_the_end_of_the_chain() {
    let mut world = two_sets();
    let masters = world.records.clone();
    back_up_project(&mut world);
    let latest = chosen(&world);

    world.restore(&masters);
    world.run(60.0);

    assert_eq!(chosen(&world), latest);
}

#[test]
fn records_of_0_3_ask_if_the_chain_has_other_snapshots_even_after_a_removal() {
    let mut world = two_sets();
    let recorded = chosen(&world);
    let masters = world.records.clone();
    succeed(&mut world, back_up());

    world.records = masters;
    world.records.retain(|key, _| !key.starts_with("chain:"));
    world.fail_over();
    world.run(60.0);
    world.checker.wiped.push("volume@".to_owned());
    world.change(Change::Remove { id: id(PROJECT), deletes_data: true });
    world.run(60.0);

    let question = choose(&world, &id(PROJECT)).unwrap_err().to_string();
    assert!(question.contains(&format!("--snapshot {}", recorded.1[0].1)), "{question}");
}

#[test]
fn vanished_backup_fails_before_the_pause_until_a_user_takes_over() {
    let mut world = two_sets();
    world.steps.delete(&[latest_snapshot(&world).1.id]);

    world.steps.history.clear();
    assert!(failure_of(&mut world, back_up()).contains("has vanished"));
    assert_eq!(history(&world), [Work::Upload]);
    assert!(choose(&world, &id(PROJECT)).unwrap_err().to_string().contains("--backup 1"));

    succeed(&mut world, take_over());
    succeed(&mut world, back_up());
}

#[test]
fn removal_of_the_last_snapshot_or_a_new_bucket_is_no_loss() {
    let mut world = two_sets();
    let before = chosen(&world);
    succeed(&mut world, back_up());

    let (repository, snapshot) = latest_snapshot(&world);
    let removal = ForgetBackups { role: ROLE.to_owned(), repository, ids: vec![snapshot.id] };
    succeed(&mut world, OperationRequest::Forget(removal));
    assert_eq!(chosen(&world), before);
    succeed(&mut world, back_up());

    succeed(&mut world, OperationRequest::SetStorage(storage("empty")));
    let all = Vec::from_iter(world.steps.snapshots().into_iter().map(|(_, own)| own.id));
    world.steps.delete(&all);
    succeed(&mut world, back_up());
}

#[test]
fn repository_of_another_cluster_is_only_read_until_a_user_takes_over() {
    let mut world = two_sets();
    world.steps.disown();

    for request in [back_up(), move_db()] {
        assert!(failure_of(&mut world, request).contains("--take-over"));
    }
    assert!(choose(&world, &id(PROJECT)).unwrap().needs_take_over);

    succeed(&mut world, take_over());
    succeed(&mut world, back_up());
    assert!(!choose(&world, &id(PROJECT)).unwrap().needs_take_over);
}

#[test]
fn only_sets_on_a_lost_agent_or_with_empty_successors_need_the_backup() {
    let intact = |world: &World| {
        let sets = choose(world, &id(PROJECT)).unwrap().sets.into_iter();
        let intact = sets.filter(|set| set.is_intact);
        let labels = intact.map(|set| set.snapshot.volumes[0].volume.label());
        Vec::from_iter(BTreeSet::from_iter(labels))
    };
    let mut world = two_sets();
    assert_eq!(intact(&world), ["data[0]", "files"]);

    world.cluster.mark_gone(1);
    world.run(60.0);
    assert_eq!(intact(&world), ["data[0]"]);

    world.checker.killed.push("shop_".to_owned());
    world.execute(Command::Replace { app: id(DB), index: 0 }).unwrap();
    world.run(60.0);
    assert_eq!(intact(&world), [""; 0]);
}

#[test]
fn backups_of_four_weeks_read_each_share_of_the_data() {
    let mut db = writer(DB, &["data"]);
    db["mezzo"]["backup"] = json!("@weekly");
    let mut world = running(&[db]);
    add_storage(&mut world);

    succeed(&mut world, back_up());
    succeed(&mut world, move_db());
    world.steps.faults.insert(Work::Commit, Fault::Fails(ErrorKind::Damaged));
    failure_of(&mut world, back_up());
    world.steps.faults.clear();
    for _ in 0..4 {
        succeed(&mut world, back_up());
    }

    let commits =
        world.steps.history.iter().filter(|own| matches!(own.action, Action::Commit { .. }));
    let samples = Vec::from_iter(commits.filter_map(|step| step.writer.as_ref()?.sample));
    assert_eq!(samples, [1, 2, 2, 3, 4, 1].map(|number| Sample { number, count: 4 }));
}
