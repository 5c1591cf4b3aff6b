//! `/mezzo/v1/network`. The core knows the names of an app; only the master knows their addresses.

use std::time::Duration;

use mezzo_apps_model::api::NetworkStatus;
use mezzo_sdk::Master;
use mezzo_sdk::v1::master::{GetNetworkRequest, GetNetworkResponse};
use tokio::time::timeout;

use super::{ApiError, Call, Reply, response};
use crate::leader::Handle;

/// Maximum time for which a request waits for the master. It then uses the settings that came with
/// the lease.
const MASTER_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) async fn status(leader: &Handle, call: Call) -> Reply {
    let reading = leader.read(move |state| {
        let mut names = Vec::new();
        if !call.id()?.is_root() {
            names = state.core.name_statuses(call.visible_app(state)?);
        }
        let enabled = state.core.has_cluster_network();
        Ok::<_, ApiError>(NetworkStatus { enabled, isolate_roles: false, names })
    });
    let mut status = reading.await??;

    let published = status.names.iter().filter(|entry| entry.problem.is_none());
    let names = published.map(|entry| entry.name.clone()).collect();
    if let Some(answer) = ask_master(&leader.master, names).await {
        status.enabled = answer.settings.is_some();
        status.isolate_roles = answer.settings.is_some_and(|settings| settings.isolate_roles);

        for entry in status.names.iter_mut().filter(|entry| entry.problem.is_none()) {
            if let Some(known) = answer.names.iter().find(|known| known.name == entry.name) {
                entry.address = known.address.parse().ok();
                entry.problem = (!known.problem.is_empty()).then(|| known.problem.clone());
            }
        }
    }

    Ok(response::json(&status))
}

/// Returns the current settings and the state of `names`, if the master answers in time. The lease
/// brings the settings too, but seconds late, and a script may create an app right after
/// `mezzo cluster network enable`.
pub(super) async fn ask_master(master: &Master, names: Vec<String>) -> Option<GetNetworkResponse> {
    let request = master.cluster_network(GetNetworkRequest { names, details: false });
    timeout(MASTER_TIMEOUT, request).await.ok()?.ok()
}
