//! `launch`: measures the latency and cost of tasks on a real master and a real agent.
//!
//! - `driver`: the framework that drives these benchmarks.
//! - `start`: startup time of the daemons.
//! - `rate`: completed tasks per second, compared with crun and with minimal launch
//!   implementations.
//! - `cost`: CPU time, system calls, context switches and bytes per task.
//! - `comparison`: the same costs and the agent's restart, compared with another build of Mezzo.
//! - `open_loop`: latency and disk syncs at a fixed launch rate.
//! - `exec`: the agent's time from launch request to exec.
//! - `many_tasks`: exit latency, memory, idle CPU and recovery with a thousand running tasks.
//!
//! # Where the cost is
//! A launch consists of one sync of the master's log, the sandbox, the cgroups, a fork into new
//! namespaces, about twenty mounts, two execs, and the messages. More than half of its CPU time is
//! in the kernel, where cgroups, forks and the mount namespace are the largest items. Isolation
//! needs most of that work. No function of the agent stands out.
//!
//! A launch reads back no limit of CPU or memory, and the agent does not search the v1 hierarchies
//! after a pid namespace has ended. Launches of one user share a lookup in the name service for one
//! second. Together these savings are small.
//!
//! When a command exits, its init process writes the exit status file and exits. The status then
//! travels through launcher, agent and master without a sync, a timer or polling. The launcher sees
//! the exit only after the kernel has removed the container's processes and namespaces. Init could
//! report it earlier, but other processes of the task might then still use resources that the
//! master offers again. A safe early report would need a second message that frees the resources.

pub mod comparison;
mod cost;
mod driver;
mod exec;
mod many_tasks;
mod open_loop;
pub mod output;
mod rate;
mod start;

use std::future::Future;

use anyhow::{Context, Result};
use mezzo_tests_harness::{Cluster, Options};
use tokio::runtime::Runtime;

use crate::result::Measurement;
pub use driver::Driver;

/// Sample sizes of the benchmarks.
pub struct Sizes {
    /// True for a quick run, whose samples are too small for the docs.
    pub quick: bool,
    /// Number of rounds for sequential measurements.
    pub rounds: usize,
    /// Number of batches.
    pub batches: usize,
    /// Tasks in a batch.
    pub batch: usize,
    /// Number of containers that `crun` or Podman runs in one comparison with Mezzo.
    pub crun: usize,
    /// Number of times that each daemon is started.
    pub starts: usize,
    /// Number of tasks that run at the same time while exit latency, memory per task, idle CPU and
    /// agent recovery are measured (module `many_tasks`).
    pub concurrent_tasks: usize,
    /// Number of agent restarts while `concurrent_tasks` tasks are running.
    pub recoveries: usize,
    /// Duration of the fixed-rate measurements and of the idle agent's measurement, in seconds.
    pub seconds: u32,
    /// Size of the data that the benchmark `backups` backs up, in MiB.
    pub backup_mib: u64,
}

impl Sizes {
    /// The sizes for the figures in the docs.
    pub const FULL: Sizes = Sizes {
        quick: false,
        rounds: 300,
        batches: 15,
        batch: 200,
        crun: 20,
        starts: 9,
        concurrent_tasks: 1000,
        recoveries: 5,
        seconds: 20,
        backup_mib: 2048,
    };

    /// Small sizes, to check quickly whether a change helped.
    pub const QUICK: Sizes = Sizes {
        quick: true,
        rounds: 30,
        batches: 3,
        batch: 100,
        crun: 5,
        starts: 3,
        concurrent_tasks: 100,
        recoveries: 2,
        seconds: 3,
        backup_mib: 128,
    };
}

/// Runs all launch benchmarks and reports each measurement as soon as it is ready.
///
/// # Errors
/// The cluster cannot be started, or a task does not run as expected.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let mut cluster = Cluster::start(options())?;
    let result = runtime()?.block_on(run_all(&mut cluster, sizes, report));
    result.with_context(|| format!("logs: {}\nbench `launch` failed", cluster.logs()))
}

pub fn options() -> Options {
    // Advertise more resources than the machine has, so that all tasks fit.
    let resources = "cpus:4000;mem:4000000;disk:4000000".to_owned();
    Options { resources, ..Options::default() }
}

pub fn runtime() -> Result<Runtime> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    runtime.context("cannot start the async runtime")
}

async fn run_all(
    cluster: &mut Cluster,
    sizes: &Sizes,
    report: &mut dyn FnMut(Measurement),
) -> Result<()> {
    let mut report = |measurements: Vec<Measurement>| {
        for measurement in measurements {
            report(measurement);
        }
    };
    report(step("start to serving", async { start::measure(sizes) }).await?);

    let mut driver = Driver::connect(cluster.address()).await?;
    report(step("open loop", open_loop::latency(&mut driver, sizes)).await?);
    report(step("request to exec", exec::measure(&mut driver, cluster, sizes)).await?);
    report(step("rate", rate::measure(&mut driver, sizes)).await?);
    let tasks = sizes.batch * sizes.batches / 2;
    report(step("cost", cost::measure(&mut driver, cluster, tasks)).await?);
    report(step("syncs", open_loop::syncs(&mut driver, cluster, sizes)).await?);
    report(step("many tasks", many_tasks::measure(&mut driver, cluster, sizes)).await?);
    driver.teardown().await
}

async fn step<T>(name: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
    eprintln!("  {name}");
    work.await.with_context(|| format!("the measurement '{name}' failed"))
}
