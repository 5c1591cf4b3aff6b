//! The images that the cluster has built.
//!
//! An image belongs to its role. A caller that may run tasks in the role can read the role's images
//! through a task, and may therefore add and remove images too.
//!
//! Reading needs `view_roles` or `register_frameworks` for the role. Changes need
//! `register_frameworks`, and `manage_apps` for any app. A removal needs `manage_apps` for each app
//! that names the image. The scheduler itself needs `view_frameworks` and `view_tasks`, to see the
//! task of a build.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse;
use http::{HeaderMap, StatusCode};
use mezzo_apps_core::ImageError;
use mezzo_apps_model::built::{KeepImage, KeptImage, SourceQuery};
use mezzo_apps_model::{Invalid, PathId};
use mezzo_authorization::Action;
use mezzo_builds::BuiltImage;
use mezzo_scheduler_shell::DispatchError;
use mezzo_telemetry::chain;
use mezzo_types::AgentId;
use tokio::time::timeout;

use super::{Call, Permissions, Reply, response};
use crate::leader::{Handle, State};
use crate::server::Node;

/// Maximum time for which one request waits for the copies of an image. Clients and proxies give
/// up after about a minute.
const KEEP_WAIT: Duration = Duration::from_secs(20);

pub(super) fn list(state: &State, call: &Call) -> Reply {
    Ok(response::array(state.core.kept_images().filter_map(|image| visible_part(call, image))))
}

/// Lists the images that no other active agent has.
pub(super) async fn only_on(leader: &Handle, call: Call) -> Reply {
    // The drain of another holder may have begun a moment ago.
    update_agents(leader).await?;

    let reading = leader.read(move |state| {
        let images = state.core.images_only_on(&AgentId::from(call.item()));
        response::array(images.into_iter().filter_map(|image| visible_part(&call, image)))
    });
    Ok(reading.await?)
}

pub(super) fn report(state: &State, call: &Call) -> Reply {
    let mut report = state.image_report();

    report.lost.retain_mut(|lost| {
        lost.apps.retain(|app| call.caller.may_view(app));
        !lost.apps.is_empty()
    });
    let degraded = report.degraded.into_iter().filter_map(|image| visible_part(call, image));
    report.degraded = degraded.collect();
    report.usages.retain(|usage| call.caller.may_view_images(&usage.role));
    Ok(response::json(&report))
}

/// Needs the permission of [`keep`], so that a client learns of a missing permission before it
/// builds.
pub(super) fn look_up(state: &State, call: &Call) -> Reply {
    let role = required(call, "role")?;
    let name = required(call, "name")?;
    let source_hash = required(call, "sourceHash")?;
    BuiltImage::check_name(&role, &name).map_err(|error| Invalid::at("/name", error))?;

    let app = call.parameter("app").map(|id| id.parse::<PathId>()).transpose();
    let app = app.map_err(|error| Invalid::at("/app", error))?;

    call.caller.check_manage_images(&role)?;
    let app = app.filter(|id| call.caller.may_view(id));
    let query = SourceQuery { role, name, source_hash, app };
    Ok(response::json(&state.core.find_image(state.now(), &query)))
}

pub(super) fn show(state: &State, call: &Call) -> Reply {
    let name = named_image(call)?;
    let visible = state.core.kept_image(&name).and_then(|image| visible_part(call, image));
    Ok(response::json(&visible.ok_or(ImageError::Unknown(name))?))
}

pub(super) fn pin(state: &mut State, call: &mut Call) -> Reply {
    let name = named_image(call)?;
    call.caller.check_manage_images(name.role())?;

    let image = state.core.pin_image(state.now(), &name)?;
    Ok(response::json(&without_foreign_apps(call, image)))
}

pub(super) fn remove(state: &mut State, call: &mut Call) -> Reply {
    let name = named_image(call)?;
    call.caller.check_manage_images(name.role())?;

    // The removal takes rollbacks from these apps, and a refusal names them.
    if let Some(image) = state.core.kept_image(&name) {
        for app in image.used_by.union(&image.kept_for) {
            call.caller.check_manage(app)?;
        }
    }

    state.core.remove_image(state.now(), &name, call.flag("force"))?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Has agents keep the image of a build task, and waits for the copies. The builder's agent checks
/// that the task has the role of the request.
pub(super) async fn keep(
    node: &Node,
    leader: &Handle,
    mut call: Call,
    headers: &HeaderMap,
    body: Body,
) -> Reply {
    // Spend no memory on the body of a caller that may change nothing.
    call.caller.acls().check_each(call.caller.name(), Action::ManageApps, [])?;
    call.read_body(node, headers, body).await?;
    let request: KeepImage = serde_json::from_value(call.take_body()?)?;
    call.caller.check_manage_images(&request.role)?;

    // The builder, or a second agent for the copy, may have registered a moment ago.
    update_agents(leader).await?;

    let starting = leader.write(move |state| {
        let task = request.task.clone();
        let started = state.core.keep_image(state.now(), request);
        started.map(|()| state.keep_waiters.wait(task))
    });
    let keeping = timeout(KEEP_WAIT, starting.await??);

    let outcome = tokio::select! {
        biased;
        outcome = keeping => outcome,
        () = leader.ended() => Ok(None),
    };
    match outcome {
        Ok(Some(kept)) => Ok(response::json(&without_foreign_apps(&call, kept?))),
        Ok(None) => Err(DispatchError::Interrupted.into()),
        Err(_) => Ok(StatusCode::ACCEPTED.into_response()),
    }
}

/// Gives the core the master's current list of agents. Without an answer, the last list stays.
pub(super) async fn update_agents(leader: &Handle) -> Result<(), DispatchError> {
    let directory = leader.read(|state| Arc::clone(&state.directory)).await?;
    if let Err(error) = directory.refresh(&leader.master).await {
        tracing::warn!(error = %chain(&error), "could not list the agents");
    }

    if leader.read(State::has_agent_news).await? {
        leader.in_round(State::update_image_agents).await?;
    }
    Ok(())
}

fn required(call: &Call, name: &str) -> Result<String, Invalid> {
    call.parameter(name).ok_or_else(|| Invalid::at(format!("/{name}"), "is required"))
}

fn named_image(call: &Call) -> Result<BuiltImage, Invalid> {
    required(call, "name")?.parse().map_err(|error| Invalid::at("/name", error))
}

fn visible_part(call: &Call, image: KeptImage) -> Option<KeptImage> {
    let is_visible = call.caller.may_view_images(image.image.role());
    is_visible.then(|| without_foreign_apps(call, image))
}

fn without_foreign_apps(call: &Call, mut image: KeptImage) -> KeptImage {
    image.used_by.retain(|app| call.caller.may_view(app));
    image.kept_for.retain(|app| call.caller.may_view(app));
    image
}
