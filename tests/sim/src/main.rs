//! `mezzo-sim`: runs the simulation for one or more seeds. `cargo xtask sim` validates the options,
//! and builds and starts this program.

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use mezzo_tests_sim::{Outcome, STEPS, Tier};

const USAGE: &str =
    "usage: mezzo-sim [--tier 1|2|3|4] [--seed N] [--count N] [--steps N] [--trace]";

/// The command-line arguments.
struct Arguments {
    tier: Tier,
    first_seed: u64,
    count: u64,
    steps: u64,
    trace: bool,
}

fn main() -> ExitCode {
    match parse_arguments(std::env::args().skip(1)) {
        Ok(arguments) if arguments.trace => print_trace(&arguments),
        Ok(arguments) => sweep(&arguments),
        Err(message) => {
            eprintln!("error: {message}; {USAGE}");
            ExitCode::FAILURE
        }
    }
}

fn parse_arguments(mut words: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let mut arguments =
        Arguments { tier: Tier::Cores, first_seed: 0, count: 1, steps: STEPS, trace: false };
    while let Some(word) = words.next() {
        let mut number = || {
            let value = words.next().ok_or_else(|| format!("{word} needs a number"))?;
            value.parse::<u64>().map_err(|_| format!("{word} {value} is not a number"))
        };
        match word.as_str() {
            "--tier" => {
                arguments.tier = match number()? {
                    1 => Tier::Cores,
                    2 => Tier::Masters,
                    3 => Tier::Apps,
                    4 => Tier::Gangs,
                    5 => Tier::Data,
                    other => return Err(format!("unknown tier {other}; must be between 1 and 5")),
                }
            }
            "--seed" => arguments.first_seed = number()?,
            "--count" => arguments.count = number()?,
            "--steps" => arguments.steps = number()?,
            "--trace" => arguments.trace = true,
            _ => return Err(format!("unknown argument {word}")),
        }
    }
    Ok(arguments)
}

/// Runs one seed and prints its full trace.
fn print_trace(arguments: &Arguments) -> ExitCode {
    let outcome = arguments.tier.run(arguments.first_seed, arguments.steps, true);
    print!("{}", outcome.trace.full_text().unwrap_or_default());
    print_outcome(&outcome)
}

fn print_outcome(outcome: &Outcome) -> ExitCode {
    match outcome.report() {
        Some(report) => {
            eprint!("{report}");
            ExitCode::FAILURE
        }
        None => {
            println!(
                "seed {}: passed; {} lines, hash {:016x}, {} {}, {} s of virtual time",
                outcome.seed,
                outcome.trace.lines(),
                outcome.trace.hash(),
                outcome.work,
                outcome.tier.work_unit(),
                outcome.virtual_ms / 1000
            );
            ExitCode::SUCCESS
        }
    }
}

/// Runs many seeds on all CPUs and stops at the first failure.
fn sweep(arguments: &Arguments) -> ExitCode {
    if arguments.count == 1 {
        return print_outcome(&arguments.tier.run(arguments.first_seed, arguments.steps, false));
    }

    let start = Instant::now();
    let next = AtomicU64::new(arguments.first_seed);
    let end = arguments.first_seed.saturating_add(arguments.count);
    let work = AtomicU64::new(0);
    let lines = AtomicU64::new(0);
    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    let failed: Vec<Outcome> = std::thread::scope(|scope| {
        let worker = || {
            loop {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= end {
                    return None;
                }

                let outcome = arguments.tier.run(seed, arguments.steps, false);
                work.fetch_add(outcome.work, Ordering::Relaxed);
                lines.fetch_add(outcome.trace.lines(), Ordering::Relaxed);
                if outcome.failure.is_some() {
                    // Stop the other workers too.
                    next.store(end, Ordering::Relaxed);
                    return Some(outcome);
                }
            }
        };
        let handles = Vec::from_iter((0..workers).map(|_| scope.spawn(worker)));
        handles.into_iter().filter_map(|handle| handle.join().ok().flatten()).collect()
    });

    if let Some(outcome) = failed.iter().min_by_key(|outcome| outcome.seed) {
        return print_outcome(outcome);
    }

    let seconds = start.elapsed().as_secs_f64();
    println!(
        "{} seeds passed in {seconds:.1} s ({:.1} seeds/s); {} {}, {} lines",
        arguments.count,
        arguments.count as f64 / seconds,
        work.into_inner(),
        arguments.tier.work_unit(),
        lines.into_inner()
    );
    ExitCode::SUCCESS
}
