//! One round on one system: a fresh cluster, a first task, long-running tasks, and a batch.

use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::probe::Probe;
use super::system::System;
use super::{mesos, network};
use crate::counters;
use crate::launch::Sizes;
use crate::result::Times;

/// Pause before memory is measured, so that the helper processes of finished tasks can exit.
const MEMORY_PAUSE: Duration = Duration::from_secs(1);

/// Pause between tasks that are launched one at a time. It lets the measured system handle the
/// previous task's status update.
const TASK_PAUSE: Duration = Duration::from_millis(100);

/// Names of the processes whose memory does not count.
const UNCOUNTED: [&str; 5] = [
    // The tasks' own processes.
    "sleep",
    // The processes that wrap Mesos or Nomad in namespaces.
    "unshare",
    "sh",
    // The benchmark runs its own program in place of Mesos' executor. That process's memory says
    // nothing about Mesos.
    mesos::executor::NAME,
    // This child of Mezzo's master shares the master's address space. Including it would count the
    // master's memory twice.
    "mezzo-memory",
];

/// A function that starts a system.
pub type Start = dyn Fn() -> Result<Box<dyn System>> + Send;

/// Sample sizes.
pub struct Workload {
    pub rounds: usize,
    /// Number of long-running tasks in a round.
    pub long_tasks: usize,
    /// Number of tasks in a round's batch.
    pub batch_tasks: usize,
    /// Makes the first task and the tasks of the batch exit immediately.
    pub has_short_tasks: bool,
}

impl Workload {
    pub fn of(sizes: &Sizes) -> Workload {
        if sizes.quick {
            Workload { rounds: 1, long_tasks: 5, batch_tasks: 20, has_short_tasks: true }
        } else {
            Workload { rounds: 3, long_tasks: 25, batch_tasks: 100, has_short_tasks: true }
        }
    }
}

/// The results of one system in one round.
#[derive(Debug, Default)]
pub struct Sample {
    pub first_task_ms: f64,
    pub latency_ms: f64,
    pub tasks_per_second: f64,
    pub idle_mib: f64,
    pub per_task_kib: f64,
}

/// Starts a system, runs the workload once, and removes the system.
pub fn measure(start: &Start, workload: &Workload) -> Result<Sample> {
    // Flush the disk first. Otherwise this system's syncs would wait for the previous system's
    // writes.
    nix::unistd::sync();
    let probe = Probe::bind(Ipv4Addr::LOCALHOST)?;
    let begin = Instant::now();
    let mut system = start()?;
    let sample = run_workload(&mut *system, &probe, workload, begin);
    sample.with_context(|| format!("logs: {}\nthe workload failed", system.logs()))
}

fn run_workload(
    system: &mut dyn System,
    probe: &Probe,
    workload: &Workload,
    begin: Instant,
) -> Result<Sample> {
    let short_task = probe.script()?;
    let long_task = format!("{short_task}; exec /bin/sleep 600");
    let batch_task = if workload.has_short_tasks { &short_task } else { &long_task };
    let mut launch = |script: &str, count: usize| -> Result<Duration> {
        let submitted = Instant::now();
        system.submit(script, count)?;
        probe.wait_for(count)?;
        Ok(submitted.elapsed())
    };

    launch(batch_task, 1)?;
    let first_task = begin.elapsed();
    let idle_kib = settled_memory_kib()?;

    let mut latencies = Times::default();
    for _ in 0..workload.long_tasks {
        sleep(TASK_PAUSE);
        latencies.add(launch(&long_task, 1)?);
    }
    let loaded_kib = settled_memory_kib()?;

    // Run the batch after measuring memory. The system keeps records of finished tasks, which would
    // inflate the memory figures.
    let batch = launch(batch_task, workload.batch_tasks)?;
    Ok(Sample {
        first_task_ms: first_task.as_secs_f64() * 1e3,
        latency_ms: latencies.quantile_ms(0.5),
        tasks_per_second: workload.batch_tasks as f64 / batch.as_secs_f64(),
        idle_mib: idle_kib / 1024.0,
        per_task_kib: (loaded_kib - idle_kib) / workload.long_tasks as f64,
    })
}

/// Pauses, and returns the total PSS of the daemons and their helper processes.
fn settled_memory_kib() -> Result<f64> {
    sleep(MEMORY_PAUSE);
    let is_counted = |pid: &i32| {
        let name = std::fs::read_to_string(format!("/proc/{pid}/comm"));
        name.is_ok_and(|name| !UNCOUNTED.contains(&name.trim_end()))
    };
    let counted = network::processes()?.into_iter().filter(is_counted);
    // Ignore read errors: a process may have exited since it was listed.
    Ok(counted.filter_map(|pid| counters::memory_kib(pid).ok()).sum())
}
