//! `/metrics/targets`: the cluster's daemons, for the HTTP service discovery of Prometheus.
//!
//! Masters, agents and schedulers are listed from stored records, so a dead daemon stays a target.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::response::{IntoResponse, Response};
use http::Request;
use http::header::CONTENT_TYPE;
use mezzo_access::{Caller, SchedulerKind, SchedulerLeader};
use mezzo_authorization::Action;
use mezzo_master_core::{Refusal, RefusalKind};
use mezzo_proto::v1::state::{Call, Get, call};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::Context;

/// The path of the metrics on schedulers and routers. A scheduler's `/metrics` has JSON.
const PROMETHEUS_PATH: &str = "/metrics/prometheus";
/// Time for the app scheduler's list of routers. A hung scheduler must not hide the other daemons.
const ROUTERS_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum size of the app scheduler's list of routers, which includes their problems. With a
/// larger list, no router is a target.
const ROUTERS_BYTES_MAX: usize = 4 << 20;

#[derive(Serialize)]
struct Group {
    targets: BTreeSet<String>,
    labels: Labels,
}

#[derive(Serialize)]
struct Labels {
    job: &'static str,
    #[serde(rename = "__metrics_path__")]
    path: &'static str,
    /// Overrides the scheme in the configuration of Prometheus.
    #[serde(rename = "__scheme__", skip_serializing_if = "Option::is_none")]
    scheme: Option<&'static str>,
}

impl Group {
    fn new(job: &'static str, path: &'static str, targets: BTreeSet<String>) -> Self {
        Self { targets, labels: Labels { job, path, scheme: None } }
    }

    fn without_tls(mut self) -> Self {
        self.labels.scheme = Some("http");
        self
    }
}

/// An element of the app scheduler's `/mezzo/v1/routers`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Router {
    admin_address: Option<String>,
}

pub(super) async fn answer(context: &Context, caller: &Caller) -> Result<Response, Refusal> {
    caller.check(Action::GetEndpoints, Some("/metrics"))?;

    let masters = context.masters.all().into_values().map(|master| master.address).collect();
    let apps = schedulers(context, SchedulerKind::APPS, &masters).await?;
    let services = schedulers(context, SchedulerKind::SERVICES, &masters).await?;
    let routers = timeout(ROUTERS_TIMEOUT, routers(context, caller)).await.ok().flatten();

    let groups = [
        Group::new("mezzo-master", "/metrics", masters),
        Group::new("mezzo-agent", "/metrics", context.readers.view().agent_addresses()),
        Group::new("mezzo-apps", PROMETHEUS_PATH, apps),
        Group::new("mezzo-services", PROMETHEUS_PATH, services),
        Group::new("mezzo-routers", PROMETHEUS_PATH, routers.unwrap_or_default()).without_tls(),
    ];
    let body = serde_json::to_vec(&groups)
        .map_err(|error| Refusal::new(RefusalKind::Internal, error.to_string()))?;
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}

/// Returns the known copies of a scheduler. Standbys leave no record, but `mezzo cluster` starts a
/// copy beside each master.
async fn schedulers(
    context: &Context,
    kind: &SchedulerKind,
    masters: &BTreeSet<String>,
) -> Result<BTreeSet<String>, Refusal> {
    let Some(leader) = latest_leader(context, kind).await? else { return Ok(BTreeSet::new()) };

    let mut copies = BTreeSet::new();
    if context.authority.is_some()
        && let Some((_, port)) = leader.rsplit_once(':')
    {
        let hosts = masters.iter().filter_map(|master| master.rsplit_once(':'));
        copies.extend(hosts.map(|(host, _)| format!("{host}:{port}")));
    }
    copies.insert(leader);
    Ok(copies)
}

/// Returns the address of the copy that has led last. Other principals can store such a record too,
/// but must not choose the servers to which Prometheus connects.
async fn latest_leader(context: &Context, kind: &SchedulerKind) -> Result<Option<String>, Refusal> {
    for owner in [Some(kind.name.to_owned()), None] {
        let get = call::Call::Get(Get { key: SchedulerLeader::KEY.to_owned() });
        let call = Call { namespace: kind.name.to_owned(), epoch: 0, call: Some(get) };
        let answer = context.handle.call_state(owner, call).await.map_err(Refusal::unavailable)?;
        if let Some(entry) = answer.result?.entries.pop() {
            return Ok(SchedulerLeader::parse(&entry.value).map(|leader| leader.address));
        }
    }
    Ok(None)
}

/// Returns the admin ports that are not on loopback, or `None` if no app scheduler lists them.
async fn routers(context: &Context, caller: &Caller) -> Option<BTreeSet<String>> {
    let request = Request::get("/mezzo/v1/routers").body(Body::empty()).ok()?;
    let response = context.relay.scheduler(caller, request).await.ok()?;
    let body = to_bytes(response.into_body(), ROUTERS_BYTES_MAX).await.ok()?;
    let routers: Vec<Router> = serde_json::from_slice(&body).ok()?;
    Some(routers.into_iter().filter_map(|router| router.admin_address).collect())
}
