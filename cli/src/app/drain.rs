//! The warnings of `mezzo drain --graceful` about apps whose replacements do not fit into their
//! quota.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_access::SchedulerKind;
use mezzo_apps_model::PathId;
use mezzo_sdk::Master;
use tokio::time::timeout;

use super::client::Client;
use super::progress::watch;
use crate::arguments::Global;
use crate::output::failure::{Failure, note};

/// Time to wait for warnings. The app scheduler checks the quotas one second after the start of a
/// drain.
const WAIT: Duration = Duration::from_secs(3);

/// Prints the app scheduler's warnings about quota limits. Returns at once if no role has a limit.
pub(crate) async fn warn_about_quota_limits(global: &Global, master: &Master) {
    let Ok(quotas) = master.quota().await else { return };
    if quotas.configs.iter().any(|quota| !quota.limits.is_empty()) {
        // The drain has begun in any case. The cluster may have no app scheduler, or the caller no
        // access to it.
        let _ = timeout(WAIT, print_warnings(global)).await;
    }
}

async fn print_warnings(global: &Global) -> Result<(), Failure> {
    let client = Client::new(global, SchedulerKind::APPS, None).await?;

    let mut printed = BTreeSet::new();
    watch(&client, async |client| {
        for status in client.statuses(&PathId::root()).await? {
            if let Some(warning) = &status.drain_warning
                && printed.insert(status.app.id.clone())
            {
                note(&format!("warning: {}: {warning}", status.app.id));
            }
        }
        Ok(None)
    })
    .await
}
