//! Apps that mount volumes of their project: placement, rooms, lost agents and deletions.

use mezzo_apps_core::{
    AgentDisk, Change, ChoiceError, Command, DiskReading, Error, Immovable, Input, InstanceId,
    OperationRequest, VolumeId, VolumePhase, VolumeRefusal,
};
use mezzo_apps_model::BackupMode;
use mezzo_apps_model::api::RunCommand;
use mezzo_apps_model::backup::{Direction, StartBackup, StartTransfer};
use mezzo_proto::v1::TaskState;
use mezzo_types::Resources;
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::operations::{add_storage, writer};
use crate::world::{Records, World, app, id};

const DB: &str = "/shop/db";
const WEB: &str = "/shop/web";

/// Returns an app with one instance that mounts volumes of 10 MiB.
fn user(name: &str, mem_mb: u32, volumes: &[&str]) -> Value {
    let mounts = volumes.iter().map(|name| json!({"name": name, "path": name, "size": 10}));
    app(name, 1, json!({"mem": mem_mb, "mezzo": {"volumes": Vec::from_iter(mounts)}}))
}

fn replicated(instances: u32) -> Value {
    let mount = json!({"name": "data", "path": "data", "size": 10, "perReplica": true});
    app(DB, instances, json!({"mezzo": {"volumes": [mount]}}))
}

fn shop(agents: usize) -> World {
    World::running(agents, &[user(DB, 1000, &["data"]), user(WEB, 500, &["data", "files"])])
}

fn agent_of(world: &World, app: &str) -> usize {
    world.views(app)[0].0
}

fn reserved(world: &World, agent: usize) -> Resources {
    world.cluster.total(agent).filter(|resource| !resource.reservations.is_empty())
}

fn room_mb(world: &World, agent: usize) -> f64 {
    reserved(world, agent).mem_mb().to_f64()
}

fn volumes(world: &World, phase: VolumePhase) -> Vec<VolumeId> {
    let all = world.scheduler.project_volumes(&id("/shop"));
    all.filter(|volume| volume.phase() == phase).map(|volume| volume.id().clone()).collect()
}

/// Carries out a command with which a user gives up tasks or data.
fn force(world: &mut World, command: Command) -> Result<(), Error> {
    world.checker.killed.push("shop_".to_owned());
    world.checker.wiped.extend(["volume@", "import@"].map(str::to_owned));
    world.execute(command)?;
    world.run(40.0);
    Ok(())
}

fn force_keep(world: &mut World, ids: Vec<VolumeId>) -> Result<(), Error> {
    let command = Command::KeepVolumes(ids, world.listing());
    force(world, command)
}

fn replace_db(world: &mut World) {
    force(world, Command::Replace { app: id(DB), index: 0 }).unwrap();
}

/// Runs until the first ACCEPT is on its way to the master.
fn run_until_accept(world: &mut World) {
    while !world.calls.iter().any(|call| call.accept.is_some()) {
        assert!(world.step(world.cluster.now_ms));
    }
}

#[track_caller]
fn assert_explains(world: &World, app: &str, phrase: &str) {
    assert!(world.explain(app).contains(phrase), "{}", world.explain(app));
}

/// Returns the records of a volume in each phase but `Kept`, and of an import.
pub fn records() -> Records {
    let mut db = replicated(1);
    db["container"] = json!({"docker": {"image": "db"}});
    let mut world = World::running(1, &[db]);
    replace_db(&mut world);
    let first = volumes(&world, VolumePhase::Replaced);
    replace_db(&mut world);
    force(&mut world, Command::DeleteVolumes(first)).unwrap();

    let name = "data".to_owned();
    let direction = Direction::Import;
    let import = StartTransfer { direction, name, index: Some(0), stop: true, role: None };
    world.operate(OperationRequest::Transfer(id("/shop"), import)).unwrap();
    world.run(5.0);

    world.records.retain(|key, _| key.contains("volume") || key.starts_with("operation:"));
    world.records
}

#[test]
fn kept_volume_remembers_that_it_receives_files() {
    let mut db = user(DB, 100, &["conf", "data"]);
    db["mezzo"]["volumes"][0]["delivery"] = json!({"files": [{"path": "a", "content": "1"}]});
    db["mezzo"]["volumes"][1]["delivery"] = json!({});
    let mut world = World::running(1, &[db]);

    world.change(Change::RemoveApp(id(DB)));
    world.run(5.0);
    world.fail_over();
    let kept = world.scheduler.volumes(&id("/shop"));
    assert_eq!(Vec::from_iter(kept.iter().map(|volume| volume.receives_files)), [true, false]);
}

#[test]
fn new_set_gets_an_agent_that_suits_all_its_members() {
    let mut world = World::new(3);
    let [full, excluded] = [0, 1].map(|agent| world.cluster.agents[agent].hostname.clone());
    world.put(&[app("/other", 1, json!({"mem": 4000, "constraints": [["hostname", "IS", full]]}))]);
    world.run(5.0);

    let mut stopped = user(WEB, 2000, &["data"]);
    stopped["instances"] = json!(0);
    stopped["constraints"] = json!([["hostname", "UNLIKE", excluded]]);
    let mut job = user("/shop/dump", 2000, &["data"]);
    job["cmd"] = json!("exit");
    job["instances"] = json!(0);
    job["mezzo"]["job"] = json!({"schedule": {"cron": "0 3 * * *"}});
    world.put(&[user(DB, 1000, &["data"]), stopped, job]);
    world.run(5.0);
    assert_eq!((agent_of(&world, DB), room_mb(&world, 2)), (2, 5000.0));

    world.start_run("/shop/dump").unwrap();
    world.run(1.0);
    assert_eq!(world.views("/shop/dump"), world.views(DB));
    assert_eq!(room_mb(&world, 2), 5000.0);
}

#[test]
fn set_that_fits_nowhere_reserves_nothing_and_says_why() {
    let mut world = World::new(1);
    world.put(&[user(DB, 5000, &["data"]), user(WEB, 5000, &["data"])]);
    world.run(5.0);
    assert_explains(&world, WEB, "not enough mem on 1 agent (needs 10000 MiB");

    world.cluster.cpu_limit = Some(1.0);
    world.update(WEB, json!({"mem": 100}));
    assert_explains(&world, DB, "mezzo quota set");

    world.cluster.cpu_limit = None;
    world.run(60.0);
    assert_eq!([DB, WEB].map(|app| agent_of(&world, app)), [0, 0]);
}

#[test]
fn sets_of_a_project_gather_and_other_projects_take_the_most_memory() {
    let mut world = World::running(2, &[user(DB, 1000, &["data"])]);
    world.put(&[user(WEB, 100, &["files"]), user("/blog/db", 100, &["data"])]);
    world.run(5.0);

    assert_eq!(agent_of(&world, WEB), agent_of(&world, DB));
    assert_ne!(agent_of(&world, "/blog/db"), agent_of(&world, DB));
}

#[test]
fn replicas_spread_and_each_index_keeps_its_volume() {
    let mut world = World::running(3, &[replicated(3)]);
    let before = world.views(DB);
    assert_eq!([0, 1, 2].map(|agent| room_mb(&world, agent)), [128.0; 3]);

    for (command, instances) in [("v2", 3), ("v2", 1), ("v2", 0), ("v3", 3)] {
        world.update(DB, json!({"cmd": command, "instances": instances}));
        world.fail_over();
        world.run(5.0);
        assert_eq!(world.commands(DB), vec![command; instances]);
        assert_eq!(world.views(DB), before[..instances]);
    }
    assert_eq!(world.peak_tasks, 3);
}

#[test]
fn lost_accept_is_repeated_or_placed_again() {
    for is_agent_lost in [false, true] {
        let mut world = World::new(1);
        world.put(&[user(DB, 1000, &["data"])]);
        run_until_accept(&mut world);
        let requested = volumes(&world, VolumePhase::Current);

        world.fail_over();
        world.cluster.add_agent();
        if is_agent_lost {
            world.cluster.set_unreachable(0, true);
        }
        world.run(if is_agent_lost { 25.0 } else { 5.0 });

        assert_eq!(agent_of(&world, DB), usize::from(is_agent_lost));
        assert_eq!(volumes(&world, VolumePhase::Current) != requested, is_agent_lost);
        assert_eq!(world.cluster.volumes().len(), 1);
    }
}

#[test]
fn crashed_instance_keeps_its_room() {
    let mut db = user(DB, 6000, &["data"]);
    db["backoffSeconds"] = json!(60);
    let mut world = World::running(1, &[db]);
    world.put(&[app("/other", 1, json!({"mem": 6000})), user("/shop/api", 6000, &["data"])]);
    world.run(5.0);

    world.cluster.report(&world.ids(DB)[0], TaskState::TaskFailed);
    world.run(120.0);
    assert_eq!([DB, "/shop/api", "/other"].map(|app| world.ids(app).len()), [1, 0, 0]);
    assert_explains(&world, "/shop/api", "which has its volumes: not enough mem");
}

#[test]
fn one_off_command_borrows_the_room_of_a_stopped_app() {
    let mut world = World::running(1, &[user(DB, 6000, &["data"])]);
    let command = vec!["check".to_owned()];
    let command = RunCommand { command, detach: true, ..RunCommand::default() };
    let plan = world.change(Change::Run(id(DB), command));
    let job = plan.apps.keys().next().unwrap().as_str();
    world.run(30.0);
    assert!(world.ids(job).is_empty());

    world.update(DB, json!({"instances": 0}));
    world.put(&[app("/other", 1, json!({"mem": 6000}))]);
    world.run(60.0);
    assert_eq!(world.ids(job).len(), 1);
    assert_eq!(room_mb(&world, 0), 6000.0);

    world.cluster.report(&world.ids(job)[0], TaskState::TaskFinished);
    world.run(60.0);
    assert_eq!(room_mb(&world, 0), 6000.0);
}

#[test]
fn room_grows_before_the_stop_and_shrinks_afterwards() {
    let mut world = World::running(1, &[user(DB, 1000, &["data"])]);
    world.put(&[app("/other", 1, json!({"mem": 6000}))]);
    world.run(5.0);
    let old = world.ids(DB);

    world.update(DB, json!({"mem": 8000}));
    assert_eq!(world.ids(DB), old);
    assert_explains(&world, DB, "has room for its replacement: not enough mem");

    world.change(Change::RemoveApp(id("/other")));
    world.run(40.0);
    assert_eq!(world.tasks(DB, |task| task.resources.mem_mb().to_f64()), [8000.0]);

    // The room for a rollback stays until the smaller release works.
    world.update(DB, json!({"mem": 500, "cmd": "sick"}));
    assert_eq!(room_mb(&world, 0), 8000.0);
    world.update(DB, json!({"cmd": "v2"}));
    assert_eq!(room_mb(&world, 0), 500.0);
    assert!(world.cluster.is_suppressed);
}

#[test]
fn release_that_adds_or_drops_a_mount_moves_into_or_out_of_the_room() {
    let mut world = World::running(2, &[user(DB, 1000, &["data"])]);
    let home = agent_of(&world, DB);
    world.update(WEB, user(WEB, 500, &[]));
    assert_ne!(agent_of(&world, WEB), home);

    world.update(WEB, user(WEB, 500, &["data"]));
    assert_eq!((world.views(WEB), room_mb(&world, home)), (world.views(DB), 1500.0));

    world.update(WEB, user(WEB, 500, &[]));
    assert!(world.views(WEB)[0].1.is_empty());
    assert_eq!(room_mb(&world, home), 1000.0);
}

#[test]
fn old_release_does_not_start_on_data_that_a_failed_release_has_used() {
    let mut db = user(DB, 100, &["data"]);
    db["mezzo"]["maxFailures"] = json!(1);
    let mut world = World::running(1, &[db]);

    world.update(DB, json!({"cmd": "crash"}));
    world.run(600.0);
    assert!(!world.commands(DB).contains(&"v1".to_owned()));
    assert_explains(&world, DB, "paused");
}

#[test]
fn set_waits_for_its_agent_and_follows_it_to_a_new_id() {
    let mut world = shop(2);
    let before = world.views(WEB);
    let home = agent_of(&world, DB);
    let refusal = world.execute(Command::Rebalance(id(DB)));
    assert!(matches!(refusal, Err(Error::NotRebalanceable(_, Immovable::Volumes))));

    let launches = world.checker.launches();
    world.cluster.suspect(home, true);
    world.run(60.0);
    world.cluster.set_unreachable(home, true);
    world.run(4000.0);
    assert_explains(&world, DB, "`mezzo app replace /shop/db.0`");

    world.cluster.mark_gone(home);
    world.fail_over();
    world.run(4000.0);
    assert_explains(&world, DB, "`mezzo app replace /shop/db.0`");
    assert_eq!(world.checker.launches(), launches);

    // An agent that the master lists is only not offered yet.
    let agents = [((&world.cluster.agents[home].id).into(), AgentDisk::default())].into();
    world.deliver(Input::Disks(DiskReading { agents, ..DiskReading::default() }));
    assert!(world.explain(DB).ends_with("which has its volumes"), "{}", world.explain(DB));

    world.cluster.rejoin(home);
    world.run(60.0);
    assert_eq!((world.views(WEB), room_mb(&world, home)), (before, 1500.0));
}

#[test]
fn drain_moves_no_member_of_a_set() {
    let mut world = shop(2);
    let before = world.views(DB);
    let home = agent_of(&world, DB);
    assert_eq!(world.impact_of_drain(home).stopped.len(), 2);

    world.cluster.set_draining(home, true);
    world.run(60.0);
    assert_eq!(world.cluster.declined_drains, 1);
    assert!(world.cluster.live_tasks().all(|task| task.agent == home));

    world.cluster.set_draining(home, false);
    world.run(60.0);
    assert_eq!(world.views(DB), before);
}

#[test]
fn replace_starts_the_whole_set_anew_and_keep_returns_to_the_old_data() {
    let mut world = shop(2);
    let before = world.views(WEB);
    let home = agent_of(&world, DB);
    world.cluster.set_unreachable(home, true);
    world.run(5.0);

    let effects = world.scheduler.effects_of_replacing(&id(DB), 0).unwrap();
    assert!(effects.contains(&"/shop/web starts instance 0 with empty volumes".to_owned()));
    replace_db(&mut world);
    world.cluster.set_unreachable(home, false);
    world.run(60.0);
    assert_eq!([DB, WEB].map(|app| world.tasks(app, |task| task.agent)), [[1 - home]; 2]);
    assert_eq!((world.cluster.volumes().len(), room_mb(&world, home)), (4, 0.0));

    let old = volumes(&world, VolumePhase::Replaced);
    let partial = world.keep(old[..1].to_vec());
    assert!(matches!(partial, Err(Error::Choice(ChoiceError::Split { .. }))));
    force_keep(&mut world, old).unwrap();
    assert_eq!(world.views(WEB), before);
}

#[test]
fn return_to_the_volume_of_a_cut_off_agent_waits_for_its_old_task() {
    for (is_unreachable_first, fails_over) in [(true, false), (true, true), (false, false)] {
        let mut world = World::running(2, &[user(DB, 100, &["data"])]);
        let before = world.views(DB);
        let old_task = world.ids(DB).remove(0);
        let home = agent_of(&world, DB);
        world.cluster.suspect(home, true);
        if is_unreachable_first {
            world.cluster.set_unreachable(home, true);
        }
        world.run(5.0);

        replace_db(&mut world);
        let old = volumes(&world, VolumePhase::Replaced);
        force_keep(&mut world, old).unwrap();
        world.cluster.set_unreachable(home, true);
        world.run(5.0);
        if fails_over {
            world.fail_over();
        }

        world.cluster.set_unreachable(home, false);
        let end_ms = world.cluster.now_ms + 60_000;
        while world.step(end_ms) {
            assert!(world.cluster.live_tasks().filter(|task| task.agent == home).count() <= 1);
        }
        assert_eq!(world.views(DB), before);
        assert_ne!(world.ids(DB), [old_task]);
    }
}

#[test]
fn apps_do_not_return_to_a_volume_whose_agent_is_gone() {
    let mut world = World::running(2, &[user(DB, 100, &["data"])]);
    let home = agent_of(&world, DB);
    world.cluster.set_unreachable(home, true);
    world.run(5.0);
    replace_db(&mut world);
    world.cluster.mark_gone(home);
    world.run(5.0);
    let tasks = world.ids(DB);

    let old = volumes(&world, VolumePhase::Replaced);
    let error = force_keep(&mut world, old).unwrap_err().to_string();
    assert!(error.contains("has left the cluster"), "{error}");
    assert_eq!(world.ids(DB), tasks);
}

#[test]
fn only_a_request_for_the_volume_deletes_it() {
    let mut world = shop(1);
    let before = world.views(DB);
    let delete = Command::DeleteVolumes(volumes(&world, VolumePhase::Current));
    let refusal = world.execute(delete.clone());
    assert!(matches!(refusal, Err(Error::Volume(VolumeRefusal::Mounted { .. }))));

    world.kill(&world.ids(DB)[0], true).unwrap();
    world.change(Change::RemoveApp(id(WEB)));
    world.change(Change::RemoveGroup(id("/shop")));
    world.run(1000.0);
    assert_eq!((world.cluster.volumes().len(), room_mb(&world, 0)), (2, 0.0));

    world.update(DB, user(DB, 1000, &["data"]));
    assert_eq!(world.views(DB), before);

    // The deletion waits for the last task, also under the next leader.
    world.change(Change::RemoveGroup(id("/shop")));
    world.checker.wiped.extend(["volume@", "import@"].map(str::to_owned));
    world.execute(delete).unwrap();
    world.fail_over();
    world.run(1000.0);
    assert!(reserved(&world, 0).is_empty() && world.cluster.is_suppressed);
    assert!(world.records.keys().all(|key| !key.contains("volume")));
    let entries = world.scheduler.journal().after(0);
    assert_eq!(entries.filter(|entry| entry.summary.ends_with(") deleted")).count(), 2);
}

#[test]
fn unreadable_record_gives_no_empty_volume() {
    let mut world = World::running(2, &[user(DB, 100, &["data"])]);
    let before = world.views(DB);
    world.cluster.mark_gone(before[0].0);
    let key = world.records.keys().find(|key| key.starts_with("volume:")).unwrap().clone();
    world.records.insert(key, b"{}".to_vec());

    world.fail_over();
    world.run(1000.0);
    assert!(world.ids(DB).is_empty());
    assert_explains(&world, DB, "the record of the volume data is unreadable");

    world.cluster.rejoin(before[0].0);
    world.run(60.0);
    let found = volumes(&world, VolumePhase::Kept).remove(0);
    force_keep(&mut world, vec![found]).unwrap();
    world.fail_over();
    assert_eq!(world.views(DB), before);
    assert!(world.scheduler.unreadable_records().is_empty());
}

#[test]
fn restore_creates_no_volume_until_all_agents_are_back() {
    let mut world = World::new(2);
    let backup = world.records.clone();
    world.update(DB, user(DB, 100, &["data"]));
    let before = world.views(DB);
    world.update(DB, json!({"instances": 0}));

    world.cluster.set_unreachable(before[0].0, true);
    world.restore(&backup);
    world.put(&[user(DB, 100, &["data"]), user(WEB, 100, &["files"])]);
    world.run(4000.0);
    world.fail_over();
    world.run(60.0);
    assert_eq!(world.cluster.live_tasks().count(), 0);
    assert_explains(&world, DB, "has not returned since the restore");

    world.cluster.set_unreachable(before[0].0, false);
    world.run(30.0);
    assert_eq!((world.views(DB), world.ids(WEB).len()), (before, 1));
}

#[test]
fn two_volumes_of_one_name_wait_for_a_choice() {
    let mut world = World::running(1, &[user(DB, 100, &["data"])]);
    let backup = world.records.clone();
    replace_db(&mut world);
    let newer = volumes(&world, VolumePhase::Current).remove(0);
    let task = world.ids(DB);

    world.restore(&backup);
    world.run(60.0);
    assert!(matches!(world.keep(vec![newer.clone()]), Err(Error::Held(_))));
    world.execute(Command::Adopt(id(DB))).unwrap();
    world.run(60.0);
    assert_eq!(world.ids(DB), task);
    assert!(world.scheduler.needs_attention(&id(DB)));
    assert_explains(&world, DB, "`mezzo app volumes keep /shop ID`");

    force_keep(&mut world, vec![newer.clone()]).unwrap();
    assert_eq!(world.views(DB), [(0, vec![newer.to_string()])]);
    assert_eq!(world.cluster.volumes().len(), 2);
}

/// Returns a shop whose adopted web task mounts the database's volume, which its definition from
/// the masters' backup does not show. The task's replacement fits on no agent.
fn shop_with_unknown_mount() -> World {
    let mut world = World::running(1, &[writer(DB, &["data"]), writer(WEB, &[])]);
    let backup = world.records.clone();
    world.put(&[writer(WEB, &["data"])]);
    world.run(60.0);
    let task = world.ids(WEB);

    world.restore(&backup);
    world.run(60.0);
    world.try_change(world.define(&[json!({"id": WEB, "mem": 1_000_000})]), true).unwrap();
    for app in world.held() {
        world.execute(Command::Adopt(id(&app))).unwrap();
    }
    world.run(60.0);
    assert_eq!(world.ids(WEB), task);
    world
}

#[test]
fn volume_beside_an_adopted_task_is_not_deleted() {
    let mut world = shop_with_unknown_mount();
    let data = volumes(&world, VolumePhase::Current);

    world.change(Change::Remove { id: id(DB), deletes_data: true });
    world.run(60.0);
    assert_eq!(volumes(&world, VolumePhase::Current), data);

    let delete = Command::DeleteVolumes(data);
    let refusal = world.execute(delete.clone()).unwrap_err().to_string();
    assert!(refusal.contains("an adopted task of /shop/web may mount it"), "{refusal}");

    world.try_change(world.define(&[json!({"id": WEB, "mem": 100})]), true).unwrap();
    world.run(60.0);
    force(&mut world, delete).unwrap();
}

#[test]
fn adopted_task_leaves_the_volume_that_is_replaced_beside_it() {
    let mut world = shop_with_unknown_mount();
    let adopted = world.ids(WEB).remove(0);

    replace_db(&mut world);

    assert!(!world.ids(WEB).contains(&adopted));
}

#[test]
fn plan_names_the_adopted_task_that_it_would_stop() {
    let mut world = shop_with_unknown_mount();
    add_storage(&mut world);
    let backup = StartBackup { mode: Some(BackupMode::Stop), ..StartBackup::default() };

    let plan = world.scheduler.plan_operations(OperationRequest::BackUp(id(DB), backup)).unwrap();

    assert_eq!(Vec::from_iter(plan.stopped_apps()), [&id(DB), &id(WEB)]);
}

#[test]
fn set_that_a_choice_has_split_gets_no_further_volume() {
    let mut world = World::running(2, &[user(DB, 100, &["data"]), user(WEB, 100, &["files"])]);
    let backup = world.records.clone();
    let first = agent_of(&world, DB);
    world.cluster.set_unreachable(first, true);
    replace_db(&mut world);
    world.cluster.set_unreachable(first, false);
    world.run(60.0);
    let newer = world.views(DB)[0].1[0].parse().unwrap();

    world.restore(&backup);
    world.run(60.0);
    for app in world.held() {
        world.execute(Command::Adopt(id(&app))).unwrap();
    }
    let change = world.define(&[user(DB, 100, &["data", "files", "cache"])]);
    world.try_change(change, true).unwrap();
    force_keep(&mut world, vec![newer]).unwrap();

    assert_eq!(world.cluster.volumes().len(), 3);
    assert_explains(&world, DB, "are on different agents");
}

#[test]
fn first_volumes_per_replica_get_the_lowest_indexes() {
    let mut world = World::running(1, &[app(DB, 2, json!({}))]);
    let without_first =
        |world: &World| Change::KillAndScale(vec![InstanceId::parse(&world.ids(DB)[0]).unwrap()]);
    world.change(without_first(&world));
    world.run(5.0);
    let tasks = world.ids(DB);

    let mut too_large = replicated(1);
    too_large["mem"] = json!(999_999);
    world.update(DB, too_large);
    assert_eq!(world.ids(DB), tasks);

    world.update(DB, json!({"mem": 64}));
    assert_eq!(world.tasks(DB, |task| (task.index, task.views.len())), [(0, 1)]);
    let refusal = world.try_change(without_first(&world), true).unwrap_err();
    assert!(refusal.to_string().contains("`mezzo app scale`"), "{refusal}");
}

#[test]
fn agent_that_returns_after_a_restore_gets_no_second_writer() {
    let mut world = World::running(1, &[user(DB, 64, &["data"])]);
    world.update(DB, json!({"instances": 0}));
    let backup = world.records.clone();
    world.update(DB, json!({"instances": 1}));
    let tasks = world.ids(DB);

    world.cluster.set_unreachable(0, true);
    world.restore(&backup);
    world.run(1000.0);
    world.update(DB, json!({"instances": 1}));

    // The master announces no task whose loss it has not reported.
    world.cluster.agents[0].is_unreachable = false;
    world.run(60.0);
    assert_eq!((world.ids(DB), world.held()), (tasks, vec![DB.to_owned()]));
}

#[test]
fn scaling_down_to_lost_replicas_is_refused() {
    let mut world = World::running(3, &[replicated(3)]);
    world.cluster.set_unreachable(agent_of(&world, DB), true);
    world.run(5.0);

    let refusal = world.try_change(world.define(&[replicated(1)]), true).unwrap_err();
    assert!(refusal.to_string().contains("would lose all its ready instances"), "{refusal}");
    world.try_change(world.define(&[replicated(2)]), false).unwrap();
}

#[test]
fn replace_names_the_migration_that_the_empty_volumes_lack() {
    let mut world = shop(1);
    let migration = json!({"dependencies": [DB], "mezzo": {"job": {"runOnDeploy": true}}});
    world.put(&[app("/shop/migrate", 0, migration)]);

    let effects = world.scheduler.effects_of_replacing(&id(DB), 0).unwrap();
    assert!(effects.concat().contains("`mezzo job run /shop/migrate`"), "{effects:?}");
}
