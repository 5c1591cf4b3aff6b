//! Optimistic offers against ordinary offers.
//!
//! The cluster has 1,000 simulated agents.
//!
//! - `commit-latency`: a launch while a larger framework holds all offers for 1 s.
//! - `commit-cpu`, `commit-conflicts`: 10,000 tasks of four frameworks in a cluster that is 80 %
//!   full.
//! - `commit-share-…`: an optimistic and an ordinary framework both want the whole cluster for 20
//!   s.
//! - `gangs`: twenty gangs that each need 60 % of the agents, from two frameworks and from one.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures::future::try_join_all;

use super::client::{Client, Counts, HOARDING_TIME, Mode};
use super::{Report, ratio};
use crate::api::Fixture;
use crate::counters::cpu_nanoseconds;
use crate::launch::{Sizes, runtime};
use crate::result::Goal::{AtLeast, AtMost};

/// Duration of a task that outlasts the experiment, in seconds.
const FOREVER: u32 = 100_000;

/// Runs `experiment` on agents with `cpus` each, and passes their number.
fn on_cluster(
    sizes: &Sizes,
    cpus: u32,
    experiment: impl AsyncFnOnce(&Fixture, u32) -> Result<()>,
) -> Result<()> {
    let mut fixture = Fixture::start()?;
    let agents = if sizes.quick { 100 } else { 1000 };
    fixture.start_agents(agents, &format!("cpus:{cpus};mem:{}", cpus * 32))?;
    runtime()?
        .block_on(experiment(&fixture, agents))
        .with_context(|| format!("logs: {}", fixture.logs()))
}

/// Measures the time to launch while a larger framework hoards all offers.
pub fn latency(sizes: &Sizes, report: Report<'_>) -> Result<()> {
    on_cluster(sizes, 4, async |fixture, _| {
        let mut hoarder = Client::connect(fixture.address(), Mode::Offers).await?;
        hoarder.submit(4, 2.0, FOREVER);
        hoarder.until_started().await?;
        let hoarder = tokio::spawn(async move { hoarder.hoard().await });

        let mut committer = Client::connect(fixture.address(), Mode::Commits).await?;
        launch_ms(&mut committer).await?;
        let mut pairs = Vec::new();
        for round in 0..sizes.batches {
            // A round ends with the hoarder's period. Spread the starts evenly over the next
            // period.
            tokio::time::sleep(HOARDING_TIME.mul_f64((round as f64 + 0.5) / sizes.batches as f64))
                .await;
            let by_commit = launch_ms(&mut committer).await?;
            let mut classic = Client::connect(fixture.address(), Mode::Offers).await?;
            pairs.push([by_commit, launch_ms(&mut classic).await?]);
            classic.teardown().await?;
        }

        if hoarder.is_finished() {
            hoarder.await??;
        }
        report(ratio("scheduling/commit-latency", AtMost(0.05), &pairs, "ms by offer")?);
        Ok(())
    })
}

async fn launch_ms(client: &mut Client) -> Result<f64> {
    let begin = Instant::now();
    client.submit(1, 1.0, 0);
    client.until_started().await?;
    let elapsed = begin.elapsed();
    client.until_finished().await?;
    Ok(elapsed.as_secs_f64() * 1e3)
}

/// Measures the master's CPU time while four frameworks run ten tasks per agent in a cluster that
/// is 80 % full.
pub fn cost(sizes: &Sizes, report: Report<'_>) -> Result<()> {
    on_cluster(sizes, 20, async |fixture, agents| {
        let mut filler = Client::connect(fixture.address(), Mode::Commits).await?;
        filler.submit(agents, 16.0, FOREVER);
        filler.until_started().await?;
        filler.retire().await?;

        let master = fixture.master_pid()?;
        let tasks = agents * 10;
        let run = async |mode| {
            let before = cpu_nanoseconds(master)?;
            let counts =
                try_join_all((0..4).map(|_| run_batch(fixture, mode, tasks / 4, agents / 16)))
                    .await?;
            let microseconds = (cpu_nanoseconds(master)? - before) as f64 / 1e3 / f64::from(tasks);
            anyhow::Ok((microseconds, counts.iter().map(|counts| counts.conflicts).sum::<u32>()))
        };

        let mut times = Vec::new();
        let mut conflicts = Vec::new();
        for _ in 0..sizes.batches.div_ceil(2) {
            let (time, count) = run(Mode::Commits).await?;
            times.push([time, run(Mode::Offers).await?.0]);
            conflicts.push([count, count + tasks].map(f64::from));
        }

        report(ratio("scheduling/commit-cpu", AtMost(1.5), &times, "µs per task by ACCEPT")?);
        report(ratio("scheduling/commit-conflicts", AtMost(0.1), &conflicts, "commits")?);
        Ok(())
    })
}

/// Runs `tasks` tasks that end at once, `window` at a time.
async fn run_batch(fixture: &Fixture, mode: Mode, tasks: u32, window: u32) -> Result<Counts> {
    let mut client = Client::connect(fixture.address(), mode).await?;
    while client.counts.finished < tasks {
        while client.counts.submitted < tasks.min(client.counts.finished + window) {
            client.submit(1, 1.0, 0);
        }
        client.step().await?;
    }
    client.teardown().await
}

/// Measures the shares of two frameworks that both want the whole cluster for tasks of 1 s.
pub fn fairness(sizes: &Sizes, report: Report<'_>) -> Result<()> {
    on_cluster(sizes, 1, async |fixture, agents| {
        // The first framework to subscribe takes everything, so the first tasks are not counted.
        let begin = Instant::now() + Duration::from_millis(2500);
        let end = begin + Duration::from_secs(sizes.seconds.into());
        let run = async |mode| {
            let mut client = Client::connect(fixture.address(), mode).await?;
            for _ in 0..agents * (sizes.seconds + 5) {
                client.submit(1, 1.0, 1);
            }

            let mut finished = Vec::new();
            for deadline in [begin, end] {
                while Instant::now() < deadline {
                    client.step().await?;
                }
                finished.push(client.counts.finished);
            }

            client.teardown().await?;
            anyhow::Ok(f64::from(finished[1] - finished[0]))
        };

        let pair = tokio::try_join!(run(Mode::Commits), run(Mode::Offers))?.into();
        report(ratio("scheduling/commit-share-min", AtLeast(0.9), &[pair], "tasks by offer")?);
        report(ratio("scheduling/commit-share-max", AtMost(1.1), &[pair], "tasks by offer")?);
        Ok(())
    })
}

/// Measures two frameworks whose gangs each need 60 % of the agents for 1 s, against one framework
/// with all those gangs.
pub fn gangs(sizes: &Sizes, report: Report<'_>) -> Result<()> {
    on_cluster(sizes, 1, async |fixture, agents| {
        let run = async |gangs| {
            let mut client = Client::connect(fixture.address(), Mode::Commits).await?;
            for _ in 0..gangs {
                client.submit(agents * 3 / 5, 1.0, 1);
                client.until_finished().await?;
            }
            client.teardown().await
        };

        let gangs = if sizes.quick { 2 } else { 10 };
        let begin = Instant::now();
        tokio::try_join!(run(gangs), run(gangs))?;
        let competing = begin.elapsed().as_secs_f64();
        run(2 * gangs).await?;
        let pair = [competing, begin.elapsed().as_secs_f64() - competing];

        report(ratio("scheduling/gangs", AtMost(1.25), &[pair], "s in series")?);
        Ok(())
    })
}
