//! Starts on volumes while an agent is missing after a restore of the masters.

use mezzo_apps_core::{Command, VolumeId};
use mezzo_apps_model::api::VolumeState::Contested;
use mezzo_proto::v1::TaskState;
use serde_json::json;

use crate::operations::{DB, add_storage, move_db, running, succeed, writer};
use crate::resident_data::{choose, database};
use crate::world::{World, id};

/// Returns a database with a persistent volume, and a database with a volume of its project.
fn databases() -> [World; 2] {
    let mut project = running(&[writer(DB, &["files"])]);
    add_storage(&mut project);
    [database(), project]
}

fn home(world: &World) -> usize {
    world.tasks(DB, |task| task.agent)[0]
}

/// Moves and stops the database, and restores an earlier backup of the masters while the new agent
/// is cut off. Returns that agent.
fn hide_move(world: &mut World, instances_in_backup: u32) -> usize {
    world.update(DB, json!({"instances": instances_in_backup}));
    let backup = world.records.clone();
    succeed(world, move_db());
    world.update(DB, json!({"instances": 1}));
    let agent = home(world);
    world.update(DB, json!({"instances": 0}));

    // The tests check themselves which data the database gets.
    world.ledger = None;
    for volume in world.cluster.volumes().keys() {
        world.checker.leave(volume);
    }
    world.cluster.set_unreachable(agent, true);
    world.restore(&backup);
    world.run(60.0);
    agent
}

fn adopt(world: &mut World) {
    world.execute(Command::Adopt(id(DB))).unwrap();
    world.run(3600.0);
}

/// Returns the only volume that the scheduler knows.
#[track_caller]
fn assert_waits(world: &World) -> VolumeId {
    assert_eq!(world.ids(DB), [""; 0]);
    assert!(world.scheduler.needs_attention(&id(DB)));

    let volume = world.scheduler.volumes(&id(DB)).remove(0);
    let command = format!("`mezzo app volumes keep {} {}`", volume.app, volume.short_id);
    assert!(world.explain(DB).contains(&command), "{}", world.explain(DB));
    volume.id.parse().unwrap()
}

#[test]
fn adopted_app_waits_for_the_agent_with_its_newer_volumes() {
    for mut world in databases() {
        let agent = hide_move(&mut world, 1);
        let plan = world.scheduler.plan_adoption(&id(DB)).unwrap().concat();

        adopt(&mut world);
        world.fail_over();
        world.run(60.0);
        assert_waits(&world);
        assert!(plan.contains("may have newer data"), "{plan}");

        world.cluster.set_unreachable(agent, false);
        world.run(60.0);
        let states = Vec::from_iter(world.scheduler.volumes(&id(DB)).iter().map(|own| own.state));
        assert_eq!((world.ids(DB).len(), states), (0, vec![Contested; 2]));
    }
}

#[test]
fn app_that_needs_no_adoption_waits_too() {
    for mut world in databases() {
        hide_move(&mut world, 0);
        assert!(world.held().is_empty());

        world.update(DB, json!({"instances": 1}));

        assert_waits(&world);
    }
}

#[test]
fn waiting_app_starts_when_the_missing_agent_is_marked_as_gone() {
    for mut world in databases() {
        let agent = hide_move(&mut world, 1);
        adopt(&mut world);

        world.cluster.mark_gone(agent);
        world.run(30.0);

        assert_eq!(world.ids(DB).len(), 1, "{}", world.explain(DB));
    }
}

#[test]
fn waiting_app_starts_on_the_volume_that_a_user_accepts() {
    for mut world in databases() {
        hide_move(&mut world, 1);
        adopt(&mut world);

        let volume = assert_waits(&world);
        match volume.instance() {
            Some(_) => choose(&mut world, volume.as_str()).unwrap(),
            None => world.keep(vec![volume]).unwrap(),
        }
        world.run(30.0);

        assert_eq!(world.ids(DB).len(), 1, "{}", world.explain(DB));
    }
}

#[test]
fn app_that_has_kept_running_restarts_and_moves_while_an_agent_is_missing() {
    for mut world in databases() {
        world.cluster.set_unreachable((home(&world) + 1) % 3, true);
        world.restore(&world.records.clone());
        world.run(60.0);

        world.cluster.report(&world.ids(DB)[0], TaskState::TaskFailed);
        world.run(0.0);
        world.fail_over();
        world.run(30.0);
        assert_eq!(world.ids(DB).len(), 1, "{}", world.explain(DB));

        succeed(&mut world, move_db());
    }
}
