//! Agents that would refuse a launch.
//!
//! `no-stop-in-vain`: no update or restart stops an instance while every agent refuses launches.

use mezzo_apps_core::{Change, LaunchCheck, StopAnswer, StopCheck};
use mezzo_apps_model::DeclaredImage;
use mezzo_proto::v1::master::ImageDetails;
use mezzo_types::ProblemKind;
use serde_json::json;

use crate::backups::back_up_with_stop;
use crate::cluster::Cluster;
use crate::operations::{
    DB, await_failure, back_up, latest_snapshot, move_db, restore, run_until_step, running, shop,
    start, succeed, writer,
};
use crate::registry::Registry;
use crate::simulation::pick;
use crate::steps::Work;
use crate::world::{World, app, id, resident};

const PLUGIN_DOWN: &str = "plugin 'audit' is down";
const NO_SPACE: &str = "free some space";

/// Returns the agent's answer to a question.
pub fn answer(cluster: &Cluster, check: &LaunchCheck) -> Option<String> {
    let agent = cluster.agents.iter().find(|agent| agent.id.value == check.agent.as_str())?;
    let problem = agent.problems.refusal(check.app.has_local_volumes());
    agent.refusal.or(problem.map(|(_, message)| message)).map(str::to_owned)
}

pub fn answer_stop(cluster: &Cluster, registry: &Registry, check: &StopCheck) -> StopAnswer {
    let launch = LaunchCheck { app: check.app.clone(), agent: check.agent.clone() };
    let details = ImageDetails { volumes: registry.volumes.clone(), ..ImageDetails::default() };
    let image = if check.needs_image && !registry.is_down { check.app.image() } else { None };

    StopAnswer {
        refusal: answer(cluster, &launch),
        image: image.map(|name| DeclaredImage::new(name.to_owned(), &details)),
    }
}

/// Makes an agent refuse launches. The master hears only of a full disk.
fn refuse(world: &mut World, agent: usize, reason: Option<&'static str>) {
    world.cluster.agents[agent].refusal = reason.filter(|reason| *reason != NO_SPACE);
    let full_disk = reason.filter(|reason| *reason == NO_SPACE);
    world.cluster.set_problem(agent, ProblemKind::FullDisk, full_disk);
}

fn refuse_everywhere(world: &mut World, reason: Option<&'static str>) {
    for agent in 0..world.cluster.agents.len() {
        refuse(world, agent, reason);
    }
}

/// Checks `no-stop-in-vain` in a world whose apps all work.
pub fn check_restart(world: &mut World) {
    let mut apps = Vec::new();
    for app in world.scheduler.catalog().apps(&id("/")) {
        if app.mezzo.job.is_none() {
            apps.push((app.id.clone(), world.ids(app.id.as_str())));
        }
    }
    if apps.is_empty() {
        return;
    }

    for agent in 0..world.cluster.agents.len() {
        let reason = pick(world, &[PLUGIN_DOWN, NO_SPACE]);
        refuse(world, agent, Some(reason));
    }
    let (name, tasks) = pick(world, &apps);
    world.change(Change::Restart(vec![name.clone()]));
    for _ in 0..3 {
        match world.below(4) {
            0 => world.fail_over(),
            1 => world.reconnect(),
            _ => {}
        }
        let seconds = pick(world, &[0.0, 1.0, 8.0]);
        world.run(seconds);
    }

    let is_gone = |task: &&String| !world.checker.published[name.as_str()].contains(*task);
    assert_eq!(tasks.iter().find(is_gone), None, "no-stop-in-vain");
}

#[test]
fn update_waits_until_the_agent_would_start_the_replacement() {
    let strategy = |over: f64| json!({"upgradeStrategy": {"minimumHealthCapacity": 0, "maximumOverCapacity": over}});
    let apps = [
        writer(DB, &["files"]),
        resident("/db", 1),
        app("/node", 1, json!({"mezzo": {"instances": "every"}})),
        app("/stop-first", 1, strategy(0.0)),
        app("/any-order", 1, strategy(1.0)),
    ];

    for definition in apps {
        for reason in [PLUGIN_DOWN, NO_SPACE] {
            let name = definition["id"].as_str().unwrap();
            let mut world = running(std::slice::from_ref(&definition));
            let old = world.ids(name);

            refuse_everywhere(&mut world, Some(reason));
            world.change(Change::Restart(vec![id(name)]));
            world.run(20.0);
            assert_eq!(world.ids(name), old, "{reason}");
            let explanation = world.explain(name);
            assert!(explanation.contains(reason) || name == "/any-order", "{name}: {explanation}");

            refuse_everywhere(&mut world, None);
            world.run(30.0);
            let new = world.ids(name);
            assert!(new.len() == old.len() && !new.contains(&old[0]), "{}", world.explain(name));
        }
    }
}

#[test]
fn each_stop_of_a_rolling_update_needs_a_new_answer() {
    let mut world = World::running(1, &[resident("/db", 2)]);
    world.put(&[json!({"id": "/db", "cmd": "v2"})]);
    while !world.commands("/db").contains(&"v2".to_owned()) {
        assert!(world.step(60_000));
    }

    refuse(&mut world, 0, Some(PLUGIN_DOWN));
    world.run(20.0);
    assert_eq!(world.commands("/db"), ["v2", "v1"]);
}

#[test]
fn kill_and_scaling_stop_an_instance_on_a_full_disk() {
    let mut world = World::running(1, &[resident("/db", 2)]);
    refuse(&mut world, 0, Some(NO_SPACE));
    world.put(&[json!({"id": "/db", "instances": 1})]);
    world.run(10.0);
    assert_eq!(world.ids("/db").len(), 1);

    world.kill(&world.ids("/db")[0], false).unwrap();
    world.run(10.0);
    assert!(world.ids("/db").is_empty());
    assert!(world.explain("/db").contains("the disk is full"), "{}", world.explain("/db"));
}

#[test]
fn operation_stops_no_app_that_its_agent_would_not_start_again() {
    for reason in [PLUGIN_DOWN, NO_SPACE] {
        let mut world = shop();
        let old = world.ids(DB);
        succeed(&mut world, back_up());
        let snapshot = latest_snapshot(&world);

        for (request, last_step) in [
            (back_up_with_stop(), Work::Upload),
            (move_db(), Work::Prefill),
            (restore("/shop", snapshot), Work::Restore),
        ] {
            let operation = start(&mut world, request);
            run_until_step(&mut world, last_step);
            refuse_everywhere(&mut world, Some(reason));

            let error = await_failure(&mut world, &operation);
            assert!(error.contains(reason), "{error}");
            assert_eq!(world.ids(DB), old, "{reason}");
            refuse_everywhere(&mut world, None);
            world.run(5.0);
        }
    }
}
