//! `/v2/deployments` and `/v2/queue`.
//!
//! A deployment that is cancelled with `force` releases its locks, but its apps keep approaching
//! their new definitions. If a forced change takes an app out of a deployment, the other apps
//! continue in a new deployment.
//!
//! A rollback restores the settings too, and keeps the instances that still run the old
//! configuration. It returns to the last configurations that worked, even if the deployment had
//! replaced another unfinished deployment.
//!
//! Unlike in Marathon, each index of an app has its own launch delay, which starts over when a task
//! fails after running for a minute.

use axum::response::IntoResponse;
use http::StatusCode;
use mezzo_apps_core::{Change, Command, DeploymentId};

use super::changes::Force;
use super::{ApiError, Call, Permissions, Reply, changes, response};
use crate::json::Lazy;
use crate::leader::State;
use crate::view::{self, Audience, Envelope, QueueItem};

pub(super) fn list(state: &State, call: &Call) -> Reply {
    let visible = state.core.deployments().filter(|deployment| {
        call.caller.belongs_to(&Audience::Deployment(deployment.plan().clone()))
    });
    Ok(response::array(visible.map(|deployment| view::deployment(&state.core, deployment))))
}

/// Rolls a deployment back. With `force`, only stops it.
pub(super) fn cancel(state: &mut State, call: &mut Call) -> Reply {
    let deployment = DeploymentId::parse(call.item()).and_then(|id| state.core.deployment(id));
    let plan = deployment
        .ok_or_else(|| ApiError::UnknownDeployment(call.item().to_owned()))?
        .plan()
        .clone();
    for app in plan.apps.keys() {
        call.caller.check_manage(app)?;
    }

    if call.flag("force") {
        call.execute(state, Command::Cancel(plan.id))?;
        return Ok(StatusCode::ACCEPTED.into_response());
    }

    let rollback = changes::plan(state, call, Change::RollBack(plan.id))?;
    Ok(response::deployment(&*changes::start(state, call, rollback, Force::requested(true))?))
}

pub(super) fn queue(state: &State, call: &Call) -> Reply {
    let with_offers = call.parameters("embed").iter().any(|name| name == "lastUnusedOffers");
    let visible = state.core.queue(state.now()).filter(|entry| call.caller.may_view(&entry.app.id));
    let items = visible.map(|entry| {
        QueueItem::new(&call.caller, &entry, &state.settings.default_role, with_offers)
    });
    Ok(response::json(&Envelope::Queue(Lazy::new(items))))
}

pub(super) fn reset_delay(state: &mut State, call: &mut Call) -> Reply {
    let app = call.managed_app(state)?;
    call.execute(state, Command::ResetDelay(app.id.clone()))?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
