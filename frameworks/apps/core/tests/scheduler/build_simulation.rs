//! Builds and releases under random faults, watched by the [stores](crate::image_stores).
//! `MEZZO_SIM_SEED=N` runs only the seed N, and prints its messages.
//!
//! - `needed-stays`: a copy of a needed image is removed only if three other copies were made.
//! - `three-copies`: after the faults, each image has exactly three copies on active agents. An old
//!   release needs only one.
//! - `recent-stays`: the image of a definition, or of a rollback's target, never gives way.
//! - `unneeded-vanishes`: in the end, no agent has an image that no app needs.
//! - `own-role`: no launch or download names the image of another role.
//! - `two-copies`: a build succeeds only with two copies, unless only one agent is active.
//! - `builds-end`: each repeated request to keep an image gets an answer.

use std::ops::Range;
use std::panic::catch_unwind;

use mezzo_apps_core::{Change, Config};
use mezzo_builds::BuiltImage;
use mezzo_instances::deliberate_bug::{Bug, switch};

use crate::built_images::{HOUR_SECONDS, cluster, finish_build, keep, send, web};
use crate::cluster::ROLE;
use crate::image_stores::named_images;
use crate::simulation::{check_final_state, chosen_seed, end_faults, fault, pick};
use crate::world::{World, id};

/// Two more agents than an image has copies. Only the first three have the common faults.
const AGENTS: usize = 5;
const ACTIONS: usize = 30;
/// Number of seeds within which each deliberate bug must be found.
const BUG_SEEDS: u64 = 50;

#[test]
fn images_are_safe_for_seeds_0_to_9() {
    simulate_all(0..10);
}

/// Part of the suite `seeds`.
mod thousand_seeds {
    #[test]
    fn images_are_safe_for_seeds_0_to_499() {
        super::simulate_all(0..500);
    }
}

#[test]
fn each_deliberate_bug_of_images_breaks_its_invariant() {
    for (bug, invariant) in [
        (Bug::RemovesImagesOfRollbacks, "needed-stays"),
        (Bug::ReliesOnDrainedHolders, "three-copies"),
        (Bug::GivesUpRecentImages, "recent-stays"),
        (Bug::KeepsOrphanedImages, "unneeded-vanishes"),
        (Bug::IgnoresRoleOfImage, "own-role"),
    ] {
        switch(Some(bug));
        let mut panics = (0..BUG_SEEDS).filter_map(|seed| catch_unwind(|| simulate(seed)).err());
        let is_found = panics.any(|panic| {
            panic.downcast_ref::<String>().is_some_and(|message| message.contains(invariant))
        });
        assert!(is_found, "no seed finds {bug:?}");
    }
}

fn simulate_all(seeds: Range<u64>) {
    let chosen = chosen_seed().map(|seed| seed..seed + 1);
    let fails = |seed: &u64| catch_unwind(|| simulate(*seed)).is_err();
    let failed = Vec::from_iter(chosen.unwrap_or(seeds).filter(fails).take(3));
    assert!(failed.is_empty(), "the seeds {failed:?} failed; repeat one with MEZZO_SIM_SEED=N");
}

fn simulate(seed: u64) {
    // A small limit prunes versions, and thus frees images.
    let mut world = cluster(AGENTS, seed, Config { versions_max: 2, ..Config::default() });
    world.is_traced = chosen_seed().is_some();

    for _ in 0..ACTIONS {
        match world.below(3) {
            0 => any_fault(&mut world),
            _ => request(&mut world),
        }
        let seconds = pick(&mut world, &[0.0, 0.5, 3.0, 15.0, 15.0, 200.0]);
        world.run(seconds);
    }

    end_faults(&mut world);
    world.images.full.clear();
    world.run(30.0);
    check_fresh_release(&mut world);

    let drained = world.below(AGENTS);
    world.cluster.set_draining(drained, true);
    world.run(HOUR_SECONDS + 1000.0);
    check_copies(&world, drained);
}

fn any_fault(world: &mut World) {
    let agent = world.below(AGENTS);
    match world.below(9) {
        0 => world.images.wipe(agent),
        1 => world.images.full = [agent, world.below(AGENTS)].into(),
        2 => world.fail_over(),
        3 => world.images.give_way(agent, usize::MAX, &world.cluster),
        _ => fault(world),
    }
}

fn request(world: &mut World) {
    let instances = 1 + world.below(3) as u32;
    let change = match world.below(10) {
        0 => Change::RemoveApp(id("/web")),
        1 | 2 => Change::RollBackApp(id("/web"), None),
        // No app gets this image.
        3 => {
            build(world, ROLE);
            return;
        }
        number => {
            let role = if number == 4 { "other" } else { ROLE };
            let Some(image) = build(world, role) else { return };
            world.define(&[web(&image, instances)])
        }
    };
    _ = world.try_change(change, true);
}

/// Builds an image on any agent. A fault may meet its first copies.
fn build(world: &mut World, role: &str) -> Option<BuiltImage> {
    let builder = world.below(AGENTS);
    let request = finish_build(world, role, builder);
    send(world, &request).ok()?;

    if world.below(4) == 0 {
        let seconds = pick(world, &[0.0, 0.1, 1.1]);
        world.run(seconds);
        any_fault(world);
    }
    keep(world, &request).ok()
}

/// A new build is the way out of each state.
fn check_fresh_release(world: &mut World) {
    let request = finish_build(world, ROLE, 0);
    let image = keep(world, &request).expect("builds-succeed");
    world.put(&[web(&image, 2)]);
    world.run(60.0);

    check_final_state(world);
    assert_eq!(world.tasks("/web", |task| task.env["IMAGE"].clone()), vec![image.to_string(); 2]);
}

fn check_copies(world: &World, drained: usize) {
    let named = named_images(&world.scheduler);
    for image in world.images.all() {
        // The versions from before a removal of the app are stored too, and the images of an agent
        // with a new id get a day.
        let kept = world.scheduler.kept_image(&image);
        let is_needed = named.contains(&image)
            || kept
                .as_ref()
                .is_some_and(|kept| !kept.kept_for.is_empty() || kept.expires_at.is_some());
        assert!(is_needed, "unneeded-vanishes: {image}");

        let holders = world.images.holders(&image);
        if let Some(wanted @ ..3) = kept.map(|kept| kept.wanted_copies as usize) {
            let remaining = holders.iter().filter(|agent| **agent != drained).count();
            assert!(remaining >= wanted, "one-copy: {holders:?}");
        } else {
            assert!(holders.len() == 3 && !holders.contains(&drained), "three-copies: {holders:?}");
        }
    }
}
