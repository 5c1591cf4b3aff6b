//! `rivals`: runs the same workload on Mezzo, Mesos and Nomad.
//!
//! - `round`: the workload and its measurements.
//! - `probe`: observes the start of tasks.
//! - `network`: the benchmark's network namespace.
//! - `contest`: lets two systems take turns, and turns their samples into results.
//! - `figure`: the measured quantities.
//! - `system`: the interface that `mezzo`, `apps`, `mesos` and `nomad` implement.
//! - `framework`: the scheduler that drives both Mezzo and Mesos.
//! - `daemon`: runs and removes a rival's processes.
//! - `client`: JSON over HTTP.
//!
//! # Method
//! The benchmark needs x86-64 and `micromamba`, `mamba` or `conda`. Its first run installs Nomad
//! 1.11 from conda-forge and Mesos 1.11 from PyPI into `target/rivals` and `target/libmesos`.
//!
//! Mezzo and each rival take turns for three rounds, in alternating order. Each turn starts a fresh
//! cluster of one node. A task is a Bash command, and counts as running when its UDP datagram
//! arrives, so delays in a system's status reports do not count.
//!
//! - `first-task`: from the start of the daemons until the first task runs. That includes the
//!   election, before which Nomad waits 1 to 2 s.
//! - `memory-idle`: the PSS of all processes, one second after that task, which exits at once.
//! - `latency`: from the submission until the task runs, for 25 long-running tasks, one at a time.
//! - `memory-per-task`: the growth while those tasks run, divided by 25. Helper processes count;
//!   the tasks and kernel memory do not.
//! - `throughput`: 100 short tasks in one request, while the 25 tasks keep running.
//!
//! The systems do not do the same work:
//!
//! - Mezzo runs master, agent and launcher without tuning, and stores its state on disk. A task
//!   gets cgroups, namespaces, seccomp and an init process. The framework already holds an offer.
//! - Mesos stores its state on disk, gets the same calls, and isolates nothing (the launcher
//!   `posix`). Its master makes offers every 5 ms, and its agent waits at most 5 ms before it
//!   registers. Both settings default to 1 s.
//! - Nomad keeps its state in memory, and isolates nothing (`raw_exec`). A task is a batch job that
//!   Nomad must still schedule, and gets an executor and a log collector. Update checks, the
//!   detection of clouds, unused drivers and the collection of finished allocations are off.
//!
//! The rows `apps-…-nomad` remove two differences: Mezzo must schedule each task as a new app, and
//! Nomad's log collector is off. All tasks keep running there, because the app scheduler would
//! replace a task that ends.
//!
//! Each turn removes its processes, cgroups and files, also after an error. If a signal kills the
//! benchmark, the rivals exit too, but the temporary directory and Mezzo's processes can remain.

pub mod apps;
mod client;
mod contest;
pub mod daemon;
mod figure;
mod framework;
pub mod mesos;
mod mezzo;
pub mod network;
pub mod nomad;
pub mod probe;
mod round;
pub mod system;

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use self::apps::Apps;
use self::contest::{Contest, Side};
use self::figure::Figure;
use self::mesos::Mesos;
use self::mezzo::Mezzo;
use self::nomad::Nomad;
use self::round::Workload;
use crate::launch::Sizes;
use crate::result::Measurement;

const INSTALL_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/rivals/install.sh");

/// Runs `rivals/mesos`.
///
/// # Errors
/// Like all benchmarks here, fails if a system cannot be installed or started, or a task does not
/// run.
pub fn run_mesos(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let libmesos = install_with(mezzo_tests_harness::LIBMESOS_INSTALLER, "libmesos")?;
    let contest = Contest {
        ours: Side::new(mezzo::SETUP, Mezzo::start),
        theirs: Side::new(mesos::SETUP, move || Mesos::start(&libmesos)),
        workload: Workload::of(sizes),
        rows: &[
            ("rivals/first-task-mesos", Figure::FirstTask),
            ("rivals/latency-mesos", Figure::Latency),
            ("rivals/throughput-mesos", Figure::Throughput { goal_ratio: Some(5.0) }),
            ("rivals/memory-idle-mesos", Figure::IdleMemory),
            ("rivals/memory-per-task-mesos", Figure::MemoryPerTask),
        ],
    };
    contest.run(report)
}

/// Runs `rivals/nomad`.
pub fn run_nomad(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let prefix = install()?.join("nomad");
    let contest = Contest {
        ours: Side::new(mezzo::SETUP, Mezzo::start),
        theirs: Side::new(nomad::SETUP, move || Nomad::start(&prefix)),
        workload: Workload::of(sizes),
        rows: &[
            ("rivals/first-task-nomad", Figure::FirstTask),
            ("rivals/latency-nomad", Figure::Latency),
            ("rivals/throughput-nomad", Figure::Throughput { goal_ratio: None }),
            ("rivals/memory-idle-nomad", Figure::IdleMemory),
            ("rivals/memory-per-task-nomad", Figure::MemoryPerTask),
        ],
    };
    contest.run(report)
}

/// Runs `rivals/apps`, in which Mezzo also schedules its tasks, and Nomad collects no logs.
pub fn run_apps(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let prefix = install()?.join("nomad");
    let setup = format!("{}, without its log collector", nomad::SETUP);
    let contest = Contest {
        ours: Side::new(&format!("{}, through /v2/apps", mezzo::SETUP), Apps::start),
        theirs: Side::new(&setup, move || Nomad::start(&prefix).map(Nomad::without_logs)),
        // The app scheduler would replace a task that ends.
        workload: Workload { has_short_tasks: false, ..Workload::of(sizes) },
        rows: &[
            ("rivals/apps-latency-nomad", Figure::Latency),
            ("rivals/apps-throughput-nomad", Figure::Throughput { goal_ratio: None }),
            ("rivals/apps-memory-per-task-nomad", Figure::MemoryPerTask),
        ],
    };
    contest.run(report)
}

/// Installs the rivals, and returns the parent of their directories `nomad`, `kubernetes` and
/// `proxies`.
pub fn install() -> Result<PathBuf> {
    install_with(INSTALL_SCRIPT, "rivals")
}

/// Runs the script `installer` on the directory `name` below Cargo's target directory, and returns
/// that directory.
pub fn install_with(installer: &str, name: &str) -> Result<PathBuf> {
    let executable = std::env::current_exe().context("cannot locate this executable")?;
    let target = executable
        .ancestors()
        .nth(2)
        .context("this executable is not in Cargo's `target` directory")?;
    let directory = target.join(name);

    let mut script = Command::new("bash");
    // Stdout is reserved for results.
    script.arg(installer).arg(&directory).stdout(std::io::stderr());
    let status = script.status().context("cannot start bash")?;
    ensure!(status.success(), "{installer} failed with {status}");
    Ok(directory)
}
