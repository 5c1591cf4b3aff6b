//! `/mezzo/v1/notifications` and `/mezzo/v1/notification-networks`.
//!
//! A role's targets count as a part of the group with the role's name. The cluster's targets need
//! the permission for all apps.

use std::collections::BTreeSet;

use axum::body::Body;
use axum::response::IntoResponse;
use futures::future::join_all;
use http::{HeaderMap, StatusCode};
use mezzo_access::{Caller, Principal};
use mezzo_apps_notifications::api::NewTarget;
use mezzo_apps_notifications::{Rights, TargetError, TargetId, TargetSecrets};
use mezzo_authorization::{AccessDenied, Action, Object};
use mezzo_harms::{Harm, HarmKind};
use mezzo_journal::Entry;
use mezzo_types::service_role;

use super::{ApiError, Call, Permissions, Reply, response};
use crate::leader::{Handle, State};
use crate::notifications::{Webhook, send};
use crate::server::Node;

impl Rights for Node {
    fn may_manage(&self, author: Option<&str>, target: &TargetId) -> bool {
        check(&caller_named(self, author), Action::ManageApps, target).is_ok()
    }

    fn may_view(&self, author: Option<&str>, entry: &Entry) -> bool {
        caller_named(self, author).may_view_entry(entry)
    }
}

fn caller_named(node: &Node, name: Option<&str>) -> Caller {
    Caller::new(name.map(Principal::new), node.replica.acls.snapshot())
}

fn check(caller: &Caller, action: Action, target: &TargetId) -> Result<(), AccessDenied> {
    match target.role() {
        Some(role) => caller.check(action, Some(&format!("/{role}/"))),
        None => caller.check_all(action),
    }
}

/// Returns whether the caller may view each entry that belongs to the target's role or cluster.
fn may_view_all_of_owner(caller: &Caller, target: &TargetId) -> bool {
    let may_view_services = match target.role() {
        Some(role) => {
            let role = service_role(role, "any");
            caller.check_on(Action::ViewServices, Object::new("any", &role)).is_ok()
        }
        None => caller.may_all(Action::ViewServices),
    };
    may_view_services && check(caller, Action::ViewApps, target).is_ok()
}

/// Returns the target in the request, if the caller may change it.
fn managed_target(call: &Call) -> Result<TargetId, ApiError> {
    let role = call.parameter("role");
    if role.is_some() == call.flag("cluster") {
        return Err(ApiError::TargetOwner);
    }

    let id = TargetId::new(role.as_deref(), call.item())?;
    check(&call.caller, Action::ManageApps, &id)?;
    Ok(id)
}

pub(super) fn list(state: &State, call: &Call) -> Reply {
    let is_visible = |id: &TargetId| check(&call.caller, Action::ViewApps, id).is_ok();
    Ok(response::json(&state.notifier.statuses(is_visible)))
}

/// Resolves the URLs and tries the template before it enters the leader's loop.
pub(super) async fn add(
    node: &Node,
    leader: &Handle,
    mut call: Call,
    headers: &HeaderMap,
    body: Body,
) -> Reply {
    let id = managed_target(&call)?;
    call.read_body(node, headers, body).await?;
    // Serde's message would quote a misplaced URL.
    let new: NewTarget =
        serde_json::from_value(call.take_body()?).map_err(|_| ApiError::TargetFields)?;
    let mut settings = TargetSecrets::new(&id, new, call.caller.principal())?;
    if !may_view_all_of_owner(&call.caller, &id) {
        settings.restrict_to_author();
    }

    let networks = leader.read(|state| state.notifier.networks().clone()).await?;
    for (field, url) in settings.urls() {
        let resolved = Webhook::resolve(url, id.role(), &networks).await;
        resolved.map_err(|cause| ApiError::TargetUrl { field, cause })?;
    }

    let adding = leader.write(move |state| -> Result<TargetId, ApiError> {
        check(&call.caller.refreshed(), Action::ManageApps, &id)?;
        if state.notifier.contains(&id) && !call.flag("force") {
            return Err(TargetError::Exists(id).into());
        }
        state.notifier.put(state.now(), id.clone(), settings, state.core.journal())?;
        Ok(id)
    });
    let id = adding.await??;

    // Only the status after the round shows whether the masters could encrypt the record.
    let reading = leader.read(move |state| {
        let status = state.notifier.statuses(|other| *other == id).pop();
        status.ok_or(TargetError::Unknown(id))
    });
    Ok(response::json(&reading.await??))
}

pub(super) fn remove(state: &mut State, call: &mut Call) -> Reply {
    let id = managed_target(call)?;
    if state.notifier.contains(&id) {
        let harm =
            Harm::new(HarmKind::LostProtection, id.name(), format!("{id} gets no more messages"));
        call.check_harms(&[harm.requested_if(true)])?;
    }

    state.notifier.remove(&id)?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Sends a sample, and waits for the receiver's answer.
pub(super) async fn test(leader: &Handle, call: Call) -> Reply {
    let id = managed_target(&call)?;
    let preparing = leader.in_round(move |state| {
        let request = state.notifier.test(state.now(), &id);
        request.map(|request| (request, state.notifier.networks().clone()))
    });
    let (request, networks) = preparing.await??;

    let sent = send(&request, &networks).await;
    let outcome = sent.as_ref().copied().map_err(ToString::to_string);
    leader
        .in_round(move |state| state.notifier.finish(state.now(), &request.ticket, outcome))
        .await?;

    sent.map_err(ApiError::TargetTest)?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) fn networks(state: &State, call: &Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    Ok(response::json(state.notifier.networks()))
}

pub(super) fn allow(state: &mut State, call: &mut Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    state.notifier.allow(&call.parameter("network").unwrap_or_default())?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Resolves the URLs of all targets first, to find those that need the network.
pub(super) async fn disallow(leader: &Handle, call: Call) -> Reply {
    call.caller.check_all(Action::ManageApps)?;
    let network = call.parameter("network").unwrap_or_default();

    let asked = network.clone();
    let reading = leader.read(move |State { notifier, .. }| {
        let urls = Vec::from_iter(notifier.urls().map(|(id, url)| (id.clone(), url.to_owned())));
        notifier.networks_without(&asked).map(|after| (notifier.networks().clone(), after, urls))
    });
    let (before, after, urls) = reading.await??;

    let lookups = urls.iter().map(async |(id, url)| {
        let webhook = Webhook::resolve(url, id.role(), &before).await.ok()?;
        (!webhook.is_permitted_by(&after)).then_some(id)
    });
    let cut_off = BTreeSet::from_iter(join_all(lookups).await.into_iter().flatten());
    call.check_harms(&Vec::from_iter(cut_off.into_iter().map(|id| {
        let message = format!("{id} gets no more messages, because it needs the network {network}");
        Harm::new(HarmKind::LostProtection, id.name(), message)
    })))?;

    leader.write(move |state| state.notifier.disallow(&network)).await??;
    Ok(StatusCode::NO_CONTENT.into_response())
}
