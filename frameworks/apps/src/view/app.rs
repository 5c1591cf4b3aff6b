//! An app with its current state.

use mezzo_apps_core::{Failure, Instance};
use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_sdk::v1::TaskState;
use serde_json::{Value, json};

use super::deployment::readiness;
use super::{task, without_nulls};
use crate::leader::State;

/// The optional parts of an app's JSON.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Embeds {
    counts: bool,
    deployments: bool,
    tasks: bool,
    last_failure: bool,
    readiness: bool,
    statistics: bool,
    pub(crate) mezzo: bool,
}

impl Embeds {
    pub(crate) const NONE: Self = Self {
        counts: false,
        deployments: false,
        tasks: false,
        last_failure: false,
        readiness: false,
        statistics: false,
        mezzo: false,
    };
    /// The parts that a list of apps always has.
    pub(crate) const SUMMARY: Self = Self { counts: true, deployments: true, ..Self::NONE };
    /// The parts that a single app always has.
    pub(crate) const DETAILS: Self = Self { tasks: true, last_failure: true, ..Self::SUMMARY };

    /// Adds the values of the parameter `embed`, such as `apps.tasks`. Unknown values are ignored.
    pub(crate) fn and(mut self, names: &[String]) -> Self {
        for name in names.iter().filter_map(|name| name.rsplit('.').next()) {
            self.counts |= name == "counts";
            self.deployments |= matches!(name, "deployments" | "tasks" | "failures");
            self.tasks |= matches!(name, "tasks" | "failures");
            self.last_failure |= matches!(name, "lastTaskFailure" | "failures");
            self.readiness |= name == "readiness";
            self.statistics |= name == "taskStats";
            self.mezzo |= name == "mezzo";
        }
        self
    }
}

pub(crate) fn app(state: &State, app: &App, embeds: Embeds) -> Value {
    let core = &state.core;
    let id = &app.id;
    let instances = Vec::from_iter(core.instances(id));
    let mut fields = Value::Object(app.to_json(embeds.mezzo));
    if embeds.readiness {
        fields["readinessCheckResults"] = json!(readiness(core, id));
    }
    if embeds.counts {
        for (key, count) in ["tasksStaged", "tasksRunning", "tasksHealthy", "tasksUnhealthy"]
            .into_iter()
            .zip(counts(&instances))
        {
            fields[key] = count.into();
        }
    }
    if embeds.deployments {
        fields["deployments"] = core
            .deployment_of(id)
            .iter()
            .map(|deployment| json!({ "id": deployment.plan().id.to_string() }))
            .collect();
    }
    if embeds.tasks {
        fields["tasks"] = instances.iter().copied().map(task).collect();
    }
    if embeds.last_failure
        && let Some(last) = core.last_failure(id)
    {
        fields["lastTaskFailure"] = failure(id, last);
    }
    if embeds.statistics {
        fields["tasksStats"] = statistics_by_version(app, &instances, state.now().into());
    }
    fields
}

/// Counts the staged, running, healthy and unhealthy tasks.
fn counts(instances: &[&Instance]) -> [usize; 4] {
    let tasks = || instances.iter().map(|instance| &instance.task);
    [
        tasks()
            .filter(|task| matches!(task.state, TaskState::TaskStaging | TaskState::TaskStarting))
            .count(),
        tasks().filter(|task| task.state == TaskState::TaskRunning).count(),
        tasks().filter(|task| task.health.healthy == Some(true)).count(),
        tasks().filter(|task| task.health.healthy == Some(false)).count(),
    ]
}

fn failure(app: &PathId, failure: &Failure) -> Value {
    json!({
        "appId": app,
        "host": failure.host,
        "message": failure.message,
        "state": failure.state.as_str_name(),
        "taskId": failure.task_id,
        "timestamp": failure.time,
        "version": failure.version,
        "slaveId": failure.agent_id,
    })
}

fn statistics_by_version(app: &App, instances: &[&Instance], now: Timestamp) -> Value {
    let of = |is_selected: &dyn Fn(Timestamp) -> bool| {
        let selected = Vec::from_iter(
            instances.iter().copied().filter(|instance| is_selected(instance.app.version)),
        );
        (!selected.is_empty()).then(|| json!({ "stats": statistics(&selected, now) }))
    };
    without_nulls(json!({
        "startedAfterLastScaling": of(&|version| version >= app.version),
        "withLatestConfig": of(&|version| version >= app.config_version()),
        "withOutdatedConfig": of(&|version| version < app.config_version()),
        "totalSummary": of(&|_| true),
    }))
}

fn statistics(instances: &[&Instance], now: Timestamp) -> Value {
    let [staged, running, healthy, unhealthy] = counts(instances);
    let starts = instances.iter().filter_map(|instance| instance.task.started_at);
    let mut ages = Vec::from_iter(starts.map(|start| now.since(start).as_secs_f64()));
    ages.sort_by(f64::total_cmp);
    let life_time = ages.get(ages.len() / 2).map(|median| {
        let average = ages.iter().sum::<f64>() / ages.len() as f64;
        json!({ "averageSeconds": average, "medianSeconds": median })
    });
    without_nulls(json!({
        "counts": { "staged": staged, "running": running, "healthy": healthy, "unhealthy": unhealthy },
        "lifeTime": life_time,
    }))
}
