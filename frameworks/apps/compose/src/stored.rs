//! Compares a translation with the apps that its group already has.

use std::collections::BTreeSet;

use mezzo_apps_model::{App, COMPOSE_SERVICE_LABEL, PathId, Route};

use crate::{Message, Messages, ServiceDefinition, Translation};

impl Translation {
    /// Returns whether a stored app comes from a service that the file no longer has.
    pub fn is_orphan(&self, app: &App) -> bool {
        app.id.parent().as_ref() == Some(&self.group)
            && app.labels.contains_key(COMPOSE_SERVICE_LABEL)
            && !self.ids.contains(&app.id)
    }

    /// Returns whether the group has services, and a valid file has none of them.
    pub fn is_unrelated_to(&self, stored: &[App]) -> bool {
        self.messages.errors.is_empty()
            && stored.iter().any(|app| self.is_orphan(app))
            && !stored.iter().any(|app| self.ids.contains(&app.id))
    }

    /// Adds errors for the changes of volumes that work with Docker, but not here.
    pub fn check_volumes(&mut self, stored: &[App]) {
        for definition in &self.definitions {
            let old = stored.iter().find(|app| app.id == definition.id);
            let problem = old.and_then(|old| self.blocked_writer(definition, old));
            let service = definition.service_name().unwrap_or_default();
            let path = format!("services.{service}.volumes");
            self.messages.errors.extend(problem.map(|text| Message { path, text }));
        }
    }

    /// Returns the messages about the remembered routes of the group's apps that the file lacks, or
    /// whose profiles are inactive, and about the other sites that end. The apps in `pruned` are
    /// about to be removed.
    pub fn check_routes(&self, stored: &[App], pruned: &BTreeSet<PathId>) -> Messages {
        let is_left_out = |app: &&App| {
            app.id.parent().as_ref() == Some(&self.group)
                && self.definitions.iter().all(|definition| definition.id != app.id)
        };

        let mut messages = Messages::default();
        for app in stored.iter().filter(is_left_out) {
            let id = &app.id;
            for route in app.mezzo.routes.iter().filter(|route| route.remembered) {
                let has_it = |routes: &[Route]| routes.iter().any(|own| own.has_address_of(route));
                let had_it = |id: &PathId| {
                    stored.iter().any(|old| old.id == *id && has_it(&old.mezzo.routes))
                };
                let mut heirs = self.definitions.iter().filter(|new| has_it(&new.routes()));
                let path = route.to_string();

                if pruned.contains(id) && heirs.next().is_none() {
                    let text =
                        format!("ends with {id}; to move the route, pass --route SERVICE=URL");
                    messages.warnings.insert(Message { path, text });
                } else if !pruned.contains(id) && heirs.any(|heir| !had_it(&heir.id)) {
                    let text = format!(
                        "would still lead to {id} too; pass --prune, or run \
                         `mezzo app update {id} --unset mezzo.routes`"
                    );
                    messages.errors.insert(Message { path, text });
                }
            }
        }

        messages.warnings.extend(self.ending_sites(stored));
        messages
    }

    /// Returns a warning for each route of a host that neither the file nor a flag has, such as a
    /// route from `mezzo app update`.
    fn ending_sites(&self, stored: &[App]) -> Vec<Message> {
        let kept = Vec::from_iter(self.definitions.iter().flat_map(ServiceDefinition::routes));
        let is_applied = |app: &&App| self.definitions.iter().any(|new| new.id == app.id);

        let mut warnings = Vec::new();
        for route in stored.iter().filter(is_applied).flat_map(|app| &app.mezzo.routes) {
            let is_kept = kept.iter().any(|other| other.has_address_of(route));
            if !is_kept && !route.remembered && route.port.is_none() {
                let text = "ends, because the file lacks the route; to keep it, pass --route \
                            SERVICE=URL";
                warnings.push(Message { path: route.to_string(), text: text.to_owned() });
            }
        }
        warnings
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
