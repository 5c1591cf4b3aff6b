//! Kills the processes of a cluster under load and checks that no task or update is lost. Processes
//! get `kill -9` alone and together, at random times and at every fault point.
//!
//! - `nested`: launches nested and standalone containers, and checks them.
//! - `schedule`: generates the kills from a seed.
//! - `testbed`: runs the cluster and executes the kills.
//!
//! The load of tasks and its checks come from `mezzo-tests-load`. Its framework process is killed
//! and restarted too.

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
