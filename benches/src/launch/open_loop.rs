//! Open-loop measurements: tasks start at a fixed rate, regardless of earlier tasks.
//!
//! An agent's task records must survive only a crash of the process, because a reboot ends the
//! tasks. The agent writes them at once, and syncs at most once in 200 ms.
//!
//! The master syncs a task's placement before it sends the launch, so it needs about one sync for
//! each ACCEPT. Concurrent calls share a sync, and the deletion of a placement waits up to 200 ms
//! for a later sync. To reach 0.1 syncs per task with single tasks, the master would have to
//! collect ten ACCEPTs, which would delay a launch by up to 100 ms.
//!
//! A single master could launch at once and sync later, like the agent. But a power loss would then
//! lose the newest placements. If their agent never returned, the master could not tell the
//! frameworks that those tasks are gone.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use anyhow::Result;
use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::Cluster;
use mezzo_tests_harness::tracepoints::{SYNCS, Tracefs};
use tokio::time::{MissedTickBehavior, interval};

use super::driver::is_finished;
use super::{Driver, Sizes};
use crate::conditions::Conditions;
use crate::result::{Goal, Measurement, Times};

const STARTS_PER_SECOND: u32 = 50;
const SYNCED_STARTS_PER_SECOND: u32 = 100;
/// Number of tasks per ACCEPT call when measuring how batched launches reduce the number of disk
/// syncs.
const TASKS_PER_ACCEPT: usize = 10;

pub(super) async fn latency(driver: &mut Driver, sizes: &Sizes) -> Result<Vec<Measurement>> {
    let conditions = Conditions::now()?;
    let count = (STARTS_PER_SECOND * sizes.seconds) as usize;
    let running = driver.open_loop(STARTS_PER_SECOND, 1, count).await?;
    Ok(vec![Measurement {
        name: "launch/accept-to-running",
        value: running.quantile_ms(0.5),
        unit: "ms",
        goal: Some(Goal::AtMost(5.0)),
        baseline: None,
        conditions,
        note: format!(
            "time from the creation of a task in the framework until TASK_RUNNING, including the wait for an offer; \
             median of {count} `true` tasks created at a fixed rate of {STARTS_PER_SECOND}/s; p90 {:.3} ms, p99 \
             {:.3} ms, longest {:.3} ms",
            running.quantile_ms(0.9),
            running.quantile_ms(0.99),
            running.quantile_ms(1.0),
        ),
    }])
}

pub(super) async fn syncs(
    driver: &mut Driver,
    cluster: &Cluster,
    sizes: &Sizes,
) -> Result<Vec<Measurement>> {
    let conditions = Conditions::now()?;
    let [master, agent, launcher] = super::many_tasks::daemons(cluster)?;
    let tracefs = Tracefs::mount()?;

    let count = (SYNCED_STARTS_PER_SECOND * sizes.seconds) as usize;
    let mut syncs_per_task = Vec::new();
    for tasks_per_tick in [1, TASKS_PER_ACCEPT] {
        let agent_counter = tracefs.count(SYNCS, &[agent, launcher], true)?;
        let master_counter = tracefs.count(SYNCS, &[master], true)?;
        driver.open_loop(SYNCED_STARTS_PER_SECOND, tasks_per_tick, count).await?;
        syncs_per_task.push(
            [agent_counter.events()?, master_counter.events()?].map(|n| n as f64 / count as f64),
        );
    }

    let row = |name, value, goal, note: String| Measurement {
        name,
        value,
        unit: "syncs/task",
        goal,
        baseline: None,
        conditions: conditions.clone(),
        note,
    };
    let goal = Some(Goal::AtMost(0.1));
    let rate = SYNCED_STARTS_PER_SECOND;
    Ok(vec![
        row(
            "launch/syncs-agent",
            syncs_per_task[0][0],
            goal,
            format!(
                "fsync, fdatasync and similar calls of the agent and the launcher, for {count} `true` tasks started \
                 at a fixed rate of {rate}/s"
            ),
        ),
        row(
            "launch/syncs-master",
            syncs_per_task[0][1],
            goal,
            "sync calls of the master with one task per ACCEPT; the master syncs each task's record before it sends \
             the launch to the agent"
                .to_owned(),
        ),
        row(
            "launch/syncs-master-batched",
            syncs_per_task[1][1],
            goal,
            format!("sync calls of the master with {TASKS_PER_ACCEPT} tasks per ACCEPT"),
        ),
    ])
}

impl Driver {
    /// Starts `count` tasks at a fixed rate and waits for them to end. A timer creates
    /// `tasks_per_tick` tasks at each tick. Returns, for each task, the time from its creation to
    /// TASK_RUNNING. That time includes the wait for an offer. If the timer fires late, that delay
    /// is not included.
    pub async fn open_loop(
        &mut self,
        per_second: u32,
        tasks_per_tick: usize,
        count: usize,
    ) -> Result<Times> {
        let mut ticks =
            interval(Duration::from_secs(1) * u32::try_from(tasks_per_tick)? / per_second);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);

        let mut waiting = VecDeque::new();
        let mut created_at = HashMap::new();
        let mut running = Times::default();
        let mut started = 0;
        let mut ended = 0;
        while ended < count {
            tokio::select! {
                // `tick` is cancel-safe: no tick is lost if the other branch completes first.
                _ = ticks.tick(), if started < count => {
                    for _ in 0..tasks_per_tick.min(count - started) {
                        let task = self.task(&["true"]);
                        created_at.insert(task.id().to_owned(), Instant::now());
                        waiting.push_back(task);
                        started += 1;
                    }
                }
                // `next` is cancel-safe.
                status = self.next() => if let Some(status) = status? {
                    if status.state() == TaskState::TaskRunning
                        && let Some(begin) = created_at.remove(&status.task_id.value)
                    {
                        running.add(begin.elapsed());
                    }
                    ended += usize::from(is_finished(&status)?);
                },
            }
            self.launch_waiting(&mut waiting)?;
        }
        Ok(running)
    }
}
