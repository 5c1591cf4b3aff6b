//! One run: a phase with faults, then a fault-free phase in which the cluster must converge.
//!
//! Within a virtual hour of the last fault, each task's final status must reach its framework,
//! masters and agents must have cleaned up, and all resources must be offered again.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::apps;
use crate::invariants::Failure;
use crate::masters::{self, Disks};
use crate::trace::Trace;
use crate::world::{MS, World};

/// Default number of faults in a run.
pub const STEPS: u64 = 300;

/// Virtual time within which the cluster must converge after the last fault. It exceeds the sum of
/// the longest timeouts: ten minutes between retries of a status update, and ten minutes for
/// framework failover.
const CONVERGENCE_TIMEOUT_NS: u64 = 3_600_000 * MS;

/// Interval between convergence checks.
const CHECK_INTERVAL_NS: u64 = 2_000 * MS;

/// The kind of simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// Runs the real state machines of master, agent and allocator, with a simulated log in place
    /// of raft.
    Cores,
    /// Groups of masters with the real replicated log; see [`masters`].
    Masters,
    /// `Cores` with both real schedulers in place of simulated frameworks; see [`apps`].
    Apps,
    /// `Apps` with gangs in place of apps and services; see [`apps::run_gangs`].
    Gangs,
    /// `Apps` with backups, moves and choices of volumes; see [`apps::run_data`].
    Data,
}

impl Tier {
    pub fn run(self, seed: u64, steps: u64, keep_trace: bool) -> Outcome {
        match self {
            Tier::Cores => run(seed, steps, keep_trace),
            Tier::Masters => masters::run(seed, steps, keep_trace, Disks::Faulty),
            Tier::Apps => apps::run(seed, steps, keep_trace),
            Tier::Gangs => apps::run_gangs(seed, steps, keep_trace),
            Tier::Data => apps::run_data(seed, steps, keep_trace),
        }
    }

    /// Returns the unit of [`Outcome::work`].
    pub fn work_unit(self) -> &'static str {
        match self {
            Tier::Cores | Tier::Apps | Tier::Gangs | Tier::Data => "launches",
            Tier::Masters => "reads and writes",
        }
    }
}

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    pub tier: Tier,
    pub seed: u64,
    pub steps: u64,
    pub failure: Option<Failure>,
    pub trace: Trace,
    /// Number of task launches, or of client reads and writes for `Tier::Masters`. Tests use it to
    /// check that the run was not idle.
    pub work: u64,
    pub virtual_ms: u64,
}

impl Outcome {
    /// The command that repeats the run.
    pub fn replay_command(&self) -> String {
        let tier = match self.tier {
            Tier::Cores => "",
            Tier::Masters => "--tier 2 ",
            Tier::Apps => "--tier 3 ",
            Tier::Gangs => "--tier 4 ",
            Tier::Data => "--tier 5 ",
        };
        format!("cargo xtask sim {tier}--seed {} --steps {}", self.seed, self.steps)
    }

    /// Returns the report of a failed run: the end of the trace, the violated invariant and the
    /// replay command.
    pub fn report(&self) -> Option<String> {
        let failure = self.failure.as_ref()?;
        let mut text = String::new();
        for line in self.trace.tail() {
            text.push_str(line);
            text.push('\n');
        }
        text.push_str(&format!(
            "seed {}: invariant `{}` is broken: {}\nreplay: {}\n",
            self.seed,
            failure.name,
            failure.detail,
            self.replay_command()
        ));
        Some(text)
    }
}

/// Runs `seed` with `steps` faults.
pub fn run(seed: u64, steps: u64, keep_trace: bool) -> Outcome {
    run_with(seed, steps, keep_trace, |_| {})
}

/// Runs like [`run`], and calls `interfere` after each event until the faults end.
pub(crate) fn run_with(
    seed: u64,
    steps: u64,
    keep_trace: bool,
    mut interfere: impl FnMut(&mut World),
) -> Outcome {
    let mut world = World::new(seed, steps, keep_trace);
    let result = catch_unwind(AssertUnwindSafe(|| {
        while !world.faults.is_done() && world.step() {
            interfere(&mut world);
        }
        if world.monitor.failure().is_none() {
            world.heal();
            settle(&mut world);
        }
    }));
    if let Err(panic) = result {
        world.monitor.fail("no-panic", panic_text(&*panic));
    }

    let work = world.frameworks.iter().map(|framework| framework.next_task).sum();
    Outcome {
        tier: Tier::Cores,
        seed,
        steps,
        failure: world.monitor.take_failure(),
        virtual_ms: world.now_ns / MS,
        trace: world.trace,
        work,
    }
}

pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("a core panicked").to_owned()
}

fn settle(world: &mut World) {
    let deadline = world.now_ns + CONVERGENCE_TIMEOUT_NS;
    let mut next_check_ns = world.declines_until + CHECK_INTERVAL_NS;
    while world.step() {
        if world.now_ns < next_check_ns {
            continue;
        }
        next_check_ns = world.now_ns + CHECK_INTERVAL_NS;

        let monitor = std::mem::take(&mut world.monitor);
        let settled = monitor.check_converged(world);
        world.monitor = monitor;
        match settled {
            Ok(()) => return,
            Err(failure) if world.now_ns >= deadline => {
                world.monitor.fail(
                    failure.name,
                    format!("the cluster does not converge after the faults: {}", failure.detail),
                );
                return;
            }
            Err(_) => {}
        }
    }
}
