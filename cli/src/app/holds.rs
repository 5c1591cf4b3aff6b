//! `mezzo app adopt`, and the apps that are held without a definition.

use hyper::{Method, StatusCode};
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{Adopt, Held, PREFIX};

use super::client::{Client, RequestError};
use super::deploy::{self, DeployFlags};
use super::show;
use crate::output::failure::{Failure, note};

pub(super) async fn adopt(
    client: &Client,
    id: &PathId,
    flags: &DeployFlags,
) -> Result<(), Failure> {
    let request = Adopt { dry_run: flags.dry_run };
    deploy::request(client, &format!("{PREFIX}/adopt{id}"), request, flags).await
}

/// Returns the hold of an app if `error` says that the app has no definition. Otherwise returns the
/// error.
pub(super) async fn undefined(
    client: &Client,
    id: &PathId,
    error: RequestError,
) -> Result<Held, RequestError> {
    if !matches!(error, RequestError::Refused(StatusCode::NOT_FOUND, _)) {
        return Err(error);
    }
    find(client, id).await.ok_or(error)
}

/// Returns the hold of an app, if the scheduler reports a hold.
pub(super) async fn find(client: &Client, id: &PathId) -> Option<Held> {
    let all: Vec<Held> = client.get(&format!("{PREFIX}/held")).await.unwrap_or_default();
    all.into_iter().find(|held| held.id == *id)
}

pub(super) async fn discard(
    client: &Client,
    held: &Held,
    flags: &DeployFlags,
) -> Result<(), Failure> {
    let id = &held.id;
    if flags.dry_run {
        note("dry run: nothing was changed");
    } else {
        client.call::<()>(Method::DELETE, &format!("{PREFIX}/held{id}"), None).await?;
    }
    show::print(client, held, &format!("{id}: kill the tasks, and keep any volumes\n"))
}
