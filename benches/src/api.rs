//! `api`: measures a master under load: large states, many watchers, pollers during launches, and
//! tens of thousands of agents.
//!
//! The master process, the frameworks and the protocol are real. The agents are simulated in
//! another process (`mezzo-agent-simulated`): they execute nothing, and a task lasts as long as its
//! command specifies. Only `guarded` uses real agents.
//!
//! - `fixture`: a master with simulated agents.
//! - `load`: frameworks that launch tasks.
//! - `http`: a minimal HTTP client.
//! - `state`, `watchers`, `pollers`, `scale`, `secured`, `guarded`: one benchmark each.
//!
//! All processes share the machine's CPUs, so each result includes the cost of generating the load.
//! The master uses transparent huge pages, as advised for large clusters, and the frameworks use
//! compact updates, like Mezzo's schedulers. The crate's tests run these benchmarks with twenty
//! agents, and check their correctness but not their speed.

mod fixture;
mod guarded;
mod http;
mod load;
mod pollers;
mod scale;
mod secured;
mod state;
mod watchers;

use std::future::Future;
use std::path::Path;

use anyhow::{Context, Result};

pub use self::fixture::Fixture;
pub use self::http::Chunks;
pub use self::load::{Load, TaskDuration};
pub use self::pollers::run_batch;
pub use self::secured::Keys;
use crate::launch;
use crate::result::Measurement;

/// The parameters of each API benchmark, such as the number of agents.
struct Sizes {
    state: state::Size,
    watchers: watchers::Size,
    pollers: pollers::Size,
    scale: scale::Size,
    secured: secured::Size,
    guarded: guarded::Size,
}

/// Returns the benchmark parameters, such as the number of agents: `QUICK` for a run with
/// `--quick`, otherwise `FULL`. The docs quote the results of `FULL`.
fn sizes(sizes: &launch::Sizes) -> &'static Sizes {
    if sizes.quick { &QUICK } else { &FULL }
}

/// Returns the parameters of `api/scale`.
pub fn scale_size(launch_sizes: &launch::Sizes) -> &'static scale::Size {
    &sizes(launch_sizes).scale
}

static FULL: Sizes = Sizes {
    state: state::Size { agents: 20_000, tasks_per_agent: 20, frameworks: 20, reads: 20 },
    watchers: watchers::Size { agents: 500, watchers: 1000, updates_per_second: 3000, seconds: 20 },
    pollers: pollers::Size { agents: 1000, pollers: 20, rounds: 7, tasks: 20_000 },
    scale: scale::Size {
        agents: 50_000,
        frameworks: 200,
        launches_per_second: 3333,
        light_load_per_second: 1000,
        step_per_second: 400,
        mean_s: 30.0,
        warm_up_s: 45,
        seconds: 60,
    },
    secured: secured::Size { agents: 1000, rounds: 41, tasks: 5000, calls: 200 },
    guarded: guarded::Size { rounds: 41, tasks: 100 },
};

static QUICK: Sizes = Sizes {
    state: state::Size { agents: 1000, tasks_per_agent: 20, frameworks: 5, reads: 5 },
    watchers: watchers::Size { agents: 100, watchers: 100, updates_per_second: 900, seconds: 5 },
    pollers: pollers::Size { agents: 100, pollers: 20, rounds: 3, tasks: 500 },
    scale: scale::Size {
        agents: 2000,
        frameworks: 20,
        launches_per_second: 400,
        light_load_per_second: 200,
        step_per_second: 100,
        mean_s: 10.0,
        warm_up_s: 15,
        seconds: 10,
    },
    secured: secured::Size { agents: 100, rounds: 5, tasks: 2000, calls: 50 },
    guarded: guarded::Size { rounds: 9, tasks: 100 },
};

/// The callback that receives each measurement.
type Report<'a> = &'a mut dyn FnMut(Measurement);

/// Runs the benchmark `api/state`.
///
/// # Errors
/// Like all benchmarks here, fails if the master or the agents cannot start or misbehave.
pub fn state(launch_sizes: &launch::Sizes, report: Report<'_>) -> Result<()> {
    run("state", state::measure(&sizes(launch_sizes).state), report)
}

/// Runs the benchmark `api/watchers`.
pub fn watchers(launch_sizes: &launch::Sizes, report: Report<'_>) -> Result<()> {
    run("watchers", watchers::measure(&sizes(launch_sizes).watchers), report)
}

/// Runs the benchmark `api/pollers`.
pub fn pollers(launch_sizes: &launch::Sizes, report: Report<'_>) -> Result<()> {
    run("pollers", pollers::measure(&sizes(launch_sizes).pollers), report)
}

/// Runs the benchmark `api/scale`.
pub fn scale(launch_sizes: &launch::Sizes, report: Report<'_>) -> Result<()> {
    run("scale", scale::measure(&sizes(launch_sizes).scale), report)
}

/// Compares the master of `api/scale` with the master of the program `other`.
pub fn compare_scale(other: &Path, report: Report<'_>) -> Result<()> {
    // With shorter tasks, as many tasks end as start after a shorter warm-up.
    let size = scale::Size { mean_s: 8.0, warm_up_s: 15, seconds: 30, ..FULL.scale };
    run("scale", scale::comparison::measure(other, &size), report)
}

/// Runs the benchmark `api/secured`.
pub fn secured(launch_sizes: &launch::Sizes, report: Report<'_>) -> Result<()> {
    run("secured", secured::measure(&sizes(launch_sizes).secured), report)
}

/// Runs the benchmark `api/guarded`.
pub fn guarded(launch_sizes: &launch::Sizes, report: Report<'_>) -> Result<()> {
    run("guarded", guarded::measure(&sizes(launch_sizes).guarded), report)
}

fn run(
    name: &str,
    work: impl Future<Output = Result<Vec<Measurement>>>,
    report: Report<'_>,
) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.context("cannot start the async runtime")?;
    let measurements =
        runtime.block_on(work).with_context(|| format!("bench `api/{name}` failed"))?;

    for measurement in measurements {
        report(measurement);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a benchmark on a small cluster. Checks the responses but not the timings.
    fn run_small<F: Future<Output = Result<Vec<Measurement>>>>(work: F) -> Vec<&'static str> {
        let mut names = Vec::new();
        run("small", work, &mut |measurement| names.push(measurement.name))
            .expect("the benchmark should succeed");
        names
    }

    #[test]
    fn state_bench_reads_complete_state() {
        let size = state::Size { agents: 20, tasks_per_agent: 3, frameworks: 2, reads: 2 };
        let names = run_small(state::measure(&size));
        for name in ["api/state", "api/state-json", "api/legacy-state", "api/legacy-tasks"] {
            assert!(names.contains(&name), "{name}: {names:?}");
        }
    }

    #[test]
    fn pollers_bench_runs() {
        let size = pollers::Size { agents: 20, pollers: 3, rounds: 2, tasks: 20 };
        assert_eq!(run_small(pollers::measure(&size)).len(), 2);
    }

    #[test]
    fn secured_bench_runs() {
        let size = secured::Size { agents: 5, rounds: 2, tasks: 20, calls: 3 };
        assert_eq!(run_small(secured::measure(&size)).len(), 3);
    }

    #[test]
    fn guarded_bench_runs() {
        let size = guarded::Size { rounds: 2, tasks: 5 };
        assert_eq!(run_small(guarded::measure(&size)), ["api/guarded-launches"]);
    }

    #[test]
    fn scale_bench_runs() {
        let size = scale::Size {
            agents: 20,
            frameworks: 3,
            launches_per_second: 50,
            light_load_per_second: 20,
            step_per_second: 15,
            mean_s: 0.2,
            warm_up_s: 1,
            seconds: 2,
        };
        let names = run_small(scale::measure(&size));
        assert!(names.contains(&"api/scale-cpu") && names.contains(&"api/scale-memory"));
    }
}
