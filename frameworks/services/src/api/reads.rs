//! Requests that change nothing.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures::stream;
use http::Uri;
use http::header::CONTENT_TYPE;
use mezzo_access::{AuditGuard, Caller};
use mezzo_authorization::{Action, Object};
use mezzo_services_core::api::{ServiceSecrets, ServiceStatus};
use mezzo_services_core::{Error, Package, Service};
use tokio::time::timeout;

use super::{ApiError, Reply, check, flag, json, segments};
use crate::leader::State;
use crate::packages;

/// Interval of the empty lines that keep proxies from closing a quiet stream.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

pub(super) fn answer(state: &State, caller: &Caller, uri: &Uri) -> Reply {
    let core = &state.core;
    let may_view = |service: &&Service| check(caller, Action::ViewServices, service).is_ok();
    // A service that the caller may not view is reported as missing.
    let visible = |name: &str| {
        core.service(name)
            .ok()
            .filter(may_view)
            .ok_or_else(|| Error::UnknownService(name.to_owned()))
    };
    let status = |name: &str| visible_status(state, caller, name);

    match segments(uri)[..] {
        ["v1", "packages"] => {
            let packages = packages::built_in().into_values().flat_map(Package::try_from);
            json(&Vec::from_iter(packages.map(|package| package.summary())))
        }
        ["v1", "changes"] => {
            caller.acls().check_each(caller.name(), Action::ViewServices, [])?;
            Ok(changes(state))
        }
        ["v1", "secrets"] => {
            let services =
                core.services().filter(|service| may_view(service) && !service.is_deleted());
            json(&Vec::from_iter(services.map(|service| secrets(state, service))))
        }
        ["v1", "demands"] => {
            let tasks = core.waiting_tasks().filter(|(name, _)| visible(name).is_ok());
            json(&Vec::from_iter(tasks.map(|(_, task)| task)))
        }
        ["v1", "services"] => json(&Vec::from_iter(core.names().into_iter().filter_map(status))),
        ["v1", "services", name] => {
            json(&status(name).ok_or_else(|| Error::UnknownService(name.to_owned()))?)
        }
        ["v1", "services", name, "endpoints"] => {
            let service = visible(name)?;
            let with_secrets = flag(uri, "secrets")?;
            if with_secrets {
                let permission = check(caller, Action::ViewServiceSecrets, service);
                AuditGuard::new(caller, format!("GET {uri}")).log_outcome(&permission);
                permission?;
            }

            let mut endpoints = core.endpoints(service, with_secrets)?;
            endpoints.warnings.extend(state.references.warning(name));
            json(&endpoints)
        }
        _ => Err(ApiError::UnknownEndpoint),
    }
}

/// Describes a service, unless the caller may not view that service.
pub(super) fn visible_status(state: &State, caller: &Caller, name: &str) -> Option<ServiceStatus> {
    let status = state.core.status_of(state.clock.now(), name)?;
    caller.check_on(Action::ViewServices, Object::new(name, &status.role)).ok()?;
    Some(status)
}

fn secrets(state: &State, service: &Service) -> ServiceSecrets {
    let pinned = service.secrets().into_iter().filter(|(_, secret)| secret.version.is_some());
    ServiceSecrets {
        service: service.name().to_owned(),
        role: service.role(),
        pinned: pinned.map(|(parameter, secret)| (parameter, secret.to_string())).collect(),
        copying: state.references.is_copying(service.name()),
    }
}

/// Returns a stream with an empty event after each round. It queues nothing, and ends with the
/// leadership.
fn changes(state: &State) -> Response {
    let frames = stream::unfold(state.rounds.subscribe(), |mut rounds| async move {
        let frame = match timeout(KEEP_ALIVE, rounds.changed()).await {
            Ok(Ok(())) => "data: {}\n\n",
            Ok(Err(_)) => return None,
            Err(_) => "\n",
        };
        Some((Ok::<_, Infallible>(frame), rounds))
    });
    ([(CONTENT_TYPE, "text/event-stream")], Body::from_stream(frames)).into_response()
}
