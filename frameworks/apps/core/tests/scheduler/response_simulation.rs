//! Good and broken releases behind a router, under random faults. `MEZZO_SIM_SEED=N` runs only the
//! seed N.
//!
//! - `errors-never-win`: while a router reports, a release that fails all requests is rolled back.
//! - `old-stops-last`: without faults, such a release stops no old instance of an app that starts
//!   first.
//! - `good-release-stays`: a warm-up, a broken path and a silent router fail no release.
//! - `verdicts-end`: no deployment keeps waiting for a verdict.

use std::ops::Range;

use mezzo_apps_core::{Config, Event};
use serde_json::json;

use crate::cluster::ClusterExt;
use crate::journal;
use crate::responses::{CROWD, site, stop_first, update};
use crate::routers::{BUGGY_PATH, Router, WEB};
use crate::simulation::{AGENTS, chosen_seed, end_faults, fault, pick};
use crate::world::World;

const RELEASES: usize = 4;
const GOOD: [&str; 3] = ["v2", "bug", "warm"];
const BROKEN: [&str; 2] = ["500", "503"];

#[test]
fn promises_hold_for_seeds_0_to_19() {
    simulate_all(0..20);
}

/// In these seeds, an old or a new instance restarts during the update, and warms up again.
#[test]
fn restart_with_a_warm_up_changes_no_verdict() {
    for seed in [124, 199, 214, 403, 659, 709] {
        simulate(seed);
    }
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

fn simulate(seed: u64) {
    let mut world = World::with(AGENTS, seed, Config::default());
    world.is_traced = chosen_seed().is_some();
    world.cluster.add_ports();

    let one_by_one = json!({"upgradeStrategy": {"maximumOverCapacity": 0}});
    let canary = json!({"mezzo": {"canary": 1, "promote": "auto"}});
    let mut fields = pick(&mut world, &[json!({}), one_by_one, canary, stop_first()]);
    let starts_first = fields != stop_first();
    fields["mezzo"]["minHealthyTime"] = json!(pick(&mut world, &[0, 3, 10]));
    fields["mezzo"]["maxFailures"] = json!(100);
    let instances = pick(&mut world, &[1, 1, 3]);
    world.put(&[site(instances, &fields)]);
    world.run(5.0);

    let mut router = Router::with(pick(&mut world, &[&[], CROWD, &[(BUGGY_PATH, 50), (1, 1)]]));
    router.connect(&mut world);
    for number in 0..RELEASES {
        let before = world.ids(WEB);
        let stable = world.commands(WEB);
        let command = pick(&mut world, &[&GOOD[..], &BROKEN].concat());
        let is_good = GOOD.contains(&command);
        let fault_count = pick(&mut world, &[0, 2, 6]);

        update(&mut world, json!({"cmd": command, "env": {"RELEASE": number.to_string()}}));
        deploy(&mut world, &mut router, fault_count, is_good && command != "warm");

        assert_eq!(
            world.scheduler.deployments().count(),
            0,
            "verdicts-end: {}",
            world.explain(WEB)
        );
        let has_failed =
            world.events.drain(..).any(|own| matches!(own, Event::DeploymentFailed(..)));
        if is_good {
            assert!(!has_failed, "good-release-stays");
            assert_eq!(world.commands(WEB), vec![command; stable.len()], "good-release-stays");
        } else {
            assert_eq!(world.commands(WEB), stable, "errors-never-win");
            assert!(fault_count > 0 || !starts_first || world.ids(WEB) == before, "old-stops-last");
        }
    }
    journal::check_at_rest(&mut world);
}

/// Lets a release run its course under faults, and then without faults.
fn deploy(world: &mut World, router: &mut Router, fault_count: usize, may_be_silent: bool) {
    router.run(world, 0.1);
    for _ in 0..fault_count {
        match world.below(4) {
            0 => world.fail_over(),
            1 => router.is_silent = may_be_silent,
            _ => fault(world),
        }
        let seconds = pick(world, &[0.1, 0.5, 3.0, 8.0]);
        router.run(world, seconds);
    }

    end_faults(world);
    router.run(world, 120.0);
    router.is_silent = false;
}
