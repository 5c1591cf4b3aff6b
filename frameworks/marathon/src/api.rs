//! The leader's REST API: `/v2` of Marathon 1.10, and `/mezzo/v1`.
//!
//! A handler is a plain function of the state and the request. Every change of a definition passes through
//! `changes`, which checks the caller's permissions for each app that the change would touch.

mod apps;
mod call;
mod changes;
mod deployments;
mod domains;
mod error;
mod explain;
mod groups;
mod holds;
mod info;
mod native;
mod permissions;
mod pods;
pub(crate) mod response;
pub(crate) mod selector;
mod streams;
mod table;
mod tasks;

use std::net::IpAddr;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use mezzo_access::{AuditGuard, Caller};
use mezzo_authorization::Action;
use mezzo_scheduler_shell::{Api, DispatchError};
use mezzo_telemetry::Metrics;

use self::call::Call;
pub(crate) use self::error::ApiError;
pub(crate) use self::permissions::Permissions;
use self::table::Handler;
use crate::leader::{Handle, State};
use crate::master_hosts;
use crate::server::Node;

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
        self.metrics.to_json().to_string()
    }

    fn observe(&self, state: Option<&State>) {
        self.metrics.observe(state.map(|state| &state.core));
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
        Handler::Explain => explain::explain(leader, call).await,
        Handler::Write(change) => {
            let audit = AuditGuard::new(&call.caller, format!("{} {}", head.method, head.uri));
            let writing = async {
                // Spend no memory on the body of a caller that may change nothing.
                call.caller.acls().check_each(call.caller.name(), Action::ManageApps, [])?;
                let masters = node.master_hosts.get(&leader.master).await;
                call.read_body(node, &head.headers, body).await?;
                leader
                    .write(move |state| {
                        let Some(leading) = &state.master else {
                            return Err(DispatchError::NoMaster.into());
                        };
                        let hosts = masters.into_iter().chain(master_hosts::host_of(leading));
                        state.core.set_master_hosts(hosts.collect());
                        change(state, &mut call)
                    })
                    .await?
            };
            let reply = writing.await;
            // Dropping the guard logs that the outcome is unknown.
            if !matches!(&reply, Err(ApiError::Dispatch(error)) if error.is_interruption()) {
                audit.log_outcome(&reply);
            }
            reply
        }
    }
}
