//! `/mezzo/v1/impact`. Any caller may ask, and learns only the names that it may view.

use axum::body::Body;
use http::HeaderMap;
use mezzo_apps_core::harms_of_removing_secret;
use mezzo_apps_model::PathId;
use mezzo_authorization::Action as Permission;
use mezzo_harms::{Action, Harm, HarmKind, Impact};
use mezzo_telemetry::chain;

use super::unkept_volumes::EndingApps;
use super::{ApiError, Call, Permissions, Reply, built_images, response};
use crate::leader::{Handle, State};
use crate::server::Node;

/// Maximum size of an action, which consists of a few names.
const BODY_BYTES_MAX: usize = 16 << 10;

pub(super) async fn forecast(
    node: &Node,
    leader: &Handle,
    call: Call,
    headers: &HeaderMap,
    body: Body,
) -> Reply {
    let replica = &node.replica;
    let text = mezzo_http_server::read_body(
        headers,
        body,
        BODY_BYTES_MAX,
        &replica.limits,
        &replica.budget,
    )
    .await?;
    let action: Action = serde_json::from_slice(&text.bytes)?;

    let mut listing = None;
    if matches!(action, Action::Drain { .. } | Action::RemoveAgent { .. }) {
        // The drain of another holder of an image may have begun a moment ago.
        built_images::update_agents(leader).await?;
        let listed = node.listings.get(&leader.master).await;
        listing = Some(listed.map_err(|error| ApiError::NoListing(chain(&error).to_string()))?);
    }

    let asked = action.clone();
    let ending = leader.read(move |state| EndingApps::find(state, &asked)).await?;
    let lost_files = ending.harms(node, &leader.master).await;

    let reading = leader.read(move |state| {
        let may_view = |id: &PathId| call.caller.may_view(id) || call.caller.may_view_group(id);
        let mut impact = state.core.impact(state.now(), &action, listing.as_deref(), &may_view);
        let (visible, hidden): (Vec<_>, Vec<_>) =
            lost_files.into_iter().partition(|(app, _)| may_view(app));
        impact.harms.extend(visible.into_iter().map(|(_, harm)| harm));
        if !hidden.is_empty() {
            let message =
                "apps that you may not view may lose the files of a VOLUME that nothing keeps";
            impact.harms.push(Harm::new(HarmKind::DataLoss, "apps", message));
        }

        add_secret_harms(state, &call, &action, &mut impact, &may_view)?;
        Ok(response::json(&impact))
    });
    reading.await?
}

/// The answers would otherwise reveal the names of a foreign role's secrets.
fn add_secret_harms(
    state: &State,
    call: &Call,
    action: &Action,
    impact: &mut Impact,
    may_view: &dyn Fn(&PathId) -> bool,
) -> Result<(), ApiError> {
    if let Action::RemoveSecret { role, .. } = action {
        call.caller.check(Permission::ManageSecrets, Some(role))?;
        let uses =
            state.core.secret_uses(role).into_iter().chain(state.certificates.secret_uses(role));
        impact.harms = harms_of_removing_secret(action, uses, may_view);
    }
    Ok(())
}
