//! Crashes and power loss at every step of two operations that must be atomic: installing a
//! snapshot and changing the membership.
//!
//! These tests guard against a pitfall of the `raft` crate, version 0.7. Installing a snapshot
//! changes raft's commit index, the snapshot metadata, and the first and last index of the log. If
//! a follower dies after it has persisted only the commit index, it panics at every start ("commit
//! N is out of range"). So `LogStorage::install` stores all these values, together with the
//! snapshot's data, in one synced write.
//!
//! Most tests here use real RocksDB. The test for power loss between any two writes uses a
//! simulated disk.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use mezzo_replicated_log::MembershipChange;
use mezzo_replicated_log::simulation::on_step;
use mezzo_store::simulated::SimulatedCrash;
use mezzo_store::{crashed_copy, written_logs};
use tempfile::TempDir;

use super::snapshots::with_received_snapshot;
use super::*;
use crate::masters::disk::Disk;

fn directory(world: &World, id: u64) -> &Path {
    match &world.members[&id].disk {
        Disk::Real(directory) => directory.path(),
        Disk::Simulated(_) => panic!("member {id} has a simulated disk, which has no directory"),
    }
}

/// Copies the store in `directory` as it would be after a crash that loses the last `lost` bytes of
/// its write-ahead log.
fn disk_after_crash(directory: &Path, lost: u64) -> Disk {
    let copy = TempDir::new_in("/dev/shm")
        .or_else(|_| TempDir::new())
        .expect("a temporary directory should be created");
    crashed_copy(directory, copy.path(), lost).expect("the store should be copied");
    Disk::Real(copy)
}

/// Copies of all stores at the time of a crash, by member.
type DisksAtCrash = Rc<RefCell<BTreeMap<u64, Disk>>>;

/// Arranges a crash: the `nth` time that any process reaches the fault point `step`, that process
/// dies.
fn die_at(world: &World, step: &'static str, nth: u32) -> DisksAtCrash {
    let copies_at_crash = DisksAtCrash::default();
    let stores: Vec<(u64, PathBuf)> =
        world.members.keys().map(|id| (*id, directory(world, *id).to_owned())).collect();

    let slot = Rc::clone(&copies_at_crash);
    let mut hit_count = 0;
    on_step(Some(Box::new(move |name| {
        hit_count += u32::from(name == step);
        if name == step && hit_count == nth {
            let copies = stores.iter().map(|(id, store)| (*id, disk_after_crash(store, 0)));
            slot.borrow_mut().extend(copies);
            resume_unwind(Box::new(SimulatedCrash));
        }
    })));
    copies_at_crash
}

/// Waits until a member crashes at `step`, a named fault point in the replicated log's code. Then
/// replaces that member's store with its copy in `copies_at_crash`. Returns the member's id.
fn wait_for_crash(world: &mut World, copies_at_crash: &DisksAtCrash, step: &str) -> u64 {
    let expected = format!("a member crashes at {step}");
    let count = world.members.len();
    world.run_until(&expected, |world| world.alive().len() < count);
    on_step(None);
    let dead = world.members.values_mut().find(|member| member.process.is_none());
    let dead = dead.expect("a member should have crashed");
    dead.disk = copies_at_crash
        .borrow_mut()
        .remove(&dead.id)
        .expect("the crashed member's store should have been copied");
    dead.id
}

/// Starts the third member of [`World::with_one_behind`] and waits until it has installed the
/// snapshot.
fn install_snapshot(world: &mut World) {
    world.start(3);
    world.run_until("member 3 installs the snapshot", |world| world.has_caught_up(3));
}

/// Returns the names of the fault points that a member passes while it installs a snapshot.
fn snapshot_install_steps() -> BTreeSet<&'static str> {
    let steps = Rc::new(RefCell::new(BTreeSet::new()));
    let mut world = World::with_one_behind(Disks::Healthy);
    let recorded_steps = Rc::clone(&steps);
    on_step(Some(Box::new(move |name| {
        recorded_steps.borrow_mut().insert(name);
    })));
    install_snapshot(&mut world);
    on_step(None);
    steps.take().into_iter().filter(|step| step.starts_with("state.")).collect()
}

#[test]
fn member_catches_up_after_crash_at_any_snapshot_step() {
    let steps = snapshot_install_steps();
    assert!(steps.len() >= 9, "{steps:?}");

    for step in steps {
        let mut world = World::with_one_behind(Disks::Real);
        let applied = world.applied_on_disk(3);
        let copies_at_crash = die_at(&world, step, 1);
        world.start(3);
        assert_eq!(wait_for_crash(&mut world, &copies_at_crash, step), 3);

        let is_installed = ["state.installed", "state.let.go", "state.restored"].contains(&step);
        assert_eq!(world.applied_on_disk(3) > applied, is_installed, "{step}");
        world.settle();
    }
}

/// Starts member 3 on a copy of its store in which the write-ahead log has lost its last `lost`
/// bytes.
fn start_after_loss(world: &mut World, lost: u64) -> Process {
    let disk = disk_after_crash(directory(world, 3), lost);
    let config = world.members[&3].config.clone();
    let process =
        Process::start(disk.open(), &config, &mut world.monitor).expect("the process should start");
    process.node.check_invariants();
    world.check("member 3 has either its old state or the snapshot");
    process
}

#[test]
fn installs_term_and_vote_atomically_with_snapshot() {
    let (mut world, spool) = with_received_snapshot();
    let term = world.status(world.leader()).term;
    world.act(3, |node, emit| {
        node.restore(spool, emit)?;
        node.drive(emit)
    });

    let mut old = 0;
    let mut new = 0;
    // Truncate the write-ahead log in steps of three bytes. That is enough, because RocksDB
    // recovers a record completely or not at all.
    for lost in (0..250).step_by(3) {
        let process = start_after_loss(&mut world, lost);
        if process.node.status().term == term {
            new += 1;
        } else {
            old += 1;
        }
    }
    assert!(
        old > 0 && new > 0,
        "both outcomes should occur: the old state remained {old} times, the new state {new} times"
    );
}

#[test]
fn power_loss_during_snapshot_install_leaves_old_or_new_state() {
    let mut world = World::with_one_behind(Disks::Real);
    install_snapshot(&mut world);
    let logs = written_logs(directory(&world, 3)).expect("the write-ahead logs should be readable");
    let length = logs.iter().map(|(_, written)| written).sum::<u64>();
    let lost = (0..length.min(3000)).step_by(61);
    let applied = BTreeSet::from_iter(
        lost.map(|lost_bytes| start_after_loss(&mut world, lost_bytes).applied()),
    );
    assert!(applied.len() > 1, "both the old and the new applied index should occur: {applied:?}");
}

#[test]
fn member_catches_up_after_power_loss_in_any_snapshot_write() {
    // Count the power losses that interrupted a disk write (`interrupted`). Also count how often
    // the member restarted with its state from before the snapshot (`old`), and how often with the
    // snapshot installed (`new`).
    let mut interrupted = 0;
    let mut old = 0;
    let mut new = 0;
    for steps in 0.. {
        let mut kept = 0;
        loop {
            let mut world = World::with_one_behind(Disks::Faulty);
            let applied = world.applied_on_disk(3);
            world.start(3);
            let disk =
                world.members[&3].disk.simulated().expect("the disk should be simulated").clone();

            disk.die_after(Some(steps));
            let is_dead = |world: &World| !world.alive().contains(&3);
            world.run_until("member 3 installs the snapshot or crashes", |world| {
                world.has_caught_up(3) || is_dead(world)
            });
            disk.die_after(None);
            if !is_dead(&world) {
                assert!(interrupted > 5 && old > 0 && new > 0, "{interrupted}, {old}, {new}");
                return;
            }

            let unsynced = disk.unsynced();
            disk.lose_power(kept);
            interrupted += 1;
            if world.applied_on_disk(3) == applied {
                old += 1;
            } else {
                new += 1;
            }
            world.settle();

            kept += 1;
            if kept > unsynced {
                break;
            }
        }
    }
}

#[test]
fn group_survives_crash_at_any_membership_change_step() {
    for step in ["members.changing", "members.changed"] {
        // The `nth` member to reach the fault point crashes: 1 is the leader, and 2 is a follower.
        for nth in [1, 2] {
            let mut world = World::scenario(3, 1000, Disks::Real);
            world.add(4, &[]);
            world.run_until("the new member starts", |world| world.alive().contains(&4));

            let copies_at_crash = die_at(&world, step, nth);
            world.propose_change(world.leader(), MembershipChange::AddLearner(4));
            let dead = wait_for_crash(&mut world, &copies_at_crash, step);
            world.settle();
            assert_eq!(world.status(dead).learners, [4]);
        }
    }
}
