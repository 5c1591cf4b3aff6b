//! Reports the key with which the masters encrypt secrets and the passwords of services, and
//! missing secrets.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{App, referenced_service, role_flag, subject_of};
use mezzo_journal::{Subject, SubjectKind};
use mezzo_sdk::v1::secrets::{KeyState, Status};
use mezzo_sdk::{Master, OperatorError};
use mezzo_services_core::api::ServiceSecrets;

use crate::listing::first_of;
use crate::{Check, Facts, Finding};

pub const CHECK: Check = Check("secrets");

pub struct SecretKey {
    status: Status,
    /// The number of visible secrets whose latest version is unreadable.
    unreadable: usize,
}

pub async fn fetch(master: &Master) -> Result<SecretKey, OperatorError> {
    let status = master.secrets_status().await?;
    if status.key() != KeyState::Ready {
        return Ok(SecretKey { status, unreadable: 0 });
    }
    let secrets = master.list_secrets(None).await?;
    let latest = secrets.iter().filter_map(|secret| secret.versions.last());
    Ok(SecretKey { status, unreadable: latest.filter(|version| version.unreadable).count() })
}

pub(crate) fn check_key(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let SecretKey { status, unreadable } = facts.secret_key?;
    let finding = finding(status.clone(), *unreadable, !facts.services.is_empty());
    Some(vec![finding.into_problem("secrets/key", Subject::cluster("secrets"), "mezzo secret ls")])
}

pub(crate) fn check_apps(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    Some(Vec::from_iter(facts.app_secrets?.finding("app-secret")))
}

pub(crate) fn check_services(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    Some(Vec::from_iter(facts.service_secrets?.finding("service-secret")))
}

fn finding(status: Status, unreadable: usize, has_services: bool) -> Finding {
    match status.key() {
        KeyState::Ready if unreadable > 0 => CHECK.warning(
            format!("new tasks cannot get {unreadable} of the secrets, whose key was lost"),
            "set or remove the secrets that `mezzo secret ls` shows as unreadable",
        ),
        KeyState::Ready => CHECK.ok("the leader has the key"),
        KeyState::Wrong => CHECK.error(
            "new tasks with stored secrets or passwords cannot start; running tasks continue",
            status.problem,
        ),
        KeyState::NotConfigured | KeyState::Unknown if has_services => {
            CHECK.warning("the passwords of services are stored unencrypted", status.problem)
        }
        KeyState::NotConfigured | KeyState::Unknown => CHECK.skipped(status.problem),
    }
}

/// Warns of the first app that was deployed with an older password or address of a service. Such an
/// app may keep working until it has to connect again.
pub async fn outdated_reference(master: &Master, apps: &[&App]) -> Option<Finding> {
    let mut roles: BTreeMap<&str, BTreeMap<String, Vec<&App>>> = BTreeMap::new();
    for app in apps {
        for name in app.secret_versions.keys().filter(|name| referenced_service(name).is_some()) {
            roles.entry(&app.role).or_default().entry(name.clone()).or_default().push(app);
        }
    }

    for (role, users) in roles {
        let names = Vec::from_iter(users.keys().cloned());
        let Ok(found) = master.find_secrets(role, &names).await else { continue };

        for ((name, apps), latest) in users.iter().zip(found.versions) {
            let is_outdated =
                |app: &&&App| app.pinned_version(name).is_some_and(|old| old < latest);
            if let Some(app) = apps.iter().find(is_outdated) {
                return Some(CHECK.warning(
                    format!("{} may still use an older value of {name}", app.id),
                    format!("run `mezzo secret deploy {name} {}`", role_flag(role)),
                ));
            }
        }
    }
    None
}

/// The versions of secrets that apps or services need, and that are gone.
#[derive(Default)]
pub struct MissingVersions {
    warnings: Vec<(Subject, Finding)>,
    /// The names of the apps or services whose secrets could not be looked up.
    unchecked: BTreeSet<String>,
}

impl MissingVersions {
    pub async fn of_apps(master: &Master, apps: &[&App]) -> Self {
        let mut roles: BTreeMap<&str, BTreeMap<String, Vec<&App>>> = BTreeMap::new();
        for app in apps {
            for name in app.secret_versions.keys() {
                let users = roles.entry(&app.role).or_default();
                users.entry(app.secret_reference(name)).or_default().push(app);
            }
        }

        let mut missing = Self::default();
        for (role, users) in roles {
            let references = Vec::from_iter(users.keys().cloned());
            let Ok(found) = master.find_secrets(role, &references).await else {
                missing.unchecked.extend(users.values().flatten().map(|app| app.id.to_string()));
                continue;
            };

            let gone = users.iter().zip(found.versions).filter(|(_, version)| *version == 0);
            for ((reference, apps), _) in gone {
                let remedy = match referenced_service(reference) {
                    Some(_) => "create the service again, or remove the reference from the app",
                    None => "store a value with `mezzo secret set NAME --deploy`",
                };
                for app in apps.iter().rev() {
                    missing.push(subject_of(app), reference, remedy);
                }
            }
        }
        missing
    }

    pub async fn of_services(master: &Master, mut services: Vec<ServiceSecrets>) -> Self {
        services.retain(|service| !service.pinned.is_empty());

        let mut missing = Self::default();
        for ServiceSecrets { service, role, pinned, .. } in services {
            let names = Vec::from_iter(pinned.values().cloned());
            let Ok(found) = master.find_secrets(&role, &names).await else {
                missing.unchecked.insert(service);
                continue;
            };

            let gone = pinned.iter().zip(found.versions).filter(|(_, version)| *version == 0);
            for ((parameter, secret), _) in gone {
                let remedy = format!(
                    "run `mezzo secret set NAME --role {role}` and \
                     `mezzo service update {service} --set {parameter}=NAME`"
                );
                missing.push(Subject::new(SubjectKind::Service, &service, &role), secret, &remedy);
            }
        }
        missing
    }

    fn push(&mut self, subject: Subject, secret: &str, remedy: &str) {
        let name = &subject.name;
        let message = format!("{name} cannot start new tasks, because the secret {secret} is gone");
        self.warnings.push((subject, CHECK.warning(message, remedy)));
    }

    /// Returns the first warning, with one problem below `root` for each app or service.
    fn finding(&self, root: &str) -> Option<Finding> {
        let mut finding = match self.warnings.first() {
            Some((_, first)) => first.clone(),
            None if self.unchecked.is_empty() => return None,
            None => {
                let names = first_of(self.unchecked.iter().cloned().collect(), ", ");
                CHECK.skipped(format!("the masters have not shown the secrets of {names}"))
            }
        };

        let key_of = |name: &str| format!("{root}/{}", name.trim_start_matches('/'));
        for name in &self.unchecked {
            finding.skip(key_of(name));
        }
        Some(finding.standing_for(self.warnings.iter().map(|(subject, warning)| {
            warning.clone().into_problem(&key_of(&subject.name), subject.clone(), "mezzo secret ls")
        })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Level;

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
            assert_eq!(finding(status, unreadable, has_services).level, level, "{key:?}");
        }
    }
}
