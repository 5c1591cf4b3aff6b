//! Restores of the masters from a backup.

use mezzo_marathon_core::{Change, Command, Error, Misfit};
use mezzo_proto::v1::TaskState;
use mezzo_types::Resources;
use serde_json::json;

use crate::cluster::ROLE;
use crate::world::{World, app, id, job, resident};

fn all_tasks(world: &World) -> Vec<String> {
    world.cluster.live_tasks().map(|task| task.id.clone()).collect()
}

fn adopt(world: &mut World, app: &str) {
    world.execute(Command::Adopt(id(app))).unwrap();
    world.run(60.0);
}

#[test]
fn restore_starts_and_kills_nothing_and_unchanged_apps_resume() {
    let names = ["/deleted", "/same", "/scaled", "/updated"];
    let schedule = job(json!({"schedule": {"cron": "0 * * * *"}}), "exit");
    let mut world =
        World::running(2, &[&names.map(|name| app(name, 2, json!({})))[..], &[schedule]].concat());
    let backup = world.records.clone();
    world.change(Change::RemoveApp(id("/deleted")));
    world.put(&[json!({"id": "/scaled", "instances": 3}), json!({"id": "/updated", "cmd": "v2"})]);
    world.put(&[resident("/new", 1)]);
    world.run(5.0);

    world.restore(&backup);
    let before = (all_tasks(&world), world.checker.launches());
    for _ in 0..2 {
        world.run(4000.0);
        assert_eq!((all_tasks(&world), world.checker.launches()), before);
        assert_eq!(world.held(), ["/deleted", "/job", "/new", "/scaled", "/updated"]);
        for name in names {
            assert_eq!(world.checker.published[name], world.ids(name).into_iter().collect());
        }
        world.fail_over();
    }
    world.cluster.report(&world.ids("/same")[0], TaskState::TaskFailed);
    world.run(5.0);
    assert_eq!(world.ids("/same").len(), 2);
}

#[test]
fn adoption_replaces_unknown_tasks_in_a_rolling_update() {
    let mut world = World::new(2);
    world.cluster.agents[1].free += "ports:[1-9]".parse::<Resources>().unwrap().allocate(ROLE);
    world.put(&[app("/web", 2, json!({"portDefinitions": [{"protocol": "udp,tcp"}, {}]}))]);
    world.run(5.0);
    let backup = world.records.clone();
    world.put(&[json!({"id": "/web", "cmd": "v2"})]);
    world.run(5.0);
    let ports = |world: &World| {
        let instances = world.scheduler.all_instances();
        std::collections::BTreeSet::from_iter(instances.map(|instance| instance.task.ports.clone()))
    };
    let before = (world.ids("/web"), ports(&world));

    world.restore(&backup);
    world.put(&[json!({"id": "/web", "cmd": "v2"})]);
    world.run(60.0);
    assert_eq!((world.ids("/web"), ports(&world)), before);
    assert_eq!(
        world.scheduler.plan_adoption(&id("/web")).unwrap()[1..],
        ["/web: replace 2 instances with an unknown or earlier configuration, in a rolling update"]
    );
    adopt(&mut world, "/web");
    assert!(world.ids("/web").iter().all(|task| !before.0.contains(task)));
    assert_eq!(
        world.tasks("/web", |task| (task.index, task.command == "v2")),
        [(0, true), (1, true)]
    );
    assert_eq!((world.held().len(), world.scheduler.deployments().count()), (0, 0));
}

#[test]
fn failed_adoption_keeps_the_unknown_tasks() {
    let mut world = World::running(1, &[app("/web", 2, json!({"mezzo": {"maxFailures": 1}}))]);
    let backup = world.records.clone();
    world.put(&[json!({"id": "/web", "cmd": "v2"})]);
    world.run(5.0);
    world.restore(&backup);
    world.put(&[json!({"id": "/web", "cmd": "crash"})]);
    world.run(5.0);
    adopt(&mut world, "/web");
    assert_eq!(world.commands("/web").iter().filter(|command| *command == "v2").count(), 2);
}

#[test]
fn newer_database_gets_its_volume_whether_or_not_its_task_runs() {
    for is_running in [true, false] {
        let mut world = World::running(2, &[app("/web", 1, json!({}))]);
        let backup = world.records.clone();
        world.put(&[resident("/db", 1)]);
        world.run(5.0);
        let before = world.volumes("/db");
        world.put(&[json!({"id": "/db", "instances": u32::from(is_running)})]);
        world.run(5.0);

        world.restore(&backup);
        world.run(5.0);
        world.put(&[resident("/db", 1)]);
        if is_running {
            adopt(&mut world, "/db");
        }
        world.run(5.0);
        assert_eq!(world.volumes("/db"), before);
    }
}

#[test]
fn app_with_other_volumes_cannot_adopt_a_task_and_keeps_its_data_when_it_is_removed() {
    let mut world = World::running(1, &[app("/db", 0, json!({}))]);
    let backup = world.records.clone();
    world.change(Change::RemoveApp(id("/db")));
    world.put(&[resident("/db", 1)]);
    world.run(5.0);
    world.restore(&backup);
    world.run(5.0);
    let refusal = world.execute(Command::Adopt(id("/db")));
    assert!(matches!(refusal, Err(Error::NotAdoptable(_, Misfit::Volumes))), "{refusal:?}");
    world.change(Change::RemoveApp(id("/db")));
    world.run(60.0);
    assert_eq!((all_tasks(&world).len(), world.scheduler.volumes(&id("/db")).len()), (0, 1));
}

#[test]
fn task_on_a_late_agent_runs_until_a_user_removes_it() {
    let mut world = World::running(1, &[app("/web", 0, json!({}))]);
    let backup = world.records.clone();
    world.put(&[app("/new", 1, json!({}))]);
    world.run(5.0);
    world.cluster.set_unreachable(0, true);
    world.restore(&backup);
    world.run(100_000.0);
    world.cluster.set_unreachable(0, false);
    world.run(60.0);
    assert_eq!((world.held(), all_tasks(&world).len()), (vec!["/new".to_owned()], 1));
    world.execute(Command::Discard(id("/new"))).unwrap();
    world.run(60.0);
    assert_eq!((world.held().len(), all_tasks(&world).len()), (0, 0));
}

#[test]
fn tasks_that_were_given_up_after_the_restore_are_killed() {
    let mut world = World::running(2, &[app("/web", 1, json!({}))]);
    world.restore(&world.records.clone());
    world.put(&[app("/new", 1, json!({}))]);
    world.run(5.0);
    world.cluster.set_unreachable(0, true);
    world.run(5.0);
    world.change(Change::Restart(id("/new")));
    world.run(5.0);
    world.cluster.set_unreachable(0, false);
    world.run(60.0);
    assert_eq!((world.held().len(), all_tasks(&world).len()), (0, 2));
}
