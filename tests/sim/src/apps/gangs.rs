//! The scenario of tier 4: gangs compete with each other, with short tasks and with a preemptible
//! app, during bursts of faults. Besides `gang-whole` and `attempt-alone`, it checks:
//!
//! - `gang-starts`: after the faults, each run of a gang that fits succeeds, also if it is evicted
//!   or drained and has no retries.
//! - `reservation-ends`: no reservation outlasts the runs.
//!
//! The gangs have random sizes in four roles, and some do not fit. A gang reserves resources after
//! one minute instead of ten. A run has four phases:
//!
//! 1. Three bursts have faults and `GANG_ACTIONS`. Three calm minutes follow each burst.
//! 2. Users try ten more actions without faults.
//! 3. Each gang gets new runs: with guarantees, evictions and a drain, then under quota limits, and
//!    then without limits.
//! 4. The empty cluster gets one situation of `endings`. There a gang must start within 24 s.
//!
//! This tier does not check the order of runs, restores no backup, and does not tell the scheduler
//! of a refused call. It has no packets or names, so no command waits for its peers.

mod endings;

use std::collections::BTreeMap;

use mezzo_apps_core::Scheduler;
use mezzo_apps_model::api::{Run, RunState};
use mezzo_apps_model::{App, PathId};
use mezzo_types::Resources;
use serde_json::{Value, json};

use super::app_api::AppApi;
use super::capacity::{Capacity, Machine, thousandths};
use super::definitions::{BATCH, GUARANTEED, GUEST, OVERSIZED_MB, command, plain_app};
use super::operator::{Operator, OperatorAction};
use super::scheduler::now;
use super::trainer::{self, GangAction, ROLES};
use super::{CHECK_INTERVAL_NS, START_NS, SchedulerId, Shell, wait};
use crate::fact::Fact;
use crate::faults::Faults;
use crate::invariants::PARTIAL_AFTER_FAULT_MAX_NS;
use crate::network::Client;
use crate::rng::Rng;
use crate::world::{MS, SimEvent, World};

const BURSTS: u64 = 3;
const ACTIONS_PER_BURST: usize = 25;
const CALM_ACTIONS: usize = 10;
/// Upper bounds of the pauses between actions and between faults, which end at about the same time.
const ACTION_PAUSE_MAX_NS: u64 = 13_000 * MS;
const FAULT_PAUSE_MAX_NS: u64 = 20_000 * MS;
/// Time without faults after each burst, in which a partial gang loses its excuse.
const LULL_NS: u64 = PARTIAL_AFTER_FAULT_MAX_NS + 10_000 * MS;
/// Time after which an eviction or a drain has ended its tasks.
const DISPLACEMENT_NS: u64 = 20_000 * MS;
/// Time in which all queued runs end, even if each run must reserve its room.
const RUNS_TIMEOUT_NS: u64 = 14_400_000 * MS;
/// Time in which the scheduler returns the reservations that no run needs.
const UNRESERVE_TIMEOUT_NS: u64 = 180_000 * MS;

/// A request, or a fault that tier 1 lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Gang(GangAction),
    Operator(OperatorAction),
    CrashScheduler,
    BreakStream,
    ChangeSuspicion,
}

/// Each action, and its weights during and after the faults.
pub const GANG_ACTIONS: &[(Action, u64, u64)] = &[
    (Action::Gang(GangAction::Create), 2, 1),
    (Action::Gang(GangAction::StartRun), 8, 4),
    (Action::Gang(GangAction::StopRuns), 1, 1),
    (Action::Gang(GangAction::Release), 1, 1),
    (Action::Gang(GangAction::Remove), 1, 1),
    (Action::Gang(GangAction::KillRank), 1, 2),
    (Action::Gang(GangAction::CrashRank), 3, 4),
    (Action::Gang(GangAction::FinishRank), 1, 1),
    (Action::Gang(GangAction::CutOffRank), 2, 0),
    (Action::Operator(OperatorAction::SetQuotas), 2, 1),
    (Action::Operator(OperatorAction::ClearQuotas), 3, 2),
    (Action::Operator(OperatorAction::ChangeMaintenance), 1, 1),
    (Action::Operator(OperatorAction::Drain), 1, 1),
    (Action::Operator(OperatorAction::Reactivate), 4, 2),
    (Action::CrashScheduler, 3, 0),
    (Action::BreakStream, 2, 0),
    (Action::ChangeSuspicion, 1, 0),
];

pub(super) fn simulate(world: &mut World, rng: &mut Rng, faults: u64) {
    let mut scenario = Scenario::populate(world, rng);
    for _ in 0..BURSTS {
        scenario.inject_burst(faults / BURSTS);
    }

    scenario.world.heal();
    scenario.world.monitor.observe(&Fact::Fault);
    wait(scenario.world, LULL_NS);
    scenario.act_randomly(CALM_ACTIONS, |(_, _, weight)| *weight);

    scenario.expect_all_runs_to_succeed();
    expect_no_reservations(scenario.world);

    let Scenario { world, rng, mut operator, .. } = scenario;
    endings::play(world, rng, &mut operator);
    expect_no_reservations(world);
}

struct Scenario<'a> {
    world: &'a mut World,
    rng: &'a mut Rng,
    operator: Operator,
    /// The preemptible app that takes all free CPUs, if the run has such an app.
    filler: Option<PathId>,
    /// For each gang, the number of its last run that a fault or a user may have failed.
    disturbed_runs: BTreeMap<PathId, u64>,
}

impl<'a> Scenario<'a> {
    fn populate(world: &'a mut World, rng: &'a mut Rng) -> Self {
        for role in [BATCH, rng.choose(&ROLES), rng.choose(&ROLES)] {
            let id = create(world, trainer::draw_gang(rng, role));
            AppApi::call(world, |api| trainer::start_run(api, id).ok());
        }

        // The short tasks of these jobs take all CPUs as they become free.
        for _ in 0..rng.choose(&[0, 2]) {
            let run_time_ms = rng.between(40_000, 120_000);
            let mut job = plain_app(rng, GUEST, 1.0, 1);
            job["cmd"] = command(rng, Some(run_time_ms));
            job["mezzo"] =
                json!({"job": {"completions": 10_000, "parallelism": 8, "retries": 1000}});
            create(world, job);
        }
        if rng.chance(30) {
            create(world, draw_hopeless_app(rng));
        }
        let filler = rng.chance(30).then(|| create(world, plain_app(rng, BATCH, 1.0, 12)));
        wait(world, START_NS);

        let operator = Operator::new(world);
        Scenario { world, rng, operator, filler, disturbed_runs: BTreeMap::new() }
    }

    fn inject_burst(&mut self, faults: u64) {
        let faults = Faults::new(self.rng.fork(4), faults);
        self.world.faults = faults.with_pause_max(FAULT_PAUSE_MAX_NS);
        self.world.queue.push(self.world.now_ns, SimEvent::Fault);

        self.act_randomly(ACTIONS_PER_BURST, |(_, weight, _)| *weight);
        while !self.has_failed() && !self.world.faults.is_done() && self.world.step() {}

        self.world.end_suspicions();
        wait(self.world, LULL_NS);
    }

    fn act_randomly(&mut self, count: usize, weight: fn(&(Action, u64, u64)) -> u64) {
        let weights = Vec::from_iter(GANG_ACTIONS.iter().map(weight));
        for _ in 0..count {
            let position = self.rng.weighted(&weights).expect("some action should have a weight");
            let (action, _, calm_weight) = GANG_ACTIONS[position];
            if calm_weight == 0 {
                self.world.monitor.observe(&Fact::Fault);
            }

            self.act(action);
            wait(self.world, self.rng.skewed(100 * MS, ACTION_PAUSE_MAX_NS));
        }
    }

    /// Tries an action, and notes its outcome in the trace.
    fn act(&mut self, action: Action) {
        let is_done = !self.has_failed() && self.try_action(action).is_some();
        let outcome = if is_done { "done" } else { "not possible" };
        self.world.note(format_args!("{action:?}: {outcome}"));
    }

    fn try_action(&mut self, action: Action) -> Option<()> {
        let Scenario { world, rng, operator, .. } = self;
        match action {
            Action::Gang(action) => AppApi::call(world, |api| action.perform(api, rng))??,
            Action::Operator(action) => operator.act(action, world, rng)?,
            Action::CrashScheduler => world.with_shell(SchedulerId::Apps, Shell::restart),
            Action::BreakStream => world.break_connections(Client::Scheduler(SchedulerId::Apps)),
            Action::ChangeSuspicion => world.change_suspicion(rng, 50),
        }
        Some(())
    }

    /// Removes the obstacles one by one, and each time expects more roles to finish their runs.
    fn expect_all_runs_to_succeed(&mut self) {
        if let Some(core) = self.world.app_scheduler() {
            let last_run = |id| core.runs(id).last().map_or(0, |run| run.number);
            let last_runs = trainer::gangs(core).map(|job| (job.id.clone(), last_run(&job.id)));
            self.disturbed_runs = last_runs.collect();
        }

        self.act(Action::Operator(OperatorAction::ClearQuotas));
        self.start_all_gangs();
        self.evict_and_drain();
        self.expect_runs_to_end(&GUARANTEED);

        // Only a reservation gets these gangs past the short tasks.
        let filler = self.filler.take();
        remove(self.world, filler);
        self.act(Action::Operator(OperatorAction::LimitQuotas));
        self.start_all_gangs();
        self.expect_runs_to_end(&ROLES);

        self.act(Action::Operator(OperatorAction::ClearQuotas));
        wait(self.world, CHECK_INTERVAL_NS);
        self.expect_runs_to_end(&ROLES);
        self.check_outcomes();
    }

    fn start_all_gangs(&mut self) {
        AppApi::call(self.world, |api| {
            for id in Vec::from_iter(trainer::gangs(api.core).map(|job| job.id.clone())) {
                // A gang that never fits may have filled its queue.
                trainer::start_run(api, id).ok();
            }
        });
        wait(self.world, CHECK_INTERVAL_NS);
    }

    /// Gives two roles guarantees, lets an app use one guarantee for a while, and drains an agent.
    /// Leaves all agents active.
    fn evict_and_drain(&mut self) {
        if self.has_failed() {
            return;
        }

        self.act(Action::Operator(OperatorAction::RaiseQuotas));
        let app = create(self.world, plain_app(self.rng, GUARANTEED[0], 1.0, 8));
        wait(self.world, DISPLACEMENT_NS);
        remove(self.world, [app]);

        self.act(Action::Operator(OperatorAction::Drain));
        wait(self.world, DISPLACEMENT_NS);
        for _ in 0..self.world.agents.len() {
            self.act(Action::Operator(OperatorAction::Reactivate));
            wait(self.world, CHECK_INTERVAL_NS);
        }
    }

    fn expect_runs_to_end(&mut self, roles: &[&str]) {
        expect(self.world, "gang-starts", RUNS_TIMEOUT_NS, |world| {
            let core = world.app_scheduler()?;
            let capacity = Capacity::new(world);
            let job = trainer::gangs(core).find(|job| {
                roles.contains(&job.role.as_str())
                    && fits(job, &capacity)
                    && core.runs(&job.id).iter().any(|run| run.ended_at.is_none())
            })?;

            let explanation = core.explain(now(world.now_ns), &job.id, |_| true)?.summary;
            Some(format!("{} fits, but its runs do not end: {explanation}", job.id))
        });
    }

    fn check_outcomes(&mut self) {
        let core = self.world.app_scheduler();
        if let Some(detail) = core.and_then(|core| self.find_failed_run(core)) {
            self.world.monitor.fail("gang-starts", detail);
        }
    }

    fn find_failed_run(&self, core: &Scheduler) -> Option<String> {
        self.disturbed_runs.iter().find_map(|(id, last_disturbed)| {
            let has_failed = |run: &&Run| run.failed > 0 || run.state == RunState::Failed;
            let runs = core.runs(id);
            let run = runs.iter().filter(|run| run.number > *last_disturbed).find(has_failed)?;
            Some(format!("a run of {id} counts a failure without a fault: {run:?}"))
        })
    }

    fn has_failed(&self) -> bool {
        self.world.monitor.failure().is_some()
    }
}

fn create(world: &mut World, definition: Value) -> PathId {
    let id = serde_json::from_value(definition["id"].clone()).expect("the id should be valid");
    AppApi::create(world, definition);
    id
}

fn remove(world: &mut World, ids: impl IntoIterator<Item = PathId>) {
    AppApi::call(world, |api| {
        for id in ids {
            api.remove_v2(&id).expect("the app scheduler should remove an app");
        }
    });
}

/// Runs until `find_fault` finds nothing. Fails the invariant `name` after `timeout_ns`.
fn expect(
    world: &mut World,
    name: &str,
    timeout_ns: u64,
    find_fault: impl Fn(&World) -> Option<String>,
) {
    let deadline_ns = world.now_ns + timeout_ns;
    while world.monitor.failure().is_none()
        && let Some(detail) = find_fault(world)
    {
        if world.now_ns >= deadline_ns {
            world.monitor.fail(name, detail);
        }
        wait(world, CHECK_INTERVAL_NS);
    }
}

fn expect_no_reservations(world: &mut World) {
    expect(world, "reservation-ends", UNRESERVE_TIMEOUT_NS, find_reservation);
}

fn find_reservation(world: &World) -> Option<String> {
    Capacity::new(world).machines.iter().find_map(|machine| {
        let reserved = gang_reservation(machine);
        (!reserved.is_empty()).then(|| format!("{} keeps {reserved}", machine.hostname))
    })
}

/// Returns the reservations of the roles of gangs, whose apps have no volumes in this tier.
fn gang_reservation(machine: &Machine) -> Resources {
    ROLES.iter().map(|role| machine.total.reserved(role)).sum()
}

/// Returns an app that fits on no agent.
fn draw_hopeless_app(rng: &mut Rng) -> Value {
    let role = rng.choose(&ROLES);
    let mut app = plain_app(rng, role, 0.5, 1);
    if rng.chance(50) {
        app["mem"] = json!(OVERSIZED_MB);
    } else {
        app["constraints"] = json!([["hostname", "IS", "absent"]]);
    }
    app
}

/// Returns whether the role's limit and the open machines could run the gang if they had no other
/// tasks.
fn fits(job: &App, capacity: &Capacity) -> bool {
    let per_machine_max = if job.constraints.is_empty() { i64::MAX } else { 1 };
    let open = capacity.machines.iter().filter(|machine| machine.is_open);
    let room =
        open.map(|machine| thousandths(machine.total.cpus().to_f64()) / thousandths(job.cpus));
    let room: i64 = room.map(|tasks| tasks.min(per_machine_max)).sum();
    let allowed = capacity.limit(&job.role).map_or(room, |limit| limit / thousandths(job.cpus));
    job.gang().is_some_and(|gang| i64::from(gang.size) <= room.min(allowed))
}
