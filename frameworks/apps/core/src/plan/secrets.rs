//! Chooses the versions of secrets for the definitions of a plan.
//!
//! An app takes the latest versions only if the plan replaces its instances anyway. The versions
//! therefore never change a plan's steps, and the shell can ask the masters after it has authorized
//! the plan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::{App, Invalid, MissingSecret, referenced_service, role_flag};
use mezzo_types::SecretName;

use super::Plan;
use crate::Error;

/// Maximum number of missing secrets, and of warnings, that are reported for a plan.
const REPORTED_MAX: usize = 20;

/// References to secrets, `NAME` or `NAME@VERSION`, by role.
pub type SecretQuery = BTreeMap<String, BTreeSet<String>>;

/// The masters' answer to a [`SecretQuery`].
#[derive(Clone, Debug, Default)]
pub struct FoundSecrets {
    /// The version of each stored secret, by role and reference.
    pub versions: BTreeMap<(String, String), u64>,
    /// True if an agent may provide the other secrets from its own source.
    pub agents_may_resolve: bool,
}

impl FoundSecrets {
    fn version(&self, app: &App, reference: &str) -> Option<u64> {
        self.versions.get(&(app.role.clone(), reference.to_owned())).copied()
    }
}

/// The treatment of the secrets of one definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SecretRule {
    /// The instances are replaced, and get the latest versions.
    Latest,
    /// The instances are replaced, and get the versions of an earlier definition.
    Restored,
    /// The instances stay, so a missing secret must not prevent the change.
    Kept,
}

impl Plan {
    /// Returns the references that [`pin_secrets`](Self::pin_secrets) needs an answer for.
    pub fn secret_query(&self) -> SecretQuery {
        let mut query = SecretQuery::new();
        for (app, _) in &self.secret_rules {
            for source in app.secret_sources() {
                let references = query.entry(app.role.clone()).or_default();
                references.extend([source.to_owned(), app.secret_reference(source)]);
            }
        }
        query
    }

    /// Returns whether the plan must not be deployed without [`pin_secrets`](Self::pin_secrets).
    pub fn requires_secrets(&self) -> bool {
        self.secret_rules.iter().any(|(_, rule)| self.is_strict(*rule))
    }

    /// Writes the latest versions into the new definitions, and adds [warnings](Self::warnings).
    ///
    /// # Errors
    /// The plan would replace instances with tasks that cannot start, because a secret is missing.
    pub fn pin_secrets(&mut self, found: &FoundSecrets) -> Result<(), Error> {
        let mut invalid = Invalid::default();
        for (app, rule) in std::mem::take(&mut self.secret_rules) {
            if rule == SecretRule::Latest
                && let Some(transition) = self.apps.get_mut(&app.id)
            {
                let pinned = with_latest_versions(&app, found);
                pinned.check_launch().map_err(|error| Error::TooLarge(app.id.clone(), error))?;
                transition.new = Some(Arc::new(pinned));
            }

            self.check_secrets(&app, rule, found, &mut invalid);
            invalid.details.truncate(REPORTED_MAX);
            self.warnings.truncate(REPORTED_MAX);
        }

        if invalid.details.is_empty() { Ok(()) } else { Err(invalid.into()) }
    }

    /// Checks a definition as it was planned, so that `found` answers all its references.
    fn check_secrets(
        &mut self,
        app: &App,
        rule: SecretRule,
        found: &FoundSecrets,
        invalid: &mut Invalid,
    ) {
        let App { id, role, .. } = app;
        for source in app.secret_sources() {
            let reference = &app.secret_reference(source);
            let missing = MissingSecret { role, reference };
            if found.version(app, reference).is_some() {
                if rule != SecretRule::Latest {
                    self.warnings.extend(version_warning(app, source, found));
                }
            } else if found.agents_may_resolve
                && app.pinned_version(source).is_none()
                && referenced_service(source).is_none()
            {
                if rule != SecretRule::Kept {
                    self.warnings.push(format!("{id} relies on the agents' --secrets: {missing}"));
                }
            } else if self.is_strict(rule) && self.must_start {
                invalid.add_for_app(id, "/secrets", format!("cannot start: {missing}"));
            } else if self.is_strict(rule) {
                let refusal = Invalid::at("/secrets", format!("{id} cannot start: {missing}"));
                invalid.details.extend(refusal.details);
            } else {
                self.warnings.push(format!("{id} cannot start new instances: {missing}"));
            }
        }
    }

    /// A running deployment can always be undone.
    fn is_strict(&self, rule: SecretRule) -> bool {
        rule != SecretRule::Kept && !self.is_rollback()
    }
}

fn with_latest_versions(app: &App, found: &FoundSecrets) -> App {
    let mut secret_versions = BTreeMap::new();
    for source in app.secret_sources() {
        if let Ok(SecretName { name, version: None }) = source.parse()
            && let Some(version) = found.version(app, source)
        {
            secret_versions.insert(name, version);
        }
    }
    App { secret_versions, ..app.clone() }
}

/// Returns a warning if the app is pinned to an outdated version, or was deployed before the secret
/// was stored.
fn version_warning(app: &App, source: &str, found: &FoundSecrets) -> Option<String> {
    let Ok(SecretName { name, version: None }) = source.parse() else { return None };
    let latest = found.version(app, source)?;
    let used = match app.pinned_version(source) {
        Some(pinned) if pinned >= latest => return None,
        Some(pinned) if referenced_service(source).is_some() => {
            format!("may still run with version {pinned}")
        }
        Some(pinned) => format!("uses version {pinned}"),
        None => "gives each new task the latest stored version".to_owned(),
    };
    Some(format!(
        "{} {used} of the secret '{name}'; `mezzo secret deploy {name} {}` deploys version {latest}",
        app.id,
        role_flag(&app.role)
    ))
}
