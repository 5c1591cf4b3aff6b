//! The order of runs, their variables, and the refusal of gangs that can never start.

use std::collections::BTreeMap;

use mezzo_apps_core::{Command, Error, Source};
use mezzo_apps_model::api::RunState::{self, Active, Stopped, Succeeded};
use mezzo_apps_model::api::StartRun;
use mezzo_proto::v1::TaskState::{TaskFailed, TaskFinished};
use mezzo_types::Resources;
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::gangs::{TRAIN, cluster, gang, submit};
use crate::world::{World, app, by_ann, id, job};

/// Returns a gang whose tasks each need a whole agent.
pub fn named_gang(name: &str, size: u32) -> Value {
    let mut definition = gang(size, 1);
    definition["id"] = json!(name);
    definition
}

/// Defines a job, requests its first run, and lets a second pass.
pub fn request(world: &mut World, job: Value) {
    submit(world, &[job]);
    world.run(1.0);
}

/// Lets all tasks of a job succeed.
pub fn finish(world: &mut World, job: &str) {
    for task in world.ids(job) {
        world.cluster.report(&task, TaskFinished);
    }
    world.run(10.0);
}

pub fn start_with(world: &mut World, job: &str, env: &[(&str, &str)]) -> Result<(), Error> {
    let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let result = world.execute(Command::StartRun(id(job), StartRun { env }));
    world.run(1.0);
    result
}

/// Returns `PLACE: REASON` for each waiting run of a job.
pub fn waits(world: &World, job: &str) -> Vec<String> {
    let job = world.scheduler.catalog().app(&id(job)).unwrap();
    let runs = world.scheduler.run_statuses(world.now(), job, |_| true);
    let waits = runs.into_iter().filter_map(|run| run.waiting);
    waits.map(|wait| format!("{}: {}", wait.place, wait.reason)).collect()
}

fn states(world: &World, job: &str) -> Vec<RunState> {
    world.scheduler.runs(&id(job)).iter().map(|run| run.state).collect()
}

fn task_counts<const N: usize>(world: &World, jobs: [&str; N]) -> [usize; N] {
    jobs.map(|job| world.ids(job).len())
}

/// Returns the refusal of a definition, or an empty text.
fn refusal(world: &World, definition: Value) -> String {
    let request = by_ann(Source::Command);
    let plan = world.plan(world.define(&[definition]), request).unwrap();
    let listing = world.listing();
    let mut outcomes =
        plan.changed_gangs().map(|gang| world.scheduler.try_gang(gang, &listing, &|_| true));
    outcomes.find_map(Result::err).map(|error| error.to_string()).unwrap_or_default()
}

#[test]
fn small_gang_does_not_pass_an_earlier_gang_of_its_role() {
    for fails_over in [false, true] {
        let mut world = cluster(2);
        for (name, size) in [("/c", 1), ("/b", 2), ("/a", 1)] {
            request(&mut world, named_gang(name, size));
        }
        if fails_over {
            world.fail_over();
        }
        world.run(60.0);
        assert_eq!(task_counts(&world, ["/c", "/b", "/a"]), [1, 0, 0]);
        assert_eq!(waits(&world, "/a"), ["2: waits for the start of an earlier run of /b"]);
        let explanation = world.explain("/b");
        let expected = "run 1 has place 1 in the role apps: the offers have room for only 1";
        assert!(explanation.starts_with(expected), "{explanation}");

        finish(&mut world, "/c");
        assert_eq!(task_counts(&world, ["/b", "/a"]), [2, 0]);
        finish(&mut world, "/b");
        assert_eq!(task_counts(&world, ["/a"]), [1]);
    }
}

#[test]
fn gang_keeps_its_place_through_a_conflict() {
    let mut world = cluster(2);
    submit(&mut world, &[named_gang("/first", 2), named_gang("/second", 1)]);
    while world.calls.front().is_none_or(|call| call.commit.is_none()) {
        assert!(world.step(world.cluster.now_ms));
    }

    world.cluster.set_deactivated(1, true);
    world.run(30.0);
    assert_eq!(task_counts(&world, ["/first", "/second"]), [0, 0]);
}

#[test]
fn reason_names_only_visible_jobs() {
    let mut world = cluster(1);
    request(&mut world, named_gang("/hidden", 2));
    request(&mut world, named_gang("/own", 1));

    let status = world.scheduler.status(world.now(), &id("/own"), |_| false).unwrap();
    let wait = status.last_run.unwrap().waiting.unwrap();
    assert_eq!(wait.reason, "waits for the start of an earlier run of another job");
    assert!(!status.waiting.unwrap().contains("hidden"));
}

#[test]
fn run_behind_its_own_job_blocks_no_other_gang() {
    let mut world = cluster(2);
    request(&mut world, gang(1, 0));
    start_with(&mut world, TRAIN, &[]).unwrap();
    request(&mut world, named_gang("/other", 1));

    assert_eq!(task_counts(&world, [TRAIN, "/other"]), [1, 1]);
    assert_eq!(waits(&world, TRAIN), ["1: waits for the end of run 1"]);
    assert!(world.explain(TRAIN).ends_with("; 1 further run queued"));
}

#[test]
fn each_run_keeps_its_variables_through_retries_and_failovers() {
    let mut definition = gang(2, 1);
    definition["env"] = json!({"RATE": "default"});
    let mut world = cluster(2);
    request(&mut world, definition);
    start_with(&mut world, TRAIN, &[("RATE", "0.125")]).unwrap();
    start_with(&mut world, TRAIN, &[("RATE", "0.25")]).unwrap();
    let rates = |world: &World| world.tasks(TRAIN, |task| task.env["RATE"].clone());
    assert_eq!(rates(&world), ["default"; 2]);

    world.fail_over();
    finish(&mut world, TRAIN);
    world.cluster.report(&world.ids(TRAIN)[0], TaskFailed);
    world.run(10.0);
    assert_eq!(rates(&world), ["0.125"; 2]);

    finish(&mut world, TRAIN);
    assert_eq!(rates(&world), ["0.25"; 2]);
    assert_eq!(world.scheduler.runs(&id(TRAIN))[1].variables, ["RATE"]);
    let record = String::from_utf8(world.records["workload:/train"].clone()).unwrap();
    assert!(record.contains("\"0.25\"") && !record.contains("\"0.125\""), "{record}");
}

#[test]
fn invalid_variables_start_no_run() {
    let mut world = World::running(1, &[job(json!({}), "exit")]);
    let large = "x".repeat(8 << 10);
    for (variable, expected) in [(("A=B", "1"), "must not be empty"), (("A", &*large), "8193")] {
        let error = start_with(&mut world, "/job", &[variable]).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }

    let env = BTreeMap::from_iter((0..65).map(|number| (format!("V{number}"), String::new())));
    assert!(world.execute(Command::StartRun(id("/job"), StartRun { env })).is_err());
    assert_eq!(states(&world, "/job"), [Succeeded]);
}

#[test]
fn stopping_one_run_leaves_the_other_runs() {
    let mut world = cluster(1);
    request(&mut world, gang(1, 0));
    for _ in 0..2 {
        start_with(&mut world, TRAIN, &[]).unwrap();
    }
    let tasks = world.ids(TRAIN);

    world.execute(Command::StopRun(id(TRAIN), 2)).unwrap();
    world.run(1.0);
    assert_eq!((states(&world, TRAIN), world.ids(TRAIN)), (vec![Active, Stopped, Active], tasks));
    let repeated = world.execute(Command::StopRun(id(TRAIN), 2));
    assert!(matches!(repeated, Err(Error::InactiveRun(_, 2))));

    world.execute(Command::StopRun(id(TRAIN), 1)).unwrap();
    world.run(5.0);
    assert_eq!(world.tasks(TRAIN, |task| task.env["MEZZO_JOB_RUN"].clone()), ["3"]);
}

#[test]
fn scheduled_runs_wait_for_each_other() {
    let schedule = json!({"schedule": {"cron": "0 * * * *", "overlap": "queue"}});
    let mut world = World::running(1, &[job(schedule, "endless")]);
    world.run(3.0 * 3600.0);
    let expected = ["1: waits for the end of run 1", "2: waits for the end of run 2"];
    assert_eq!(waits(&world, "/job"), expected);

    finish(&mut world, "/job");
    assert_eq!(world.tasks("/job", |task| task.env["MEZZO_JOB_RUN"].clone()), ["2"]);
}

#[test]
fn gang_that_can_never_fit_is_refused() {
    let mut world = cluster(3);
    request(&mut world, app("/busy", 3, json!({"cpus": 16})));
    world.cluster.set_deactivated(0, true);
    let with = |size, constraint: Value| {
        let mut definition = gang(size, 0);
        definition["cpus"] = json!(8);
        definition["constraints"] = json!([constraint]);
        definition
    };

    for (definition, expected) in [
        (gang(3, 0), None),
        (gang(4, 0), Some("only 3 of its 4 tasks fit, on 3 agents; ask for fewer")),
        (with(4, json!(["hostname", "UNIQUE"])), Some("only 3 of its 4 tasks fit, on 3 agents")),
        (with(4, json!(["rack", "CLUSTER"])), None),
        (with(5, json!(["rack", "CLUSTER"])), Some("only 4 of its 5 tasks fit")),
    ] {
        let refusal = refusal(&world, definition);
        assert!(expected.map_or(refusal.is_empty(), |text| refusal.contains(text)), "{refusal}");
    }

    world.cluster.cpu_limit = Some(40.0);
    assert!(refusal(&world, gang(3, 0)).contains("(needs 48, 0 of 40 in use)"));
}

#[test]
fn gang_with_a_forbidden_host_path_is_refused() {
    let mut definition = gang(1, 0);
    let volume = json!({"containerPath": "x", "hostPath": "/etc", "mode": "RW"});
    definition["container"] = json!({"type": "MESOS", "volumes": [volume]});
    let refusal = refusal(&cluster(1), definition);
    assert!(refusal.contains("none of its tasks fits: the host path /etc"), "{refusal}");
}

#[test]
fn gang_is_accepted_while_an_agent_may_return() {
    let mut world = cluster(2);
    world.cluster.set_unreachable(1, true);
    assert_eq!(refusal(&world, gang(2, 0)), "");
}

#[test]
fn gang_that_does_not_fit_beside_the_apps_lets_later_runs_pass() {
    let mut world = cluster(2);
    request(&mut world, app("/web", 1, json!({"cpus": 1})));
    request(&mut world, gang(2, 0));
    request(&mut world, named_gang("/small", 1));
    world.run(610.0);
    assert_eq!(task_counts(&world, [TRAIN, "/small"]), [0, 1]);
    let wait = &waits(&world, TRAIN)[0];
    assert!(wait.contains("only 1 of its 2 tasks fit"), "{wait}");
    assert!(wait.contains("apps take its room on host"), "{wait}");
    assert!(world.cluster.unused_reservations().is_empty());

    // With another agent, the gang has its place again.
    world.cluster.add_agent();
    world.run(70.0);
    request(&mut world, named_gang("/late", 1));
    finish(&mut world, "/small");
    assert_eq!(task_counts(&world, [TRAIN, "/late"]), [2, 0]);
}

#[test]
fn quota_limit_is_compared_with_the_whole_gang() {
    let mut world = cluster(2);
    world.cluster.cpu_limit = Some(10.0);
    request(&mut world, gang(2, 0));
    world.run(30.0);
    assert!(world.explain(TRAIN).contains("needs 32"), "{}", world.explain(TRAIN));
}

#[test]
fn retry_keeps_its_place_before_a_later_gang() {
    let mut world = cluster(2);
    request(&mut world, gang(2, 1));
    request(&mut world, named_gang("/later", 1));

    for expected in [[2, 0], [0, 1]] {
        world.cluster.report(&world.ids(TRAIN)[0], TaskFailed);
        world.run(5.0);
        assert_eq!(task_counts(&world, [TRAIN, "/later"]), expected);
    }
}

#[test]
fn rank_that_never_ends_blocks_later_gangs_only_for_a_minute() {
    let mut world = cluster(4);
    request(&mut world, gang(2, 1));
    let ranks = world.ids(TRAIN);
    world.cluster.delay_exit(&ranks[1], 86_400_000);
    world.cluster.report(&ranks[0], TaskFailed);

    request(&mut world, named_gang("/later", 2));
    assert_eq!(task_counts(&world, [TRAIN, "/later"]), [1, 0]);
    world.run(61.0);
    assert_eq!(task_counts(&world, [TRAIN, "/later"]), [1, 2]);
}

#[test]
fn run_that_has_just_ended_is_kept() {
    let mut world = cluster(1);
    request(&mut world, gang(1, 0));
    for number in 2..22 {
        start_with(&mut world, TRAIN, &[]).unwrap();
        world.execute(Command::StopRun(id(TRAIN), number)).unwrap();
    }

    finish(&mut world, TRAIN);
    let numbers = Vec::from_iter(world.scheduler.runs(&id(TRAIN)).iter().map(|run| run.number));
    assert_eq!((numbers[0], numbers[1], numbers.len()), (1, 3, 20));
}

#[test]
fn gang_on_dynamic_reservations_of_its_role_is_accepted() {
    let mut world = cluster(2);
    for agent in &mut world.cluster.agents {
        agent.free = "cpus(apps):16;mem(apps):8192".parse::<Resources>().unwrap().allocate("apps");
    }
    let mut definition = gang(2, 0);
    definition["acceptedResourceRoles"] = json!(["apps"]);
    world.put(&[definition]);

    let job = world.scheduler.catalog().app(&id(TRAIN)).unwrap();
    world.scheduler.try_gang(job, &world.listing(), &|_| true).unwrap();
}
