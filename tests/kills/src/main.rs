//! Kills the processes of a cluster under load and checks that no task or update is lost. Processes
//! get `kill -9` alone and together, at random times and at every fault point.
//!
//! - `nested`: launches nested and standalone containers, and checks them.
//! - `schedule`: generates the kills from a seed.
//! - `testbed`: runs the cluster and executes the kills.
//!
//! The load of tasks and its checks come from `mezzo-tests-load`. Its framework process is killed
//! and restarted too.
//!
//! # How each process recovers
//! - Master: the next leader continues from the stored registry. Agents reregister, report their
//!   tasks, and resend unacknowledged updates. A launch that the master had not stored is lost, and
//!   a reconciliation then answers `TASK_UNKNOWN` or `TASK_LOST`.
//! - Agent: the launcher remains the parent of the tasks, and completes pending launches. The new
//!   agent compares its records with the launcher's list, the cgroups and the exit status files. A
//!   custom executor must resubscribe in time.
//! - Launcher: the agent watches each init process with a pidfd, and reads its exit status file.
//!   The next launch starts a new launcher. A launch without a trace ends in `TASK_FAILED` with
//!   `REASON_CONTAINER_LAUNCH_FAILED`, because `TASK_DROPPED` would promise that the command never
//!   ran.
//! - Zygote: the launcher forks the next container itself, and starts a new zygote.
//! - Init process: the kernel kills the container, and the task gets `TASK_FAILED` with signal 9.
//! - Framework: its tasks run until the failover timeout. It subscribes with its previous id, gets
//!   unacknowledged updates again, and reconciles its unanswered calls.
//!
//! After a task's end, its processes, cgroups, mounts and runtime files must be gone. The sandbox
//! and the volumes remain, as do files that the task wrote elsewhere on the host.
//!
//! # The load
//! The framework keeps sixteen tasks active. A quarter of them run in pods, and every second group
//! joins a running pod. Each step of the schedule kills one to five processes, or crashes a daemon
//! at a fault point. The test fails if a fault point is never reached, or if no nested container
//! has outlived a kill of the agent.

mod nested;
mod schedule;
mod testbed;

use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use mezzo_tests_load::Harness;

use crate::nested::NestedTally;
use crate::schedule::Schedule;
use crate::testbed::Testbed;

#[derive(Parser)]
#[command(
    about = "Kills the processes of a cluster and checks that nothing is lost (requires root)"
)]
struct Arguments {
    #[command(flatten)]
    harness: Harness,

    /// Number of processes to kill
    #[arg(long, default_value_t = 1000)]
    kills: u32,
}

fn main() -> ExitCode {
    let Arguments { harness, kills } = Arguments::parse();
    let verbose = harness.verbose;
    harness.run(&format!("cargo xtask kills --kills {kills}"), |testbed, seed| {
        inject_faults(testbed, seed, kills, verbose)
    })
}

fn inject_faults(testbed: &mut Testbed, seed: u64, kills: u32, verbose: bool) -> Result<()> {
    let start = Instant::now();
    let mut reported_hundreds = 0;
    // Leave out this fault point. A master reaches it only while it creates a new cluster, so a
    // restarted master never does.
    let is_repeatable = |name: &&str| *name != "master.start.founded";
    let points: Vec<_> = testbed::fault_points().filter(is_repeatable).collect();

    for (number, step) in Schedule::new(seed, &points).enumerate() {
        if testbed.kills >= kills {
            break;
        }
        if verbose {
            println!("{number}: {step:?}");
        }
        testbed.run_step(&step).with_context(|| format!("at step {number}, {step:?}"))?;

        if testbed.kills / 100 > reported_hundreds {
            reported_hundreds = testbed.kills / 100;
            println!("{} kills in {:.0} s", testbed.kills, start.elapsed().as_secs_f64());
        }
    }

    let elapsed_s = start.elapsed().as_secs_f64();
    let tally = testbed.close()?;
    println!(
        "{} kills ({} at a fault point) in {elapsed_s:.0} s; {} tasks launched, {} begun, {} ended once:",
        testbed.kills, testbed.fault_point_kills, tally.launched, tally.started, tally.ended
    );
    for (ending, count) in &tally.endings {
        println!("  {count:>6}  {ending}");
    }

    let NestedTally { launched, completed, completed_in_task, survivors } =
        testbed.nested.ledger().tally;
    println!(
        "{launched} nested and standalone containers launched, {completed} ended as planned \
         ({completed_in_task} in a task, {survivors} across a kill of the agent)"
    );

    ensure!(survivors > 0, "no nested container outlived a kill of the agent; raise --kills");
    let unreached = testbed.unreached_fault_points();
    ensure!(unreached.is_empty(), "fault points that were never reached: {}", unreached.join(", "));
    println!("every fault point was reached");
    println!(
        "no task or container was lost or ran twice; no update was lost, reordered or contradicted; \
         nothing leaked"
    );
    Ok(())
}
