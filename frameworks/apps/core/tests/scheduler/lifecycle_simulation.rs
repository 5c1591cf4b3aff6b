//! A project with the rules of Compose, under random files and faults. `MEZZO_SIM_SEED=N` runs only
//! the seed N.
//!
//! - `report-kills-nothing`: an instance that never becomes healthy outlasts its deadline, and its
//!   app is down.
//! - `completed-stays`: no fault starts a completed instance again.
//! - `stop-first`: without faults, an update never gives an index two tasks.
//! - `always-reachable`: an app with a running instance has a backend, and no backend is stopping.

use std::collections::BTreeSet;
use std::ops::Range;

use mezzo_apps_core::{Change, Config, Goal, Source};
use mezzo_apps_model::project::Outcome;
use mezzo_proto::v1::TaskState;
use serde_json::{Value, json};

use crate::journal;
use crate::lifecycle::{DB, SEED, WORKER, after_start_of, seed, service, status, with};
use crate::projects::{file, release, releases};
use crate::simulation::{AGENTS, chosen_seed, end_faults, fault, pick};
use crate::world::{World, by_ann, id};

const ACTIONS: usize = 16;
const COMMANDS: [&str; 7] = ["v1", "v1", "v2", "v2", "v3", "sick", "crash"];

#[test]
fn promises_hold_for_seeds_0_to_19() {
    simulate_all(0..20);
}

/// Part of the suite `seeds`.
mod thousand_seeds {
    #[test]
    fn promises_hold_for_seeds_0_to_999() {
        super::simulate_all(0..1000);
    }
}

fn simulate_all(seeds: Range<u64>) {
    let chosen = chosen_seed().map(|seed| seed..seed + 1);
    let fails = |seed: &u64| std::panic::catch_unwind(|| simulate(*seed)).is_err();
    let failed = Vec::from_iter(chosen.unwrap_or(seeds).filter(fails).take(3));
    assert!(failed.is_empty(), "the seeds {failed:?} failed; repeat one with MEZZO_SIM_SEED=N");
}

fn simulate(number: u64) {
    let mut world = World::with(AGENTS, number, Config::default());
    world.is_traced = chosen_seed().is_some();
    // Spares and drains may run an instance twice.
    let has_faults = !number.is_multiple_of(4);
    deploy_working_file(&mut world);

    for _ in 0..ACTIONS {
        let was_at_rest = is_seed_at_rest(&world);
        let is_fault = has_faults && world.below(2) == 0;
        if is_fault {
            fault(&mut world);
        } else {
            request(&mut world);
        }

        let end_ms = world.cluster.now_ms + pick(&mut world, &[0, 500, 3000, 8000, 30_000]);
        while world.step(end_ms) {
            assert!(!(is_fault && was_at_rest) || world.ids(SEED).is_empty(), "completed-stays");
            if !has_faults {
                check_stop_first(&world);
            }
        }
        world.run(0.0);
        check_traffic(&world);
    }

    end_faults(&mut world);
    world.run(30.0);
    check_unhealthy_release(&mut world);
    deploy_working_file(&mut world);
    journal::check_at_rest(&mut world);
}

fn draw_file(world: &mut World, commands: &[&str], version: usize) -> [Value; 3] {
    let db = service(DB, pick(world, commands));
    let worker = service(WORKER, pick(world, commands));
    let mut one_off = with(seed(version), "instances", json!(1 + world.below(2)));
    one_off = if world.below(2) == 0 {
        after_start_of(one_off, DB)
    } else {
        one_off["mezzo"]["awaitOnlyStart"] = json!([]);
        with(one_off, "dependencies", json!([DB]))
    };
    [db, one_off, after_start_of(with(worker, "instances", json!(1 + world.below(3))), SEED)]
}

fn request(world: &mut World) {
    let (change, source) = match world.below(8) {
        0 => (Change::Restart(vec![id(pick(world, &[DB, SEED, "/shop"]))]), Source::Command),
        1 => {
            let project = id("/shop");
            (
                Change::RollBackProject { id: project, release: None, with_data: false },
                Source::Command,
            )
        }
        _ => {
            let version = world.below(3);
            let apps = draw_file(world, &COMMANDS, version);
            (file(world, &apps), Source::File)
        }
    };
    let force = world.below(2) == 0;
    _ = world.request(change, by_ann(source), force);
}

fn deploy_working_file(world: &mut World) {
    let version = world.cluster.now_ms as usize + 3;
    let command = format!("v{version}");
    let apps = draw_file(world, &[&command], version);
    release(world, &apps);

    assert_eq!(releases(world)[0].outcome, Outcome::Succeeded, "{:#?}", releases(world)[0]);
    assert!(is_seed_at_rest(world), "exact-instances: {}", world.explain(SEED));
    assert_eq!(json!(world.commands(WORKER).len()), apps[2]["instances"], "exact-instances");
    assert_eq!(world.commands(DB), [command], "exact-instances");
}

/// Returns whether the newest release of the one-off service has completed.
fn is_seed_at_rest(world: &World) -> bool {
    let seed = status(world, SEED);
    let is_settled = world.scheduler.deployments().next().is_none() && seed.waiting.is_none();
    is_settled && seed.completed == seed.app.instances && world.ids(SEED).is_empty()
}

/// Scaling up does not wait for an instance that was scaled down.
fn check_stop_first(world: &World) {
    for app in [DB, WORKER] {
        let instances = world.scheduler.instances(&id(app));
        let members = instances.filter(|instance| instance.goal == Goal::Running);
        let indexes = Vec::from_iter(members.map(|instance| instance.index));
        assert_eq!(BTreeSet::from_iter(&indexes).len(), indexes.len(), "stop-first: {app}");
    }
}

fn check_traffic(world: &World) {
    for app in [DB, WORKER].map(id) {
        let mut instances = world.scheduler.instances(&app);
        let runs = instances.any(|instance| {
            instance.task.state == TaskState::TaskRunning && !instance.task.stopping
        });
        let backends = Vec::from_iter(world.scheduler.backends(&app));
        assert!(!runs || !backends.is_empty(), "always-reachable: {app}");
        assert!(backends.iter().all(|backend| !backend.task.stopping), "always-reachable: {app}");
    }
}

/// Deploys a release that never becomes healthy, and lets its deadline pass.
fn check_unhealthy_release(world: &mut World) {
    deploy_working_file(world);
    let change = world.define(&[json!({"id": DB, "cmd": "sick"})]);
    world.request(change, by_ann(Source::File), true).unwrap();
    world.run(15.0);

    let tasks = world.ids(DB);
    world.run(300.0);
    assert_eq!(world.commands(DB), ["sick"], "report-kills-nothing");
    assert_eq!(world.ids(DB), tasks, "report-kills-nothing");
    assert!(status(world, DB).down, "report-kills-nothing");
}
