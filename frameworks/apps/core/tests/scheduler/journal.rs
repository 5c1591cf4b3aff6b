//! The entries of the journal.

use mezzo_apps_core::{Change, Command, Source};
use mezzo_apps_model::api::{RunCommand, RunState};
use mezzo_journal::{Entry, Kind};
use mezzo_proto::v1::TaskState;
use serde_json::json;

use crate::cluster::ClusterExt;
use crate::gangs;
use crate::projects::{self, migration, service};
use crate::world::{World, app, by_ann, id, job, resident};

const OPEN: &str = "(open)";

fn lines(world: &World) -> Vec<String> {
    let line = |entry: &Entry| {
        let author = entry.author.as_deref().unwrap_or("-");
        format!("{} {author} {}", entry.subject.name, entry.summary)
    };
    world.scheduler.journal().after(0).filter(|entry| entry.problem.is_none()).map(line).collect()
}

/// Returns the kind, the count and the resolution of each problem.
fn problems(world: &World) -> Vec<(Kind, u64, &str)> {
    let problems = world.scheduler.journal().after(0).filter_map(|entry| {
        let resolution = entry.problem.as_ref()?.resolution.as_deref();
        Some((entry.kind, entry.count, resolution.unwrap_or(OPEN)))
    });
    problems.collect()
}

#[track_caller]
fn assert_failover_is_no_news(world: &mut World) {
    let sequence = world.scheduler.journal().sequence();
    world.fail_over();
    world.run(60.0);
    assert_eq!(world.scheduler.journal().sequence(), sequence, "{:?}", problems(world));
}

/// Checks `journal-is-true` in a world whose apps all work.
pub fn check_at_rest(world: &mut World) {
    world.run(310.0);
    for entry in world.scheduler.journal().open_problems() {
        let runs = world.scheduler.runs(&id(&entry.subject.name)).iter();
        let decided = runs.filter(|run| run.state != RunState::Stopped);
        let last = decided.max_by_key(|run| run.ended_at).map(|run| run.state);
        let expected = (Kind::JobFailed, Some(RunState::Failed));
        assert_eq!((entry.kind, last), expected, "journal-is-true: {entry:?}");
    }
    assert_failover_is_no_news(world);
}

#[test]
fn changes_name_their_authors_and_are_no_outages() {
    let mut world = World::running(2, &[resident("/db", 1)]);
    world.kill(&world.ids("/db")[0], false).unwrap();
    world.execute(Command::Promote(id("/db"))).unwrap_err();

    let stop = Change::ScaleGroup(id("/"), 0.0);
    for change in [Change::Restart(vec![id("/db")]), stop, Change::RemoveApp(id("/db"))] {
        world.run(600.0);
        world.request(change, by_ann(Source::Marathon), false).unwrap();
    }
    world.fail_over();

    assert_eq!(problems(&world), []);
    assert_eq!(
        lines(&world),
        [
            "/db - created",
            "/db - deployed",
            "/db ann 1 instance killed",
            "/db ann restarted",
            "/db - deployed",
            "/db ann scaled from 1 to 0",
            "/db ann removed with its volumes",
        ]
    );
}

#[test]
fn failed_release_is_one_problem_that_its_return_ends() {
    let world = projects::after(&[&[service("web", "v1", &[])], &[service("web", "crash", &[])]]);
    assert_eq!(problems(&world), [(Kind::ReleaseFailed, 1, "the earlier release is back")]);
    assert_eq!(
        lines(&world),
        [
            "/shop ann release 1 started: web created",
            "/shop - release 1 succeeded",
            "/shop ann release 2 started: web updated",
            "/shop - release 3 returns to release 1 (release 2 has failed): web rolled back",
            "/shop - release 3 succeeded",
        ]
    );
}

#[test]
fn failed_first_release_is_one_problem_until_a_success() {
    for (job_command, app_command) in [("crash", "v1"), ("exit", "crash")] {
        let broken = [migration(job_command, 1), service("web", app_command, &["migrate"])];
        let mut world = projects::after(&[&broken]);
        world.run(600.0);
        assert_failover_is_no_news(&mut world);

        projects::release(&mut world, &[migration("exit", 1), service("web", "v2", &["migrate"])]);
        assert_eq!(problems(&world), [(Kind::ReleaseFailed, 1, "deployed")]);
    }
}

#[test]
fn outage_survives_a_failover_and_a_restore() {
    let mut world = World::running(1, &[resident("/db", 1)]);
    world.cluster.set_unreachable(0, true);
    world.run(16.0);
    assert_eq!(problems(&world), [(Kind::Down, 1, OPEN)]);
    assert_failover_is_no_news(&mut world);

    world.restore(&world.records.clone());
    world.run(60.0);
    assert_eq!(problems(&world), [(Kind::Down, 1, OPEN)]);

    world.cluster.set_unreachable(0, false);
    world.run(40.0);
    assert_eq!(problems(&world), [(Kind::Down, 1, "running again")]);
}

#[test]
fn crashes_are_one_problem_that_the_removal_ends() {
    let mut world = World::running(1, &[app("/web", 1, json!({"backoffSeconds": 0}))]);
    for number in 0..20 {
        world.cluster.report(&world.ids("/web")[0], TaskState::TaskFailed);
        world.run(2.0);
        if number == 10 {
            world.fail_over();
            world.run(0.0);
        }
    }
    world.change(Change::RemoveApp(id("/web")));
    assert_eq!(problems(&world), [(Kind::CrashLoop, 18, "removed")]);
}

#[test]
fn failed_run_is_a_problem_at_once_and_until_a_success() {
    let nightly = job(json!({"retries": 0, "schedule": {"cron": "0 3 * * *"}}), "exit");
    let mut world = World::running(1, &[nightly]);
    for count in 1..=2 {
        world.start_run("/job").unwrap();
        world.run(0.1);
        world.cluster.report(&world.ids("/job")[0], TaskState::TaskFailed);
        world.run(0.0);
        assert_eq!(problems(&world), [(Kind::JobFailed, count, OPEN)]);
        assert_failover_is_no_news(&mut world);
    }

    world.run(3.0 * 3600.0);
    assert_eq!(problems(&world), [(Kind::JobFailed, 2, "run 3 succeeded")]);
}

#[test]
fn run_is_missed_behind_another_run_or_without_room_or_leader() {
    let hourly = |command| job(json!({"schedule": {"cron": "0 * * * *"}}), command);
    for (agents, seconds) in [(1, 7300.0), (0, 4000.0), (0, 7300.0)] {
        let mut world = World::running(agents, &[hourly("endless")]);
        world.run(seconds);
        assert_eq!(problems(&world), [(Kind::JobMissed, 1, OPEN)]);
    }

    let mut world = World::running(1, &[hourly("exit")]);
    world.cluster.advance_to(7_300_000);
    world.fail_over();
    world.run(30.0);
    assert_eq!(problems(&world), [(Kind::JobMissed, 1, "run 1 succeeded")]);
}

#[test]
fn failed_one_off_command_is_no_problem() {
    let mut world = World::running(1, &[app("/web", 1, json!({}))]);
    let command = RunCommand { command: vec!["crash".to_owned()], ..RunCommand::default() };
    let plan = world.change(Change::Run(id("/web"), command));
    let one_off = plan.apps.keys().next().unwrap();
    world.run(0.1);
    world.cluster.report(&world.ids(one_off.as_str())[0], TaskState::TaskFailed);
    world.run(1.0);

    assert_eq!(world.scheduler.runs(one_off)[0].state, RunState::Failed);
    assert_eq!(problems(&world), []);
}

#[test]
fn rare_crashes_are_facts() {
    let mut world = World::running(1, &[app("/web", 1, json!({}))]);
    for _ in 0..4 {
        world.cluster.report(&world.ids("/web")[0], TaskState::TaskFailed);
        world.run(360.0);
    }

    let last = world.scheduler.journal().after(0).next_back().unwrap();
    assert_eq!((last.kind, last.count, problems(&world)), (Kind::Crash, 4, vec![]));
}

#[test]
fn crashes_on_several_agents_all_count_in_one_fact() {
    let mut world = World::running(3, &[app("/web", 3, json!({}))]);
    for task in world.ids("/web") {
        world.cluster.report(&task, TaskState::TaskFailed);
        world.run(2.0);
    }

    let crashes = world.scheduler.journal().after(0).filter(|entry| entry.kind == Kind::Crash);
    assert_eq!(Vec::from_iter(crashes.map(|entry| entry.count)), [3]);
}

#[test]
fn unscheduled_run_without_room_is_a_problem() {
    let mut world = World::running(0, &[job(json!({}), "exit")]);
    world.run(300.0);
    assert_eq!(problems(&world), [(Kind::JobMissed, 1, OPEN)]);
}

#[test]
fn rollback_does_not_count_as_deployed() {
    let mut world = World::running(1, &[app("/web", 1, json!({"mezzo": {"maxFailures": 1}}))]);
    world.update("/web", json!({"cmd": "crash"}));
    assert_eq!(lines(&world).last().unwrap(), "/web - rolled back (automatic rollback)");
}

#[test]
fn outage_names_the_last_failure_while_the_replacement_starts() {
    let mut world = World::running(1, &[app("/web", 1, json!({}))]);
    world.cluster.report(&world.ids("/web")[0], TaskState::TaskFailed);
    while world.ids("/web").is_empty() {
        world.run(0.05);
    }
    let replacement = world.ids("/web").remove(0);
    world.cluster.tasks.get_mut(&replacement).unwrap().next_step_ms = None;
    world.cluster.report(&replacement, TaskState::TaskRunning);
    world.run(20.0);

    let outage = &world.scheduler.journal().open_problems().next().unwrap().summary;
    assert!(outage.contains("--checks") && outage.contains("last failure on host0"), "{outage}");
}

#[test]
fn failed_run_of_a_gang_is_a_problem_at_once() {
    let mut world = gangs::cluster(2);
    gangs::submit(&mut world, &[gangs::gang(2, 0)]);
    world.run(1.0);
    world.cluster.report(&world.ids(gangs::TRAIN)[0], mezzo_proto::v1::TaskState::TaskFailed);
    world.run(1.0);
    assert!(matches!(problems(&world)[..], [(Kind::JobFailed, ..)]), "{:?}", lines(&world));
}
