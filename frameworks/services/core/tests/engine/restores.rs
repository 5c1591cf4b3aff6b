//! The masters are restored from a backup that lacks later changes.

use mezzo_services_core::api::{NodeAction, PlanAction, ServiceState};
use mezzo_services_core::{AdoptionError, Command, Error};

use crate::world::{MANIFEST, Store, World, creation};

/// Restores the backup, and checks that the scheduler leaves the cluster alone, also after a
/// failover.
#[track_caller]
fn restore_and_hold(world: &mut World, backup: &Store) {
    let cluster_state = |world: &World| {
        let free = Vec::from_iter(world.cluster.agents.iter().map(|agent| agent.free.clone()));
        (Vec::from_iter(world.cluster.tasks.keys().cloned()), free)
    };
    world.wait(5);
    let before = cluster_state(world);
    world.restore(backup);
    world.fail_over();
    world.wait(60);
    assert_eq!(cluster_state(world), before);
}

#[test]
fn service_whose_tasks_match_resumes_by_itself() {
    let mut world = World::deployed();
    let backup = world.store.clone();
    restore_and_hold(&mut world, &backup);
    assert_eq!(world.status().state, ServiceState::Ready);
}

#[test]
fn restarted_nodes_keep_their_names_and_are_adopted_with_gates() {
    let mut world = World::deployed();
    let backup = world.store.clone();
    world.set("version", 2).unwrap();
    world.finish();
    let names = world.names.clone();
    restore_and_hold(&mut world, &backup);
    assert_eq!(world.names, names);
    assert_eq!(world.status().problems, ["it is held after a restore of the masters"]);
    assert!(matches!(world.act(NodeAction::Restart, "data"), Err(Error::Held(_))));

    world.set("version", 2).unwrap();
    world.adopt(false).unwrap();
    assert_eq!(world.finish().matches("gate").count(), 3);
    assert_eq!(world.versions(), [2; 5]);
}

#[test]
fn added_and_replaced_nodes_keep_their_volumes_whatever_the_parameters_say() {
    let mut world = World::deployed();
    let backup = world.store.clone();
    world.set("nodes", 4).unwrap();
    world.act(NodeAction::Replace, "data-1").unwrap();
    world.finish();

    let identities = |world: &World| {
        Vec::from_iter(world.status().nodes.into_iter().map(|node| (node.id, node.ports)))
    };
    let before = identities(&world);

    restore_and_hold(&mut world, &backup);
    world.set("nodes", 2).unwrap();
    world.adopt(false).unwrap();
    assert!(!world.finish().contains("init"));
    assert_eq!(identities(&world), before);
}

#[test]
fn node_whose_data_is_not_found_starts_only_with_force() {
    let mut world = World::deployed();
    let backup = world.store.clone();
    world.set("nodes", 4).unwrap();
    world.act(NodeAction::Restart, "data-1").unwrap();
    world.finish();
    world.act(NodeAction::Stop, "data-3").unwrap();
    world.wait(20);
    restore_and_hold(&mut world, &backup);
    world.set("nodes", 4).unwrap();
    assert!(matches!(world.adopt(false), Err(Error::Adoption(AdoptionError::EmptyVolume(_)))));
    world.adopt(true).unwrap();
}

#[test]
fn agent_that_returns_late_renews_the_hold() {
    let mut world = World::deployed();
    let backup = world.store.clone();
    world.set("nodes", 4).unwrap();
    world.finish();

    let id = world.cluster.find("server", "data-3").unwrap();
    let hidden = world.cluster.tasks.remove(&id).unwrap();
    restore_and_hold(&mut world, &backup);
    assert_eq!(world.status().state, ServiceState::Ready);

    world.cluster.tasks.insert(id.clone(), hidden);
    world.wait_because(&id);
    world.wait(20);

    world.adopt(false).unwrap();
    world.finish();
    assert_eq!(world.versions().len(), 6);
}

#[test]
fn service_that_the_backup_lacks_runs_until_it_is_deleted() {
    let mut world = World::deployed();
    let mut backup = world.store.clone();
    backup.retain(|key, _| key == "framework");
    restore_and_hold(&mut world, &backup);
    assert_eq!(world.scheduler.status_of(world.now, "db").unwrap().state, ServiceState::Degraded);
    assert!(matches!(world.command(Command::Create(creation(MANIFEST))), Err(Error::Unmanaged(_))));
    world.checker.allows_stops = true;
    world.scheduler.kill_unmanaged("db");
    world.wait(20);
    assert!(world.cluster.tasks.is_empty() && world.scheduler.names().is_empty());
}

#[test]
fn service_that_the_backup_lacks_keeps_its_names_until_it_is_deleted() {
    let mut world = World::deployed();
    world.cluster.report_addresses();
    let names = world.names.clone();
    let mut backup = world.store.clone();
    backup.retain(|key, _| key == "framework");
    restore_and_hold(&mut world, &backup);
    assert_eq!(world.names, names);

    for (node, exit_code) in [("data-1", 10), ("data-0", 0)] {
        let server = world.cluster.find("server", node).unwrap();
        world.cluster.check(&server, exit_code);
    }
    world.tick();
    assert_eq!(world.names["primary.db"], names["data-1.db"]);

    world.checker.allows_stops = true;
    world.scheduler.kill_unmanaged("db");
    world.wait(20);
    assert!(world.names.values().all(Option::is_none), "{:?}", world.names);
}

#[test]
fn service_that_is_unreadable_at_the_restore_is_held_later() {
    let mut world = World::deployed();
    let mut backup = world.store.clone();
    let intact = backup.insert("service/db".to_owned(), b"?".into()).unwrap();
    world.act(NodeAction::Restart, "data-1").unwrap();
    world.finish();
    restore_and_hold(&mut world, &backup);
    world.store.insert("service/db".to_owned(), intact);
    world.fail_over();
    world.wait_because("is newer than the backup");
}

#[test]
fn restore_does_not_repeat_a_cancelled_stop() {
    let mut world = World::deployed();
    world.exit_codes.insert("gate", 1);
    world.act(NodeAction::Stop, "data-1").unwrap();
    world.wait(20);
    let backup = world.store.clone();
    world.plans(PlanAction::Cancel);
    world.exit_codes.clear();
    world.finish();
    world.restore(&backup);
    world.wait(90);
    world.expect_ready("data-1");
}

#[test]
fn tasks_of_a_recreated_service_survive_adoption_and_deletion() {
    let mut world = World::deployed();
    let mut backup = world.store.clone();
    let old = String::from_utf8_lossy(&backup["service/db"]).replace("24924924-", "11111111-");
    assert_ne!(old.as_bytes(), &backup["service/db"][..]);
    backup.insert("service/db".to_owned(), old.into_bytes());

    world.restore(&backup);
    world.wait(60);
    assert!(matches!(world.adopt(false), Err(Error::Adoption(AdoptionError::OtherService(_)))));

    world.adopt(true).unwrap();
    assert!(!world.scheduler.is_unmanaged("db"));

    world.command(Command::Delete { data: false, force: false }).unwrap();
    world.wait(60);
    assert_eq!(world.versions(), [1; 5]);
}

#[test]
fn unreachable_stray_holds_its_service_after_a_failover() {
    let mut world = World::deployed();
    let backup = world.store.clone();
    world.set("nodes", 4).unwrap();
    world.finish();
    let agent = world.agent_of("data-3");
    let mut on_agent = world.cluster.tasks.values().filter(|task| task.agent == agent);
    assert!(on_agent.all(|task| task.env["NODE_NAME"] == "data-3"));
    restore_and_hold(&mut world, &backup);

    world.set_condition(agent, crate::cluster::Condition::Unreachable);
    world.wait(5);
    world.fail_over();
    world.wait(40);
    assert_eq!(world.status().problems, ["it is held after a restore of the masters"]);
}

#[test]
fn deletion_ends_although_a_volume_was_destroyed_after_the_backup() {
    let mut world = World::deployed();
    let backup = world.store.clone();
    world.act(NodeAction::Replace, "data-1").unwrap();
    world.finish();
    restore_and_hold(&mut world, &backup);

    world.checker.allows_stops = true;
    world.checker.allows_deletion = true;
    for data in [false, true] {
        let refusal = world.command(Command::Delete { data, force: false });
        assert!(matches!(refusal, Err(Error::DeletionHeld(_))));
    }
    world.command(Command::Delete { data: true, force: true }).unwrap();
    world.wait(700);
    assert!(world.scheduler.names().is_empty());
}
