//! The situations with which a run of tier 4 ends, each on the empty cluster. Random actions rarely
//! last long enough to cause them. They add two invariants:
//!
//! - `reservation-holds`: a gang keeps its reservation beside an app that could not use it.
//! - `reservation-yields`: an app or a service gets the reserved resources that it needs.

use mezzo_apps_model::PathId;
use serde_json::{Value, json};

use super::{
    LULL_NS, create, draw_hopeless_app, expect, find_reservation, fits, gang_reservation, remove,
};
use crate::apps::app_api::AppApi;
use crate::apps::capacity::Capacity;
use crate::apps::definitions::{GUARANTEED, GUEST, plain_app};
use crate::apps::operator::{Operator, OperatorAction};
use crate::apps::scheduler::GANG_RESERVE_FOR;
use crate::apps::services::ServiceAction;
use crate::apps::trainer::{self, ROLES};
use crate::apps::{CHECK_INTERVAL_NS, START_NS, wait};
use crate::fact::Fact;
use crate::rng::Rng;
use crate::world::{MS, World};

/// Time in which a task starts if it needs no reservation. A gang reserves only after a minute.
const START_TIMEOUT_NS: u64 = 24_000 * MS;
/// Time in which the pause after an earlier holder ends, and a gang reserves the free CPUs.
const RESERVE_TIMEOUT_NS: u64 = 180_000 * MS;
/// Time for which a reservation must stay beside an app that fits nowhere. The reservation would
/// give way to an unexamined app much sooner.
const HOLD_NS: u64 = 40_000 * MS;

pub(super) fn play(world: &mut World, rng: &mut Rng, operator: &mut Operator) {
    let Some(core) = world.app_scheduler() else { return };
    let ids = Vec::from_iter(core.catalog().apps(&PathId::root()).map(|app| app.id.clone()));
    remove(world, ids);
    wait(world, RESERVE_TIMEOUT_NS);
    if world.monitor.failure().is_some() {
        return;
    }

    match rng.below(4) {
        0 => start_within_limit(world, rng, operator),
        1 => lose_machine(world, rng),
        _ => contest_reservation(world, rng),
    }
}

/// Starts a gang under a quota limit, which cuts the offers.
fn start_within_limit(world: &mut World, rng: &mut Rng, operator: &mut Operator) {
    // Only the holder of a reservation gets all the offers of an idle framework.
    world.tear_down(0);
    operator.act(OperatorAction::LimitQuotas, world, rng);
    wait(world, START_NS);

    let gang = submit(world, trainer::draw_gang(rng, GUARANTEED[0]));
    let job = world.app_scheduler().and_then(|core| core.catalog().app(&gang));
    if job.is_some_and(|job| fits(job, &Capacity::new(world))) {
        expect_task(world, "gang-starts", START_TIMEOUT_NS, &gang);
    }
    remove(world, [gang]);
}

/// Switches the machine of a rank off for good. `gang-whole` demands that the other rank ends.
fn lose_machine(world: &mut World, rng: &mut Rng) {
    if Capacity::new(world).machines.iter().filter(|machine| machine.is_open).count() < 2 {
        return;
    }

    let mut job = endless_gang(rng, GUEST, 2);
    job["constraints"] = json!([["hostname", "UNIQUE"]]);
    let gang = submit(world, job);
    expect_task(world, "gang-starts", RESERVE_TIMEOUT_NS, &gang);
    wait(world, START_NS);

    let mut agents = 0..world.agents.len();
    if let Some(agent) = agents.find(|agent| !world.running_containers(*agent).is_empty()) {
        world.monitor.observe(&Fact::Fault);
        world.lose_power(agent);
        wait(world, LULL_NS);
    }
    remove(world, [gang]);
}

/// Lets a gang wait for all CPUs, of which an endless task has one. The reservation then meets an
/// app, a service, or its time limit.
fn contest_reservation(world: &mut World, rng: &mut Rng) {
    let capacity = Capacity::new(world);
    let open = capacity.machines.iter().filter(|machine| machine.is_open);
    let cpus: f64 = open.map(|machine| machine.total.cpus().to_f64()).sum();
    if cpus < 2.0 {
        return;
    }

    let mut endless = plain_app(rng, GUEST, 1.0, 1);
    endless["mezzo"] = json!({"job": {}});
    let endless = create(world, endless);
    expect_task(world, "reservation-holds", START_TIMEOUT_NS, &endless);

    let role = rng.choose(&[GUARANTEED[0], GUEST]);
    let gang = submit(world, endless_gang(rng, role, cpus as u32));
    expect_reservation_to_hold(world, rng);

    match rng.below(5) {
        0 => {
            expect(world, "reservation-ends", GANG_RESERVE_FOR.as_nanos() as u64, find_reservation)
        }
        1 | 2 => {
            let role = rng.choose(&ROLES);
            let app = create(world, plain_app(rng, role, 0.5, 1));
            expect_task(world, "reservation-yields", START_TIMEOUT_NS, &app);
        }
        _ => {
            ServiceAction::Create.perform(world, rng);
            expect_task(world, "reservation-yields", START_TIMEOUT_NS, &PathId::root());
        }
    }
    remove(world, [gang]);
}

fn expect_reservation_to_hold(world: &mut World, rng: &mut Rng) {
    expect(world, "reservation-holds", RESERVE_TIMEOUT_NS, |world| {
        (reserved_cpus(world) == 0.0).then(|| "the gang reserves nothing".to_owned())
    });
    // An idle framework may keep a small offer on the agent of the endless task.
    wait(world, START_NS);
    let former = reserved_cpus(world);

    create(world, draw_hopeless_app(rng));
    for _ in 0..HOLD_NS / CHECK_INTERVAL_NS {
        wait(world, CHECK_INTERVAL_NS);
        expect(world, "reservation-holds", 0, |world| {
            let left = reserved_cpus(world);
            (left < former).then(|| format!("the gang has kept only {left} of {former} CPUs"))
        });
    }
}

fn reserved_cpus(world: &World) -> f64 {
    let machines = Capacity::new(world).machines;
    machines.iter().map(|machine| gang_reservation(machine).cpus().to_f64()).sum()
}

/// Returns a gang whose tasks each need one CPU.
fn endless_gang(rng: &mut Rng, role: &str, size: u32) -> Value {
    let mut job = plain_app(rng, role, 1.0, 1);
    job["mezzo"] = json!({"job": {"gang": {"size": size}}});
    job
}

/// Defines a gang, and requests a run.
fn submit(world: &mut World, definition: Value) -> PathId {
    let id = create(world, definition);
    AppApi::call(world, |api| trainer::start_run(api, id.clone()).ok());
    id
}

/// Waits for a task of `app`. The root stands for all services.
fn expect_task(world: &mut World, name: &str, timeout_ns: u64, app: &PathId) {
    expect(world, name, timeout_ns, |world| {
        (Capacity::new(world).task_count(app) == 0).then(|| format!("{app} has no task"))
    });
}
