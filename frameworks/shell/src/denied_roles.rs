//! Finds the roles that the master denies. The master refuses a list of roles as a whole.

use std::collections::BTreeSet;

use mezzo_sdk::CallError;

/// Subscribes through `update` to as many of `roles` as the master allows, and returns the
/// remaining roles. Stops at an error that says nothing about a role, such as a lost connection.
pub(crate) async fn subscribe_to_allowed<F: Future<Output = Result<(), CallError>>>(
    roles: &[String],
    update: impl Fn(Vec<String>) -> F,
) -> Result<BTreeSet<String>, CallError> {
    let mut denied = BTreeSet::new();
    match update(roles.to_vec()).await {
        Ok(()) => return Ok(denied),
        Err(error) if is_denial(&error) => {}
        Err(error) => return Err(error),
    }

    // The master has denied at least one role. Add the roles one by one to find the denied roles.
    let mut allowed = Vec::new();
    for role in roles {
        allowed.push(role.clone());
        match update(allowed.clone()).await {
            Ok(()) => {}
            Err(error) if is_denial(&error) => {
                tracing::error!(role, %error, "the tasks of a role cannot start");
                denied.extend(allowed.pop());
            }
            Err(error) => return Err(error),
        }
    }
    Ok(denied)
}

fn is_denial(error: &CallError) -> bool {
    matches!(error, CallError::Refused { code, .. } if *code != 503)
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use mezzo_sdk::ServerKind::Master;

    use super::*;

    const CALL: &str = "UPDATE_FRAMEWORK";

    fn refusal(code: u32) -> CallError {
        CallError::Refused { server: Master, call: CALL, code, message: String::new() }
    }

    /// Subscribes at a master that denies the role `bank`, and gives `answer` to all other updates.
    async fn subscribe(answer: Result<(), CallError>) -> Result<BTreeSet<String>, CallError> {
        let update = |roles: Vec<String>| {
            let is_denied = roles.iter().any(|role| role == "bank");
            ready(if is_denied { Err(refusal(403)) } else { answer.clone() })
        };
        subscribe_to_allowed(&["bank".to_owned(), "shop".to_owned()], update).await
    }

    #[tokio::test]
    async fn denied_role_does_not_stop_later_roles() {
        assert_eq!(subscribe(Ok(())).await, Ok(BTreeSet::from(["bank".to_owned()])));
    }

    #[tokio::test]
    async fn temporary_error_after_a_refusal_denies_no_role() {
        for error in [CallError::Disconnected { server: Master, call: CALL }, refusal(503)] {
            assert_eq!(subscribe(Err(error.clone())).await, Err(error));
        }
    }
}
