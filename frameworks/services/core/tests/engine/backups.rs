//! Backups to the storage of the parent role.

use mezzo_proto::v1::TaskState::TaskRunning;
use mezzo_services_core::api::{BackupState, NodeAction, NodeSelection, PlanAction, ServiceState};
use mezzo_services_core::{Command, StorageVersion};
use mezzo_tests_scripted_master::Task;

use crate::world::{BROKEN, MANIFEST, World, creation};

const PARAMETERS: &str = "\
storage: {backups: backups, restore: parameters.restore}
parameters:
  backups: {type: boolean, default: true}
  restore: {type: time, default: ''}
";
const PLANS: &str = r#"plans:
  backup:
    schedule: "{{ '0 3 * * *' if parameters.backups else '' }}"
    recover: nodes.data | selectattr('needs_recovery') | list
    phases: [{any: data, run: backup}]
"#;

/// The exit codes of the leader's check.
const LEADER: i32 = 10;
pub const NEEDS_RECOVERY: i32 = 11;

/// Returns the model's package with backups.
pub fn manifest() -> String {
    MANIFEST.replacen("parameters:\n", PARAMETERS, 1).replace("plans:\n", PLANS)
}

/// Changes the storage or its use, for the simulation.
pub fn disturb(world: &mut World) {
    match world.random(6) {
        0 => {
            let number = world.random(4);
            world.storage = (number > 0).then_some(StorageVersion(number));
        }
        1 | 2 => {
            let is_on = world.random(3) > 0;
            let _ = world.set("backups", is_on);
        }
        3 => drop(world.exit_codes.insert("backup", 1)),
        _ => {
            let Some(id) = world.cluster.find("server", "data-0") else { return };
            let task = &world.cluster.tasks[&id];
            if task.status.state() == TaskRunning
                && task.status.check_status.is_some()
                && world.cluster.is_reachable(task)
            {
                world.cluster.check(&id, NEEDS_RECOVERY);
                world.wait(40);
                if world
                    .cluster
                    .tasks
                    .get(&id)
                    .is_some_and(|task| task.status.state() == TaskRunning)
                {
                    world.cluster.check(&id, LEADER);
                }
            }
        }
    }
}

/// Checks that a new storage gets a backup from a ready service, unless its backups are off.
pub fn check_at_rest(world: &mut World) {
    world.finish();
    world.storage = Some(StorageVersion(u64::MAX));
    let is_on = world.status().parameters["backups"] == true;
    assert_eq!(backups_in(&world.finish()), usize::from(is_on));
}

fn backups_in(history: &str) -> usize {
    history.matches("backup ").count()
}

fn has_storage(task: &Task) -> bool {
    task.secrets.iter().any(|name| name == "backup://storage")
}

fn state(world: &World) -> BackupState {
    world.status().backups.unwrap().state
}

fn deployed() -> World {
    let mut world = World::new(0, &manifest());
    world.finish();
    world
}

fn with_retention() -> String {
    manifest()
        .replace("storage: {", "storage: {retention: days, ")
        .replacen(
            "parameters:\n",
            "parameters:\n  days: {type: integer, default: 14, max: 365}\n",
            1,
        )
        .replace("run: backup", "run: backup, env: {DAYS: '{{ parameters.days }}'}")
}

/// Starts a backup, and returns the retention that its task gets.
fn days_of_next_backup(world: &mut World) -> String {
    world.command(Command::Run { plan: "backup".to_owned(), arguments: [].into() }).unwrap();
    world.run_until(|world| world.cluster.find("backup", "").is_some());
    world.cluster.tasks[&world.cluster.find("backup", "").unwrap()].env["DAYS"].clone()
}

#[test]
fn no_backup_expires_after_a_restore_until_the_retention_is_set_again() {
    let mut world = World::new(0, &with_retention());
    world.finish();
    let backup = world.store.clone();
    world.set("days", 90).unwrap();
    assert_eq!(world.finish(), "");

    world.restore(&backup);
    world.finish();
    world.set("version", 2).unwrap();
    world.finish();
    world.fail_over();
    assert_eq!(days_of_next_backup(&mut world), "365");
    world.finish();
    assert!(world.status().problems[0].starts_with("its backups do not expire"));

    // The value of the backup counts too.
    world.set("days", 14).unwrap();
    assert_eq!(days_of_next_backup(&mut world), "14");
    assert!(world.status().problems.is_empty());
}

#[test]
fn no_backup_expires_after_a_rollback_to_a_shorter_retention() {
    for (days, expected) in [(90, "365"), (1, "14")] {
        let mut world = World::new(0, &with_retention());
        world.finish();
        world.set("days", days).unwrap();
        world.finish();

        world.command(Command::Rollback).unwrap();
        world.finish();

        assert_eq!(days_of_next_backup(&mut world), expected);
    }
}

#[test]
fn longer_retention_applies_during_a_stuck_update() {
    let mut world = World::new(0, &with_retention());
    world.finish();
    world.set("version", BROKEN).unwrap();
    world.set("days", 90).unwrap();
    world.wait_for_failure();
    assert_eq!(days_of_next_backup(&mut world), "90");
}

#[test]
fn shorter_retention_of_a_cancelled_update_does_not_apply() {
    let mut world = World::new(0, &with_retention());
    world.finish();
    world.set("version", BROKEN).unwrap();
    world.set("days", 1).unwrap();
    world.wait_for_failure();

    world.plans(PlanAction::Cancel);

    assert_eq!(days_of_next_backup(&mut world), "14");
}

#[test]
fn retention_needs_a_maximum() {
    let package = creation(&with_retention().replace(", max: 365", ""));
    let refusal = deployed().command(Command::Update(package)).unwrap_err().to_string();
    assert!(refusal.contains("must name an integer parameter with `max`"), "{refusal}");
}

#[test]
fn first_deployment_ends_with_a_backup() {
    let mut world = World::new(0, &manifest());
    world.run_until(|world| world.cluster.find("backup", "").is_some());
    assert_eq!(state(&world), BackupState::Pending);
    assert!(world.cluster.tasks.values().all(has_storage));

    world.fail_over();
    assert_eq!(backups_in(&world.finish()), 1);
    assert_eq!(state(&world), BackupState::Good);
}

#[test]
fn failed_first_backup_delays_neither_apps_nor_the_schedule() {
    let mut world = World::new(0, &manifest().replace("0 3 * * *", "*/10 * * * *"));
    world.exit_codes.insert("backup", 1);
    world.wait_for_failure();
    assert!(!world.scheduler.references("db").unwrap().is_empty());

    world.exit_codes.clear();
    world.wait(660);
    assert_eq!(state(&world), BackupState::Good);
}

#[test]
fn failed_backup_degrades_the_service_and_hides_no_other_failure() {
    let mut world = deployed();
    world.exit_codes.insert("backup", 1);
    world.storage = Some(StorageVersion(2));
    world.wait_for_failure();
    assert_eq!(world.status().state, ServiceState::Degraded);
    assert_eq!(world.status().problems, ["backup has failed"]);

    world.set("version", BROKEN).unwrap();
    world.run_until(|world| world.status().state == ServiceState::Failed);
}

#[test]
fn cancelled_backup_stays_failed_until_a_backup_succeeds() {
    let mut world = World::new(0, &manifest().replace("0 3 * * *", "*/10 * * * *"));
    world.finish();
    world.exit_codes.insert("backup", 1);
    world.wait(660);
    assert_eq!(state(&world), BackupState::Failed);

    world.plans(PlanAction::Cancel);
    assert_eq!(state(&world), BackupState::Failed);

    world.exit_codes.clear();
    world.wait(660);
    assert_eq!(state(&world), BackupState::Good);
}

#[test]
fn new_storage_gets_a_backup_during_a_stuck_update() {
    let mut world = deployed();
    world.set("version", BROKEN).unwrap();
    world.wait_for_failure();

    world.storage = Some(StorageVersion(2));
    world.run_until(|world| world.cluster.find("backup", "").is_some());
}

#[test]
fn storage_that_changes_during_a_backup_gets_the_next_backup() {
    let mut world = deployed();
    world.storage = Some(StorageVersion(2));
    world.run_until(|world| world.cluster.find("backup", "").is_some());
    world.storage = Some(StorageVersion(3));

    let history = world.finish();
    assert_eq!(backups_in(&history), 2, "{history}");
    assert!(!history.contains("stop"), "{history}");
}

#[test]
fn failed_backup_ends_when_backups_are_turned_off() {
    let mut world = deployed();
    world.exit_codes.insert("backup", 1);
    world.storage = None;
    world.wait_for_failure();
    world.fail_over();
    assert_eq!(state(&world), BackupState::Failed);

    world.set("backups", false).unwrap();
    world.finish();
    assert_eq!(state(&world), BackupState::Unscheduled);
    assert!(world.scheduler.storage_roles().is_empty());

    world.exit_codes.clear();
    world.set("backups", true).unwrap();
    assert_eq!(backups_in(&world.finish()), 1);
}

#[test]
fn leader_that_needs_recovery_stays_reported_until_a_backup_succeeds() {
    let mut world = deployed();
    let names = world.names.clone();
    let leader = world.cluster.find("server", "data-0").unwrap();
    world.exit_codes.insert("backup", 1);
    world.cluster.check(&leader, NEEDS_RECOVERY);
    world.wait_for_failure();
    assert_eq!(world.names, names);

    world.fail_over();
    world.run_until(|world| world.status().state == ServiceState::Busy);
    assert_eq!(state(&world), BackupState::Failed);

    world.exit_codes.clear();
    world.run_until(|world| state(world) == BackupState::Good);
    world.cluster.check(&leader, LEADER);
    world.finish();
}

#[test]
fn restored_service_needs_the_storage_only_until_it_is_deployed() {
    let mut world = World::new(0, &manifest());
    world.set("backups", false).unwrap();
    assert!(!world.scheduler.service("db").unwrap().needs_storage());
    world.set("restore", "2027-01-04 11:15+01:00").unwrap();
    assert!(world.scheduler.service("db").unwrap().needs_storage());
    assert_eq!(backups_in(&world.finish()), 0);

    world.act(NodeAction::Restart, "data-1").unwrap();
    world.finish();
    let server = world.cluster.find("server", "data-1").unwrap();
    assert!(!has_storage(&world.cluster.tasks[&server]));
}

#[test]
fn time_needs_a_zone_and_is_stored_in_utc() {
    let mut world = deployed();
    for time in ["2027-01-04 10:15", "2027-02-30 10:15Z", "yesterday"] {
        let refusal = world.set("restore", time).unwrap_err().to_string();
        assert!(refusal.contains("is not a time with a zone"), "{refusal}");
    }

    for time in ["2027-01-04 11:15+01:00", "2027-01-04 10:15 UTC"] {
        world.set("restore", time).unwrap();
        assert_eq!(world.status().parameters["restore"], "2027-01-04T10:15:00Z");
    }
}

#[test]
fn single_node_cannot_turn_backups_off() {
    let parameters = [("backups".to_owned(), false.into())].into();
    let selection = NodeSelection { nodes: vec!["data-0".to_owned()], parameters };
    let command = Command::Nodes { action: NodeAction::Update, selection, force: false };

    let refusal = deployed().command(command).unwrap_err().to_string();
    assert!(refusal.ends_with("must be the same for all nodes"), "{refusal}");
}
