//! Measures the CPU time, system calls, context switches and network bytes per task.

use anyhow::Result;
use mezzo_tests_harness::Cluster;
use mezzo_tests_harness::tracepoints::{CALLS, Tracefs};

use super::Driver;
use crate::conditions::Conditions;
use crate::counters;
use crate::result::Measurement;

pub(super) async fn measure(
    driver: &mut Driver,
    cluster: &Cluster,
    tasks: usize,
) -> Result<Vec<Measurement>> {
    let conditions = Conditions::now()?;
    let [master, agent, launcher] = super::many_tasks::daemons(cluster)?;
    driver.run_batch(&["true"], 1).await?;
    let zygote = super::many_tasks::zygote(cluster)?;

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
            // Include the CPU time of the launcher's reaped children, because the launcher reaps
            // the containers.
            counters::cpu_seconds(launcher, true)? + counters::cpu_seconds(zygote, false)?,
        ])
    };
    let switches = || -> Result<u64> {
        [master, agent, launcher, zygote].into_iter().map(counters::context_switches).sum()
    };

    let times_before = times()?;
    let switches_before = switches()?;
    let bytes_before = counters::loopback_bytes()?;
    driver.run_batch(&["true"], tasks).await?;
    let times_after = times()?;
    let switches_after = switches()?;
    let bytes = counters::loopback_bytes()? - bytes_before;
    let cpu_ms = [0, 1, 2].map(|index| (times_after[index] - times_before[index]) * 1e3);

    let tracefs = Tracefs::mount()?;
    let calls_master = tracefs.count(CALLS, &[master], false)?;
    let calls_agent = tracefs.count(CALLS, &[agent], true)?;
    let calls_launcher = tracefs.count(CALLS, &[launcher, zygote], true)?;
    driver.run_batch(&["true"], tasks).await?;
    let calls = [calls_master.events()?, calls_agent.events()?, calls_launcher.events()?];

    let per_task = |figures: [f64; 3]| figures.map(|figure| figure / tasks as f64);
    let [master_ms, agent_ms, launcher_ms] = per_task(cpu_ms);
    let [master_calls, agent_calls, launcher_calls] = per_task(calls.map(|calls| calls as f64));
    Ok(vec![
        row(
            "launch/cost-processor",
            cpu_ms.iter().sum(),
            "ms/task",
            &format!(
                "CPU time per task: master {master_ms:.3} ms, agent {agent_ms:.3} ms, launcher (with its containers and tasks) \
                 {launcher_ms:.3} ms"
            ),
        ),
        row(
            "launch/cost-calls",
            calls.iter().sum::<u64>() as f64,
            "syscalls/task",
            &format!(
                "system calls per task: master {master_calls:.0}, agent {agent_calls:.0}, launcher (with its containers and tasks) \
                 {launcher_calls:.0}"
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
