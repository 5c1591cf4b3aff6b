//! Random requests and faults. `MEZZO_SIM_SEED=N` runs only the seed N, and prints its messages.
//!
//! The core runs against `tests/scripted-master`, with crashes between any two effects. The checks:
//!
//! - `minimum-health`: after a stop, enough routed tasks were last reported as healthy.
//! - `retries-apply`: an instance that fails a health check is not stopped below the minimum
//!   health.
//! - `withdraw-before-kill`: no routed task is killed.
//! - `launch-once`: no task id is launched twice.
//! - `one-owner`: a volume belongs to one index, and to one task at a time.
//! - `no-data-lost`: an index keeps its volume, which never shrinks, until a user gives it up.
//! - `replaced-for-good`: no task starts on the volume of an instance that a user has replaced.
//! - `only-named`: a request for one app leaves the other app alone.
//! - `rollback-works`: a rollback returns to a command that has served requests.
//! - `scaling-stays`: no rollback changes the number of instances.
//! - `restore-kills-nothing`: the same tasks run before and after a restore of the masters.
//! - `certificate-before-redirect`: a site begins to redirect only while the routers have its
//!   certificate.
//! - `https-stays`: an HTTPS route that is new, or has redirected, never serves HTTP.
//! - `switches-end`: every HTTPS route redirects once the routers have its certificate.
//! - `claims-stay`, `claims-return`: a role keeps a host or port for seven days after its last
//!   route, and can bring the route back, also at its limit.
//! - `faults-stay`: a failing index delays no other index, and a broken agent fails no release.
//! - `deployments-end`, `exact-instances`, `exact-size`: after the faults, all deployments end, and
//!   the cluster has exactly the defined instances and reservations.

use std::collections::BTreeSet;
use std::ops::Range;

use mezzo_apps_core::{Action, Change, Command, Config};
use mezzo_apps_model::api::{RunState, VolumeState};
use mezzo_apps_model::{App, Definitions};
use mezzo_proto::v1::TaskState;
use serde_json::{Value, json};

use crate::cluster::ClusterExt;
use crate::requests::{BROKEN, TOO_LARGE, User, give_up_volumes};
use crate::resident_data::choose;
use crate::rivals::SameIndex;
use crate::team::Team;
use crate::world::{Records, World, app, id, job, resident, with_volume};
use crate::{https, journal, refusals};

pub const AGENTS: usize = 3;
const ACTIONS: usize = 16;

#[test]
fn promises_hold_for_seeds_0_to_99() {
    simulate_all(0..100);
}

/// Part of the suite `seeds`.
mod thousand_seeds {
    #[test]
    fn promises_hold_for_seeds_0_to_499() {
        super::simulate_all(0..500);
    }

    #[test]
    fn promises_hold_for_seeds_500_to_999() {
        super::simulate_all(500..1000);
    }
}

/// In this seed, the release that has last used a volume stands in for a release that is stuck.
#[test]
fn stand_in_with_the_release_of_its_volume_is_not_killed_at_once() {
    simulate_project(683);
}

#[test]
fn same_seed_gives_same_records() {
    assert_eq!(simulate(7).records, simulate(7).records);
}

fn simulate_all(seeds: Range<u64>) {
    let chosen = chosen_seed().map(|seed| seed..seed + 1);
    let fails = |seed: &u64| {
        std::panic::catch_unwind(|| (simulate(*seed), simulate_project(*seed))).is_err()
    };
    let failed = Vec::from_iter(chosen.unwrap_or(seeds).filter(fails).take(3));
    assert!(failed.is_empty(), "the seeds {failed:?} failed; repeat one with MEZZO_SIM_SEED=N");
}

pub fn chosen_seed() -> Option<u64> {
    std::env::var_os("MEZZO_SIM_SEED")?.to_str()?.parse().ok()
}

fn simulate(seed: u64) -> World {
    // Small limits exercise the write-ahead log, the pruning of versions and the shares of hosts.
    let config =
        Config { batch_bytes_max: 3000, versions_max: 2, route_hosts_max: 4, ..Config::default() };
    let mut world = World::with(AGENTS, seed, config);
    world.is_traced = chosen_seed().is_some();

    let mut apps = apps(&mut world);
    let has_site = seed % 4 == 1;
    if has_site {
        world.cluster.add_ports();
        apps[0]["portDefinitions"] = json!([{}]);
        apps[0]["mezzo"]["routes"] = json!([https::HOST]);
    }

    let mut user = User::default();
    user.put(&mut world, &apps);
    let head_start = pick(&mut world, &[0.0, 3.0, 3.0]);
    world.run(head_start);

    let mut backup = None;
    let backup_at = world.below(4 * ACTIONS);
    for action in 0..ACTIONS {
        if action == backup_at {
            backup = Some(world.records.clone());
        }
        if seed.is_multiple_of(3) {
            _ = world.execute(Command::Rebalance(id("/web")));
        }
        if has_site {
            change_site(&mut world, &mut user);
        }
        if world.below(2) == 0 {
            let replaced = world.checker.former_instances.len();
            user.request(&mut world, &apps);
            // An earlier backup may bring a replaced volume back into use.
            if world.checker.former_instances.len() > replaced {
                backup = None;
            }
        } else {
            fault(&mut world);
        }

        // The next action often meets messages that are still on their way.
        let end_ms = world.cluster.now_ms + pick(&mut world, &[500, 2000, 8000]);
        for _ in 0..pick(&mut world, &[2, 5, 15, 60]) {
            world.step(end_ms);
        }
    }

    user.check(&world);
    heal(&mut world);
    check_final_state(&world);
    if has_site {
        https::set_certificate(&mut world, true);
        assert_eq!(https::switching(&world, "/web"), "", "switches-end");
    }

    if let Some(backup) = backup.filter(|records| records.contains_key("framework:ids")) {
        check_restore(&mut world, &backup);
    }
    check_stop_and_start(&mut world);
    check_failing_index(&mut world);
    check_broken_agent(&mut world);
    journal::check_at_rest(&mut world);
    SameIndex::default().compete(&mut world);
    refusals::check_restart(&mut world);
    world
}

/// Lets a [`Team`] work under the same faults.
fn simulate_project(seed: u64) {
    let mut world = World::with(AGENTS, seed, Config { versions_max: 2, ..Config::default() });
    world.is_traced = chosen_seed().is_some();
    world.cluster.add_ports();
    let mut team = Team::default();
    team.deploy_working_file(&mut world);

    for _ in 0..ACTIONS {
        if world.below(4) == 0 {
            fault(&mut world);
        } else {
            team.act(&mut world);
        }
        let seconds = pick(&mut world, &[0.0, 0.5, 3.0, 8.0, 30.0]);
        world.run(seconds);
        team.check(&world);
    }

    end_faults(&mut world);
    world.run(30.0);
    team.deploy_working_file(&mut world);
    journal::check_at_rest(&mut world);
}

/// Sometimes changes the routes of `/web`, or the certificate that the routers have.
fn change_site(world: &mut World, user: &mut User) {
    match world.below(8) {
        0..=2 => user.change_routes(world),
        3 => https::set_certificate(world, true),
        4 | 5 => https::set_certificate(world, false),
        _ => {}
    }
}

/// Scales the app with volumes to another number of instances, and back.
fn check_stop_and_start(world: &mut World) {
    let Some(app) = world.scheduler.catalog().app(&id("/db")).cloned() else { return };
    let before = world.volumes("/db");

    let detour = pick(world, &[0, app.instances + 1]);
    for count in [detour, app.instances] {
        world.put(&[json!({"id": "/db", "instances": count})]);
        world.run(30.0);
    }
    assert_eq!(world.volumes("/db"), before, "same-volumes: through {detour} instances");
}

/// Lets one instance of `/web` fail twice, and then another instance.
fn check_failing_index(world: &mut World) {
    let count = world.ids("/web").len();
    if count < 2 {
        return;
    }

    world.put(&[json!({"id": "/web", "backoffFactor": 100})]);
    let position = world.below(count - 1);
    for _ in 0..3 {
        world.cluster.report(&world.ids("/web")[position], TaskState::TaskFailed);
        world.run(2.0);
    }
    assert_eq!(world.ids("/web").len(), count - 1, "faults-stay");
    world.execute(Command::ResetDelay(id("/web"))).unwrap();
    world.run(2.0);
}

/// Deploys a release that fails on one agent.
fn check_broken_agent(world: &mut World) {
    let count = 4 + world.below(4);
    let settings = json!({"cpus": 0.1, "mezzo": {"maxFailures": 3, "minHealthyTime": 3}});
    world.put(&[app("/picky", count as u32, settings)]);
    world.run(10.0);

    world.update("/picky", json!({"cmd": "picky"}));
    assert_eq!(world.commands("/picky"), vec!["picky"; count], "faults-stay");
    world.change(Change::RemoveApp(id("/picky")));
    world.run(10.0);
}

/// Restores the masters, and then applies the latest definitions and adopts the tasks, as an
/// operator would.
fn check_restore(world: &mut World, backup: &Records) {
    let tasks =
        |world: &World| Vec::from_iter(world.cluster.live_tasks().map(|task| task.id.clone()));
    let latest: Vec<App> =
        world.scheduler.catalog().apps(&id("/")).map(|app| App::clone(app)).collect();
    let before = tasks(world);
    let mut current = world.scheduler.volumes(&id("/db"));
    current.retain(|volume| volume.state != VolumeState::Kept);

    world.restore(backup);
    world.run(50.0);
    assert_eq!(tasks(world), before, "restore-kills-nothing");

    let names = BTreeSet::from_iter(latest.iter().map(|app| app.id.clone()));
    world.change(Change::Define(Definitions { apps: latest, ..Definitions::default() }));
    for app in Vec::from_iter(world.scheduler.catalog().apps(&id("/")).cloned()) {
        if !names.contains(&app.id) {
            give_up_volumes(world, &app.id);
            world.change(Change::RemoveApp(app.id.clone()));
        } else if world.scheduler.is_held(&app.id) {
            world.execute(Command::Adopt(app.id.clone())).unwrap();
        }
    }

    for volume in world.scheduler.volumes(&id("/db")) {
        if volume.state == VolumeState::Contested && current.iter().any(|own| own.id == volume.id) {
            choose(world, &volume.id).unwrap();
        }
    }

    // An instance waits for its volume even if that was wiped after the backup.
    let resources = format!("{:?}", world.cluster.state());
    let mut wiped =
        Vec::from_iter(world.scheduler.reservations(&id("/db")).map(|idle| idle.id.to_string()));
    wiped.retain(|instance| !resources.contains(instance));
    for instance in &wiped {
        world.kill(instance, true).unwrap();
    }

    heal(world);
    check_final_state(world);
}

pub fn pick<T: Clone>(world: &mut World, choices: &[T]) -> T {
    choices[world.below(choices.len())].clone()
}

/// Returns `/web`, followed by an app of another kind.
fn apps(world: &mut World) -> [Value; 2] {
    let other = match world.below(4) {
        0 => app("/node", 1, json!({"mezzo": {"instances": "every"}})),
        1 => job(json!({"completions": 3, "parallelism": 2, "retries": 1}), "exit"),
        2 => resident("/db", 2),
        _ => {
            let settings = json!({"progressDeadline": 5, "maxFailures": 2});
            app("/db", 2, json!({"container": with_volume(10), "mezzo": settings}))
        }
    };

    let patient = json!({"inactiveAfterSeconds": 1, "expungeAfterSeconds": 10});
    let fields = json!({
        "dependencies": [other["id"]],
        "constraints": pick(world, &[json!([]), json!([]), json!([["rack", "GROUP_BY", "2"]])]),
        "upgradeStrategy": {
            "minimumHealthCapacity": pick(world, &[0.0, 0.5, 1.0, 1.0]),
            "maximumOverCapacity": pick(world, &[0.0, 0.5, 1.0]),
        },
        "unreachableStrategy": pick(world, &[json!({}), json!({}), patient, json!("disabled")]),
        "mezzo": pick(world, &[
            json!({}),
            json!({"progressDeadline": 5, "minHealthyTime": 1, "preStop": {"wait": 2}}),
            json!({"maxFailures": 2, "onFailure": "pause"}),
            json!({"canary": 1, "spare": true}),
            json!({"resizeInPlace": true, "minHealthyTime": 1, "maxFailures": 2}),
            json!({"canary": 2, "promote": "auto", "maxFailures": 2}),
        ]),
    });
    [app("/web", 3, fields), other]
}

pub fn fault(world: &mut World) {
    let agent = world.below(AGENTS);
    match world.below(14) {
        0..=2 | 9..=12 if world.cluster.agents[agent].is_gone => {}
        0 | 1 => world.cluster.set_unreachable(agent, !world.cluster.agents[agent].is_unreachable),
        2 => world.cluster.set_draining(agent, !world.cluster.agents[agent].is_draining),
        3 => world.cluster.rejoin(agent),
        4 | 5 => world.crash_after = Some(world.below(12)),
        6 => {
            world.calls.retain(|call| call.kill.is_none() && call.reconcile.is_none());
            for accept in world.calls.iter_mut().flat_map(|call| &mut call.accept) {
                accept.operations.clear();
            }
        }
        7 => {
            let Some(task) = random_task(world) else { return };
            if world.cluster.tasks[&task].agent == agent {
                world.cluster.delay_exit(&task, 5000);
            } else {
                world.cluster.report(&task, TaskState::TaskFailed);
            }
        }
        8 => {
            let Some(task) = random_task(world) else { return };
            // An unhealthy task recovers at its next step.
            let sick = world.cluster.tasks.get_mut(&task).unwrap();
            if sick.next_step_ms.is_none() {
                sick.status.healthy = Some(false);
                sick.next_step_ms = Some(world.cluster.now_ms + 3000);
                world.cluster.report(&task, TaskState::TaskRunning);
            }
        }
        9..=11 if world.cluster.agents[agent].is_silent() => world.cluster.trust(agent),
        9..=11 => {
            let spares_allowed = world.below(4) > 0;
            if spares_allowed {
                world.cluster.unconfirm(agent);
            }
            world.cluster.suspect(agent, spares_allowed);
        }
        12 => world.cluster.set_shutting_down(agent, !world.cluster.agents[agent].is_shutting_down),
        _ => world.reconnect(),
    }

    // The news of a fault can be lost too.
    if world.below(6) == 0 {
        world.reconnect();
    }
}

pub fn random_task(world: &mut World) -> Option<String> {
    let tasks = Vec::from_iter(world.cluster.live_tasks().map(|task| task.id.clone()));
    if tasks.is_empty() { None } else { Some(pick(world, &tasks)) }
}

pub fn end_faults(world: &mut World) {
    world.crash_after = None;
    for agent in 0..AGENTS {
        world.cluster.set_draining(agent, false);
        world.cluster.set_shutting_down(agent, false);
        world.cluster.trust(agent);
        if world.cluster.agents[agent].is_unreachable {
            world.cluster.set_unreachable(agent, false);
        }
    }
}

/// Ends the faults, and makes the deployments satisfiable: replaces broken commands and sizes, and
/// promotes canaries.
fn heal(world: &mut World) {
    end_faults(world);
    for seconds in [30.0, 30.0, 60.0] {
        for app in Vec::from_iter(world.scheduler.catalog().apps(&id("/")).cloned()) {
            let mut repair = json!({"id": app.id, "mem": app.mem.min(512.0)});
            if BROKEN.contains(&app.cmd.as_deref().unwrap()) {
                repair["cmd"] = json!("repaired");
            }
            if app.persistent_volumes().any(|(_, volume)| volume.size == u64::from(TOO_LARGE)) {
                repair["container"] = with_volume(50);
            }
            world.put(&[repair]);
            _ = world.execute(Command::Promote(app.id.clone()));
        }
        world.run(seconds);
    }
}

pub fn check_final_state(world: &World) {
    let running = Vec::from_iter(
        world.scheduler.deployments().map(|running| &running.plan().steps[running.step()]),
    );
    let explain = |step: &&Vec<Action>| world.explain(step[0].app.as_str());
    assert!(
        running.is_empty(),
        "deployments-end: {:?}",
        Vec::from_iter(running.iter().map(explain))
    );

    let mut total = 0;
    for app in world.scheduler.catalog().apps(&id("/")) {
        let is_per_agent = app.mezzo.instances.is_some() && app.instances > 0;
        let name = app.id.as_str();
        let count = if is_per_agent { AGENTS } else { app.instances as usize };
        let expected = vec![app.cmd.clone().unwrap(); count];
        assert_eq!(
            world.commands(name),
            expected,
            "exact-instances: {name}: {}",
            world.explain(name)
        );

        let places =
            world.tasks(name, |task| if is_per_agent { task.agent } else { task.index as usize });
        assert_eq!(BTreeSet::from_iter(places).len(), count, "exact-instances: {name} has doubles");
        assert_eq!(world.checker.published[name], BTreeSet::from_iter(world.ids(name)));
        assert!(world.scheduler.runs(&app.id).iter().all(|run| run.state != RunState::Active));

        for volume in world.tasks(name, |task| task.resources.persistent_volumes()) {
            let defined: u64 = app.persistent_volumes().map(|(_, volume)| volume.size).sum();
            assert!(volume.disk_mb().to_f64() >= defined as f64, "exact-size: {name}");
        }
        total += count;
    }

    let unused = format!("{:?}", Vec::from_iter(world.cluster.unused_reservations().iter()));
    for instance in world.scheduler.all_instances().filter(|instance| instance.app.is_resident()) {
        assert!(!unused.contains(&instance.id.to_string()), "exact-size: {unused}");
    }
    assert_eq!(world.cluster.live_tasks().count(), total, "exact-instances: tasks without an app");
}
