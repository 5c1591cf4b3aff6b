//! Random requests and faults. `MEZZO_SIM_SEED=N` runs only the seed N.

use mezzo_proto::v1::TaskState::TaskRunning;
use mezzo_services_core::Command;
use mezzo_services_core::api::{NodeAction, NodeState, PlanAction, ServiceState};

use crate::backups;
use crate::cluster::{AGENTS, Condition, agent_resources};
use crate::ports::{Rivals, with_shared_port};
use crate::requests::{request, set_own_version};
use crate::world::{BROKEN, CRASHING, MANIFEST, Store, World};

const DISTURBANCES: usize = 14;

const REPAIRS: usize = 100;

/// The first seed with silent agents, shutdowns and failed checks. Lower seeds keep the runs that
/// have found bugs.
const FIRST_MACHINE_SEED: u64 = 900;

/// The first seed whose package makes backups to a storage.
const FIRST_BACKUP_SEED: u64 = 950;

/// The first seed whose nodes share a port, for which other frameworks compete.
const FIRST_PORT_SEED: u64 = 975;

/// Seeds that have found bugs.
const REGRESSIONS: [u64; 8] = [68, 100, 236, 396, 713, 880, 931, 966];

#[test]
fn invariants_hold_and_service_converges() {
    let firsts = [0, FIRST_MACHINE_SEED, FIRST_BACKUP_SEED, FIRST_PORT_SEED];
    let samples = firsts.map(|first| (first..).take(4));
    run_all(samples.into_iter().flatten().chain(REGRESSIONS));
}

/// The suite `seeds`.
mod thousand_seeds {
    #[test]
    fn invariants_hold_and_service_converges() {
        super::run_all(0..1000);
    }
}

fn run_all(seeds: impl Iterator<Item = u64>) {
    let only: Option<u64> =
        std::env::var_os("MEZZO_SIM_SEED").and_then(|seed| seed.to_str()?.parse().ok());
    let seeds = only.map_or_else(|| Vec::from_iter(seeds), |seed| vec![seed]).into_iter();
    let failed =
        Vec::from_iter(seeds.filter(|seed| std::panic::catch_unwind(|| run(*seed)).is_err()));
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

/// Returns the store after each write of a run.
pub fn stores(seed: u64) -> Vec<Store> {
    let mut world = World::new(seed, MANIFEST);
    world.snapshots = Some(Vec::new());
    simulate(&mut world, seed);
    world.snapshots.unwrap()
}

fn run(seed: u64) {
    let manifest = match seed {
        ..FIRST_BACKUP_SEED => MANIFEST.to_owned(),
        FIRST_BACKUP_SEED..FIRST_PORT_SEED => backups::manifest(),
        FIRST_PORT_SEED.. => with_shared_port(&backups::manifest()),
    };
    simulate(&mut World::new(seed, &manifest), seed);
}

fn simulate(world: &mut World, seed: u64) {
    world.failover_percent = world.random(8);
    let rivals = (seed >= FIRST_PORT_SEED).then(|| Rivals::surprise(world));
    // Half of the seeds disturb the first deployment.
    if seed.is_multiple_of(2) {
        world.finish();
    }

    for _ in 0..DISTURBANCES {
        for _ in 0..world.random(12) {
            world.tick();
        }
        match world.random(5) {
            0..3 => request(world),
            _ => fault(world),
        }
        if seed >= FIRST_MACHINE_SEED {
            for _ in 0..world.random(6) {
                world.tick();
            }
            machine_fault(world);
        }
        if seed >= FIRST_BACKUP_SEED {
            backups::disturb(world);
        }
    }

    if let Some(rivals) = rivals {
        rivals.leave(world);
    }
    converge(world);
    if seed >= FIRST_PORT_SEED {
        assert_eq!(world.checker.client_ports.len(), 1, "the shared port differs or has changed");
    }
    if seed >= FIRST_BACKUP_SEED {
        backups::check_at_rest(world);
    }
    crate::journal::check_at_rest(world);
    delete(world);
}

fn fault(world: &mut World) {
    let agent = world.random(AGENTS as u64) as usize;
    let pick = world.random(6) as usize;
    let is_gone = |agent: usize| world.cluster.conditions[agent] == Condition::Gone;
    let exists = !is_gone(agent);
    let may_vanish = !(0..AGENTS).any(is_gone) && has_copies(world);

    match world.random(9) {
        0 | 1 if exists => world.set_condition(agent, Condition::Draining),
        2 if exists => world.set_condition(agent, Condition::Unreachable),
        3 if may_vanish => world.set_condition(agent, Condition::Gone),
        4 => heal(world),
        5 => {
            let hook =
                ["gate", "init", "before_stop", "after_start", "decommission", "removed"][pick];
            world.exit_codes.insert(hook, [1, 75][agent % 2]);
        }
        6 => {
            let task = world.cluster.find("measure", "").or(world.cluster.find("gate", ""));
            if let Some(id) = task.filter(|id| world.cluster.is_reachable(&world.cluster.tasks[id]))
            {
                world.cluster.overfill(&id);
            }
        }
        _ => {
            let task = world
                .cluster
                .tasks
                .iter()
                .filter(|(_, task)| world.cluster.is_reachable(task))
                .nth(pick);
            if let Some(id) = task.map(|(id, _)| id.clone()) {
                world.cluster.exit(&id, 1, "crashed");
            }
        }
    }
}

fn machine_fault(world: &mut World) {
    let agents = Vec::from_iter(
        (0..AGENTS).filter(|agent| world.cluster.conditions[*agent] != Condition::Gone),
    );
    let agent = agents[world.random(agents.len() as u64) as usize];

    match world.random(9) {
        0 | 1 => world.set_condition(agent, Condition::Suspect),
        2 | 3 => world.set_condition(agent, Condition::ShuttingDown),
        4 => {
            for condition in [Condition::Suspect, Condition::Unreachable, Condition::Up] {
                for agent in &agents {
                    world.set_condition(*agent, condition);
                    world.tick();
                }
            }
        }
        5 => {
            let Some(id) = world.cluster.find("server", "data-0") else { return };
            let task = &world.cluster.tasks[&id];
            if task.status.state() == TaskRunning
                && task.status.check_status.is_some()
                && world.cluster.is_reachable(task)
            {
                world.cluster.check(&id, 1);
                world.cluster.check(&id, 10);
            }
        }
        6 => {
            heal(world);
            if let Some(id) = world.cluster.find("server", "data-0") {
                world.cluster.delay_exit(&id, 0);
            }
        }
        _ => heal(world),
    }
}

/// Returns whether a lost node will find a peer. Without a peer, the engine rightly waits for the
/// user.
fn has_copies(world: &World) -> bool {
    world.cluster.tasks.values().filter(|task| task.status.check_status.is_some()).count() >= 5
}

fn heal(world: &mut World) {
    world.exit_codes.clear();
    for agent in 0..AGENTS {
        if !matches!(world.cluster.conditions[agent], Condition::Up | Condition::Gone) {
            world.set_condition(agent, Condition::Up);
        }
    }
}

fn converge(world: &mut World) {
    heal(world);
    world.failover_percent = 0;
    world.tick();

    let version = match world.status().parameters["version"].as_u64().unwrap() {
        BROKEN | CRASHING => 1,
        version => version,
    };
    world.set("schedule", "").unwrap();
    world.set("version", version).unwrap();
    set_own_version(world, "data", None).unwrap();

    // The user repeats what was cancelled, has failed, or was stopped on purpose.
    for _ in 0..REPAIRS {
        world.checker.deadly.clear();
        world.plans(PlanAction::Retry);

        let status = world.status();
        for node in &status.nodes {
            let is_planned = status.plans.iter().any(|plan| {
                plan.name == "replace"
                    && plan.phases.iter().any(|phase| phase.steps[0].node == node.name)
            });
            let _ = match node.state {
                NodeState::Stopped => world.act(NodeAction::Start, &node.name),
                NodeState::Lost if !is_planned => world.act(NodeAction::Replace, &node.name),
                _ => continue,
            };
        }

        if world.is_done() {
            break;
        }
        if status.state == ServiceState::Degraded {
            world.set("version", version).unwrap();
        }
        for _ in 0..20 {
            if !world.is_done() {
                world.tick();
            }
        }
    }

    world.finish();
    let servers = world
        .cluster
        .tasks
        .values()
        .filter(|task| task.command == "server" && task.env["VERSION"] == version.to_string());
    assert_eq!(world.status().parameters["nodes"], servers.count() - 2);
}

fn delete(world: &mut World) {
    world.checker.allows_stops = true;
    world.checker.allows_deletion = true;
    world.failover_percent = 5;
    world.command(Command::Delete { data: true, force: false }).unwrap();
    world.run_until(|world| world.scheduler.services().next().is_none());
    for agent in world.cluster.agents.iter().filter(|agent| !agent.is_gone) {
        assert_eq!(agent.free, agent_resources(), "a reservation is left");
    }
}
