//! Reports the key with which the masters encrypt secrets and the passwords of services, and
//! missing secrets.

use std::collections::BTreeMap;

use mezzo_access::SchedulerKind;
use mezzo_apps_model::api::AppStatus;
use mezzo_apps_model::referenced_service;
use mezzo_sdk::v1::secrets::{KeyState, Status};
use mezzo_sdk::{Master, OperatorError};
use mezzo_services_core::api::ServiceSecrets;

use crate::arguments::Global;
use crate::client::scheduler::Client;
use crate::output::failure::Failure;
use crate::output::findings::{Check, Finding, Level, in_time};

/// Returns the state of the key, and the number of visible secrets whose latest version is
/// unreadable.
pub(super) async fn fetch(master: &Master) -> Result<(Status, usize), OperatorError> {
    let status = master.secrets_status().await?;
    if status.key() != KeyState::Ready {
        return Ok((status, 0));
    }
    let secrets = master.list_secrets(None).await?;
    let latest = secrets.iter().filter_map(|secret| secret.versions.last());
    Ok((status, latest.filter(|version| version.unreadable).count()))
}

pub(super) fn finding(
    answer: Result<(Status, usize), OperatorError>,
    has_services: bool,
) -> Finding {
    let check = Check("secrets");
    let (status, unreadable) = match answer {
        Ok(answer) => answer,
        Err(OperatorError::Refused { code: 401 | 403, .. }) => {
            return check.skipped("you may not use the secret store");
        }
        Err(error) => {
            return check.failed(Level::Warning, &Failure::of(&error), "see the leader's log");
        }
    };

    match status.key() {
        KeyState::Ready if unreadable > 0 => check.warning(
            format!("new tasks cannot get {unreadable} of the secrets, whose key was lost"),
            "set or remove the secrets that `mezzo secret ls` shows as unreadable",
        ),
        KeyState::Ready => check.ok("the leader has the key"),
        KeyState::Wrong => check.error(
            "new tasks with stored secrets or passwords cannot start; running tasks continue",
            status.problem,
        ),
        KeyState::NotConfigured | KeyState::Unsupported if has_services => {
            check.warning("the passwords of services are stored unencrypted", status.problem)
        }
        KeyState::NotConfigured | KeyState::Unsupported => check.skipped(status.problem),
    }
}

/// Warns of the first app whose version of a secret is gone. Skips the roles that the caller may
/// not look up.
pub(super) async fn missing_version(master: &Master, apps: &[AppStatus]) -> Option<Finding> {
    let mut roles: BTreeMap<&str, BTreeMap<String, _>> = BTreeMap::new();
    for AppStatus { app, .. } in apps {
        for name in app.secret_versions.keys() {
            roles.entry(&app.role).or_default().insert(app.secret_reference(name), &app.id);
        }
    }

    for (role, users) in roles {
        let references = Vec::from_iter(users.keys().cloned());
        let Ok(found) = master.find_secrets(role, &references).await else { continue };
        for ((reference, id), version) in users.iter().zip(found.versions) {
            if version == 0 {
                let remedy = match referenced_service(reference) {
                    Some(_) => "create the service again, or remove the reference from the app",
                    None => "store a value with `mezzo secret set NAME --deploy`",
                };
                return Some(Check("secrets").warning(
                    format!("{id} cannot start new tasks, because the secret {reference} is gone"),
                    remedy,
                ));
            }
        }
    }
    None
}

/// Warns of the first service whose version of a secret is gone. Skips the roles that the caller
/// may not look up.
pub(super) async fn missing_version_of_service(
    global: &Global,
    master: &Master,
) -> Option<Finding> {
    let request = async {
        let client = Client::new(global, SchedulerKind::SERVICES, None).await?;
        Ok(client.get("/v1/secrets").await?)
    };
    let services: Vec<ServiceSecrets> = in_time("the service scheduler", request).await.ok()?;

    for ServiceSecrets { service, role, pinned, .. } in services {
        let names = Vec::from_iter(pinned.values().cloned());
        let Ok(found) = master.find_secrets(&role, &names).await else { continue };
        for ((parameter, secret), version) in pinned.iter().zip(found.versions) {
            if version == 0 {
                return Some(Check("secrets").warning(
                    format!("{service} cannot start new tasks, because the secret {secret} is gone"),
                    format!("run `mezzo secret set NAME --role {role}` and `mezzo service update {service} --set {parameter}=NAME`"),
                ));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_key_is_a_fault_only_if_something_needs_it() {
        for (key, unreadable, has_services, level) in [
            (KeyState::Ready, 0, true, Level::Ok),
            (KeyState::Ready, 1, false, Level::Warning),
            (KeyState::Wrong, 0, false, Level::Error),
            (KeyState::NotConfigured, 0, true, Level::Warning),
            (KeyState::NotConfigured, 0, false, Level::Skipped),
        ] {
            let status = Status { key: key as i32, ..Status::default() };
            assert_eq!(finding(Ok((status, unreadable)), has_services).level, level, "{key:?}");
        }
    }
}
