//! Restores of the masters from a backup.

use mezzo_apps_core::{AdoptionMisfit, Change, Command, Error};
use mezzo_proto::v1::TaskState;
use mezzo_types::Resources;
use serde_json::json;

use crate::cluster::{ClusterExt, ROLE};
use crate::world::{World, app, id, job, resident, with_volume};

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

/// Returns a restored cluster with a database, a web server and a job. Its two agents are missing.
fn restored_without_agents() -> World {
    let schedule = job(json!({"schedule": {"cron": "0 0 29 2 *"}}), "exit");
    let web = app("/shop/web", 2, json!({"constraints": [["hostname", "UNIQUE"]]}));
    let mut world = World::running(2, &[resident("/shop/db", 1), web, schedule]);
    for agent in 0..2 {
        world.cluster.set_unreachable(agent, true);
    }

    world.restore(&world.records.clone());
    world.run(4000.0);
    world
}

#[test]
fn holds_end_when_the_last_agent_of_the_backup_is_gone() {
    let mut world = restored_without_agents();
    world.cluster.add_agent();
    world.cluster.mark_gone(0);
    world.fail_over();
    world.run(4000.0);
    assert_eq!(world.held(), ["/job", "/shop/db", "/shop/web"]);

    world.cluster.mark_gone(1);
    world.run(10.0);

    assert!(world.held().is_empty());
    assert_eq!(world.tasks("/shop/web", |task| task.agent), [2]);
    assert!(world.ids("/shop/db").is_empty(), "the database must not start empty");
}

#[test]
fn app_whose_data_may_outlast_its_agent_stays_held() {
    let volume = json!({"containerPath": "data", "hostPath": "/srv", "mode": "RW"});
    let writer = app("/writer", 1, json!({"container": {"type": "MESOS", "volumes": [volume]}}));
    let mut world = World::running(1, &[writer, app("/web", 1, json!({}))]);
    world.cluster.set_unreachable(0, true);
    world.restore(&world.records.clone());

    world.cluster.mark_gone(0);
    world.run(100.0);

    assert_eq!(world.held(), ["/writer"]);
}

#[test]
fn holds_stay_while_an_agent_of_the_backup_survives() {
    let mut world = restored_without_agents();

    world.cluster.set_unreachable(0, false);
    world.cluster.mark_gone(1);
    world.run(4000.0);

    assert!(world.held().contains(&"/job".to_owned()));
}

#[test]
fn holds_stay_while_a_newer_agent_has_tasks() {
    // The backup defines `/web`, and lacks `/new`.
    for newer in ["/web", "/new"] {
        let mut world = World::running(1, &[app("/web", 1, json!({}))]);
        let backup = world.records.clone();
        world.change(Change::RemoveApp(id("/web")));
        world.run(5.0);
        world.cluster.mark_gone(0);
        world.cluster.add_agent();
        world.put(&[app(newer, 1, json!({"cmd": "v2"}))]);
        world.run(5.0);

        world.restore(&backup);
        world.run(4000.0);

        assert!(world.held().contains(&"/web".to_owned()));
        assert_eq!(world.commands(newer), ["v2"]);
    }
}

#[test]
fn group_stands_for_its_held_apps() {
    let mut world = restored_without_agents();
    assert_eq!(world.scheduler.adoptable(&id("/shop")), [id("/shop/db"), id("/shop/web")]);

    adopt(&mut world, "/shop/db");
    assert_eq!(world.scheduler.adoptable(&id("/shop")), [id("/shop/web")]);
    assert_eq!(world.scheduler.adoptable(&id("/job")), [id("/job")]);
}

#[test]
fn later_leader_doubts_its_records_until_it_has_found_the_strays_again() {
    let mut world = World::running(2, &[app("/old", 1, json!({}))]);
    let backup = world.records.clone();
    world.put(&[app("/new", 1, json!({}))]);
    world.run(5.0);
    world.fail_over();
    assert!(!world.scheduler.may_have_unseen_strays());

    world.restore(&backup);
    world.run(4000.0);
    world.fail_over();
    assert!(world.scheduler.may_have_unseen_strays());

    world.run(5.0);
    assert!(!world.scheduler.may_have_unseen_strays());
    assert_eq!(world.scheduler.strays(&id("/new")).count(), 1);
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
fn newer_database_waits_for_its_volume_whether_or_not_its_task_runs() {
    for is_running in [true, false] {
        let mut world = World::running(2, &[app("/web", 1, json!({}))]);
        let backup = world.records.clone();
        world.put(&[resident("/db", 1)]);
        world.run(5.0);
        let before = world.volumes("/db");
        world.put(&[json!({"id": "/db", "instances": u32::from(is_running)})]);
        world.run(5.0);

        world.cluster.set_unreachable(before[0].0, true);
        world.restore(&backup);
        world.put(&[resident("/db", 1)]);
        world.run(100.0);

        world.cluster.set_unreachable(before[0].0, false);
        world.run(20.0);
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
    assert!(matches!(refusal, Err(Error::NotAdoptable(_, AdoptionMisfit::Volumes))), "{refusal:?}");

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
fn database_that_the_backup_lacks_does_not_start_empty_while_its_agent_is_missing() {
    let mut world = World::running(2, &[app("/web", 0, json!({}))]);
    let backup = world.records.clone();
    world.put(&[resident("/db", 1)]);
    world.run(30.0);
    let tasks = all_tasks(&world);
    let agent = world.volumes("/db")[0].0;

    world.cluster.set_unreachable(agent, true);
    world.restore(&backup);
    world.put(&[resident("/db", 1)]);
    world.run(3_600.0);

    assert_eq!(all_tasks(&world), tasks);
}

#[test]
fn tasks_that_were_given_up_after_the_restore_are_killed() {
    let mut world = World::running(2, &[app("/old", 2, json!({}))]);
    world.restore(&world.records.clone());
    world.put(&[app("/new", 2, json!({}))]);
    world.run(20.0);

    world.cluster.set_unreachable(0, true);
    world.run(5.0);
    for name in ["/old", "/new"] {
        world.change(Change::Restart(vec![id(name)]));
    }
    world.run(5.0);

    world.fail_over();
    world.cluster.set_unreachable(0, false);
    world.run(60.0);
    assert_eq!((world.held().len(), all_tasks(&world).len()), (0, 4));
}

#[test]
fn user_chooses_between_two_databases_with_the_same_index() {
    let mut world = World::running(2, &[app("/web", 0, json!({}))]);
    let backup = world.records.clone();
    world.put(&[resident("/db", 1)]);
    world.run(5.0);
    let before = world.volumes("/db");
    let task = world.ids("/db").remove(0);

    // The masters do not list an agent that has joined after the backup, so nothing waits for it.
    world.cluster.set_unreachable(before[0].0, true);
    world.cluster.agents[before[0].0].is_gone = true;
    world.restore(&backup);
    world.checker.wiped.push("db.".to_owned());
    world.put(&[resident("/db", 1)]);
    world.run(700.0);

    world.cluster.agents[before[0].0].is_gone = false;
    world.cluster.set_unreachable(before[0].0, false);
    world.run(60.0);
    let refusal = world.execute(Command::Adopt(id("/db")));
    assert!(
        matches!(refusal, Err(Error::NotAdoptable(_, AdoptionMisfit::SameIndex(_)))),
        "{refusal:?}"
    );

    let empty = world.ids("/db").into_iter().find(|other| *other != task).unwrap();
    world.cluster.report(&empty, TaskState::TaskKilled);
    world.run(1.0);
    adopt(&mut world, "/db");
    assert_eq!((world.volumes("/db"), world.scheduler.volumes(&id("/db")).len()), (before, 2));
}

#[test]
fn database_that_grew_after_the_backup_needs_no_further_room() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    let backup = world.records.clone();
    let larger = [json!({"id": "/db", "mem": 6000, "container": with_volume(800)})];
    world.put(&larger);
    world.run(20.0);
    world.restore(&backup);
    world.run(1.0);
    world.put(&larger);
    adopt(&mut world, "/db");
    assert_eq!(world.explain("/db"), "1 of 1 instance ready");
}

#[test]
fn adoption_promotes_no_canary_and_keeps_the_rollback() {
    let mut world = World::running(2, &[app("/web", 3, json!({"mezzo": {"canary": 1}}))]);
    world.put(&[json!({"id": "/web", "cmd": "bad"})]);
    world.run(5.0);
    let backup = world.records.clone();
    world.cluster.report(&world.ids("/web")[3], TaskState::TaskFailed);
    world.run(5.0);

    world.restore(&backup);
    world.run(5.0);
    adopt(&mut world, "/web");
    assert_eq!(world.commands("/web"), ["bad", "v1", "v1", "v1"]);

    world.change(Change::RollBackApp(id("/web"), None));
    world.run(5.0);
    assert_eq!(world.commands("/web"), ["v1"; 3]);
}

#[test]
fn stopping_a_held_job_kills_its_unknown_tasks() {
    let mut world = World::running(1, &[job(json!({"schedule": {"cron": "0 0 1 6 *"}}), "v1")]);
    let backup = world.records.clone();
    world.start_run("/job").unwrap();
    world.run(5.0);
    world.restore(&backup);
    world.run(5.0);
    world.execute(Command::StopRuns(id("/job"))).unwrap();
    world.run(5.0);
    adopt(&mut world, "/job");
    assert!(all_tasks(&world).is_empty());
}

#[test]
fn tasks_of_a_returning_agent_get_requests_within_seconds() {
    let mut world = World::running(1, &[app("/web", 1, json!({}))]);
    let backup = world.records.clone();
    world.change(Change::Restart(vec![id("/web")]));
    world.run(5.0);

    // The master knows no task before the agent has registered, and does not announce the tasks
    // afterwards.
    let tasks = std::mem::take(&mut world.cluster.tasks);
    world.restore(&backup);
    world.run(3.0);

    world.cluster.tasks = tasks;
    world.run(2.0);
    assert_eq!(world.checker.published["/web"].len(), 1);
    assert!(matches!(
        world.try_change(Change::Restart(vec![id("/web")]), true),
        Err(Error::Held(_))
    ));
}

#[test]
fn run_that_ends_during_a_hold_keeps_its_tasks_until_the_adoption() {
    let yearly = |count: u32| {
        job(
            json!({"completions": count, "parallelism": count, "schedule": {"cron": "0 0 1 6 *"}}),
            "v1",
        )
    };
    let mut world = World::running(1, &[yearly(2)]);
    world.start_run("/job").unwrap();
    world.run(5.0);

    world.restore(&world.records.clone());
    world.put(&[yearly(1)]);
    world.cluster.report(&world.ids("/job")[0], TaskState::TaskFinished);
    world.run(60.0);
    assert_eq!(all_tasks(&world).len(), 1);

    adopt(&mut world, "/job");
    assert!(all_tasks(&world).is_empty());
}

#[test]
fn wipe_of_a_held_database_kills_at_once_but_deletes_only_after_the_adoption() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    let backup = world.records.clone();
    world.change(Change::Restart(vec![id("/db")]));
    world.run(20.0);
    world.restore(&backup);
    world.run(5.0);

    world.kill(&world.ids("/db")[0], true).unwrap();
    world.run(1000.0);
    assert!(all_tasks(&world).is_empty());
    assert!(!world.cluster.unused_reservations().persistent_volumes().is_empty());

    adopt(&mut world, "/db");
    assert!(world.cluster.unused_reservations().is_empty());
}

#[test]
fn users_kill_in_a_held_app_survives_a_failover() {
    let mut world =
        World::running(1, &[app("/web", 1, json!({"mezzo": {"preStop": {"wait": 5}}}))]);
    let backup = world.records.clone();
    world.change(Change::Restart(vec![id("/web")]));
    world.run(60.0);
    world.restore(&backup);
    world.run(60.0);

    world.kill(&world.ids("/web")[0], false).unwrap();
    world.run(1.0);
    world.fail_over();
    world.run(1000.0);
    assert!(all_tasks(&world).is_empty());
}

#[test]
fn stray_that_is_being_killed_does_not_undo_an_adoption() {
    let mut world = World::running(1, &[job(json!({"schedule": {"cron": "0 0 1 6 *"}}), "v1")]);
    let backup = world.records.clone();
    world.start_run("/job").unwrap();
    world.run(5.0);
    world.restore(&backup);
    world.run(60.0);

    world.cluster.delay_exit(&world.ids("/job")[0], 3_600_000);
    world.run(1.0);
    adopt(&mut world, "/job");
    assert!(world.held().is_empty());
}

#[test]
fn task_ids_from_after_the_backup_are_not_used_again() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    let backup = world.records.clone();
    world.change(Change::Restart(vec![id("/db")]));
    world.run(60.0);
    let used = world.ids("/db").remove(0);
    world.put(&[json!({"id": "/db", "instances": 0})]);
    world.run(60.0);

    world.restore(&backup);
    world.run(60.0);
    adopt(&mut world, "/db");
    assert_ne!(world.ids("/db")[0], used);
}

#[test]
fn deletion_of_kept_volumes_spares_those_that_got_a_task_after_the_backup() {
    let mut world = World::new(1);
    let creation = world.put(&[resident("/db", 1), app("/sick", 1, json!({"cmd": "sick"}))]);
    world.run(5.0);
    world.change(Change::RollBack(creation.id));
    world.run(5.0);
    let backup = world.records.clone();
    world.put(&[resident("/db", 1)]);
    world.run(5.0);
    let before = world.volumes("/db");

    world.cluster.set_unreachable(0, true);
    world.restore(&backup);
    world.run(60.0);
    world.execute(Command::DeleteKeptVolumes(id("/db"))).unwrap();
    world.cluster.set_unreachable(0, false);
    world.run(60.0);
    assert_eq!(world.volumes("/db"), before);

    world.put(&[resident("/db", 1)]);
    adopt(&mut world, "/db");
    assert_eq!(world.volumes("/db"), before);
}

#[test]
fn removal_also_covers_a_newer_task_on_an_agent_that_returns_later() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    let backup = world.records.clone();
    world.change(Change::Restart(vec![id("/db")]));
    world.run(60.0);
    world.cluster.set_unreachable(0, true);
    world.restore(&backup);
    world.run(60.0);

    world.checker.wiped.push("db.".to_owned());
    world.change(Change::RemoveApp(id("/db")));
    world.run(60.0);
    world.cluster.set_unreachable(0, false);
    world.run(60.0);
    assert!(world.held().is_empty() && all_tasks(&world).is_empty());
}

#[test]
fn held_app_refuses_to_wipe_a_volume_that_was_replaced_after_the_backup() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    let backup = world.records.clone();
    let replaced = world.ids("/db").remove(0);
    world.replace(0).unwrap();
    world.run(60.0);

    world.restore(&backup);
    world.run(60.0);
    assert!(matches!(world.kill(&replaced, true), Err(Error::Held(_))));
}
