//! The workload of the Mesos paper (NSDI 2011, §6.5): tens of thousands of agents with up to two
//! tasks each, tasks of about 30 s, and 200 frameworks.
//!
//! Keeping 50,000 agents full takes 3,333 launches per second. The rows `…-calm` use 1,000.
//!
//! - `scale-delay`: the 99th percentile from ACCEPT until the framework has `TASK_RUNNING`.
//! - `scale-sustained`: the highest rate at which that delay stays below 50 ms, in steps of 400.
//! - `scale-cpu`: all CPU time of the master, including pings and heartbeats, per started task.
//! - `scale-life`: the 99th percentile from ACCEPT to `TASK_FINISHED`, minus the task's run time.
//! - `scale-newcomer`: the median of that time for five new frameworks, with their connections.
//! - `scale-memory-agent`: the master's memory per idle agent. The note has that of the simulator.
//!
//! The master's profile is flat: the kernel's TCP takes about 22 %, core and allocator 16 %, HTTP/2
//! 15 %, tokio 10 %, and the replicated log 8 %. Moving messages costs more than deciding, because
//! the master forwards each status update and its acknowledgement. The agents also get 3,333 pings
//! and up to 5,000 heartbeats per second, so fewer messages per task gain little.

pub mod comparison;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use mezzo_sdk::v1::TaskState;
use mezzo_sdk::{Event, Framework, OfferCapacity, Scheduler, Task};
use tokio::task::JoinSet;

use super::fixture::Fixture;
use super::load::{Load, TaskDuration};
use crate::conditions::Conditions;
use crate::counters;
use crate::result::{Goal, Measurement, Times};

pub struct Size {
    pub agents: u32,
    pub frameworks: usize,
    pub launches_per_second: u32,
    /// A lower launch rate that does not saturate the machine. The benchmark measures this rate
    /// first.
    pub light_load_per_second: u32,
    /// Distance between the rates that the benchmark tries between the light and the full load.
    pub step_per_second: usize,
    /// Mean run time of a task. The standard deviation is a third of the mean.
    pub mean_s: f64,
    pub warm_up_s: u32,
    pub seconds: u32,
}

/// Number of frameworks that subscribe under load and run one task each.
const NEW_FRAMEWORKS: u32 = 5;
/// Run time of the one task that each of the `NEW_FRAMEWORKS` frameworks launches. The value is
/// from the Mesos paper. The benchmark caps it at a quarter of the measurement's duration.
const NEW_FRAMEWORK_RUN_TIME: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(120);
/// The 99th percentile of the time from ACCEPT to TASK_RUNNING that a sustained rate stays below.
const DELAY_GOAL_MS: f64 = 50.0;
const MIB: f64 = 1024.0;
const LIGHT_LOAD_CPU_ROW: &str = "api/scale-cpu-calm";

pub async fn measure(size: &Size) -> Result<Vec<Measurement>> {
    let mut fixture = Fixture::start()?;
    let result = measure_on(&mut fixture, size).await;
    result.with_context(|| format!("logs: {}", fixture.logs()))
}

async fn measure_on(fixture: &mut Fixture, size: &Size) -> Result<Vec<Measurement>> {
    let mut load = populate(fixture, size).await?;
    let pids = PerProcess { master: fixture.master_pid()?, simulators: fixture.simulators_pid()? };
    let idle_kib = pids.read(counters::resident_kib)?;

    let light_load = measure_rate(&mut load, pids.master, size.light_load_per_second, size).await?;
    let steps = measure_steps(&mut load, pids.master, size).await?;
    let full_load = measure_full_load(&mut load, fixture.address(), pids, size).await?;

    let report = Report { size, idle_kib, light_load, steps, full_load };
    let mut rows = report.throughput_rows();
    rows.push(report.sustained_row());
    rows.extend(report.latency_rows());
    rows.extend(report.memory_rows(fixture.empty_kib));
    rows.push(report.registration_row(fixture.registration_time()));
    Ok(rows)
}

/// One value for the master's process, and one for the process of the simulated agents.
#[derive(Clone, Copy)]
struct PerProcess<T> {
    master: T,
    simulators: T,
}

impl PerProcess<i32> {
    /// Reads a counter of both process ids.
    fn read(self, counter: impl Fn(i32) -> Result<f64>) -> Result<PerProcess<f64>> {
        Ok(PerProcess { master: counter(self.master)?, simulators: counter(self.simulators)? })
    }
}

/// All results of one run.
struct Report<'a> {
    size: &'a Size,
    /// Resident memory before the first launch.
    idle_kib: PerProcess<f64>,
    light_load: PartialLoad,
    steps: Vec<PartialLoad>,
    full_load: FullLoad,
}

impl Report<'_> {
    fn throughput_rows(&self) -> Vec<Measurement> {
        let Self { size, light_load, .. } = self;
        let FullLoad { started_per_second: rate, elapsed_s: elapsed, cpu_s, .. } = self.full_load;
        let agents = size.agents;

        vec![
            self.row(
                "api/scale-launches",
                rate,
                "tasks/s",
                Some(Goal::AtLeast(0.98 * f64::from(size.launches_per_second))),
                format!(
                    "tasks started per second over {elapsed:.0} s: {agents} simulated agents with \
                     at most two tasks each, {} frameworks, mean task duration {:.0} s, {} \
                     launches/s requested; CPU use in cores: master {:.2}, simulated agents {:.2}",
                    size.frameworks,
                    size.mean_s,
                    size.launches_per_second,
                    cpu_s.master / elapsed,
                    cpu_s.simulators / elapsed,
                ),
            ),
            self.row(
                "api/scale-cpu",
                cpu_s.master * 1e6 / (rate * elapsed),
                "us/task",
                None,
                format!(
                    "all CPU time of the master divided by the started tasks, at {rate:.0} \
                     launches/s"
                ),
            ),
            self.row(
                LIGHT_LOAD_CPU_ROW,
                light_load.cpu_us_per_task,
                "us/task",
                None,
                format!("as api/scale-cpu, at {:.0} launches/s", light_load.started_per_second),
            ),
        ]
    }

    /// Reports the highest rate up to which all measured rates met [`DELAY_GOAL_MS`], or 0.
    fn sustained_row(&self) -> Measurement {
        let Self { light_load, steps, full_load, .. } = self;
        let mut results = Vec::new();
        for step in std::iter::once(light_load).chain(steps) {
            results.push((step.started_per_second, step.to_running.quantile_ms(0.99)));
        }
        results.push((full_load.started_per_second, full_load.to_running.quantile_ms(0.99)));

        let sustained = results.iter().take_while(|(_, delay_ms)| *delay_ms < DELAY_GOAL_MS);
        let highest = sustained.map(|(rate, _)| *rate).fold(0.0, f64::max);
        let delays = results.iter().map(|(rate, ms)| format!("{ms:.1} ms at {rate:.0}/s"));
        let note = format!(
            "highest launch rate at which 99 % of the tasks run within {DELAY_GOAL_MS} ms of their \
             ACCEPT; 99th percentiles: {}",
            Vec::from_iter(delays).join(", "),
        );
        self.row("api/scale-sustained", highest, "tasks/s", None, note)
    }

    fn latency_rows(&self) -> Vec<Measurement> {
        let Self { size, light_load, .. } = self;
        let FullLoad { to_running, overhead, new_framework_times, .. } = &self.full_load;

        vec![
            self.row(
                "api/scale-delay",
                to_running.quantile_ms(0.99),
                "ms",
                Some(Goal::AtMost(DELAY_GOAL_MS)),
                format!(
                    "time from ACCEPT until the framework receives TASK_RUNNING, 99th percentile \
                     of {} tasks; median {:.3} ms, longest {:.3} ms; simulated tasks start \
                     instantly",
                    to_running.len(),
                    to_running.quantile_ms(0.5),
                    to_running.quantile_ms(1.0),
                ),
            ),
            self.row(
                "api/scale-delay-calm",
                light_load.to_running.quantile_ms(0.99),
                "ms",
                Some(Goal::AtMost(DELAY_GOAL_MS)),
                format!(
                    "as api/scale-delay, with {} launches/s requested and {:.0} achieved; median \
                     {:.3} ms, longest {:.3} ms",
                    size.light_load_per_second,
                    light_load.started_per_second,
                    light_load.to_running.quantile_ms(0.5),
                    light_load.to_running.quantile_ms(1.0),
                ),
            ),
            self.row(
                "api/scale-life",
                overhead.quantile_ms(0.99),
                "ms",
                None,
                format!(
                    "time from ACCEPT to TASK_FINISHED minus the task's run time, 99th percentile \
                     of {} tasks; median {:.3} ms",
                    overhead.len(),
                    overhead.quantile_ms(0.5),
                ),
            ),
            self.row(
                "api/scale-newcomer",
                new_framework_times.quantile_ms(0.5),
                "ms",
                None,
                format!(
                    "time that a new framework needs to subscribe and run one task, minus the \
                     task's run time of {} s; median of {NEW_FRAMEWORKS} frameworks; longest {:.1} \
                     ms; the Mesos paper reports less than 1 s, with its simulated agents spread \
                     over 99 machines",
                    new_framework_run_time(size).as_secs_f64(),
                    new_framework_times.quantile_ms(1.0),
                ),
            ),
        ]
    }

    /// `empty_kib` is the resident memory of a master without agents.
    fn memory_rows(&self, empty_kib: f64) -> Vec<Measurement> {
        let Self { size, idle_kib, .. } = self;
        let FullLoad { resident_kib, bench_kib, .. } = self.full_load;
        let agents = size.agents;
        let total = resident_kib.master + resident_kib.simulators + bench_kib;

        vec![
            self.row(
                "api/scale-memory",
                total / MIB / MIB,
                "GiB",
                Some(Goal::AtMost(8.0)),
                format!(
                    "sum of the resident memory under load: master {:.0} MiB, simulated agents \
                     {:.0} MiB, benchmark process with the frameworks {:.0} MiB",
                    resident_kib.master / MIB,
                    resident_kib.simulators / MIB,
                    bench_kib / MIB,
                ),
            ),
            self.row(
                "api/scale-memory-agent",
                (idle_kib.master - empty_kib) / f64::from(agents),
                "KiB/agent",
                Some(Goal::AtMost(20.0)),
                format!(
                    "resident memory of the master with {agents} idle agents, all offered to {} \
                     frameworks, minus that of an empty master; the simulator uses another {:.1} \
                     KiB per agent",
                    size.frameworks,
                    idle_kib.simulators / f64::from(agents),
                ),
            ),
        ]
    }

    fn registration_row(&self, time: Duration) -> Measurement {
        let agents = self.size.agents;
        self.row(
            "api/scale-join",
            f64::from(agents) / time.as_secs_f64(),
            "agents/s",
            None,
            format!(
                "registration rate; time from the start of the simulator until all {agents} agents \
                 were registered: {:.1} s",
                time.as_secs_f64(),
            ),
        )
    }

    fn row(
        &self,
        name: &'static str,
        value: f64,
        unit: &'static str,
        goal: Option<Goal>,
        note: String,
    ) -> Measurement {
        let conditions = self.full_load.conditions.clone();
        Measurement { name, value, unit, goal, baseline: None, conditions, note }
    }
}

/// Subscribes the frameworks and registers the agents.
async fn populate(fixture: &mut Fixture, size: &Size) -> Result<Load> {
    let task_duration = TaskDuration::Normal(size.mean_s);
    let load = Load::subscribe(fixture.address(), size.frameworks, task_duration).await?;
    eprintln!("  {} agents", size.agents);
    fixture.start_agents(size.agents, "cpus:2;mem:2048")?;
    Ok(load)
}

/// The results at a launch rate below the full rate.
struct PartialLoad {
    started_per_second: f64,
    /// CPU time of the master for each started task.
    cpu_us_per_task: f64,
    /// Times from ACCEPT to TASK_RUNNING.
    to_running: Times,
}

/// Raises the launch rate step by step from the light load, until a rate misses [`DELAY_GOAL_MS`].
async fn measure_steps(load: &mut Load, master_pid: i32, size: &Size) -> Result<Vec<PartialLoad>> {
    let rates = size.light_load_per_second..size.launches_per_second;
    let mut steps = Vec::new();
    for rate in rates.step_by(size.step_per_second).skip(1) {
        let step = measure_rate(load, master_pid, rate, size).await?;
        let delay_ms = step.to_running.quantile_ms(0.99);
        steps.push(step);
        if delay_ms >= DELAY_GOAL_MS {
            break;
        }
    }
    Ok(steps)
}

/// Launches `rate` tasks per second.
async fn measure_rate(
    load: &mut Load,
    master_pid: i32,
    rate: u32,
    size: &Size,
) -> Result<PartialLoad> {
    eprintln!("  {rate} launches/s");
    load.request_at_rate(rate, Duration::from_secs(size.warm_up_s.into())).await?;

    load.start_recording();
    let begin = Instant::now();
    let before = load.counts().started;
    let cpu_before = counters::cpu_seconds(master_pid, false)?;
    load.request_at_rate(rate, Duration::from_secs(size.seconds.into()) / 2).await?;

    let cpu_used = counters::cpu_seconds(master_pid, false)? - cpu_before;
    let started = (load.counts().started - before) as f64;
    let started_per_second = started / begin.elapsed().as_secs_f64();

    let to_running = times(load.take_latencies().to_running);
    if to_running.len() == 0 {
        bail!("no task started at {rate} launches/s: {:?}", load.counts());
    }
    Ok(PartialLoad { started_per_second, cpu_us_per_task: cpu_used * 1e6 / started, to_running })
}

/// The results at the full launch rate.
struct FullLoad {
    conditions: Conditions,
    elapsed_s: f64,
    started_per_second: f64,
    cpu_s: PerProcess<f64>,
    resident_kib: PerProcess<f64>,
    /// Resident memory of this process, which runs the frameworks.
    bench_kib: f64,
    /// Times from ACCEPT to TASK_RUNNING.
    to_running: Times,
    /// Times from ACCEPT to TASK_FINISHED, minus the task's run time.
    overhead: Times,
    new_framework_times: Times,
}

/// Launches tasks at `size.launches_per_second`, while new frameworks subscribe at `address`.
async fn measure_full_load(
    load: &mut Load,
    address: &str,
    pids: PerProcess<i32>,
    size: &Size,
) -> Result<FullLoad> {
    eprintln!("  {} launches/s", size.launches_per_second);
    load.request_at_rate(size.launches_per_second, Duration::from_secs(size.warm_up_s.into()))
        .await?;

    let cpu_seconds = |pid| counters::cpu_seconds(pid, false);
    let conditions = Conditions::now()?;
    let before = load.counts();
    let cpu_before = pids.read(cpu_seconds)?;
    load.start_recording();

    let mut new_frameworks = JoinSet::new();
    let time = Duration::from_secs(size.seconds.into());
    for number in 0..NEW_FRAMEWORKS {
        let wait = time / NEW_FRAMEWORKS / 2 * number;
        new_frameworks.spawn(run_new_framework(
            address.to_owned(),
            wait,
            new_framework_run_time(size),
        ));
    }

    let begin = Instant::now();
    load.request_at_rate(size.launches_per_second, time).await?;
    let elapsed_s = begin.elapsed().as_secs_f64();

    let after = load.counts();
    let recorded = load.take_latencies();
    let cpu_after = pids.read(cpu_seconds)?;
    let resident_kib = pids.read(counters::resident_kib)?;
    let bench_kib = counters::resident_kib(i32::try_from(std::process::id())?)?;

    let mut new_framework_times = Vec::new();
    while let Some(joined) = new_frameworks.join_next().await {
        new_framework_times.push(joined.context("a new framework ended early")??);
    }

    let to_running = times(recorded.to_running);
    let overhead = times(recorded.overhead);
    if to_running.len() == 0 || overhead.len() == 0 {
        bail!(
            "no task started or ended during the measurement; counts before: {before:?}, \
             after: {after:?}"
        );
    }

    Ok(FullLoad {
        conditions,
        elapsed_s,
        started_per_second: (after.started - before.started) as f64 / elapsed_s,
        cpu_s: PerProcess {
            master: cpu_after.master - cpu_before.master,
            simulators: cpu_after.simulators - cpu_before.simulators,
        },
        resident_kib,
        bench_kib,
        to_running,
        overhead,
        new_framework_times: Times::from_iter(new_framework_times),
    })
}

fn new_framework_run_time(size: &Size) -> Duration {
    NEW_FRAMEWORK_RUN_TIME.min(Duration::from_secs(size.seconds.into()) / 4)
}

fn times(micros: Vec<u64>) -> Times {
    Times::from_iter(micros.into_iter().map(Duration::from_micros))
}

/// Runs a new framework with one task. Returns the total time minus the task's run time.
async fn run_new_framework(master: String, wait: Duration, run_time: Duration) -> Result<Duration> {
    tokio::time::sleep(wait).await;
    let begin = Instant::now();
    let connected = Scheduler::connect(&master, Framework::new("newcomer", "nobody")).await;
    let (calls, mut events) = connected.context("a new framework cannot subscribe")?;

    let task = Task::command("one", "newcomer").cpus(1.0).mem(1024.0);
    let task = task.shell(format!("sleep {}", run_time.as_secs_f64()));

    let mut launched = false;
    loop {
        let event = tokio::time::timeout(TIMEOUT, events.next()).await;
        match event
            .context("a new framework timed out waiting for an event")?
            .context("the subscription of a new framework ended")?
        {
            Event::Offers(offers) => {
                for offer in offers {
                    let task_info =
                        if launched { None } else { OfferCapacity::of(&offer).fit(&task) };
                    if task_info.is_some() {
                        launched = true;
                        // This framework needs no more offers, so suppress them. It has the
                        // smallest share of the cluster, so the allocator would otherwise offer it
                        // all freed resources.
                        calls.suppress(Vec::new()).await?;
                    }
                    calls.launch(&offer, task_info.into_iter().collect()).await?;
                }
            }
            Event::Update(status) if status.state() == TaskState::TaskFinished => break,
            _ => {}
        }
    }

    let overhead = begin.elapsed().saturating_sub(run_time);
    calls.teardown().await.context("cannot tear down a new framework")?;
    Ok(overhead)
}
