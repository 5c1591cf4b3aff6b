//! Tier 3: the real app scheduler against the real master, allocator and agents, with quotas,
//! preemption, volumes and maintenance.
//!
//! | Module | Content |
//! |---|---|
//! | `scheduler` | A model of the shell around the app scheduler's core |
//! | `users` | Random requests of developers and operators |
//! | `capacity` | The CPUs of machines and roles, counted on the hosts |
//! | `fairness` | The checks of `guarantee-honoured` and `eviction-used` |
//! | `false_alarms` | The check of `suspicion-harmless` |
//!
//! A run injects the faults of tier 1 while users work. It then makes a few more changes, one at a
//! time and without faults, and checks the outcome of each change. Every fifth seed runs the
//! scenario of `false_alarms` instead.

mod capacity;
mod fairness;
mod false_alarms;
pub(crate) mod scheduler;
pub(crate) mod users;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use mezzo_master_allocator::AllocatorConfig;
use mezzo_proto::storage::v1::{Command, PutQuotas, command};

use self::fairness::Evictions;
pub(crate) use self::scheduler::{APP_SCHEDULER, AppEvent, AppScheduler};
use crate::framework::{Framework, Profile};
use crate::initial_state;
use crate::rng::Rng;
use crate::run::{Outcome, Tier, panic_text};
use crate::world::{MS, SimEvent, World};

/// The default number of faults of tier 1 would leave the scheduler too little time to fill the
/// cluster.
const STEPS_PER_FAULT: u64 = 3;
/// Number of changes after the faults.
const CALM_CHANGES: usize = 12;
/// Time for the recovery from the faults, which exceeds the longest backoff.
const RECOVERY_TIMEOUT_NS: u64 = 3_600_000 * MS;
/// Time for the effects of one change in a healthy cluster.
const CHANGE_TIMEOUT_NS: u64 = 300_000 * MS;
/// Time for which the checks must hold. It exceeds the waits for a rescinded offer and for a
/// preemption.
const QUIET_NS: u64 = 12_000 * MS;
/// The same time after the faults. It exceeds the time in which peers notice a broken connection.
const RECOVERY_QUIET_NS: u64 = 120_000 * MS;
const CHECK_INTERVAL_NS: u64 = 2_000 * MS;

/// Runs `seed` with one fault for every three `steps`.
pub fn run(seed: u64, steps: u64, keep_trace: bool) -> Outcome {
    let mut rng = Rng::new(seed, 0);
    let faults = steps / STEPS_PER_FAULT;
    let has_only_false_alarms = seed % 5 == 4;
    let mut world = if has_only_false_alarms {
        false_alarms::new_world(&mut rng, keep_trace)
    } else {
        new_world(&mut rng, faults, keep_trace)
    };

    let scenario = || {
        if has_only_false_alarms {
            false_alarms::simulate(&mut world, &mut rng, faults);
        } else {
            simulate(&mut world, &mut rng);
        }
    };
    if let Err(panic) = catch_unwind(AssertUnwindSafe(scenario)) {
        world.monitor.fail("no-panic", panic_text(&*panic));
    }

    Outcome {
        tier: Tier::Apps,
        seed,
        steps,
        failure: world.monitor.take_failure(),
        virtual_ms: world.now_ns / MS,
        work: world.apps.as_ref().map_or(0, |apps| apps.launches),
        trace: world.trace,
    }
}

fn new_world(rng: &mut Rng, faults: u64, keep_trace: bool) -> World {
    let mut agents = Vec::new();
    for number in 0..rng.between(1, 3) {
        let resources = format!("cpus:{};mem:16384;disk:10000", rng.between(2, 4));
        agents.push(initial_state::agent_with(rng, number, &resources));
    }
    // In half of the runs, a framework collects offers and never answers, like a client after
    // Ctrl-Z.
    let mut stopped = Framework::new(rng.fork(200), Profile::Slow, true, "*", 600.0);
    stopped.is_stopped = true;
    stopped.gone = rng.chance(50);

    let mut world = World::with(rng, agents, vec![stopped], faults, keep_trace);
    // A delayed pong must not make an agent unreachable after the faults.
    world.master_config.max_agent_ping_timeouts += 1;
    start(&mut world, rng);
    world
}

/// Enables preemption, and starts all processes.
fn start(world: &mut World, rng: &mut Rng) {
    world.allocator_config = AllocatorConfig {
        preempt_after: Some(Duration::from_millis(rng.between(200, 2_000))),
        // Let the demands limit the offers, although the cluster is small.
        small_cluster_agents: 1,
        ..AllocatorConfig::default()
    };
    let quotas = command::Command::PutQuotas(PutQuotas { quotas: users::empty_quotas() });
    world.commit(&Command { command: Some(quotas) });
    world.schedule_starts(rng);
    world.apps = Some(AppScheduler::new(rng.fork(300)));
    world.queue.push(0, SimEvent::Apps(AppEvent::Subscribe));
}

fn simulate(world: &mut World, rng: &mut Rng) {
    // Fill the cluster first, because only a full cluster preempts.
    world.fill_cluster(rng);

    let mut next_action_ns = 0;
    while !world.faults.is_done() && world.step() {
        if world.now_ns >= next_action_ns {
            next_action_ns = world.now_ns + rng.skewed(100 * MS, 8_000 * MS);
            match rng.below(15) {
                0 => world.restart_app_scheduler(),
                1 => world.break_app_stream(),
                2..5 => world.change_suspicion(rng, 50),
                _ => world.act_as_user(rng),
            }
        }
    }

    world.end_suspicions();
    world.heal();
    settle(world, None, RECOVERY_QUIET_NS, RECOVERY_TIMEOUT_NS);

    for _ in 0..CALM_CHANGES {
        if world.monitor.failure().is_some() {
            return;
        }
        let mut evictions = Evictions::new(world);
        world.act_as_user(rng);
        settle(world, Some(&mut evictions), QUIET_NS, CHANGE_TIMEOUT_NS);
    }
}

/// Runs until the checks have held for `quiet_ns`. Records a failure if a check still fails after
/// `timeout_ns`.
fn settle(
    world: &mut World,
    mut evictions: Option<&mut Evictions>,
    quiet_ns: u64,
    timeout_ns: u64,
) {
    let deadline_ns = world.now_ns + timeout_ns;
    let mut quiet_since_ns = world.now_ns;
    let mut next_check_ns = world.now_ns;
    while world.monitor.failure().is_none() {
        let mut result = Ok(());
        if let Some(evictions) = &mut evictions {
            if let Err(failure) = evictions.observe_next_event(world) {
                world.monitor.fail(failure.name, failure.detail);
                return;
            }
            result = evictions.check_used();
        }
        if world.now_ns >= next_check_ns {
            next_check_ns = world.now_ns + CHECK_INTERVAL_NS;
            result = result.and_then(|()| fairness::check_guarantees(world));
        }

        match result {
            Err(failure) if world.now_ns >= deadline_ns => {
                world.monitor.fail(failure.name, failure.detail);
                return;
            }
            Err(_) => quiet_since_ns = world.now_ns,
            Ok(()) if world.now_ns - quiet_since_ns >= quiet_ns => break,
            Ok(()) => {}
        }
        world.step();
    }

    if let Some(Err(failure)) = evictions.map(|evictions| evictions.check_jobs(world)) {
        world.monitor.fail(failure.name, failure.detail);
    }
}
