//! `suspicion-harmless`: while all machines run, neither suspicions nor a master that loses all
//! agents end an original task. Only spares are killed, and no spare remains.

use std::collections::BTreeSet;

use mezzo_master_core::Config;
use serde_json::json;

use super::app_api::AppApi;
use super::definitions::{GUEST, persistent_volume, plain_app};
use super::{SchedulerId, Shell};
use crate::initial_state;
use crate::network::Client;
use crate::rng::Rng;
use crate::world::{MS, World};

const NAME: &str = "suspicion-harmless";
/// Time in which a healthy cluster starts all instances, or stops all spares.
const CALM_NS: u64 = 300_000 * MS;
/// Time for which the master loses all agents. It exceeds all timeouts for agents.
const OUTAGE_NS: u64 = 900_000 * MS;
/// The group of the apps that may get spares.
const SPARED: &str = "spared";

/// Creates a cluster with default timeouts and with room for spares.
pub(super) fn new_world(rng: &mut Rng, keep_trace: bool) -> World {
    let mut agents = Vec::new();
    for number in 0..rng.between(2, 4) {
        agents.push(initial_state::agent_with(rng, number, "cpus:4;mem:16384;disk:10000"));
    }
    let mut world = World::with(rng, agents, Vec::new(), 0, keep_trace);
    world.master_config = Config::new(world.master_config.master_info.clone());
    world.settling = true;
    world
}

pub(super) fn simulate(world: &mut World, rng: &mut Rng, faults: u64) {
    define_apps(world, rng);
    while world.now_ns < CALM_NS && world.step() {}
    let originals = running_tasks(world);

    for _ in 0..faults {
        match rng.below(12) {
            0 => world.with_shell(SchedulerId::Apps, Shell::restart),
            1 => world.break_connections(Client::Scheduler(SchedulerId::Apps)),
            2 => replace_leader(world),
            3 | 4 => world.change_confirmation(rng),
            _ => world.change_suspicion(rng, 40),
        }
        watch(world, &originals, rng.skewed(10 * MS, 60_000 * MS));
    }
    world.end_suspicions();
    expect_only(world, &originals);

    world.note(format_args!("fault: the master loses all agents"));
    for agent in 0..world.agents.len() {
        world.agents[agent].unreachable_until = world.now_ns + OUTAGE_NS + rng.below(5_000 * MS);
        world.break_connections(Client::Agent(agent));
    }
    watch(world, &originals, OUTAGE_NS);
    world.note(format_args!("fault injection has ended"));
    expect_only(world, &originals);
}

fn define_apps(world: &mut World, rng: &mut Rng) {
    for (number, instances) in [1, rng.between(2, 4)].into_iter().enumerate() {
        let mut app = plain_app(rng, GUEST, 0.5, instances);
        app["id"] = json!(format!("/{GUEST}/{SPARED}/a{number}"));
        AppApi::create(world, app);
    }

    let mut singleton = plain_app(rng, GUEST, 0.1, 1);
    singleton["mezzo"]["spare"] = json!(false);
    AppApi::create(world, singleton);

    let mut database = plain_app(rng, GUEST, 0.1, 2);
    database["container"] = persistent_volume(16);
    AppApi::create(world, database);
}

fn replace_leader(world: &mut World) {
    let Some(leader) = world.leader else { return };
    world.kill_master(leader);
    world.start_master();
}

/// Returns the ids of the tasks that run on the hosts.
fn running_tasks(world: &World) -> BTreeSet<String> {
    let mut tasks = BTreeSet::new();
    for (number, agent) in world.agents.iter().enumerate() {
        for container in world.running_containers(number) {
            tasks.insert(agent.host.containers[&container].key.1.clone());
        }
    }
    tasks
}

/// Runs for `duration_ns`, and checks the tasks after each event.
fn watch(world: &mut World, originals: &BTreeSet<String>, duration_ns: u64) {
    let end_ns = world.now_ns + duration_ns;
    while world.now_ns < end_ns && world.monitor.failure().is_none() && world.step() {
        let running = running_tasks(world);
        if let Some(task) = originals.difference(&running).next() {
            world.monitor.fail(NAME, format!("the original task {task} has ended"));
        }
        if let Some(task) = running.difference(originals).find(|task| !task.contains(SPARED)) {
            world
                .monitor
                .fail(NAME, format!("task {task} duplicates an instance that must run once"));
        }
    }
}

fn expect_only(world: &mut World, originals: &BTreeSet<String>) {
    watch(world, originals, CALM_NS);
    if let Some(task) = running_tasks(world).difference(originals).next() {
        world.monitor.fail(NAME, format!("the spare {task} still runs"));
    }
}
