//! Reads the quotas and their usage from the master.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_apps_core::{QuotaUsage, Quotas};
use mezzo_sdk::{Master, OperatorError};
use serde::Deserialize;
use tokio::time::timeout;

/// Maximum time for which a round waits for the answer.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(crate) enum QuotaError {
    #[error("the master did not answer within {} s", READ_TIMEOUT.as_secs())]
    Timeout,
    #[error(transparent)]
    Request(#[from] OperatorError),
    #[error("the master's list of roles is invalid")]
    Answer(#[from] serde_json::Error),
}

#[derive(Deserialize)]
struct Answer {
    roles: Vec<Role>,
    #[serde(default)]
    guarantee_deficit: BTreeMap<String, f64>,
}

#[derive(Deserialize)]
struct Role {
    name: String,
    quota: RoleQuota,
}

#[derive(Deserialize)]
struct RoleQuota {
    guarantee: BTreeMap<String, f64>,
    limit: BTreeMap<String, f64>,
    consumed: BTreeMap<String, f64>,
    #[serde(default)]
    preemptible: bool,
}

/// Returns the usage of the roles that the scheduler may view.
pub(crate) async fn read(master: &Master) -> Result<Quotas, QuotaError> {
    let body =
        timeout(READ_TIMEOUT, master.roles_json()).await.map_err(|_| QuotaError::Timeout)??;
    let answer: Answer = serde_json::from_slice(&body)?;

    let mut roles = BTreeMap::new();
    for Role { name, quota } in answer.roles {
        let RoleQuota { guarantee: guarantees, limit: limits, consumed, preemptible } = quota;
        let usage = QuotaUsage { limits, guarantees, consumed, is_preemptible: preemptible };
        roles.insert(name, usage);
    }
    Ok(Quotas { roles, deficit: answer.guarantee_deficit })
}
