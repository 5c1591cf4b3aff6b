//! [`Figure`]: a quantity in which two systems are compared.

use super::round::{Sample, Workload};
use crate::result::Goal;

#[derive(Clone, Copy)]
pub enum Figure {
    FirstTask,
    Latency,
    /// `goal_ratio` is the lowest multiple of the rival's rate that meets the goal.
    Throughput {
        goal_ratio: Option<f64>,
    },
    IdleMemory,
    MemoryPerTask,
}

impl Figure {
    pub fn value(self, sample: &Sample) -> f64 {
        match self {
            Self::FirstTask => sample.first_task_ms,
            Self::Latency => sample.latency_ms,
            Self::Throughput { .. } => sample.tasks_per_second,
            Self::IdleMemory => sample.idle_mib,
            Self::MemoryPerTask => sample.per_task_kib,
        }
    }

    pub fn unit(self) -> &'static str {
        match self {
            Self::FirstTask | Self::Latency => "ms",
            Self::Throughput { .. } => "tasks/s",
            Self::IdleMemory => "MiB",
            Self::MemoryPerTask => "KiB",
        }
    }

    pub fn goal(self, rival_value: f64) -> Option<Goal> {
        let Self::Throughput { goal_ratio } = self else { return None };
        goal_ratio.map(|ratio| Goal::AtLeast((ratio * rival_value).round()))
    }

    pub fn description(self, workload: &Workload) -> String {
        let Workload { long_tasks, batch_tasks, .. } = workload;
        let kind = if workload.has_short_tasks { "short" } else { "long-running" };
        match self {
            Self::FirstTask => "from starting the daemons until the first task runs".to_owned(),
            Self::Latency => format!(
                "from submitting a task until it runs, median of {long_tasks} tasks per round"
            ),
            Self::Throughput { .. } => format!(
                "start rate, timed from submitting {batch_tasks} {kind} tasks until all have \
                 started"
            ),
            Self::IdleMemory => "memory (PSS) of the idle daemons".to_owned(),
            Self::MemoryPerTask => format!(
                "memory (PSS) that each task adds to daemons and helper processes, mean of \
                 {long_tasks} tasks"
            ),
        }
    }
}
