//! Random releases of a project with volumes. [`crate::watches`] checks `data-forward` at each
//! launch. `MEZZO_SIM_SEED=N` runs only the seed N, and prints its messages.
//!
//! `site-returns`: without faults, a failed release whose tasks write nothing returns as a whole.

use std::ops::Range;
use std::panic::catch_unwind;

use mezzo_apps_core::{Config, Source};
use serde_json::{Value, json};

use crate::inspections::user;
use crate::projects::file;
use crate::simulation::{AGENTS, chosen_seed, end_faults, fault, pick};
use crate::world::{World, by_ann, with_volume};

const SERVICES: [&str; 3] = ["api", "web", "worker"];
const ROUNDS: u32 = 5;
const SEEDS: u64 = 30;

#[test]
fn old_releases_return_only_to_unchanged_data() {
    simulate_all(0..SEEDS);
}

/// Part of the suite `seeds`.
mod thousand_seeds {
    #[test]
    fn old_releases_return_only_to_unchanged_data_for_seeds_0_to_999() {
        super::simulate_all(0..1000);
    }
}

#[test]
fn return_without_a_stop_breaks_the_invariant() {
    let mut panics = (0..SEEDS).filter_map(|seed| catch_unwind(|| simulate(seed, true)).err());
    assert!(panics.any(|panic| {
        panic.downcast_ref::<String>().is_some_and(|message| message.contains("data-forward"))
    }));
}

fn simulate_all(seeds: Range<u64>) {
    let seeds = chosen_seed().map_or(seeds, |seed| seed..seed + 1);
    let fails = |seed: &u64| catch_unwind(|| simulate(*seed, false)).is_err();
    let failed = Vec::from_iter(seeds.filter(fails).take(3));
    assert!(failed.is_empty(), "the seeds {failed:?} failed; repeat one with MEZZO_SIM_SEED=N");
}

fn simulate(seed: u64, hide_tasks: bool) {
    let mut world = World::with(AGENTS, seed, Config::default());
    world.is_traced = chosen_seed().is_some();
    world.watches.hide_tasks = hide_tasks;
    let shapes = SERVICES.map(|name| draw_shape(&mut world, name));

    for round in 0..ROUNDS {
        // An old writer's changes to a shared volume would count against the next release.
        let good = 2 * round;
        let apps = shapes.clone().map(|shape| {
            let is_shared = shape["mezzo"]["volumes"][0]["name"] == "media";
            with_code(shape, good, "v1", if is_shared { "never" } else { "always" })
        });
        world.request(file(&world, &apps), by_ann(Source::File), true).unwrap();
        world.run(90.0);
        assert!(runs_everywhere(&world, &shapes, good), "the release {good} does not run");

        let is_harmless = world.below(2) == 0;
        let broken = world.below(SERVICES.len());
        let mut apps = Vec::new();
        for (position, shape) in shapes.iter().enumerate() {
            let commands = if position == broken { ["crash", "sick"] } else { ["v2", "v2"] };
            let command = pick(&mut world, &commands);
            let writes = pick(&mut world, &["never", "never", "at-stop", "always"]);
            let writes = if is_harmless { "never" } else { writes };
            apps.push(with_code(shape.clone(), good + 1, command, writes));
        }
        world.request(file(&world, &apps), by_ann(Source::File), true).unwrap();

        let is_calm = world.below(2) == 0;
        if !is_calm {
            disturb(&mut world);
        }
        world.run(150.0);
        let is_due = is_calm && is_harmless;
        assert!(!is_due || runs_everywhere(&world, &shapes, good), "site-returns: round {round}");
    }
}

fn disturb(world: &mut World) {
    for _ in 0..6 {
        let end_ms = world.cluster.now_ms + pick(world, &[500, 4000, 20_000]);
        for _ in 0..pick(world, &[5, 30, 200]) {
            world.step(end_ms);
        }

        let agent = world.below(AGENTS);
        if world.below(6) == 0 { world.watches.restart_agent(agent) } else { fault(world) }
    }
    end_faults(world);
}

/// Returns a service with a shared volume, a volume of its own, or a persistent volume.
fn draw_shape(world: &mut World, name: &str) -> Value {
    let mut app = user(name, "", "");
    app["cpus"] = json!(0.1);
    match world.below(4) {
        0 => app["mezzo"]["volumes"][0]["name"] = json!(name),
        1 => {
            app["mezzo"]["volumes"] = json!([]);
            app["container"] = with_volume(10);
        }
        _ => {}
    }
    if name != SERVICES[0] && world.below(2) == 0 {
        app["dependencies"] = json!([format!("/shop/{}", SERVICES[0])]);
    }
    app
}

fn with_code(mut app: Value, release: u32, command: &str, writes: &str) -> Value {
    app["cmd"] = json!(command);
    app["env"] = json!({"RELEASE": release.to_string(), "WRITES": writes});
    app
}

fn runs_everywhere(world: &World, shapes: &[Value], release: u32) -> bool {
    shapes.iter().all(|app| {
        let releases = world.tasks(app["id"].as_str().unwrap(), |task| task.env["RELEASE"].clone());
        releases == [release.to_string()]
    })
}
