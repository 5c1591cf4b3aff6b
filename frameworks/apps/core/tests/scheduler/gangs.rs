//! Jobs whose tasks start together and end together.

use mezzo_apps_core::{Change, Command, Config, Input, Request};
use mezzo_apps_model::api::DeploymentState;
use mezzo_apps_model::api::RunState::{self, Active, Failed, Stopped, Succeeded};
use mezzo_proto::v1::NetworkInfo;
use mezzo_proto::v1::TaskState::{self, TaskFailed, TaskFinished, TaskGone, TaskKilled};
use mezzo_proto::v1::network_info::IpAddress;
use mezzo_proto::v1::task_status::Reason;
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::network;
use crate::run_queue::{finish, start_with};
use crate::world::{Records, World, app, id};

pub const TRAIN: &str = "/train";

/// Returns a gang whose tasks each need a whole agent.
pub fn gang(size: u32, retries: u32) -> Value {
    let job = json!({"gang": {"size": size}, "retries": retries});
    json!({"id": TRAIN, "cmd": "endless", "cpus": 16, "mezzo": {"job": job}})
}

pub fn cluster(agents: usize) -> World {
    let mut world = World::new(agents);
    network::enable(&mut world);
    world
}

/// Defines apps and jobs, and requests a run of each gang among them.
pub fn submit(world: &mut World, definitions: &[Value]) {
    world.put(definitions);
    for gang in definitions.iter().filter(|job| job["mezzo"]["job"]["gang"].is_object()) {
        world.start_run(gang["id"].as_str().unwrap()).unwrap();
    }
}

fn running(agents: usize, gang: Value) -> World {
    let mut world = cluster(agents);
    submit(&mut world, &[gang]);
    world.run(1.0);
    world
}

/// Returns a world in which the COMMIT of a gang of two is the next call to reach the master.
fn committing() -> World {
    let mut world = cluster(2);
    submit(&mut world, &[gang(2, 0)]);
    while world.calls.front().is_none_or(|call| call.commit.is_none()) {
        assert!(world.step(world.cluster.now_ms));
    }
    world
}

/// Returns the state, the attempt and the failures of the first run.
fn run(world: &World) -> (RunState, u32, u32) {
    let run = &world.scheduler.runs(&id(TRAIN))[0];
    (run.state, run.attempt, run.failed)
}

/// Returns a variable of each live task, by rank.
fn variable(world: &World, name: &str) -> Vec<String> {
    world.tasks(TRAIN, |task| task.env[name].clone())
}

fn attempts(world: &World) -> Vec<String> {
    variable(world, "MEZZO_GANG_ATTEMPT")
}

fn end(world: &mut World, task: &str, state: TaskState, reason: Reason) {
    world.cluster.tasks.get_mut(task).unwrap().status.set_reason(reason);
    world.cluster.report(task, state);
}

/// Returns the records of a gang whose failed attempt is being stopped.
pub fn records() -> Records {
    let mut definition = gang(2, 1);
    definition["mezzo"]["job"]["gang"]["untilFirst"] = json!(true);
    let mut world = running(2, definition);
    world.cluster.report(&world.ids(TRAIN)[1], TaskFailed);
    world.run(0.0);

    world.records.retain(|key, _| key.contains("train"));
    world.records
}

#[test]
fn definition_starts_no_run() {
    let mut world = cluster(2);
    let query = world.apply(&[gang(2, 0)]).unwrap();
    assert_eq!(world.wait(&query), DeploymentState::Succeeded);
    assert_eq!(world.explain(TRAIN), "has not run yet; `mezzo job run /train` starts a run");

    start_with(&mut world, TRAIN, &[("RATE", "0.01")]).unwrap();
    assert_eq!(variable(&world, "MEZZO_JOB_RUN"), ["1"; 2]);
    assert_eq!(variable(&world, "RATE"), ["0.01"; 2]);
}

#[test]
fn gang_starts_when_the_last_rank_has_room() {
    let mut world = running(2, gang(3, 0));
    assert_eq!(world.checker.launches(), 0);
    let explanation = world.explain(TRAIN);
    assert!(explanation.contains("room for only 2 of the gang's 3 tasks"), "{explanation}");
    assert!(!explanation.contains("not enough cpus"), "{explanation}");

    // The offer of the new agent arrives alone, while the other agents are still declined.
    world.cluster.add_agent();
    world.run(1.0);
    assert_eq!(variable(&world, "MEZZO_GANG_RANK"), ["0", "1", "2"]);
}

#[test]
fn names_list_the_ranks_before_they_start() {
    let mut world = committing();
    let records = world.scheduler.dns_records(&id(TRAIN)).unwrap().cluster_names;
    let listed = |name: &str| &records.iter().find(|it| it.name == name).unwrap().task_ids;
    world.run(1.0);

    let mut ids = world.ids(TRAIN);
    for (host, task) in variable(&world, "MEZZO_GANG_HOSTS")[0].split(',').zip(&ids) {
        assert_eq!(listed(host), std::slice::from_ref(task));
    }
    ids.sort();
    for name in world.tasks(TRAIN, |task| task.networks[0].peers_name().to_owned()) {
        assert_eq!(*listed(&name), ids);
    }
}

#[test]
fn ranks_get_their_peers_and_admit_only_their_role() {
    let world = running(2, gang(2, 0));
    let [first, second] = [0, 1].map(|rank| format!("train-{rank}.train.mezzo.internal"));
    assert_eq!(variable(&world, "MEZZO_GANG_HOSTS"), vec![format!("{first},{second}"); 2]);
    assert_eq!(variable(&world, "PET_MASTER_ADDR"), vec![first; 2]);

    let clients = world.tasks(TRAIN, |task| task.networks[0].allow_from.clone().unwrap().roles);
    assert_eq!(clients, [["apps"]; 2]);
}

#[test]
fn gang_is_refused_without_the_cluster_network() {
    let mut world = World::new(2);
    let error = world.try_change(world.define(&[gang(2, 0)]), true).unwrap_err();
    assert!(format!("{error:?}").contains("mezzo cluster network enable"), "{error:?}");
}

#[test]
fn run_succeeds_with_its_last_rank() {
    let mut world = running(2, gang(2, 0));
    world.cluster.report(&world.ids(TRAIN)[0], TaskFinished);
    world.run(5.0);

    // The attempt keeps its size, also under a new leader.
    world.put(&[gang(1, 0)]);
    world.fail_over();
    world.run(5.0);
    assert_eq!(
        (run(&world), variable(&world, "MEZZO_GANG_RANK")),
        ((Active, 1, 0), vec!["1".into()])
    );

    world.cluster.report(&world.ids(TRAIN)[0], TaskFinished);
    world.run(5.0);
    assert_eq!((run(&world), world.checker.launches()), ((Succeeded, 1, 0), 2));
}

#[test]
fn failed_attempt_uses_one_retry_and_ends_before_the_next_begins() {
    let mut world = running(6, gang(3, 1));
    let tokens = variable(&world, "MEZZO_GANG_TOKEN");
    assert!(tokens.iter().all(|token| *token == tokens[0]));

    let ranks = world.ids(TRAIN);
    world.cluster.delay_exit(&ranks[2], 20_000);
    world.cluster.report(&ranks[0], TaskFailed);
    world.cluster.report(&ranks[1], TaskFailed);
    world.run(5.0);
    world.fail_over();
    world.run(10.0);
    assert_eq!(attempts(&world), ["1"]);

    world.run(10.0);
    assert_eq!((run(&world), attempts(&world)), ((Active, 2, 1), vec!["2".into(); 3]));
    assert_ne!(variable(&world, "MEZZO_GANG_TOKEN"), tokens);

    world.cluster.report(&world.ids(TRAIN)[1], TaskFailed);
    world.run(60.0);
    assert_eq!((run(&world), attempts(&world)), ((Failed, 2, 2), vec![]));
}

#[test]
fn launch_timeout_blames_the_rank_for_which_the_others_wait() {
    let address = IpAddress { ip_address: Some("10.0.0.1".to_owned()), ..IpAddress::default() };
    let network = NetworkInfo { ip_addresses: vec![address], ..NetworkInfo::default() };

    for stuck in 0..3 {
        let mut definition = gang(3, 0);
        definition["cmd"] = json!("hang");
        let mut world = running(3, definition);

        let mut ranks = world.ids(TRAIN);
        let stuck = ranks.remove(stuck);
        for task in &ranks {
            let status = &mut world.cluster.tasks.get_mut(task).unwrap().status;
            status.container_status.get_or_insert_default().network_infos = vec![network.clone()];
            world.cluster.report(task, TaskState::TaskStarting);
        }
        world.run(330.0);
        assert_eq!(world.scheduler.last_failure(&id(TRAIN)).unwrap().task_id, stuck);
    }
}

#[test]
fn pull_may_outlast_the_launch_timeout_while_it_advances() {
    let mut definition = gang(2, 0);
    definition["cmd"] = json!("hang");
    let mut world = running(2, definition);
    let slow = world.ids(TRAIN).remove(0);

    for report in 0..30 {
        world.cluster.report(&slow, TaskState::TaskStarting);
        if report == 20 {
            world.fail_over();
        }
        world.run(30.0);
    }
    assert_eq!(run(&world), (Active, 1, 0));
    assert!(world.explain(TRAIN).contains("has pulled the image"), "{}", world.explain(TRAIN));

    world.run(330.0);
    assert_eq!(run(&world), (Failed, 1, 1));
}

#[test]
fn eviction_or_drain_uses_no_retry_even_if_a_peer_fails_first() {
    for (state, reason) in
        [(TaskGone, Reason::ContainerPreempted), (TaskKilled, Reason::AgentDraining)]
    {
        for peer_fails in [false, true] {
            let mut world = running(2, gang(2, 0));
            let ranks = world.ids(TRAIN);
            if peer_fails {
                world.cluster.report(&ranks[0], TaskFailed);
            }
            end(&mut world, &ranks[1], state, reason);

            world.run(1.0);
            assert_eq!((run(&world), attempts(&world)), ((Active, 2, 0), vec!["2".into(); 2]));
        }
    }
}

#[test]
fn kill_of_a_rank_restarts_the_gang_and_a_stop_ends_it() {
    let mut world = running(2, gang(2, 0));
    world.kill(&world.ids(TRAIN)[1], false).unwrap();
    world.run(1.0);
    assert_eq!((run(&world), attempts(&world)), ((Active, 2, 0), vec!["2".into(); 2]));

    world.execute(Command::StopRuns(id(TRAIN))).unwrap();
    world.run(60.0);
    assert_eq!((run(&world), attempts(&world)), ((Stopped, 2, 0), vec![]));
}

#[test]
fn first_rank_ends_the_run_even_if_a_peer_fails_first() {
    for peer_fails in [false, true] {
        let mut definition = gang(3, 0);
        definition["mezzo"]["job"]["gang"]["untilFirst"] = json!(true);
        let mut world = running(3, definition);

        let ranks = world.ids(TRAIN);
        if peer_fails {
            world.cluster.report(&ranks[1], TaskFailed);
        }
        world.cluster.report(&ranks[0], TaskFinished);
        world.run(1.0);
        assert_eq!((run(&world), attempts(&world)), ((Succeeded, 1, 0), vec![]));
    }
}

#[test]
fn unreachable_rank_counts_as_ended_and_is_killed_when_it_returns() {
    let mut world = running(2, gang(2, 1));
    let lost = world.tasks(TRAIN, |task| task.agent)[1];

    // The cluster is full, so no offer shows that the masters have other agents.
    world.cluster.set_unreachable(lost, true);
    world.run(30.0);
    assert_eq!((run(&world), world.ids(TRAIN).len()), ((Active, 1, 1), 1));

    world.cluster.add_agent();
    world.run(5.0);
    assert_eq!(run(&world), (Active, 2, 1));

    world.cluster.set_unreachable(lost, false);
    world.run(5.0);
    assert_eq!(attempts(&world), ["2", "2"]);
}

#[test]
fn gang_survives_masters_that_lose_all_agents() {
    let mut world = running(2, gang(2, 0));
    let ranks = world.ids(TRAIN);
    for agent in 0..2 {
        world.cluster.suspect(agent, true);
    }

    for is_unreachable in [true, false] {
        world.run(60.0);
        for agent in 0..2 {
            world.cluster.set_unreachable(agent, is_unreachable);
            world.run(1.0);
        }
    }
    world.run(60.0);
    assert_eq!((run(&world), world.ids(TRAIN)), ((Active, 1, 0), ranks));
}

#[test]
fn conflict_uses_neither_a_retry_nor_a_number() {
    let mut world = committing();
    world.cluster.set_deactivated(1, true);
    world.run(10.0);
    assert_eq!((run(&world), attempts(&world)), ((Active, 0, 0), vec![]));

    world.cluster.set_deactivated(1, false);
    world.run(1.0);
    assert_eq!((run(&world), attempts(&world)), ((Active, 1, 0), vec!["1".into(); 2]));
}

#[test]
fn lasting_conflict_is_explained_and_tried_rarely() {
    let mut world = cluster(2);
    // Each offer stays within the limit, but the gang does not.
    world.cluster.cpu_limit = Some(16.0);
    submit(&mut world, &[gang(2, 0)]);
    world.run(60.0);

    assert_eq!(run(&world), (Active, 0, 0));
    assert!(world.checker.launches() < 60, "{} launches", world.checker.launches());
    assert!(world.explain(TRAIN).contains("could not place"), "{}", world.explain(TRAIN));
}

#[test]
fn lost_commit_is_repeated_and_lost_result_is_not() {
    let mut world = committing();
    world.calls.pop_front();
    world.run(15.0);
    assert_eq!((run(&world), attempts(&world)), ((Active, 2, 0), vec!["2".into(); 2]));

    let mut world = committing();
    world.cluster.call(world.calls.pop_front().unwrap());
    world.reconnect();
    world.run(15.0);
    assert_eq!((run(&world), world.checker.launches()), ((Active, 1, 0), 2));
}

#[test]
fn refused_commit_fails_the_attempt_with_the_masters_reason() {
    let mut world = committing();
    let commit = world.calls.pop_front().unwrap().commit.unwrap();
    world.deliver(Input::CommitRefused { id: commit.id, message: "root is denied".to_owned() });
    world.run(60.0);

    assert_eq!(run(&world), (Failed, 1, 1));
    assert_eq!(world.scheduler.last_failure(&id(TRAIN)).unwrap().message, "root is denied");
}

#[test]
fn crash_after_any_effect_leaves_one_whole_attempt() {
    for effects in 0..60 {
        let mut world = cluster(4);
        submit(&mut world, &[gang(2, 1)]);
        world.crash_after = Some(effects);
        world.run(15.0);
        world.cluster.report(&world.ids(TRAIN)[0], TaskFailed);
        world.run(15.0);

        let (state, attempt, failed) = run(&world);
        assert_eq!((state, failed, world.peak_tasks), (Active, 1, 2), "{effects}");
        assert_eq!(attempts(&world), vec![attempt.to_string(); 2], "{effects}");
        if world.crash_after.is_some() {
            break;
        }
    }
}

#[test]
fn gang_finds_the_rack_that_is_large_enough() {
    let mut definition = gang(2, 0);
    definition["constraints"] = json!([["rack", "CLUSTER"]]);
    let mut world = cluster(4);
    world.cluster.set_deactivated(2, true);
    submit(&mut world, &[definition]);
    world.run(1.0);
    assert_eq!(world.tasks(TRAIN, |task| task.agent), [1, 3]);
}

#[test]
fn commit_drops_no_launch_of_another_app() {
    let mut definition = gang(2, 0);
    definition["cpus"] = json!(1);
    let mut world = cluster(2);
    submit(&mut world, &[app("/before", 1, json!({})), definition, app("/web", 2, json!({}))]);
    world.run(1.0);
    assert_eq!((world.cluster.live_tasks().count(), world.checker.launches()), (5, 5));
}

#[test]
fn gang_evicts_no_task_for_a_part_of_its_ranks() {
    let mut world = World::with(2, 0, Config { preempt: true, ..Config::default() });
    network::enable(&mut world);
    world.cluster.cpu_guarantee = Some(16.0);
    world.put(&[app("/web", 2, json!({"cpus": 16}))]);
    world.run(1.0);

    submit(&mut world, &[gang(2, 0)]);
    for seconds in [1.0, 700.0] {
        world.run(seconds);
        let demands = &world.cluster.demands;
        assert!(!demands.is_empty() && demands.iter().all(|demand| !demand.preempt()));
    }
}

#[test]
fn queued_or_withdrawn_run_does_not_hide_the_run_ahead() {
    let shown = |world: &World| {
        let status = world.scheduler.status(world.now(), &id(TRAIN), |_| true).unwrap();
        status.last_run.map(|run| (run.number, run.state, status.queued_runs)).unwrap()
    };
    let mut world = running(1, gang(1, 0));
    start_with(&mut world, TRAIN, &[]).unwrap();
    assert_eq!(shown(&world), (1, Active, 1));

    world.execute(Command::StopRun(id(TRAIN), 2)).unwrap();
    world.run(1.0);
    assert_eq!(shown(&world), (1, Active, 0));

    world.cluster.report(&world.ids(TRAIN)[0], TaskFailed);
    world.run(1.0);
    assert_eq!(shown(&world), (1, Failed, 0));
}

#[test]
fn queued_run_leaves_the_launch_delay_of_a_retry() {
    let mut definition = gang(2, 1);
    definition["backoffSeconds"] = json!(60);
    let mut world = running(2, definition);
    world.cluster.report(&world.ids(TRAIN)[0], TaskFailed);
    world.run(5.0);

    start_with(&mut world, TRAIN, &[]).unwrap();
    assert_eq!(run(&world), (Active, 1, 1));
}

#[test]
fn run_keeps_its_id_through_attempts_and_a_new_job_gets_another() {
    let ids = |world: &World| variable(world, "MEZZO_GANG_RUN_ID");
    let mut world = running(2, gang(2, 0));
    let first = ids(&world);
    world.kill(&world.ids(TRAIN)[0], false).unwrap();
    world.run(1.0);
    assert_eq!(ids(&world), first);

    world.change(Change::RemoveApp(id(TRAIN)));
    world.run(5.0);
    submit(&mut world, &[gang(2, 0)]);
    world.run(1.0);
    assert_ne!(ids(&world)[0], first[0]);
}

#[test]
fn run_keeps_the_definition_of_its_first_attempt() {
    let mut world = running(3, gang(2, 1));
    start_with(&mut world, TRAIN, &[]).unwrap();
    let plan = world.plan(world.define(&[gang(3, 1)]), Request::default()).unwrap();
    let expected = "run 1 of /train keeps the definition with which it has begun; the change \
        applies to 1 waiting run";
    assert_eq!(world.scheduler.effects(&plan, false), [expected]);

    // The version of the run outlasts the versions that the catalog keeps.
    for version in 0..60 {
        let mut definition = gang(3, 1);
        definition["env"] = json!({"VERSION": version.to_string()});
        world.put(&[definition]);
    }
    world.cluster.report(&world.ids(TRAIN)[0], TaskFailed);
    world.run(0.5);
    world.fail_over();
    world.run(5.0);
    assert_eq!(attempts(&world), ["2"; 2]);
    assert_eq!(world.tasks(TRAIN, |task| task.env.contains_key("VERSION")), [false; 2]);

    finish(&mut world, TRAIN);
    assert_eq!(variable(&world, "VERSION"), ["59"; 3]);
}

#[test]
fn run_names_the_cause_of_an_interruption_and_the_silent_agent_that_delays_it() {
    let cause = |world: &World| world.scheduler.runs(&id(TRAIN))[0].interruption.clone().unwrap();
    let mut world = running(2, gang(2, 1));
    let ranks = world.ids(TRAIN);
    world.cluster.report(&ranks[0], TaskFailed);
    end(&mut world, &ranks[1], TaskKilled, Reason::AgentDraining);
    world.run(1.0);
    assert_eq!(cause(&world), "attempt 1 has lost rank 1 on host1: its agent is being drained");

    world.cluster.suspect(0, true);
    world.run(5.0);
    assert!(world.explain(TRAIN).contains("the attempt fails once"), "{}", world.explain(TRAIN));

    let rank = world.ids(TRAIN).remove(1);
    end(&mut world, &rank, TaskFailed, Reason::MaxCompletionTimeReached);
    world.run(5.0);
    let expected = "attempt 2 has lost rank 1 on host1: the task ran longer than the job's timeout";
    assert_eq!(cause(&world), expected);
    let explanation = world.explain(TRAIN);
    assert!(explanation.contains("ends when host0 answers"), "{explanation}");
}
