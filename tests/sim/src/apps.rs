//! Tier 3: both real schedulers against the real master with its store and its failure detector,
//! and against the real agents.
//!
//! | Module | Content |
//! |---|---|
//! | `master_parts`, `inventory` | The store, the detector and the view beside a master's core |
//! | `scheduler`, `shell` | The cores of both schedulers, and a model of their shell |
//! | `users` | The table of all actions, and their order in a run |
//! | `developer`, `definitions`, `app_api`, `traffic` | Requests about apps and jobs |
//! | `services`, `operator` | Requests about services, and commands to the masters |
//! | `rules` | The checks of each decision of a scheduler |
//! | `capacity` | The CPUs of machines and roles, counted on the hosts |
//! | `fairness` | The checks of `guarantee-honoured` and `eviction-used` |
//! | `journal` | The check of `journal-is-true` |
//! | `false_alarms` | The check of `suspicion-harmless` |
//! | `data`, `custodian` | The scenario of tier 5, and the requests about its volumes |
//! | `gangs`, `trainer` | The scenario of tier 4, and the requests about its gangs |
//!
//! A run deploys every [`Feature`], and injects the faults of tier 1 while users try all
//! [`ACTIONS`]. It then makes a few more changes, one at a time and without faults, and checks the
//! outcome of each change. Every fifth seed runs the scenario of `false_alarms` instead.
//!
//! In most runs, a preemptible app fills the agents. In half of the runs, another framework
//! collects offers and never answers, and half of the runs end with roles that compete. The rules
//! for a calm cluster must hold within five virtual minutes of each change. To save time, master
//! and schedulers run `check_invariants` only after every sixteenth input.
//!
//! The default tests run seeds until each action has been accepted and each feature has had an
//! effect. So a new entry of `Feature` or `ACTIONS` is required too.
//!
//! Only CPUs are scarce here. The tier has no permissions, certificates, DNS, cluster network, pods
//! of apps, or read-only schedulers on a full disk. Models supply the routers' load and the
//! versions of secrets. A property test covers the network after a restore instead:
//! `agent/src/cluster_network/recovery/tests/properties.rs`.

mod app_api;
mod capacity;
mod custodian;
mod data;
mod definitions;
mod developer;
mod fairness;
mod false_alarms;
#[cfg(test)]
mod gang_limits;
mod gangs;
mod inventory;
mod journal;
mod master_parts;
mod operator;
mod rules;
pub(crate) mod scheduler;
mod services;
mod shell;
mod successors;
mod traffic;
mod trainer;
mod users;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use mezzo_master_allocator::AllocatorConfig;
use mezzo_proto::internal::v1::VolumeDriver;
use mezzo_proto::storage::v1::{Command, PutQuotas, command};

use self::app_api::AppApi;
pub use self::data::DATA_ACTIONS;
pub use self::definitions::Feature;
use self::definitions::{BATCH, DRIVER, plain_app};
use self::developer::Developer;
use self::fairness::Evictions;
pub use self::gangs::GANG_ACTIONS;
pub(crate) use self::master_parts::{HEARTBEAT_SILENCE, MasterParts, Observation, Report};
use self::operator::Operator;
pub(crate) use self::rules::Rules;
pub use self::scheduler::SchedulerId;
use self::services::ServiceAction;
pub(crate) use self::shell::{Shell, ShellEvent};
pub(crate) use self::traffic::Traffic;
pub use self::users::ACTIONS;
use self::users::{Action, COMPETITION, Users};
use crate::contents::Contents;
use crate::faults::Faults;
use crate::framework::{Framework, Profile};
use crate::initial_state;
use crate::rng::Rng;
use crate::run::{Outcome, Tier, panic_text};
use crate::world::{MS, SimEvent, World};

/// The number of faults of tier 1 would let few deployments finish.
const STEPS_PER_FAULT: u64 = 6;
/// Upper bounds of the pauses between actions and between faults. With the default number of steps,
/// both end at about the same time.
const ACTION_PAUSE_MAX_NS: u64 = 13_000 * MS;
const FAULT_PAUSE_MAX_NS: u64 = 41_000 * MS;
/// Time in which all processes start and connect, or the first apps and services start.
const START_NS: u64 = 8_000 * MS;
/// Number of changes that users try after the faults.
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

/// Runs `seed` with one fault for every six `steps`.
pub fn run(seed: u64, steps: u64, keep_trace: bool) -> Outcome {
    run_with(seed, steps, keep_trace, Box::new(|_| ()))
}

/// Runs like [`run`], and calls `before_turn` whenever a scheduler is about to act. A test can thus
/// give only one scheduler a bug of their shared engine.
pub fn run_with(
    seed: u64,
    steps: u64,
    keep_trace: bool,
    before_turn: Box<dyn Fn(SchedulerId)>,
) -> Outcome {
    let mut rng = Rng::new(seed, 0);
    let faults = steps / STEPS_PER_FAULT;
    let has_only_false_alarms = seed % 5 == 4;
    let mut world = if has_only_false_alarms {
        false_alarms::new_world(&mut rng, keep_trace)
    } else {
        new_world(&mut rng, keep_trace)
    };
    world.before_turn = before_turn;

    play(world, Tier::Apps, seed, steps, |world| {
        start(world, &mut rng);
        if has_only_false_alarms {
            false_alarms::simulate(world, &mut rng, faults);
        } else {
            simulate(world, &mut rng, faults);
        }
    })
}

/// Runs `seed` of tier 4, with one fault for every six `steps`.
pub fn run_gangs(seed: u64, steps: u64, keep_trace: bool) -> Outcome {
    let mut rng = Rng::new(seed, 0);
    let mut world = new_world(&mut rng, keep_trace);
    world.has_cluster_network = true;

    play(world, Tier::Gangs, seed, steps, |world| {
        start(world, &mut rng);
        gangs::simulate(world, &mut rng, steps / STEPS_PER_FAULT);
    })
}

/// Runs `seed` of tier 5, with one fault for every fifteen `steps`.
pub fn run_data(seed: u64, steps: u64, keep_trace: bool) -> Outcome {
    let mut rng = Rng::new(seed, 0);
    let mut world = new_world(&mut rng, keep_trace);
    world.contents = Some(Contents::default());

    play(world, Tier::Data, seed, steps, |world| {
        start(world, &mut rng);
        data::simulate(world, &mut rng, steps / data::STEPS_PER_FAULT);
    })
}

fn play(
    mut world: World,
    tier: Tier,
    seed: u64,
    steps: u64,
    scenario: impl FnOnce(&mut World),
) -> Outcome {
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| scenario(&mut world))) {
        world.monitor.fail("no-panic", panic_text(&*panic));
    }

    Outcome {
        tier,
        seed,
        steps,
        failure: world.monitor.take_failure(),
        virtual_ms: world.now_ns / MS,
        work: world.rules.launches,
        trace: world.trace,
    }
}

fn new_world(rng: &mut Rng, keep_trace: bool) -> World {
    let mut agents = Vec::new();
    for number in 0..rng.choose(&[1, 2, 2, 3, 3, 3]) {
        let cpus = rng.between(2, 4);
        let resources = format!("cpus:{cpus};mem:16384;disk:10000;ports:[31000-31099]");
        let mut agent = initial_state::agent_with(rng, number, &resources);
        if number == 0 || rng.chance(60) {
            let driver =
                VolumeDriver { name: DRIVER.to_owned(), roles: Vec::new(), all_roles: true };
            agent.volume_drivers.push(driver);
        }
        agents.push(agent);
    }

    // In half of the runs, a framework collects offers and never answers, like a client after
    // Ctrl-Z.
    let mut stopped = Framework::new(rng.fork(200), Profile::Slow, true, "*", 600.0);
    stopped.is_stopped = true;
    stopped.gone = rng.chance(50);

    let mut world = World::with(rng, agents, vec![stopped], 0, keep_trace);
    // Frequent pings would be a third of all events.
    world.master_config.agent_ping_timeout = Duration::from_millis(rng.between(2_000, 4_000));
    // A delayed pong must not make an agent unreachable after the faults.
    world.master_config.max_agent_ping_timeouts = 2;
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
    let quotas = command::Command::PutQuotas(PutQuotas { quotas: operator::empty_quotas() });
    world.commit(&Command { command: Some(quotas) });

    for (agent, port) in world.agents.iter_mut().zip(5051..) {
        agent.info.port = Some(port);
    }
    world.schedule_starts(rng);
    for id in SchedulerId::ALL {
        let shell = Shell::start(id, rng.fork(300), world);
        world.shells.insert(id, shell);
    }
    wait(world, START_NS);
}

fn wait(world: &mut World, duration_ns: u64) {
    let end_ns = world.now_ns + duration_ns;
    while world.now_ns < end_ns && world.monitor.failure().is_none() && world.step() {}
}

/// Deploys a service, and an app of each feature.
fn populate(world: &mut World, rng: &mut Rng) -> Users {
    ServiceAction::Create
        .perform(world, rng)
        .expect("the service scheduler should be subscribed")
        .expect("the service scheduler should accept a new service");
    let mut developer = Developer::default();
    developer.populate(world, rng);
    wait(world, START_NS);

    // Only a full cluster preempts, and only a cluster with room lets most updates finish.
    if rng.chance(60) {
        fill_cluster(world, rng);
    }
    Users::new(developer, Operator::new(world))
}

/// Creates more preemptible instances than fit.
fn fill_cluster(world: &mut World, rng: &mut Rng) {
    let cpus = rng.choose(&[0.5, 0.9, 1.0]);
    let instances = 8 * world.agents.len() as u64;
    AppApi::create(world, plain_app(rng, BATCH, cpus, instances));
}

/// Returns the actions that were not possible.
fn try_all(
    actions: Vec<Action>,
    users: &mut Users,
    world: &mut World,
    rng: &mut Rng,
) -> Vec<Action> {
    let mut impossible = Vec::new();
    for action in actions {
        if world.monitor.failure().is_some() {
            break;
        }
        if users.act(action, world, rng) {
            wait(world, rng.skewed(100 * MS, ACTION_PAUSE_MAX_NS));
        } else {
            impossible.push(action);
        }
    }
    impossible
}

fn simulate(world: &mut World, rng: &mut Rng, faults: u64) {
    let mut users = populate(world, rng);

    world.faults = Faults::new(rng.fork(4), faults).with_pause_max(FAULT_PAUSE_MAX_NS);
    world.queue.push(world.now_ns, SimEvent::Fault);
    // An action such as an adoption needs earlier actions, and thus gets a second chance.
    let postponed = try_all(Action::shuffled(rng), &mut users, world, rng);
    try_all(postponed, &mut users, world, rng);
    while world.monitor.failure().is_none() && !world.faults.is_done() && world.step() {}

    world.end_suspicions();
    world.heal();
    settle(world, None, RECOVERY_QUIET_NS, RECOVERY_TIMEOUT_NS);

    world.rules.gate.begin_calm();
    for _ in 0..CALM_CHANGES {
        change_calmly(Action::calm(rng), &mut users, world, rng);
    }
    if rng.chance(50) {
        for action in COMPETITION {
            change_calmly(action, &mut users, world, rng);
        }
    }
    journal::check(world);
}

fn change_calmly(action: Action, users: &mut Users, world: &mut World, rng: &mut Rng) {
    if world.monitor.failure().is_some() {
        return;
    }

    let mut evictions = Evictions::new(world);
    if users.act(action, world, rng) {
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
        if let Err(failure) = rules::Gate::check_replacements(world) {
            world.monitor.fail(failure.name, failure.detail);
        }

        match result {
            Err(failure) if world.now_ns >= deadline_ns => {
                world.monitor.fail(failure.name, failure.detail);
                return;
            }
            Err(_) => quiet_since_ns = world.now_ns,
            Ok(()) if world.rules.gate.awaits_replacement() => {}
            Ok(()) if world.now_ns - quiet_since_ns >= quiet_ns => break,
            Ok(()) => {}
        }
        world.step();
    }

    successors::UsedVolumes::note(world);
    let Some(evictions) = evictions else { return };
    if let Err(failure) = evictions.check_jobs(world).and_then(|()| rules::check_waits(world)) {
        world.monitor.fail(failure.name, failure.detail);
    }
}
