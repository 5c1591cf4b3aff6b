//! An app with its current state.

use mezzo_access::Caller;
use mezzo_apps_core::{DeploymentId, Failure};
use mezzo_apps_model::{App, PathId, ReadinessResult, Timestamp};
use mezzo_free_text::Values;
use serde::Serialize;
use serde_json::{Map, Value};

use super::deployment::readiness;
use super::statistics::{StatisticsByVersion, TaskCounts};
use super::{DeploymentRef, TaskView};
use crate::api::Permissions;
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

/// An app's definition, followed by the parts that [`Embeds`] selects.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AppView<'a> {
    #[serde(flatten)]
    definition: Map<String, Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    readiness_check_results: Option<Vec<ReadinessResult>>,
    #[serde(flatten)]
    counts: Option<AppCounts>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deployments: Option<Vec<DeploymentRef>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tasks: Option<Vec<TaskView<'a>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_task_failure: Option<LastTaskFailure<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tasks_stats: Option<StatisticsByVersion>,
}

impl<'a> AppView<'a> {
    pub(crate) fn new(state: &'a State, caller: &Caller, app: &'a App, embeds: Embeds) -> Self {
        let core = &state.core;
        let id = &app.id;
        let values = caller.values([id]);
        let instances = Vec::from_iter(core.instances(id));

        let mut view = Self { definition: values.of(app).to_json(embeds.mezzo), ..Self::default() };
        if embeds.readiness {
            view.readiness_check_results = Some(readiness(core, id));
        }
        if embeds.counts {
            view.counts = Some(TaskCounts::new(&instances).into());
        }
        if embeds.deployments {
            let running = core.deployment_of(id).map(|deployment| deployment.plan().id);
            view.deployments = Some(running.into_iter().map(DeploymentRef::new).collect());
        }
        if embeds.tasks {
            view.tasks = Some(instances.iter().copied().map(TaskView::new).collect());
        }
        if embeds.last_failure {
            view.last_task_failure =
                core.last_failure(id).map(|last| LastTaskFailure::new(id, last, values));
        }
        if embeds.statistics {
            view.tasks_stats = Some(StatisticsByVersion::new(app, &instances, state.now().into()));
        }

        view
    }

    /// Lists the deployment `id` instead of the running deployment.
    pub(crate) fn with_deployment(self, id: DeploymentId) -> Self {
        Self { deployments: Some(vec![DeploymentRef::new(id)]), ..self }
    }
}

/// [`TaskCounts`] with the keys that they have directly in an app.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AppCounts {
    tasks_staged: usize,
    tasks_running: usize,
    tasks_healthy: usize,
    tasks_unhealthy: usize,
}

impl From<TaskCounts> for AppCounts {
    fn from(counts: TaskCounts) -> Self {
        Self {
            tasks_staged: counts.staged,
            tasks_running: counts.running,
            tasks_healthy: counts.healthy,
            tasks_unhealthy: counts.unhealthy,
        }
    }
}

/// The last task of an app that failed.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LastTaskFailure<'a> {
    app_id: &'a PathId,
    host: &'a str,
    message: String,
    state: &'static str,
    task_id: &'a str,
    timestamp: Timestamp,
    version: Timestamp,
    slave_id: &'a str,
}

impl<'a> LastTaskFailure<'a> {
    fn new(app_id: &'a PathId, failure: &'a Failure, values: Values) -> Self {
        Self {
            app_id,
            host: &failure.host,
            message: values.of_message(failure.marathon_message()),
            state: failure.state.as_str_name(),
            task_id: &failure.task_id,
            timestamp: failure.time,
            version: failure.version,
            slave_id: &failure.agent_id,
        }
    }
}
