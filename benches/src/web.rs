//! `web`: the web interface of a large cluster with simulated agents. `web/bench/measure.js` drives
//! Chromium.
//!
//! The cluster has 20,000 agents and 400,000 running tasks.
//!
//! - `first-rows`: until a new tab shows tasks, against a cluster with 100 tasks.
//! - `launches`: the slowdown from 100 connections that watch the overview, agents and tasks.
//! - `heap`: a tab's largest heap in five minutes of scrolling, with 200 launches a second.

mod tabs;

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use self::tabs::Tabs;
use crate::api::{Fixture, Load, TaskDuration, run_batch};
use crate::conditions::Conditions;
use crate::launch::Sizes;
use crate::result::{Baseline, Goal, Measurement, median};

struct Size {
    agents: u32,
    tasks: usize,
    rounds: u64,
    /// Number of tasks in one timed batch of launches.
    batch: usize,
    heap_seconds: u64,
}

const FULL: Size =
    Size { agents: 20_000, tasks: 400_000, rounds: 7, batch: 40_000, heap_seconds: 300 };
const QUICK: Size = Size { agents: 200, tasks: 4000, rounds: 3, batch: 1000, heap_seconds: 10 };

/// Number of tasks in the cluster that serves as the baseline.
const FEW_TASKS: usize = 100;
const TABS: usize = 100;
/// Launches per second while the heap is measured. They replace all visible rows in every update.
const CHANGE_RATE: u32 = 200;
/// Room for twice the tasks that keep running, because the frameworks that cause changes hold
/// offers too.
const AGENT_RESOURCES: &str = "cpus:40;mem:40960";
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../web/bench/measure.js");

/// Runs the benchmark `web`.
///
/// # Errors
/// A daemon or the browser cannot start, or misbehaves.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let size = if sizes.quick { &QUICK } else { &FULL };
    tokio::runtime::Runtime::new()?.block_on(async {
        let mut cluster = Fixture::start()?;
        let mut batches = Load::subscribe(cluster.address(), 8, TaskDuration::Zero).await?;
        let mut changes = Load::subscribe(cluster.address(), 4, TaskDuration::Normal(2.0)).await?;
        let _running = fill(&mut cluster, size.agents, size.tasks).await?;
        report(first_rows(&cluster, size).await?);
        report(launches(&cluster, &mut batches, size).await?);
        report(heap(&cluster, &mut changes, size).await?);
        Ok(())
    })
}

/// Starts the agents, and tasks that keep running.
async fn fill(cluster: &mut Fixture, agents: u32, tasks: usize) -> Result<Load> {
    eprintln!("  {agents} agents, {tasks} tasks");
    let mut load = Load::subscribe(cluster.address(), 20, TaskDuration::Forever).await?;
    cluster.start_agents(agents, AGENT_RESOURCES)?;
    load.request_tasks(tasks);
    load.wait_until("the tasks to start", |counts| counts.started >= tasks as u64).await?;
    Ok(load)
}

async fn first_rows(cluster: &Fixture, size: &Size) -> Result<Measurement> {
    let Size { agents, tasks, rounds, .. } = size;
    let mut small = Fixture::start()?;
    let _running = fill(&mut small, 5, FEW_TASKS).await?;

    let conditions = Conditions::now()?;
    let [few, many] =
        in_browser("first-rows", *rounds, &[small.address(), cluster.address()]).await?;
    Ok(Measurement {
        name: "web/first-rows",
        value: Baseline::paired(&many, &few).ratio,
        unit: "x",
        goal: Some(Goal::AtMost(2.0)),
        baseline: None,
        conditions,
        note: format!(
            "time from the navigation to the first rows of the task list, in Chromium with an empty cache: {:.0} ms \
             with {tasks} tasks on {agents} simulated agents ({:.0} ms for the first visit), {:.0} ms with \
             {FEW_TASKS} tasks; median of {rounds} rounds",
            median(&many),
            many[0],
            median(&few),
        ),
    })
}

async fn launches(cluster: &Fixture, load: &mut Load, size: &Size) -> Result<Measurement> {
    let Size { tasks, rounds, batch, .. } = *size;
    // Fill the history of completed tasks, so that the size of the state stays the same.
    run_batch(load, batch).await?;

    let conditions = Conditions::now()?;
    let mut with_tabs = Vec::new();
    let mut without_tabs = Vec::new();
    let mut bytes = 0;
    for _ in 0..rounds {
        without_tabs.push(run_batch(load, batch).await?.as_secs_f64());
        let tabs = Tabs::open(cluster.address(), TABS)?;
        with_tabs.push(run_batch(load, batch).await?.as_secs_f64());
        bytes += tabs.close()?;
    }

    Ok(Measurement {
        name: "web/launches",
        value: Baseline::paired(&with_tabs, &without_tabs).ratio,
        unit: "x",
        goal: Some(Goal::AtMost(1.1)),
        baseline: None,
        conditions,
        note: format!(
            "slowdown of {batch} short tasks beside {tasks} running tasks, from {TABS} connections that watch the \
             overview, agents and tasks; {:.0} tasks/s with them, {:.0} tasks/s without; {:.1} MB/s of updates; \
             median of {rounds} rounds",
            batch as f64 / median(&with_tabs),
            batch as f64 / median(&without_tabs),
            bytes as f64 / 1e6 / with_tabs.iter().sum::<f64>(),
        ),
    })
}

async fn heap(cluster: &Fixture, load: &mut Load, size: &Size) -> Result<Measurement> {
    let Size { tasks, heap_seconds, .. } = *size;
    let conditions = Conditions::now()?;
    let masters = [cluster.address()];
    let [bytes, messages] = tokio::select! {
        samples = in_browser("heap", heap_seconds, &masters) => samples?,
        Err(error) = load.request_at_rate(CHANGE_RATE, Duration::MAX) => return Err(error),
    };

    Ok(Measurement {
        name: "web/heap",
        value: bytes.iter().copied().fold(0.0, f64::max) / 1e6,
        unit: "MB",
        goal: Some(Goal::AtMost(150.0)),
        baseline: None,
        conditions,
        note: format!(
            "largest heap (JavaScript and DOM, with garbage) of a tab that scrolls through {tasks} tasks for \
             {heap_seconds} s, while {} tasks start and end; median {:.0} MB; {} messages received",
            load.counts().ended,
            median(&bytes) / 1e6,
            messages.last().unwrap_or(&0.0),
        ),
    })
}

async fn in_browser(mode: &str, amount: u64, masters: &[&str]) -> Result<[Vec<f64>; 2]> {
    let mut node = tokio::process::Command::new("node");
    node.args([SCRIPT, mode, &amount.to_string()]).args(masters);
    let child = node.stdout(Stdio::piped()).kill_on_drop(true).spawn();
    let output = child.context("cannot start Node.js")?.wait_with_output().await?;
    ensure!(output.status.success(), "{SCRIPT} failed with {}", output.status);
    serde_json::from_slice(&output.stdout).context("the browser's samples are invalid")
}
