//! A project with volumes under random requests and faults, watched by the [`Ledger`].
//! `MEZZO_SIM_SEED=N` runs only the seed N, and prints its messages.

use std::collections::BTreeSet;
use std::ops::Range;
use std::panic::catch_unwind;
use std::sync::Arc;

use mezzo_apps_core::{
    AgentDisk, Change, Command, Config, DiskReading, Input, MeasuredVolume, VolumePhase,
};
use mezzo_apps_model::App;
use mezzo_instances::deliberate_bug::{Bug, switch};
use serde_json::json;

use crate::cluster::{ClusterExt, ROLE};
use crate::data_custodian::{Custodian, Success, choose_resident_data, has_resident};
use crate::data_ledger::{Ledger, PROJECT};
use crate::data_owner::{ACTIONS, Action, INSTANCES_MAX, Owner, delete, keep, replace, volumes};
use crate::operations::assert_no_remains;
use crate::simulation::{AGENTS, check_final_state, chosen_seed, end_faults, fault, pick};
use crate::world::{Records, World, id};

const STEPS: usize = 24;
/// Number of seeds within which each action must succeed.
const SEEDS: u64 = 40;
/// Number of seeds within which each kind of operation must succeed.
const OPERATION_SEEDS: u64 = 12;
/// Number of seeds within which each deliberate bug must be found. In most seeds, a lost volume
/// breaks `one-agent` before a task can break `one-volume`.
const BUG_SEEDS: u64 = 200;
/// The disks never fill.
const DISK_MB: u64 = 1_000_000;

#[test]
fn data_is_safe_through_every_action() {
    let completed = simulate_all(0..SEEDS, simulate);
    if chosen_seed().is_none() {
        assert_eq!(completed, ACTIONS.map(|(action, _)| action).into());
    }
}

#[test]
fn data_is_safe_through_backups_restores_and_moves() {
    let successes = simulate_all(0..OPERATION_SEEDS, simulate_operations);
    if chosen_seed().is_none() {
        let all = [Success::Backup, Success::Restore, Success::Move, Success::MoveByClient];
        assert_eq!(successes, all.into());
    }
}

/// In these seeds, an adopted task mounts other volumes than the definition from the backup does.
#[test]
fn choice_and_import_respect_a_task_whose_mounts_are_unknown() {
    for seed in [156, 536] {
        simulate(seed);
    }
}

/// Part of the suite `seeds`.
mod thousand_seeds {
    #[test]
    fn data_is_safe_for_seeds_0_to_999() {
        super::simulate_all(0..1000, super::simulate);
    }

    #[test]
    fn operations_are_safe_for_seeds_0_to_299() {
        super::simulate_all(0..300, super::simulate_operations);
    }

    #[test]
    fn each_deliberate_bug_of_operations_breaks_its_invariant() {
        use super::{Bug, assert_found, simulate_operations};

        assert_found(Bug::SwitchesWithoutStop, "one-copy", simulate_operations);
        assert_found(Bug::RestartsBeforeSwitch, "no-write-lost", simulate_operations);
        assert_found(Bug::AssumesPause, "paused-state", simulate_operations);
    }
}

#[test]
fn each_deliberate_bug_breaks_its_invariant() {
    assert_found(Bug::SplitsSets, "one-agent", simulate);
    assert_found(Bug::ForgetsVolumesOfLostAgents, "one-volume: a task gets", simulate);
    assert_found(Bug::DeletesUnmountedVolumes, "only-requested", simulate);
}

fn assert_found<T>(bug: Bug, invariant: &str, simulate: fn(u64) -> T) {
    switch(Some(bug));
    let mut panics = (0..BUG_SEEDS).filter_map(|seed| catch_unwind(|| simulate(seed)).err());
    let is_found = panics.any(|panic| {
        panic.downcast_ref::<String>().is_some_and(|message| message.contains(invariant))
    });
    assert!(is_found, "no seed finds {bug:?}");
}

/// Returns the requests that have succeeded in any seed.
fn simulate_all<T: Ord>(seeds: Range<u64>, simulate: fn(u64) -> BTreeSet<T>) -> BTreeSet<T> {
    let mut completed = BTreeSet::new();
    let mut failed = Vec::new();
    for seed in chosen_seed().map_or(seeds, |seed| seed..seed + 1) {
        match catch_unwind(|| simulate(seed)) {
            Ok(actions) => completed.extend(actions),
            Err(_) => {
                eprintln!("repeat this failure with MEZZO_SIM_SEED={seed}");
                failed.push(seed);
            }
        }
    }
    assert!(failed.is_empty(), "the seeds {failed:?} failed");
    completed
}

fn simulate(seed: u64) -> BTreeSet<Action> {
    let mut run = Run::new(seed);
    run.play();
    run.owner.completed
}

/// Lets a [`Custodian`] act before every second step.
fn simulate_operations(seed: u64) -> BTreeSet<Success> {
    let mut run = Run::new(seed);
    run.custodian = Some(Custodian::begin(&mut run.world, seed % 4 == 1));
    run.play();
    run.custodian.unwrap().successes
}

struct Run {
    world: World,
    owner: Owner,
    custodian: Option<Custodian>,
    /// A backup of the masters.
    backup: Option<Records>,
    is_restored: bool,
}

impl Run {
    fn new(seed: u64) -> Run {
        let config = Config { batch_bytes_max: 3000, versions_max: 2, ..Config::default() };
        let mut world = World::with(AGENTS, seed, config);
        world.is_traced = chosen_seed().is_some();
        world.ledger = Some(Ledger::default());
        world.cluster.add_disk(DISK_MB);
        world.cluster.add_ports();

        let owner = Owner::begin(&mut world, seed % 4 == 3);
        Run { world, owner, custodian: None, backup: None, is_restored: false }
    }

    /// Takes random steps, and then checks the final state.
    fn play(&mut self) {
        let backup_at = self.world.below(2 * STEPS);
        for step in 0..STEPS {
            self.pause();
            if step == backup_at {
                self.backup = Some(self.world.records.clone());
            }
            self.step();
        }

        self.heal();
        check_final_state(&self.world);
        check_indexes(&self.world);
        check_growth(&mut self.world);
        check_removal(&mut self.world);
    }

    /// Lets time pass, or delivers only a few of the messages that are on their way.
    fn pause(&mut self) {
        let world = &mut self.world;
        let end_ms = world.cluster.now_ms + pick(world, &[500, 3000, 8000, 30_000]);
        for _ in 0..pick(world, &[2, 5, 15, 60, 200, 200]) {
            world.step(end_ms);
        }
        world.scheduler.check_invariants().unwrap();
        self.owner.continue_transfer(world);
        if let Some(custodian) = &mut self.custodian {
            custodian.attend(world);
        }
    }

    fn step(&mut self) {
        let world = &mut self.world;
        if self.custodian.is_some() && world.below(2) == 0 {
            Custodian::act(world);
        }

        match world.below(32) {
            0..=8 => fault(world),
            9 => end_faults(world),
            10 if world.cluster.agents.iter().all(|agent| !agent.is_gone) => {
                let agent = world.below(AGENTS);
                world.cluster.mark_gone(agent);
                self.forget_lost_volumes();
            }
            11 | 12 => fill_volumes(world),
            13..=16 if self.backup.is_some() => self.restore(),
            13..=16 if self.is_restored => self.recover(),
            _ => self.owner.act(world),
        }
    }

    fn restore(&mut self) {
        let world = &mut self.world;
        world.crash_after = None;
        world.ledger.as_mut().unwrap().restore(&world.cluster);
        world.restore(&self.backup.take().unwrap());
        self.is_restored = true;
        self.forget_lost_volumes();
        self.world.run(0.0);
    }

    /// Excuses the volumes that are newer than the backup, and whose agent an operator has given
    /// up. Nothing shows that they have existed.
    fn forget_lost_volumes(&mut self) {
        let world = &mut self.world;
        for (volume, (agent, _)) in world.cluster.volumes() {
            let is_listed = volumes(world).iter().any(|listed| listed.id().as_str() == volume);
            if self.is_restored && world.cluster.agents[agent].is_gone && !is_listed {
                world.ledger().forget(&volume);
                world.checker.leave(&volume);
            }
        }
    }

    /// Follows the guide after a restore: applies the file, ends the holds, and chooses between
    /// the volumes of a name.
    fn recover(&mut self) {
        let world = &mut self.world;
        self.owner.apply_again(world);
        // Only an inventory of all agents shows that persistent volumes have a successor.
        if has_resident(world) {
            end_faults(world);
            world.run(70.0);
        }

        for app in world.held() {
            if world.execute(Command::Adopt(id(&app))).is_err() {
                _ = world.execute(Command::StopRuns(id(&app)));
                _ = world.execute(Command::Discard(id(&app)));
            }
        }

        for rival in volumes(world).iter().filter(|found| found.phase() == VolumePhase::Kept) {
            if world.ledger().volume_of(rival.key()).is_none_or(|data| data == rival.id().as_str())
            {
                keep(world, rival);
            }
        }
        choose_resident_data(world);
    }

    /// Ends the faults, repairs the commands, and replaces only the sets that cannot run any more.
    fn heal(&mut self) {
        end_faults(&mut self.world);
        if self.is_restored && has_resident(&self.world) {
            self.recover();
        }
        if let Some(custodian) = &mut self.custodian {
            custodian.end(&mut self.world);
        }

        self.world.run(70.0);
        for _ in 0..if self.is_restored { 3 } else { 1 } {
            self.recover();
            self.world.run(30.0);
        }

        for _ in 0..2 {
            for app in apps(&self.world) {
                self.repair(&app);
            }
            self.world.run(70.0);
        }
    }

    fn repair(&mut self, app: &App) {
        if self.world.scheduler.catalog().app(&app.id).is_none() {
            return;
        }
        // Such apps keep idle room.
        if app.instances == 0 {
            self.world.change(Change::RemoveApp(app.id.clone()));
            return;
        }

        self.world.put(&[json!({"id": app.id, "cmd": "repaired"})]);
        // Scaling can leave an app without its lowest indexes.
        for index in 0..INSTANCES_MAX {
            if self.is_lost(app, index) {
                replace(&mut self.world, &app.id, index);
            }
        }
    }

    /// Returns whether the agent of an instance's volumes is gone. A backup can also name volumes
    /// that were deleted since, or whose successors are on different agents.
    fn is_lost(&self, app: &App, index: u32) -> bool {
        let cluster = &self.world.cluster;

        // A shared volume joins the replicas, even before it exists.
        let mut keys = app.volume_keys(index);
        let replicas = (0..app.instances).map(|other| app.volume_keys(other));
        keys.extend(Vec::from_iter(replicas.filter(|other| !other.is_disjoint(&keys)).flatten()));

        let mut homes = BTreeSet::new();
        for volume in volumes(&self.world) {
            let home = cluster.volumes().get(volume.id().as_str()).map(|(agent, _)| *agent);
            // The scheduler refuses the choice of a volume whose agent is gone.
            let is_lost_rival = volume.phase() == VolumePhase::Kept
                && home.is_some_and(|agent| cluster.agents[agent].is_gone);

            if (volume.phase() == VolumePhase::Current || is_lost_rival)
                && keys.contains(volume.key())
            {
                homes.insert(home);
            }
        }

        homes.iter().flatten().any(|agent| cluster.agents[*agent].is_gone)
            || (self.is_restored && (homes.len() > 1 || homes.contains(&None)))
    }
}

fn apps(world: &World) -> Vec<Arc<App>> {
    world.scheduler.catalog().apps(&id(PROJECT)).cloned().collect()
}

/// Lets the agents that answer report all their volumes as full.
fn fill_volumes(world: &mut World) {
    let mut reading = DiskReading::default();
    for (id, (agent, size_mb)) in world.cluster.volumes() {
        let agent = &world.cluster.agents[agent];
        if agent.is_silent() {
            continue;
        }

        let empty = AgentDisk { unreserved_mb: DISK_MB, ..AgentDisk::default() };
        reading.agents.entry((&agent.id).into()).or_insert(empty).volumes.push(MeasuredVolume {
            id,
            role: ROLE.to_owned(),
            size_mb,
            used_bytes: size_mb << 20,
            needed_bytes: size_mb << 20,
            has_changed_files: false,
        });
    }
    world.deliver(Input::Disks(reading));
}

/// Checks `same-volumes`: an app that is stopped and started gets the lowest indexes, so it must
/// run on their volumes now.
fn check_indexes(world: &World) {
    for app in apps(world).iter().filter(|app| app.has_volume_per_replica()) {
        let indexes = world.tasks(app.id.as_str(), |task| task.index);
        assert_eq!(indexes, Vec::from_iter(0..app.instances), "same-volumes: {}", app.id);
    }
}

/// Checks `size-follows`: each mounted volume without a fixed size grows, and no task restarts.
fn check_growth(world: &mut World) {
    let before = world.cluster.volumes();
    let launches = world.checker.launches();
    fill_volumes(world);
    world.run(30.0);

    let after = world.cluster.volumes();
    for view in world.cluster.live_tasks().flat_map(|task| &task.views) {
        let has_grown = after[&view.volume] > before[&view.volume];
        assert_eq!(has_grown, view.path != "/fixed", "size-follows: {view:?}");
    }
    assert_eq!(world.checker.launches(), launches, "size-follows: a task has restarted");
}

/// Checks `no-leak`: the cluster reserves only the tasks and the listed volumes, while the project
/// runs, after its removal, and after the deletion of its volumes.
fn check_removal(world: &mut World) {
    assert_no_remains(world);
    for app in apps(world) {
        world.change(Change::RemoveApp(app.id.clone()));
    }
    world.run(30.0);
    assert_no_remains(world);

    for volume in volumes(world) {
        assert!(delete(world, &volume), "no-leak: {volume:?} stays");
    }
    world.run(30.0);
    assert_no_remains(world);
    assert_eq!(world.cluster.live_tasks().count(), 0);
}
