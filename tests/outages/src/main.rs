//! Injects outages into three masters and checks that nothing is lost. The masters are killed,
//! paused, partitioned and given slow or full disks, while a framework launches tasks and clients
//! write to the registry.
//!
//! - `schedule`: generates the outages from a seed; `partition`: the network partitions.
//! - `testbed`: runs the cluster and executes the outages.
//! - `masters`: the masters, each with its own host and disk.
//! - `registers`: registry clients that record a history; `request`: their HTTP client.
//! - `registries`: compares the masters' stores at the end.
//!
//! Hosts are network namespaces (`mezzo_tests_harness::Network`). The load and its checks come from
//! `mezzo-tests-load`.
//!
//! # Expected behaviour
//! The cluster is available while two masters can reach each other and their clients. There are
//! three exceptions: the leader's disk is slow or full, the leader's link keeps going down and up,
//! or the followers can reach the leader but clients cannot.
//!
//! Followers replace a dead leader at once, because its connections break and new ones are refused.
//! They replace a leader that hangs, or whose disk completes no writes, after one to two seconds. A
//! request to that leader gets no answer. Clients do not notice the failure or return of a
//! follower.
//!
//! After each outage, all masters and agents must agree on one leader, and tasks must again run to
//! completion. At the end, the history of four clients must be linearizable, no term may have had
//! two leaders, and the masters' stores must be equal record by record.

mod masters;
mod partition;
mod registers;
mod registries;
mod request;
mod schedule;
mod testbed;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Parser;
use mezzo_tests_load::Harness;

use crate::schedule::{Schedule, outages_per_round};
use crate::testbed::{Durations, Testbed};

#[derive(Parser)]
#[command(
    about = "Injects outages into three masters and checks that nothing is lost (requires root)"
)]
struct Arguments {
    #[command(flatten)]
    harness: Harness,

    /// Number of outages; a round has 44, and the first 17 cover all kinds
    #[arg(long, default_value_t = outages_per_round())]
    count: usize,
}

fn main() -> ExitCode {
    let Arguments { harness, count } = Arguments::parse();
    let verbose = harness.verbose;
    harness.run(&format!("cargo xtask outages --count {count}"), |testbed, seed| {
        inject_faults(testbed, seed, count, verbose)
    })
}

fn inject_faults(testbed: &mut Testbed, seed: u64, count: usize, verbose: bool) -> Result<()> {
    let start = Instant::now();
    for (number, step) in Schedule::new(seed).take(count).enumerate() {
        if verbose {
            println!("{:.1} s, {number}: {step:?}", start.elapsed().as_secs_f64());
        }
        testbed.run_step(&step).with_context(|| format!("at outage {number}, {step:?}"))?;
        if (number + 1) % outages_per_round() == 0 {
            println!("{} outages in {:.0} s", number + 1, start.elapsed().as_secs_f64());
        }
    }

    let elapsed_s = start.elapsed().as_secs_f64();
    let (tally, counts) = testbed.close()?;

    println!(
        "{count} outages in {elapsed_s:.0} s; seconds until a write succeeded (median, longest):"
    );
    print_durations(&testbed.time_to_serve);
    println!("seconds from the end of the outage to full recovery (median, longest):");
    print_durations(&testbed.time_to_recover);

    println!(
        "registry: {} writes ({} with unknown outcome) and {} reads are linearizable",
        counts.writes, counts.unknown, counts.reads
    );
    println!("{} tasks launched, {} ended once:", tally.launched, tally.ended);
    for (ending, count) in &tally.endings {
        println!("  {count:>6}  {ending}");
    }
    println!(
        "no task was lost or ran twice; each term had at most one leader; all masters have \
         the same registry"
    );
    Ok(())
}

fn print_durations(durations: &Durations) {
    for (outage, samples) in durations {
        let mut samples = samples.clone();
        samples.sort_unstable();
        let [median, longest] = [samples.get(samples.len() / 2), samples.last()]
            .map(|sample| sample.map_or(0.0, Duration::as_secs_f64));
        println!("  {median:>6.2} {longest:>6.2}  {} x {outage:?}", samples.len());
    }
}
