//! Resident apps.

use std::sync::Arc;

use mezzo_apps_core::{Change, Command, InstanceId, Plan};
use mezzo_apps_model::api::VolumeState::{self, Kept, Used};
use mezzo_proto::v1::TaskState;
use mezzo_types::is_terminal;
use serde_json::json;

use crate::cluster::ClusterExt;
use crate::world::{World, app, id, resident, with_volume};

pub fn has_unused_reservation(world: &World) -> bool {
    !world.cluster.unused_reservations().is_empty()
}

pub fn states(world: &World) -> Vec<VolumeState> {
    world.scheduler.volumes(&id("/")).iter().map(|volume| volume.state).collect()
}

/// Returns a world in which the deployment that created `/db` still waits for `/web`.
fn unfinished_creation() -> (World, Arc<Plan>) {
    let mut world = World::new(2);
    let plan = world.put(&[resident("/db", 2), app("/web", 1, json!({"cmd": "sick"}))]);
    world.run(5.0);
    (world, plan)
}

#[test]
fn volumes_survive_update_and_scaling() {
    let mut world = World::running(2, &[resident("/db", 2)]);
    let before = world.volumes("/db");
    for (command, instances) in [("v2", 2), ("v2", 0), ("v3", 2)] {
        world.put(&[json!({"id": "/db", "cmd": command, "instances": instances})]);
        world.run(60.0);
        assert_eq!(world.commands("/db"), vec![command; instances]);
    }
    assert_eq!(world.volumes("/db"), before);
}

/// Scales `/db` to each of the `counts`, with a failover after each step. Returns the indexes that
/// run at the end.
pub fn scale(world: &mut World, counts: &[u32]) -> Vec<u32> {
    for count in counts {
        world.put(&[json!({"id": "/db", "instances": count})]);
        world.run(10.0);
        world.fail_over();
        world.run(1.0);
    }
    world.tasks("/db", |task| task.index)
}

/// Runs until the message after which `is_done` holds, for at most a minute.
pub fn run_until(world: &mut World, is_done: impl Fn(&World) -> bool) {
    let end_ms = world.cluster.now_ms + 60_000;
    while !is_done(world) {
        assert!(world.step(end_ms), "{}", world.explain("/db"));
    }
}

/// Stops the first instance of `/db` without a replacement, and returns the id of its task.
fn retire_first_instance(world: &mut World) -> String {
    let task = world.ids("/db").remove(0);
    world.checker.killed.push(task.clone());
    world.change(Change::KillAndScale(vec![InstanceId::parse(&task).unwrap()]));
    world.run(5.0);
    task
}

#[test]
fn scaling_down_stops_highest_index_regardless_of_restarts() {
    for selection in ["YOUNGEST_FIRST", "OLDEST_FIRST"] {
        let fields = json!({"container": with_volume(10), "killSelection": selection});
        let mut world = World::running(2, &[app("/db", 3, fields)]);
        world.cluster.report(&world.ids("/db")[1], TaskState::TaskFailed);
        world.run(10.0);

        assert_eq!(scale(&mut world, &[2]), [0, 1]);
        assert_eq!(scale(&mut world, &[0, 1]), [0]);
        assert_eq!(scale(&mut world, &[4, 3]), [0, 1, 2]);
    }
}

#[test]
fn scaling_returns_to_the_volume_that_ran_last() {
    let mut world = World::running(2, &[resident("/db", 2)]);
    retire_first_instance(&mut world);

    assert_eq!(scale(&mut world, &[0, 1]), [1]);
    assert_eq!(scale(&mut world, &[2, 1]), [1]);
    assert_eq!(scale(&mut world, &[3, 0, 1]), [1]);
}

#[test]
fn unhealthy_instance_loses_its_place_only_if_another_keeps_running() {
    for (counts, survivor) in [(&[1][..], 1), (&[1, 0, 1], 1), (&[0, 1], 0), (&[0, 2, 1], 0)] {
        let mut world = World::running(2, &[resident("/db", 2)]);
        world.probe(&world.ids("/db")[0], false);
        world.run(0.0);
        assert_eq!(scale(&mut world, counts), [survivor], "{counts:?}");
    }
}

#[test]
fn empty_volume_with_lower_index_does_not_displace_data() {
    let mut world = World::running(2, &[resident("/db", 2)]);
    let retired = retire_first_instance(&mut world);
    world.kill(&retired, true).unwrap();

    assert_eq!(scale(&mut world, &[1, 2]), [0, 1]);
    assert_eq!(scale(&mut world, &[1]), [1]);
}

#[test]
fn replacement_of_wiped_volume_does_not_displace_data() {
    let mut world = World::running(2, &[resident("/db", 2)]);
    world.kill(&world.ids("/db")[0], true).unwrap();
    world.fail_over();

    assert_eq!(scale(&mut world, &[2]), [0, 1]);
    assert_eq!(scale(&mut world, &[1]), [1]);
}

#[test]
fn retiring_all_instances_keeps_their_order() {
    let mut world = World::running(2, &[resident("/db", 2)]);
    let tasks = world.ids("/db");
    let instances = tasks.iter().map(|task| InstanceId::parse(task).unwrap()).collect();
    world.checker.killed.extend(tasks);
    world.change(Change::KillAndScale(instances));
    world.run(10.0);

    assert_eq!(scale(&mut world, &[1]), [0]);
}

#[test]
fn failure_of_a_new_version_costs_no_instance_its_place() {
    for command in ["v2", "sick", "crash"] {
        for tenths in 0..30 {
            let mut world = World::running(2, &[resident("/db", 2)]);
            world.put(&[json!({"id": "/db", "cmd": command})]);
            world.run(f64::from(tenths) / 10.0);

            world.put(&[json!({"id": "/db", "cmd": "v3", "instances": 1})]);
            assert_eq!(scale(&mut world, &[1]), [0], "{command} for {tenths} tenths");
        }
    }
}

#[test]
fn rollback_of_an_update_with_more_instances_keeps_the_data() {
    for tenths in 0..40 {
        let mut world = World::running(2, &[resident("/db", 1)]);
        let data = world.volumes("/db");
        let plan = world.put(&[json!({"id": "/db", "instances": 2, "cmd": "v2"})]);
        world.run(f64::from(tenths) / 10.0);

        if world.try_change(Change::RollBack(plan.id), true).is_ok() {
            world.run(60.0);
            assert_eq!(world.volumes("/db"), data, "after {tenths} tenths");
        }
    }
}

#[test]
fn only_a_failure_makes_a_starting_instance_unhealthy() {
    for (has_crashed, survivor) in [(false, 0), (true, 1)] {
        let mut world = World::running(2, &[resident("/db", 2)]);
        let task = world.ids("/db").remove(0);
        if has_crashed {
            world.cluster.report(&task, TaskState::TaskFailed);
        } else {
            world.kill(&task, false).unwrap();
        }
        run_until(&mut world, |world| world.checker.launches() == 3);

        assert_eq!(scale(&mut world, &[1]), [survivor]);
    }
}

#[test]
fn instance_that_waits_for_an_offer_gives_way_only_to_a_ready_instance() {
    for (restarted, survivor) in [(1, 1), (2, 0)] {
        let mut world = World::running(2, &[resident("/db", 2)]);
        let first_agent = world.volumes("/db")[0].0;
        let tasks = world.ids("/db");
        for task in &tasks[..restarted] {
            world.kill(task, false).unwrap();
        }

        // A draining agent makes no offers.
        world.cluster.set_draining(first_agent, true);
        let first = InstanceId::parse(&tasks[0]).unwrap();
        run_until(&mut world, |world| {
            is_terminal(world.scheduler.instance(&first).unwrap().task.state)
        });

        world.put(&[json!({"id": "/db", "instances": 1})]);
        world.cluster.set_draining(first_agent, false);
        assert_eq!(scale(&mut world, &[1]), [survivor]);
    }
}

#[test]
fn records_without_an_order_keep_the_running_volume() {
    let mut world = World::running(2, &[resident("/db", 2)]);
    retire_first_instance(&mut world);
    for (_, record) in world.records.iter_mut().filter(|(key, _)| key.starts_with("instance")) {
        *record = String::from_utf8_lossy(record).replace("precedence", "unknown").into();
    }
    world.fail_over();
    world.run(1.0);

    assert_eq!(scale(&mut world, &[2, 1]), [1]);
}

#[test]
fn volumes_keep_their_order_if_the_app_returns_while_its_task_stops() {
    let mut world = World::new(2);
    let without_db = world.put(&[app("/web", 0, json!({}))]);
    world.put(&[resident("/db", 2)]);
    scale(&mut world, &[2, 1]);

    world.change(Change::RevertGroup(id("/"), without_db.version));
    world.put(&[resident("/db", 2)]);
    assert_eq!(scale(&mut world, &[2, 1]), [0]);
}

#[test]
fn adopted_volume_stays_ahead_of_older_kept_volume() {
    let mut world = World::new(2);
    let without_db = world.put(&[app("/web", 0, json!({}))]);
    let remove = |world: &mut World| {
        world.change(Change::RevertGroup(id("/"), without_db.version));
        world.run(60.0);
    };
    world.put(&[resident("/db", 2)]);
    world.run(5.0);
    retire_first_instance(&mut world);
    remove(&mut world);

    let backup = world.records.clone();
    world.put(&[resident("/db", 1)]);
    world.run(60.0);
    world.restore(&backup);
    world.run(60.0);
    world.put(&[resident("/db", 1)]);
    world.execute(Command::Adopt(id("/db"))).unwrap();
    world.run(1000.0);

    remove(&mut world);
    world.put(&[resident("/db", 1)]);
    assert_eq!(scale(&mut world, &[1]), [1]);
}

#[test]
fn app_that_is_created_again_gets_the_kept_volume_that_ran_last() {
    for (is_first_retired, pause) in [(false, 60.0), (true, 60.0), (true, 0.0)] {
        let mut world = World::new(2);
        let without_db = world.put(&[app("/web", 0, json!({}))]);
        world.put(&[resident("/db", 2)]);
        world.run(5.0);
        if is_first_retired {
            retire_first_instance(&mut world);
        }
        let expected = world.volumes("/db")[..1].to_vec();

        for _ in 0..2 {
            world.change(Change::RevertGroup(id("/"), without_db.version));
            if pause > 0.0 {
                world.run(pause);
                world.fail_over();
            }
            world.put(&[resident("/db", 1)]);
            world.run(60.0);
            assert_eq!(world.volumes("/db"), expected, "after {pause} s");
        }
    }
}

#[test]
fn plan_names_the_volumes_that_stop_and_start() {
    let effects = |world: &World, count: u32| {
        let change = world.define(&[json!({"id": "/db", "instances": count})]);
        let plan = world.scheduler.plan(world.now(), change).unwrap();
        world.scheduler.effects(&plan, false)
    };
    let mut world = World::running(1, &[resident("/db", 2)]);
    assert_eq!(effects(&world, 1), ["/db stops instance 1, and keeps its volumes on host0"]);
    assert_eq!(effects(&world, 4), ["/db starts 2 instances with empty volumes"]);

    retire_first_instance(&mut world);
    scale(&mut world, &[0]);
    assert_eq!(effects(&world, 1), ["/db starts instance 1 with its volumes on host0"]);
}

#[test]
fn instance_waits_for_its_volume_under_new_agent_and_framework_ids() {
    let mut world = World::running(2, &[resident("/db", 1)]);
    let before = world.volumes("/db");
    world.cluster.rejoin(0);
    world.cluster.set_unreachable(0, true);
    world.fail_over();
    world.cluster.subscribe("new-framework");
    world.run(1000.0);
    assert!(world.explain("/db").contains("instance 0 are on host0, which makes no offers"));
    world.cluster.set_unreachable(0, false);
    world.run(1.0);
    assert_eq!(world.volumes("/db"), before);
}

#[test]
fn wipe_replaces_unreachable_instance_and_destroys_its_volume_later() {
    let mut world = World::running(2, &[resident("/db", 1)]);
    world.cluster.set_unreachable(0, true);
    world.run(1000.0);
    assert_eq!(world.checker.launches(), 1);
    world.kill(&world.ids("/db")[0], true).unwrap();
    world.fail_over();
    world.run(1000.0);
    world.cluster.set_unreachable(0, false);
    world.run(1.0);
    assert_eq!(world.tasks("/db", |task| task.agent), [1]);
    assert!(!has_unused_reservation(&world));
}

#[test]
fn failed_start_keeps_its_reservation_during_long_delay() {
    let mut world = World::running(1, &[resident("/db", 0)]);
    world.put(&[json!({"id": "/db", "instances": 1, "backoffSeconds": 60})]);
    world.run(0.0);
    let before = world.volumes("/db");
    world.cluster.report(&world.ids("/db")[0], TaskState::TaskFailed);
    world.run(61.0);
    assert_eq!(world.volumes("/db"), before);
}

#[test]
fn removal_destroys_volumes() {
    let mut world = World::running(2, &[resident("/db", 2)]);
    world.checker.wiped.push("db.".to_owned());
    world.change(Change::RemoveApp(id("/db")));
    world.run(1.0);
    assert!(world.cluster.tasks.is_empty() && !has_unused_reservation(&world));
    world.run(700.0);
    assert!(world.cluster.is_suppressed);
}

#[test]
fn completed_deletion_demands_the_offer_that_confirms_it() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    world.checker.wiped.push("db.".to_owned());
    world.change(Change::RemoveApp(id("/db")));
    world.run(1.0);

    // Like a master that limits the offers, withhold the agent until a demand names it.
    world.cluster.is_suppressed = true;
    world.run(1300.0);
    assert!(world.cluster.demands.iter().any(|demand| demand.agent_id.is_some()));
    assert!(world.cluster.limits_offers);

    world.cluster.is_suppressed = false;
    world.run(5.0);
    assert!(world.cluster.is_suppressed && world.cluster.demands.is_empty());
}

#[test]
fn rollback_keeps_volumes_for_the_next_app_with_the_same_id() {
    for pause in [0.0, 1000.0] {
        let (mut world, plan) = unfinished_creation();
        let before = world.volumes("/db");
        world.change(Change::RollBack(plan.id));
        world.run(pause);
        world.fail_over();
        assert_eq!(states(&world), [if pause > 0.0 { Kept } else { Used }; 2]);
        world.put(&[resident("/db", 2)]);
        world.run(60.0);
        assert_eq!((world.volumes("/db"), states(&world)), (before, vec![Used; 2]));
    }
}

#[test]
fn kept_volumes_outlast_a_different_app_until_they_are_deleted() {
    let (mut world, plan) = unfinished_creation();
    world.change(Change::RollBack(plan.id));
    world.put(&[app("/db", 2, json!({}))]);
    world.run(5.0);
    assert_eq!(world.tasks("/db", |task| task.volume().is_none()), [true; 2]);
    world.change(Change::RemoveApp(id("/db")));
    world.run(5.0);
    assert_eq!(states(&world), [Kept; 2]);

    world.checker.wiped.push("db.".to_owned());
    world.execute(Command::DeleteKeptVolumes(id("/db"))).unwrap();
    world.run(1.0);
    assert!(states(&world).is_empty() && !has_unused_reservation(&world));
}

#[test]
fn return_to_an_earlier_version_of_a_group_keeps_volumes() {
    let mut world = World::new(1);
    let first = world.put(&[app("/web", 0, json!({}))]);
    world.put(&[resident("/db", 1)]);
    world.run(5.0);
    world.change(Change::RevertGroup(id("/"), first.version));
    world.run(5.0);
    assert_eq!(states(&world), [Kept]);
}

#[test]
fn cancelled_removal_keeps_the_volumes_that_still_exist() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    let before = world.volumes("/db");
    let removal = world.change(Change::RemoveApp(id("/db")));
    world.change(Change::RollBack(removal.id));
    world.run(5.0);
    assert_eq!(world.volumes("/db"), before);

    let removal = world.change(Change::RemoveApp(id("/db")));
    world.execute(Command::Cancel(removal.id)).unwrap();
    world.run(5.0);
    assert_eq!(states(&world), [Kept]);
}

#[test]
fn removal_that_is_cancelled_after_a_failover_keeps_the_volumes() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    world.cluster.set_unreachable(0, true);
    let removal = world.change(Change::RemoveApp(id("/db")));
    world.fail_over();
    world.execute(Command::Cancel(removal.id)).unwrap();

    world.cluster.set_unreachable(0, false);
    world.run(60.0);
    assert_eq!(states(&world), [Kept]);
}

#[test]
fn undone_rollback_does_not_undo_a_wipe() {
    let (mut world, creation) = unfinished_creation();
    world.kill(&world.ids("/db")[0], true).unwrap();
    let (_, wiped) = world.volumes("/db").remove(0);

    let removal = world.change(Change::RollBack(creation.id));
    world.change(Change::RollBack(removal.id));
    world.run(60.0);
    assert!(!format!("{:?}", world.cluster.state()).contains(&wiped));
}

#[test]
fn app_that_is_created_during_its_removal_starts_empty() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    let before = world.volumes("/db");
    world.checker.wiped.push(before[0].1.clone());
    world.change(Change::RemoveApp(id("/db")));
    world.put(&[resident("/db", 1)]);
    world.run(5.0);
    assert_ne!(world.volumes("/db"), before);
    assert_eq!(states(&world), [Used]);
}

#[test]
fn older_backup_destroys_no_volume() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    world.records.clear();
    world.fail_over();
    world.run(1.0);
    world.put(&[resident("/other", 1)]);
    world.run(60.0);
    assert!(has_unused_reservation(&world));
}

#[test]
fn instance_whose_volume_is_missing_does_not_block_its_neighbour() {
    for index in 0..2 {
        let mut world = World::running(1, &[resident("/db", 2)]);
        let mut volumes = world.volumes("/db");
        let (_, missing) = volumes.remove(index);
        world.put(&[json!({"id": "/db", "instances": 0})]);
        world.run(5.0);

        let free = &mut world.cluster.agents[0].free;
        *free = free.filter(|resource| resource.persistence_id() != Some(&missing));
        world.put(&[json!({"id": "/db", "instances": 2})]);
        world.run(60.0);
        assert_eq!(world.volumes("/db"), volumes);
    }
}
