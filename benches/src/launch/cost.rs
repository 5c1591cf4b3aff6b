//! Measures the CPU time, system calls, context switches and network bytes per task.

use anyhow::Result;
use mezzo_tests::Cluster;

use super::Driver;
use crate::conditions::Conditions;
use crate::counters;
use crate::result::Measurement;
use crate::tracepoints::{CALLS, Tracefs};

pub(super) async fn measure(
    driver: &mut Driver,
    cluster: &Cluster,
    tasks: usize,
) -> Result<Vec<Measurement>> {
    let conditions = Conditions::now()?;
    let [master, agent, launcher] = super::crowd::daemons(cluster)?;
    driver.run_batch(&["true"], 1).await?;
    let zygote = super::crowd::zygote(cluster)?;
    let row = |name, total: f64, unit, note: &str| Measurement {
        name,
        value: total / tasks as f64,
        unit,
        goal: None,
        baseline: None,
        conditions: conditions.clone(),
        note: note.to_owned(),
    };

    // Measure CPU time in a batch without tracepoints, because tracing costs CPU time.
    let times = || -> Result<[f64; 3]> {
        Ok([
            counters::cpu_seconds(master, false)?,
            counters::cpu_seconds(agent, false)?,
            // Include the CPU time of the launcher's reaped children, because the launcher reaps the containers.
            counters::cpu_seconds(launcher, true)? + counters::cpu_seconds(zygote, false)?,
        ])
    };
    let switches = || -> Result<u64> {
        [master, agent, launcher, zygote].into_iter().map(counters::context_switches).sum()
    };
    let (times_before, switches_before) = (times()?, switches()?);
    let bytes_before = counters::loopback_bytes()?;
    driver.run_batch(&["true"], tasks).await?;
    let (times_after, switches_after) = (times()?, switches()?);
    let bytes = counters::loopback_bytes()? - bytes_before;
    let spent = [0, 1, 2].map(|at| (times_after[at] - times_before[at]) * 1e3);

    let tracefs = Tracefs::mount()?;
    let (calls_master, calls_agent, calls_launcher) = (
        tracefs.count(CALLS, &[master], false)?,
        tracefs.count(CALLS, &[agent], true)?,
        tracefs.count(CALLS, &[launcher, zygote], true)?,
    );
    driver.run_batch(&["true"], tasks).await?;
    let calls = [calls_master.events()?, calls_agent.events()?, calls_launcher.events()?];

    let each = |figures: [f64; 3]| figures.map(|figure| figure / tasks as f64);
    let ([m, a, l], [mc, ac, lc]) = (each(spent), each(calls.map(|calls| calls as f64)));
    Ok(vec![
        row(
            "launch/cost-processor",
            spent.iter().sum(),
            "ms/task",
            &format!(
                "CPU time per task: master {m:.3} ms, agent {a:.3} ms, launcher (with its containers and tasks) \
                 {l:.3} ms"
            ),
        ),
        row(
            "launch/cost-calls",
            calls.iter().sum::<u64>() as f64,
            "syscalls/task",
            &format!(
                "system calls per task: master {mc:.0}, agent {ac:.0}, launcher (with its containers and tasks) \
                 {lc:.0}"
            ),
        ),
        row(
            "launch/cost-switches",
            switches_after.saturating_sub(switches_before) as f64,
            "switches/task",
            "context switches of master, agent and launcher",
        ),
        row(
            "launch/cost-wire",
            bytes as f64,
            "bytes/task",
            "loopback traffic between framework, master and agent; includes any other loopback traffic on the \
             machine",
        ),
    ])
}
