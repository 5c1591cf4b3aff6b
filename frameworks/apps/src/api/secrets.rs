//! Asks the masters for the versions of secrets, and lists the apps that use secrets.
//!
//! Handlers run in the leader's loop, which must not wait for this answer. A handler whose plan
//! names secrets therefore fails with [`ApiError::SecretsNeeded`] before it changes anything, and
//! runs again with a [`Lookup`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_core::{FoundSecrets, Plan, SecretQuery};
use mezzo_apps_model::api::SecretUse;
use mezzo_authorization::Action;
use mezzo_sdk::v1::secrets::KeyState;
use mezzo_sdk::{Master, OperatorError};
use tokio::time::timeout;

use super::{ApiError, Call, Permissions, Reply, response};
use crate::leader::State;

/// Maximum time for which a request waits for the versions.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why tasks cannot be deployed with stored secrets now.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LookupError {
    #[error("the master did not answer within {} s; try again", LOOKUP_TIMEOUT.as_secs())]
    Timeout,
    #[error(transparent)]
    Request(#[from] OperatorError),
    /// The master's description of the cause and the remedy.
    #[error("{0}")]
    Key(String),
}

impl LookupError {
    fn is_denial(&self) -> bool {
        matches!(self, Self::Request(OperatorError::Refused { code: 401 | 403, .. }))
    }
}

/// A question to the masters, with its outcome.
pub(super) struct Lookup {
    query: SecretQuery,
    outcome: Result<FoundSecrets, Arc<LookupError>>,
}

impl Lookup {
    pub(super) async fn run(master: &Master, query: SecretQuery) -> Lookup {
        let outcome = timeout(LOOKUP_TIMEOUT, find(master, &query)).await;
        Lookup { query, outcome: outcome.unwrap_or(Err(LookupError::Timeout)).map_err(Arc::new) }
    }
}

async fn find(master: &Master, query: &SecretQuery) -> Result<FoundSecrets, LookupError> {
    let mut found = FoundSecrets::default();
    for (role, references) in query {
        let references = Vec::from_iter(references.iter().cloned());
        let answer = master.find_secrets(role, &references).await?;
        found.agents_may_resolve |= answer.agents_may_resolve;
        for (reference, version) in references.into_iter().zip(answer.versions) {
            if version != 0 {
                found.versions.insert((role.clone(), reference), version);
            }
        }
    }

    // An update may stop an instance before the launch of its replacement fails for lack of the
    // key.
    if !found.versions.is_empty() {
        let status = master.secrets_status().await?;
        if status.key() == KeyState::Wrong {
            return Err(LookupError::Key(status.problem));
        }
    }

    Ok(found)
}

/// Completes a plan. The caller must be authorized for the plan, because the result reveals which
/// secrets exist.
pub(super) fn pin(
    call: &Call,
    plan: &mut Plan,
    pending: &BTreeSet<String>,
) -> Result<(), ApiError> {
    let query = plan.secret_query();
    if query.is_empty() {
        return Ok(());
    }

    // Another request may have changed the apps since the lookup.
    let Some(lookup) = call.secrets.as_ref().filter(|lookup| lookup.query == query) else {
        return Err(ApiError::SecretsNeeded(query));
    };

    match &lookup.outcome {
        Ok(found) => {
            let mut found = found.clone();
            for (role, references) in &query {
                for name in references.intersection(pending) {
                    found.versions.entry((role.clone(), name.clone())).or_insert(1);
                }
            }
            plan.pin_secrets(&found)?;
        }
        // A master may accept a framework without credentials, whose apps must keep working with
        // the agents' secrets.
        Err(error) if error.is_denial() => {
            plan.warnings.push(format!("the scheduler may not check or pin the secrets: {error}"));
        }
        Err(error) if plan.requires_secrets() => return Err(ApiError::Secrets(error.clone())),
        Err(error) => plan.warnings.push(format!("could not check the secrets: {error}")),
    }
    Ok(())
}

/// A caller who may remove the role's secrets also learns that hidden apps use them, but not the
/// ids of those apps.
pub(super) fn uses(state: &State, call: &Call) -> Reply {
    let role = call.parameter("role").unwrap_or_else(|| state.settings.default_role.clone());
    let may_remove = call.caller.may(Action::ManageSecrets, Some(&role));

    let mut visible = Vec::new();
    for entry in
        state.core.secret_uses(&role).into_iter().chain(state.certificates.secret_uses(&role))
    {
        if entry.app.as_ref().is_some_and(|id| call.caller.may_view(id)) {
            visible.push(entry);
        } else if may_remove {
            visible.push(SecretUse { app: None, ..entry });
        }
    }

    Ok(response::json(&visible))
}
