//! Finds the apps that need a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::api::{SecretUse, SecretUseKind};
use mezzo_apps_model::{App, PathId};
use mezzo_types::SecretName;

use super::Scheduler;

impl Scheduler {
    /// Returns the secrets of a role that apps run with, or may launch with before a user changes
    /// the apps again, and the keys of the role's backup storage.
    pub fn secret_uses(&self, role: &str) -> BTreeSet<SecretUse> {
        let mut uses = BTreeSet::from_iter(self.operations.secret_uses(role));
        for current in self.catalog.apps(&PathId::root()) {
            let own = uses_of(current, role);
            let before = self.definition_before_release(&current.id);
            for earlier in
                self.definitions_in_effect(&current.id).into_iter().chain(before.as_deref())
            {
                for entry in uses_of(earlier, role).difference(&own) {
                    uses.insert(SecretUse { kind: SecretUseKind::Earlier, ..entry.clone() });
                }
            }
            uses.extend(own);
        }
        uses
    }

    /// Returns the definition that an app gets if its open release returns.
    fn definition_before_release(&self, id: &PathId) -> Option<Arc<App>> {
        let record = self.projects.open_release(id).filter(|record| !record.is_return())?;
        self.catalog.app_version(id, record.undo.get(id)?.version()?)
    }

    /// Returns each configuration that an app's instances have or approach, and the target of an
    /// automatic rollback.
    fn definitions_in_effect(&self, id: &PathId) -> Vec<&App> {
        let Some(workload) = self.workloads.get(id) else { return Vec::new() };
        let running = self.instances(id).map(|instance| &instance.app);
        let mut definitions = BTreeMap::new();
        for app in running.chain(workload.releases().launchable()) {
            definitions.insert(app.config_version(), app.as_ref());
        }
        definitions.into_values().collect()
    }
}

fn uses_of(app: &App, role: &str) -> BTreeSet<SecretUse> {
    let mut uses = BTreeSet::new();
    if app.role != role {
        return uses;
    }

    for source in app.secret_sources() {
        let Ok(SecretName { name, version }) = source.parse() else { continue };
        let kind = if version.is_some() { SecretUseKind::Explicit } else { SecretUseKind::Pinned };
        let version = version.or(app.pinned_version(source));
        uses.insert(SecretUse { name, app: Some(app.id.clone()), version, kind });
    }

    for SecretName { name, version } in app.registry_logins() {
        let kind = SecretUseKind::Login;
        uses.insert(SecretUse { name, app: Some(app.id.clone()), version, kind });
    }
    uses
}
