//! Compares a translation with the apps that its group already has.

use std::collections::BTreeSet;

use mezzo_apps_model::{App, COMPOSE_SERVICE_LABEL, PathId};

use crate::{KeyMessage, ServiceDefinition, Translation};

impl Translation {
    /// Returns whether a stored app comes from a service that the file no longer has.
    pub fn is_orphan(&self, app: &App) -> bool {
        app.id.parent().as_ref() == Some(&self.group)
            && app.labels.contains_key(COMPOSE_SERVICE_LABEL)
            && !self.ids.contains(&app.id)
    }

    /// Adds errors for the changes of volumes that work with Docker, but not here.
    pub fn check_volumes(&mut self, stored: &[App]) {
        for definition in &self.definitions {
            let old = stored.iter().find(|app| app.id == definition.id);
            let problem = old.and_then(|old| self.blocked_writer(definition, old));
            let service = definition.service_name().unwrap_or_default();
            let path = format!("services.{service}.volumes");
            self.messages.errors.extend(problem.map(|text| KeyMessage { path, text }));
        }
    }

    /// Returns the definitions that start and stop nothing: those of the new and the stopped
    /// services, without instances.
    pub fn unstarted(&self, stored: &[App]) -> Vec<ServiceDefinition> {
        let runs = |id: &PathId| stored.iter().any(|app| app.id == *id && app.instances > 0);
        let stopped = self.definitions.iter().filter(|definition| !runs(&definition.id));
        stopped.filter_map(ServiceDefinition::unstarted).collect()
    }

    /// The running instance would keep a new writer out, while its own update waits for that
    /// writer.
    fn blocked_writer(&self, new: &ServiceDefinition, old: &App) -> Option<String> {
        if old.instances == 0 || !old.is_sole_writer() {
            return None;
        }

        let prerequisites = self.prerequisites(new);
        let mut owned = old.volumes().iter().filter_map(|volume| volume.external.as_ref());
        let volume = owned.find(|volume| {
            !volume.shared && prerequisites.iter().any(|other| other.writes_to(&volume.name))
        })?;
        Some(format!(
            "a dependency now writes to '{}', which this service has for itself; first run \
             `mezzo app scale {} 0 --wait`",
            volume.name, old.id
        ))
    }

    /// Returns the direct and indirect dependencies of a definition.
    fn prerequisites<'a>(
        &'a self,
        definition: &'a ServiceDefinition,
    ) -> Vec<&'a ServiceDefinition> {
        let mut seen = BTreeSet::new();
        let mut found = Vec::new();
        let mut pending = vec![definition];

        while let Some(next) = pending.pop() {
            for id in next.dependencies() {
                if seen.insert(id)
                    && let Some(other) =
                        self.definitions.iter().find(|other| other.id.as_str() == id)
                {
                    found.push(other);
                    pending.push(other);
                }
            }
        }

        found
    }
}
