//! Requests to the app scheduler.

use hyper::{Method, StatusCode, Uri};
use mezzo_access::SchedulerKind;
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{AppStatus, NetworkStatus, PREFIX, PlanSummary};
use mezzo_apps_model::project::Project;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::arguments::Global;
pub(super) use crate::client::scheduler::{Client, RequestError};
use crate::output::failure::Failure;

const SCHEDULER_VARIABLE: &str = "MEZZO_SCHEDULER";

#[derive(Clone, Debug, PartialEq, clap::Args)]
pub(super) struct SchedulerFlag {
    /// Address of the app scheduler [default: ask the master]
    #[arg(
        long,
        value_name = "HOST:PORT",
        global = true,
        env = SCHEDULER_VARIABLE,
        help_heading = "Connection"
    )]
    pub(super) scheduler: Option<Uri>,
}

impl SchedulerFlag {
    /// Returns the flag's default, for the commands that lack the flag.
    pub(super) fn from_environment() -> Self {
        let value = std::env::var(SCHEDULER_VARIABLE).ok();
        Self { scheduler: value.and_then(|address| address.parse().ok()) }
    }
}

/// A part of the answer to `/v2/info`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SchedulerInfo {
    /// `None` until the scheduler has registered.
    pub(super) framework_id: Option<String>,
}

impl Client {
    pub(super) async fn for_apps(global: &Global, flag: SchedulerFlag) -> Result<Client, Failure> {
        Client::new(global, SchedulerKind::APPS, flag.scheduler).await
    }

    /// Sends a change, and returns its plan.
    pub(super) async fn submit(
        &self,
        path: &str,
        request: impl Serialize,
    ) -> Result<PlanSummary, RequestError> {
        self.call(Method::POST, path, Some(json!(request))).await
    }

    pub(super) async fn info(&self) -> Result<SchedulerInfo, RequestError> {
        self.get("/v2/info").await
    }

    pub(super) async fn status(&self, id: &PathId) -> Result<AppStatus, RequestError> {
        let mut answer = self.get(&format!("{PREFIX}/apps{id}")).await;
        if let Err(RequestError::Refused(StatusCode::NOT_FOUND, refusal)) = &mut answer {
            refusal.unknown_app = Some(id.clone());
        }

        let mut status: AppStatus = answer?;
        self.name_troubled_machines(&mut status).await;
        Ok(status)
    }

    /// Replaces the hosts that progress lines and warnings print. A healthy app needs no request.
    async fn name_troubled_machines(&self, status: &mut AppStatus) {
        let failed = status.last_failure.iter_mut().map(|failure| &mut failure.host);
        for host in failed.chain(status.silent_agents.iter_mut().map(|agent| &mut agent.host)) {
            self.machines().await.rename(host);
        }
    }

    /// Returns the project that is the group `id`, or that holds the app `id`. Returns `None` for
    /// any other id.
    pub(super) async fn project(&self, id: &PathId) -> Result<Option<Project>, RequestError> {
        match self.get(&format!("{PREFIX}/projects{id}")).await {
            Err(RequestError::Refused(StatusCode::NOT_FOUND, _)) => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Returns the project if `id` names a group.
    pub(super) async fn as_project(&self, id: &PathId) -> Result<Option<Project>, RequestError> {
        Ok(self.project(id).await?.filter(|project| project.id == *id))
    }

    /// Returns the apps and jobs of a project.
    pub(super) async fn members(&self, project: &Project) -> Result<Vec<AppStatus>, RequestError> {
        let mut statuses = self.statuses(&project.id).await?;
        statuses.retain(|status| project.holds(&status.app.id));
        Ok(statuses)
    }

    /// Returns the state of the cluster network, with the names of the app `id` unless that is the
    /// root group.
    pub(super) async fn network(&self, id: &PathId) -> Result<NetworkStatus, RequestError> {
        self.get(&format!("{PREFIX}/network{id}")).await
    }

    /// Returns the apps and jobs in a group.
    pub(super) async fn statuses(&self, group: &PathId) -> Result<Vec<AppStatus>, RequestError> {
        let mut statuses: Vec<AppStatus> = self.get(&format!("{PREFIX}/apps")).await?;
        statuses.retain(|status| status.app.id.is_within(group));
        for status in &mut statuses {
            self.name_troubled_machines(status).await;
        }
        Ok(statuses)
    }
}
