//! The end of `--wait`: the first certificates, and the addresses of the apps.

use std::time::Duration;

use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{AppRoute, AppStatus, PREFIX};
use mezzo_apps_model::certificates::CertificateState;
use mezzo_apps_model::routing::Overview;
use tokio::time::timeout;

use super::{statuses, watch};
use crate::app::client::Client;
use crate::output::failure::{Failure, note, warn};

/// Maximum time to wait for the first certificates of a deployment.
const CERTIFICATE_WAIT: Duration = Duration::from_secs(60);

/// Prints the addresses of the deployed apps `ids`, after their open orders of certificates have
/// ended.
pub(super) async fn finish(
    client: &Client,
    ids: &[PathId],
    mut apps: Vec<AppStatus>,
) -> Result<(), Failure> {
    if apps.iter().flat_map(|status| &status.routes).any(|route| route.problem.is_some()) {
        timeout(CERTIFICATE_WAIT, wait_for_certificates(client, ids)).await.unwrap_or(Ok(()))?;
        apps = statuses(client, ids).await?;
    }
    report_routes(&apps)
}

async fn wait_for_certificates(client: &Client, ids: &[PathId]) -> Result<(), Failure> {
    let mut announced = String::new();
    watch(client, async |client| {
        let Overview { mut routes, .. } = client.get(&format!("{PREFIX}/routes")).await?;
        routes.retain(|route| route.apps.iter().any(|app| ids.contains(app)));
        let mut certificates = routes.into_iter().filter_map(|route| route.certificate);
        let Some(pending) = certificates.find(|status| status.state == CertificateState::Pending)
        else {
            return Ok(Some(()));
        };

        if pending.host != announced {
            announced = pending.host;
            note(&format!("waiting for the certificate of {announced}"));
        }
        Ok(None)
    })
    .await
}

/// Prints the addresses of the running apps. A missing certificate is only a warning, because ACME
/// may issue it later.
fn report_routes(statuses: &[AppStatus]) -> Result<(), Failure> {
    let mut unserved = Vec::new();
    for status in statuses.iter().filter(|status| status.target > 0) {
        let id = &status.app.id;
        for AppRoute { url, problem, failed } in status.routes.clone() {
            match problem {
                None => note(&format!("{id} answers at {url}")),
                Some(problem) => warn(&format!("{id} at {url}: {problem}")),
            }
            if failed {
                unserved.push(url);
            }
        }
    }

    if unserved.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "the deployment has ended, but no router serves {}",
        unserved.join(", ")
    ))
    .hint("`mezzo routes` shows the causes, and `mezzo app rollback` undoes an update"))
}
