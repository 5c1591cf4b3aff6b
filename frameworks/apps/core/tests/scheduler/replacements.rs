//! Instances that a user starts with new volumes. The checker ensures that the old volumes are
//! neither destroyed nor used again.

use mezzo_apps_core::{Change, Command, Error, Irreplaceable};
use mezzo_apps_model::api::VolumeState::{Idle, Kept, Used};
use serde_json::json;

use crate::volumes::{has_unused_reservation, run_until, scale, states};
use crate::world::{World, app, id, resident};

#[test]
fn lost_instance_starts_elsewhere_and_its_volume_stays_until_it_is_deleted() {
    for has_task_ended in [false, true] {
        let mut world = World::running(2, &[resident("/db", 1)]);
        let (_, old) = world.volumes("/db").remove(0);
        if has_task_ended {
            world.cluster.rejoin(0);
        }
        world.cluster.set_unreachable(0, true);
        world.run(1000.0);
        assert!(world.explain("/db").contains("`mezzo app replace /db.0`"));

        world.replace(0).unwrap();
        world.run(1.0);
        assert_eq!(world.checker.launches(), 2);

        world.cluster.set_unreachable(0, false);
        world.run(1000.0);
        assert_eq!(world.tasks("/db", |task| task.agent), [1]);
        assert_eq!(scale(&mut world, &[0, 2]), [0, 1]);
        assert_eq!(states(&world), [Used, Kept, Used]);

        world.checker.wiped.push(old);
        world.execute(Command::DeleteKeptVolumes(id("/db"))).unwrap();
        world.run(1.0);
        assert!(!has_unused_reservation(&world));
    }
}

#[test]
fn stopped_instance_does_not_take_over_even_after_a_lost_launch() {
    let mut world = World::running(2, &[resident("/db", 2)]);
    scale(&mut world, &[1]);
    world.replace(0).unwrap();
    run_until(&mut world, |world| world.checker.launches() == 3);
    world.fail_over();
    world.run(60.0);

    assert_eq!(states(&world), [Used, Kept, Idle]);
    assert_eq!(scale(&mut world, &[2, 1, 0, 1]), [0]);
}

#[test]
fn new_instance_waits_while_the_old_agent_is_only_suspect() {
    let mut world = World::running(2, &[resident("/db", 1)]);
    world.cluster.suspect(0, true);
    world.run(1.0);
    world.replace(0).unwrap();
    world.run(30.0);
    assert_eq!(world.checker.launches(), 1);
    assert!(world.explain("/db").contains("mark-agent-gone"));

    world.cluster.set_unreachable(0, true);
    world.run(1.0);
    assert_eq!(states(&world), [Used, Kept]);
}

#[test]
fn scaling_down_gives_up_the_replaced_index() {
    let mut world = World::running(2, &[resident("/db", 2)]);
    world.replace(0).unwrap();
    assert_eq!(scale(&mut world, &[1, 0, 1]), [1]);
}

#[test]
fn removal_of_the_app_keeps_the_volume_of_a_stopping_instance() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    world.replace(0).unwrap();
    world.change(Change::RemoveApp(id("/db")));
    world.run(5.0);

    world.put(&[resident("/db", 1)]);
    world.run(5.0);
    assert_eq!(states(&world), [Used, Kept]);
}

#[test]
fn adoption_after_an_earlier_backup_sets_the_old_volume_aside_again() {
    let mut world = World::running(2, &[resident("/db", 1)]);
    let backup = world.records.clone();
    world.replace(0).unwrap();
    world.run(10.0);

    world.restore(&backup);
    world.run(60.0);
    assert!(matches!(world.replace(0), Err(Error::Held(_))));
    world.execute(Command::Adopt(id("/db"))).unwrap();
    world.run(1000.0);

    scale(&mut world, &[2]);
    assert_eq!(states(&world), [Used, Kept, Used]);
}

#[test]
fn refuses_instances_that_have_no_volumes_in_use() {
    let mut world = World::running(2, &[resident("/db", 2), app("/web", 1, json!({}))]);
    scale(&mut world, &[1]);
    world.replace(0).unwrap();

    for (name, index, expected) in [
        ("/web", 0, Irreplaceable::NoVolumes),
        ("/db", 0, Irreplaceable::InProgress),
        ("/db", 1, Irreplaceable::Missing),
        ("/db", 2, Irreplaceable::Missing),
    ] {
        let error = world.execute(Command::Replace { app: id(name), index }).unwrap_err();
        assert!(
            matches!(error, Error::NotReplaceable { reason, .. } if reason == expected),
            "{error}"
        );
    }
}
