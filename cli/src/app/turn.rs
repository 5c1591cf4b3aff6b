//! An apply that waits until the running release of its project has ended.

use std::time::{Duration, Instant};

use mezzo_apps_model::api::{Apply, Deployment, DeploymentState, PREFIX, PlanSummary};
use tokio::time::{sleep, timeout};

use super::client::{Client, RequestError};
use super::progress::watch;
use crate::client::scheduler::Refusal;
use crate::output::failure::{Failure, note};

/// Limits of the time between two attempts. A release that waits for a user blocks nothing,
/// although its deployments may still run.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Sends `body` until no release is in its way, but for at most `limit`.
pub(super) async fn submit(
    client: &Client,
    path: &str,
    mut body: Apply,
    limit: Duration,
) -> Result<PlanSummary, Failure> {
    body.waits = true;
    let start = Instant::now();
    let mut awaited = None;
    loop {
        let (release, refusal) = match client.submit(path, &body).await {
            Err(RequestError::Refused(_, mut refusal)) if refusal.release.is_some() => {
                (refusal.release.take(), refusal)
            }
            outcome => return Ok(outcome?),
        };
        let name = release.as_ref().map(ToString::to_string).unwrap_or_default();
        let Some(remaining) = limit.checked_sub(start.elapsed()) else {
            return Err(Failure::new(format!(
                "stopped waiting after {limit:?}, because {name} is still running; nothing was changed"
            )));
        };

        if awaited != release {
            note(&format!("waiting until {name} has ended"));
            awaited = release;
        }
        // A command that begins later may get its turn first.
        if body.began_at.is_none() {
            let trial = Apply { dry_run: true, ..body.clone() };
            body.began_at = client.submit(path, trial).await?.planned_at;
        }

        sleep(PAUSE_MIN).await;
        // The next attempt reports any failure that lasts.
        let _ = timeout(remaining.min(PAUSE_MAX), end_of_deployments(client, &refusal)).await;
    }
}

async fn end_of_deployments(client: &Client, refusal: &Refusal) -> Result<(), Failure> {
    let ended = watch(client, async |client| {
        for running in &refusal.deployments {
            let path = format!("{PREFIX}/deployments/{}", running.id);
            if client.get::<Deployment>(&path).await?.state == DeploymentState::Running {
                return Ok(None);
            }
        }
        Ok(Some(()))
    });
    ended.await
}
