//! Requests to the app scheduler.

use hyper::{Method, Uri};
use mezzo_access::SchedulerKind;
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{AppStatus, NetworkStatus, PREFIX, Plan};
use serde::Serialize;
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

impl Client {
    pub(super) async fn for_apps(global: &Global, flag: SchedulerFlag) -> Result<Client, Failure> {
        Client::new(global, SchedulerKind::APPS, flag.scheduler).await
    }

    /// Sends a change, and returns its plan.
    pub(super) async fn submit(
        &self,
        path: &str,
        request: impl Serialize,
    ) -> Result<Plan, RequestError> {
        self.call(Method::POST, path, Some(json!(request))).await
    }

    pub(super) async fn status(&self, id: &PathId) -> Result<AppStatus, RequestError> {
        self.get(&format!("{PREFIX}/apps{id}")).await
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
        Ok(statuses)
    }
}
