//! The leader's REST API; see `docs/reference/api.md`.
//!
//! These requests serve other parts of Mezzo:
//! - `GET /v1/secrets` returns the `pinned` versions of each service's secrets, and whether the
//!   scheduler is still `copying` its endpoints for apps.
//! - `GET /v1/demands` returns the tasks that wait for offers. A gang's reservation gives way to
//!   them.
//! - The dry run of a DELETE regards each `after=SERVICE` as deleted.

mod error;
mod explain;
mod impact;
mod journal;
mod reads;
mod secrets;
mod writes;

use std::net::IpAddr;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use http::{Method, Uri};
use mezzo_access::{AuditGuard, Caller};
use mezzo_authorization::{AccessDenied, Action, Object};
use mezzo_http_server::query_value;
use mezzo_scheduler_shell::{Api, Handle};
use mezzo_services_core::Service;
use mezzo_telemetry::{Families, Labels, Metrics};
use serde::Serialize;

use self::error::ApiError;
use crate::leader::State;
use crate::metrics;
use crate::server::Daemon;

type Reply = Result<Response, ApiError>;

impl Api for Daemon {
    type State = State;

    async fn answer(
        &self,
        leader: &Handle<State>,
        caller: Caller,
        _: Option<IpAddr>,
        request: Request,
    ) -> Response {
        let uri = request.uri().clone();
        if matches!(*request.method(), Method::GET | Method::HEAD) {
            if let ["v1", "services", name, "explain"] = segments(&uri)[..] {
                return explain::answer(leader, caller, name.to_owned()).await.into_response();
            }
            if segments(&uri) == ["v1", "journal"] {
                return journal::answer(leader, &caller, &uri).await.into_response();
            }
            return leader
                .read(move |state| reads::answer(state, &caller, &uri))
                .await
                .into_response();
        }

        if request.method() == Method::POST && segments(&uri) == ["v1", "impact"] {
            return impact::answer(self, leader, caller, request).await.into_response();
        }

        let audit = AuditGuard::new(&caller, format!("{} {uri}", request.method()));
        let reply = writes::answer(self, leader, caller, request).await;
        // Dropping the guard logs that the outcome is unknown.
        if !matches!(&reply, Err(ApiError::Dispatch(error)) if error.is_interruption()) {
            audit.log_outcome(&reply);
        }
        reply.into_response()
    }

    fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    fn observe(&self, state: Option<&State>) -> Families {
        metrics::observe(&self.metrics, state.map(|state| &state.core))
    }

    fn may_view_series(caller: &Caller, labels: &Labels) -> bool {
        metrics::may_view_series(caller, labels)
    }
}

fn check(caller: &Caller, action: Action, service: &Service) -> Result<(), AccessDenied> {
    caller.check_on(action, Object::new(service.name(), &service.role()))
}

fn segments(uri: &Uri) -> Vec<&str> {
    uri.path().trim_matches('/').split('/').collect()
}

/// Refuses unclear values, because a mistyped `dry_run` must not change anything.
fn flag(uri: &Uri, name: &'static str) -> Result<bool, ApiError> {
    let Some(value) = query_value(uri.query(), name) else { return Ok(false) };
    value.parse().map_err(|_| ApiError::Flag(name))
}

fn json(value: &impl Serialize) -> Reply {
    Ok(([(CONTENT_TYPE, "application/json")], serde_json::to_vec(value)?).into_response())
}
