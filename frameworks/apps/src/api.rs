//! The leader's REST API: `/v2` of Marathon 1.10, and `/mezzo/v1`.
//!
//! A handler is a plain function of the state and the request. Every change of a definition passes
//! through `changes`, which checks the caller's permissions for each app that the change would
//! touch.

mod acme;
mod apps;
mod backups;
mod breakage;
mod built_images;
mod call;
mod certificates;
mod changes;
mod deployments;
mod difference;
mod domains;
mod error;
mod explain;
mod groups;
mod holds;
mod images;
mod impact;
mod info;
mod journal;
mod masters_backup;
mod native;
mod network;
mod notifications;
mod permissions;
mod pods;
mod projects;
mod removals;
mod response;
mod routes;
mod secrets;
pub(crate) mod selector;
mod streams;
mod table;
mod tasks;
mod unkept_volumes;
mod volumes;

use std::collections::BTreeSet;
use std::net::IpAddr;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use mezzo_access::{AuditGuard, Caller};
use mezzo_apps_core::Error;
use mezzo_authorization::Action;
use mezzo_scheduler_shell::{Api, DispatchError};
use mezzo_telemetry::{Families, Labels, Metrics};

use self::call::Call;
pub(crate) use self::error::ApiError;
pub(crate) use self::permissions::Permissions;
use self::secrets::Lookup;
use self::table::Handler;
use crate::leader::{Handle, State};
use crate::master_hosts;
use crate::metrics::series;
use crate::server::Node;

/// Maximum number of times that one request asks for digests, versions of secrets or certificates.
const LOOKUPS_MAX: usize = 6;

pub(crate) type Reply = Result<Response, ApiError>;

impl Api for Node {
    type State = State;

    async fn answer(
        &self,
        leader: &Handle,
        caller: Caller,
        ip: Option<IpAddr>,
        request: Request,
    ) -> Response {
        let reply = answer(self, leader, caller, ip, request).await;
        ([("x-marathon-leader", self.replica.url())], reply).into_response()
    }

    fn metrics(&self) -> &Metrics {
        &self.metrics.registry
    }

    fn metrics_json(&self) -> String {
        self.metrics.to_json()
    }

    fn observe(&self, state: Option<&State>) -> Families {
        self.metrics.observe(state.map(|state| &state.core));
        let statuses = state.map(|state| state.certificates.statuses(state.now().into(), |_| true));
        self.metrics.observe_certificates(&statuses.unwrap_or_default());

        let Some(state) = state else { return Families::default() };
        let mut families = series::collect(&state.core, state.now(), &self.routers);
        series::add_images(&mut families, &state.image_report());
        if let Some(backup) = state.masters_backup.get() {
            series::add_masters_backup(&mut families, backup, state.now());
        }
        families
    }

    fn may_view_series(caller: &Caller, labels: &Labels) -> bool {
        series::may_view(caller, labels)
    }
}

async fn answer(
    node: &Node,
    leader: &Handle,
    caller: Caller,
    ip: Option<IpAddr>,
    request: Request,
) -> Reply {
    let (head, body) = request.into_parts();
    let (handler, captures) = table::find(&head.method, head.uri.path())?;
    let mut call = Call::new(caller, ip, &head, captures);

    match handler {
        Handler::Read(read) => leader.read(move |state| read(state, &call)).await?,
        Handler::Stream(open) => leader.in_round(move |state| open(state, &call)).await?,
        Handler::Routed(read) => {
            let response = leader.read(move |state| read(state, &call)).await??;
            node.routers.catch_up().await;
            Ok(response)
        }
        Handler::Query(read) => {
            call.caller.acls().check_each(call.caller.name(), Action::ManageApps, [])?;
            call.read_body(node, &head.headers, body).await?;
            let response = leader.read(move |state| read(state, &mut call)).await??;
            node.routers.catch_up().await;
            Ok(response)
        }
        Handler::AddTarget => {
            let audit = start_audit(&call);
            finish_audit(audit, notifications::add(node, leader, call, &head.headers, body).await)
        }
        Handler::TestTarget => {
            let audit = start_audit(&call);
            finish_audit(audit, notifications::test(leader, call).await)
        }
        Handler::DisallowNetwork => {
            let audit = start_audit(&call);
            finish_audit(audit, notifications::disallow(leader, call).await)
        }
        Handler::KeepImage => {
            let audit = start_audit(&call);
            finish_audit(audit, built_images::keep(node, leader, call, &head.headers, body).await)
        }
        Handler::ImagesOnlyOn => built_images::only_on(leader, call).await,
        Handler::UnkeptVolumes => unkept_volumes::audit(node, leader, call).await,
        Handler::Impact => impact::forecast(node, leader, call, &head.headers, body).await,
        Handler::Report => routes::report(node, leader, call, &head.headers, body).await,
        Handler::Network => network::status(leader, call).await,
        Handler::Journal => journal::list(leader, call).await,
        Handler::Explain => explain::explain(leader, call).await,
        Handler::Write(change) => {
            let mut audit = start_audit(&call);
            let writing = async {
                // Spend no memory on the body of a caller that may change nothing.
                call.caller.acls().check_each(call.caller.name(), Action::ManageApps, [])?;
                let masters = node.master_hosts.get(&leader.master).await;
                call.read_body(node, &head.headers, body).await?;
                write(node, leader, call, masters, change, &mut audit).await
            };
            let reply = writing.await;
            finish_audit(audit, reply)
        }
    }
}

fn start_audit(call: &Call) -> AuditGuard {
    AuditGuard::new(&call.caller, format!("{} {}", call.method, call.uri))
}

fn finish_audit(audit: AuditGuard, reply: Reply) -> Reply {
    // Dropping the guard logs that the outcome is unknown.
    if !matches!(&reply, Err(ApiError::Dispatch(error)) if error.is_interruption()) {
        audit.log_outcome(&reply);
    }
    reply
}

/// Runs a handler in the leader's loop, and again after getting the digests, the secrets, the
/// agents or the account that the handler asks for. A definition that newer settings of the cluster
/// network may allow also gets a second attempt.
async fn write(
    node: &Node,
    leader: &Handle,
    mut call: Call,
    masters: BTreeSet<String>,
    change: fn(&mut State, &mut Call) -> Reply,
    audit: &mut AuditGuard,
) -> Reply {
    let mut lookups = 0;
    let mut settings = None;

    loop {
        let mut hosts = masters.clone();
        let newer_settings = settings.clone();
        let attempt = leader.write(move |state| {
            let Some(leading) = &state.master else {
                return (Err(DispatchError::NoMaster.into()), call);
            };

            hosts.extend(master_hosts::host_of(leading));
            state.core.set_master_hosts(hosts);
            if newer_settings.is_some() {
                state.core.set_cluster_network(newer_settings);
            }

            let reply = change(state, &mut call);
            call.changed_apps = std::mem::take(&mut state.changed_apps);
            (reply, call)
        });

        match attempt.await? {
            (Err(ApiError::SecretsNeeded(query)), returned) if lookups < LOOKUPS_MAX => {
                lookups += 1;
                call = returned;
                call.secrets = Some(Lookup::run(&leader.master, query).await);
            }
            (Err(ApiError::ImagesNeeded(query)), returned) if lookups < LOOKUPS_MAX => {
                lookups += 1;
                call = returned;
                call.request.images.extend(images::resolve(&leader.master, query).await);
            }
            (Err(ApiError::CertificatesNeeded(ids)), returned) if lookups < LOOKUPS_MAX => {
                lookups += 1;
                call = returned;
                call.certificates = certificates::load(&leader.master, ids).await?;
            }
            (Err(ApiError::DeclarationsNeeded(query)), returned) => {
                call = returned;
                call.declared_images = Some(query.run(node, &leader.master).await);
            }
            (Err(ApiError::ListingNeeded), returned) => {
                call = returned;
                call.listing = Some(node.listings.get(&leader.master).await);
            }
            (Err(ApiError::AccountNeeded(registration)), returned) => {
                call = returned;
                call.account = Some(registration.run(&leader.master).await.map_err(Box::new)?);
            }
            (reply @ Err(ApiError::Core(Error::Invalid(_))), returned) if settings.is_none() => {
                let answer = network::ask_master(&leader.master, Vec::new()).await;
                settings = answer.and_then(|answer| answer.settings);
                if settings.is_none() {
                    return reply;
                }
                call = returned;
            }
            (reply, call) => {
                audit.set_changed(&call.changed_apps);
                return reply;
            }
        }
    }
}
