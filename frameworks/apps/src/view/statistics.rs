//! The numbers and ages of an app's tasks.

use mezzo_apps_core::Instance;
use mezzo_apps_model::{App, Timestamp};
use mezzo_sdk::v1::TaskState;
use serde::Serialize;

/// An app's `tasksStats`. A selection without tasks is omitted.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct StatisticsByVersion {
    #[serde(skip_serializing_if = "Option::is_none")]
    started_after_last_scaling: Option<VersionSelection>,
    #[serde(skip_serializing_if = "Option::is_none")]
    with_latest_config: Option<VersionSelection>,
    #[serde(skip_serializing_if = "Option::is_none")]
    with_outdated_config: Option<VersionSelection>,
    #[serde(skip_serializing_if = "Option::is_none")]
    total_summary: Option<VersionSelection>,
}

impl StatisticsByVersion {
    pub(super) fn new(app: &App, instances: &[&Instance], now: Timestamp) -> Self {
        let all = || instances.iter().copied();
        let scaled = Vec::from_iter(all().filter(|instance| instance.app.version >= app.version));
        let (latest, outdated): (Vec<_>, Vec<_>) =
            all().partition(|instance| instance.app.version >= app.config_version());

        Self {
            started_after_last_scaling: VersionSelection::new(&scaled, now),
            with_latest_config: VersionSelection::new(&latest, now),
            with_outdated_config: VersionSelection::new(&outdated, now),
            total_summary: VersionSelection::new(instances, now),
        }
    }
}

/// The tasks of a range of versions.
#[derive(Serialize)]
struct VersionSelection {
    stats: Statistics,
}

impl VersionSelection {
    fn new(instances: &[&Instance], now: Timestamp) -> Option<Self> {
        if instances.is_empty() {
            return None;
        }

        let counts = TaskCounts::new(instances);
        let life_time = LifeTime::new(instances, now);
        Some(Self { stats: Statistics { counts, life_time } })
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Statistics {
    counts: TaskCounts,
    #[serde(skip_serializing_if = "Option::is_none")]
    life_time: Option<LifeTime>,
}

/// Numbers of tasks by state and by health.
#[derive(Default, Serialize)]
pub(super) struct TaskCounts {
    pub(super) staged: usize,
    pub(super) running: usize,
    pub(super) healthy: usize,
    pub(super) unhealthy: usize,
}

impl TaskCounts {
    pub(super) fn new(instances: &[&Instance]) -> Self {
        let mut counts = Self::default();
        for Instance { task, .. } in instances {
            match task.state {
                TaskState::TaskStaging | TaskState::TaskStarting => counts.staged += 1,
                TaskState::TaskRunning => counts.running += 1,
                _ => {}
            }

            match task.health.healthy {
                Some(true) => counts.healthy += 1,
                Some(false) => counts.unhealthy += 1,
                None => {}
            }
        }
        counts
    }
}

/// The time since the tasks started.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LifeTime {
    average_seconds: f64,
    median_seconds: f64,
}

impl LifeTime {
    /// Returns `None` if no task has started.
    fn new(instances: &[&Instance], now: Timestamp) -> Option<Self> {
        let starts = instances.iter().filter_map(|instance| instance.task.started_at);
        let mut ages = Vec::from_iter(starts.map(|start| now.since(start).as_secs_f64()));
        ages.sort_by(f64::total_cmp);

        let median_seconds = *ages.get(ages.len() / 2)?;
        let average_seconds = ages.iter().sum::<f64>() / ages.len() as f64;
        Some(Self { average_seconds, median_seconds })
    }
}
