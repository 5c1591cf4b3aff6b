//! CPU use and run-queue delay, from the difference between two readings of the agents' counters.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_apps_model::Timestamp;
use mezzo_types::{AgentId, Now, TaskId};

use super::AGE_MAX;
use crate::Instance;

/// Time after its start for which a worker is not measured.
const WARM_UP: Duration = Duration::from_secs(60);

/// The counters of the framework's tasks, by the agent that reported them. A custom executor
/// appears under its own id.
pub type Usage = BTreeMap<(AgentId, TaskId), TaskUsage>;

/// The counters of a task since its start.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TaskUsage {
    /// Time of the reading on the agent's clock.
    pub time: Duration,
    /// `None` if the agent cannot measure it.
    pub cpu_time: Option<Duration>,
    /// `None` if the agent runs without eBPF.
    pub run_queue_delay: Option<Duration>,
}

/// The last readings of an app's routed instances. The work of an instance's start is thus never
/// taken for load.
#[derive(Default)]
pub(super) struct Meters {
    readings: Usage,
    read_at_ns: u64,
    /// Percentages of the instances that were read twice in a row.
    cpu: Vec<f64>,
    run_queue_delay: Vec<f64>,
}

impl Meters {
    pub fn next<'a>(
        &self,
        now: Now,
        routed: impl Iterator<Item = &'a Instance>,
        usage: &Usage,
    ) -> Meters {
        let mut next = Meters { read_at_ns: now.mono_ns, ..Meters::default() };
        for instance in routed.filter(|instance| !is_warming_up(instance, now)) {
            let keys = keys(instance);
            let percent = |counter: fn(&TaskUsage) -> Option<Duration>| -> Option<f64> {
                let of_tasks = keys
                    .iter()
                    .map(|key| percent_of_time(self.readings.get(key)?, usage.get(key)?, counter));
                of_tasks.sum()
            };

            let app = &instance.app;
            let cpus =
                app.cpus + app.containers.iter().map(|task| task.resources.cpus).sum::<f64>();
            next.cpu.extend(percent(|task| task.cpu_time).map(|percent| percent / cpus));
            next.run_queue_delay.extend(percent(|task| task.run_queue_delay));

            for key in keys {
                if let Some(reading) = usage.get(&key) {
                    next.readings.insert(key, *reading);
                }
            }
        }
        next
    }

    /// Returns the sum over the measured instances, and their number.
    pub fn cpu(&self, now: Now) -> (f64, u32) {
        self.total(now, &self.cpu)
    }

    /// Returns the sum over the measured instances, and their number.
    pub fn run_queue_delay(&self, now: Now) -> (f64, u32) {
        self.total(now, &self.run_queue_delay)
    }

    fn total(&self, now: Now, values: &[f64]) -> (f64, u32) {
        if now.since(self.read_at_ns) > AGE_MAX {
            return (0.0, 0);
        }
        (values.iter().sum(), values.len() as u32)
    }
}

/// Returns whether an instance may still be starting. Only the checks of a server show the end of
/// its start.
fn is_warming_up(instance: &Instance, now: Now) -> bool {
    let Instance { app, task, .. } = instance;
    let is_checked = task.health.healthy.is_some() || !app.readiness_checks.is_empty();
    let is_server = is_checked && app.ports().next().is_some();
    !is_server && task.started_at.is_none_or(|start| Timestamp::from(now).since(start) < WARM_UP)
}

fn keys(instance: &Instance) -> Vec<(AgentId, TaskId)> {
    let ids = match instance.app.custom_executor() {
        Some(_) => vec![TaskId::from(format!("marathon-{}", instance.task_id()))],
        None => instance.task_ids(),
    };
    ids.into_iter().map(|id| (instance.agent.id.clone(), id)).collect()
}

/// Returns `None` if the counter or the agent's clock went back.
fn percent_of_time(
    before: &TaskUsage,
    after: &TaskUsage,
    counter: fn(&TaskUsage) -> Option<Duration>,
) -> Option<f64> {
    let elapsed = after.time.checked_sub(before.time).filter(|elapsed| !elapsed.is_zero())?;
    Some(100.0 * counter(after)?.checked_sub(counter(before)?)?.div_duration_f64(elapsed))
}
