//! Compares a translation with the apps that its group already has.

use std::collections::BTreeSet;

use mezzo_apps_model::App;
use serde_json::Value;

use crate::translation::SERVICE_LABEL;
use crate::{Message, Translation};

impl Translation {
    /// Returns whether a stored app comes from a service that the file no longer has.
    pub fn is_orphan(&self, app: &App) -> bool {
        app.id.parent().as_ref() == Some(&self.group)
            && app.labels.contains_key(SERVICE_LABEL)
            && !self.ids.contains(&app.id)
    }

    /// Adds errors for the changes of volumes that work with Docker, but not here.
    pub fn check_volumes(&mut self, stored: &[App]) {
        for definition in &self.definitions {
            let problem = match stored.iter().find(|app| definition["id"] == app.id.as_str()) {
                Some(old) => self.blocked_writer(definition, old),
                None => self.moved_volume(definition, stored),
            };
            let service = definition["labels"][SERVICE_LABEL].as_str().unwrap_or_default();
            let path = format!("services.{service}.volumes");
            self.messages.errors.extend(problem.map(|text| Message { path, text }));
        }
    }

    /// A persistent volume belongs to its app, so a renamed service would start without its data.
    fn moved_volume(&self, new: &Value, stored: &[App]) -> Option<String> {
        for orphan in stored.iter().filter(|app| self.is_orphan(app)) {
            for (name, _) in orphan.persistent_volumes() {
                if volumes(new).any(|volume| volume["containerPath"] == *name) {
                    return Some(format!(
                        "the data of '{name}' stays with {}; keep that service's name, or rename \
                         the volume to start empty",
                        orphan.id
                    ));
                }
            }
        }
        None
    }

    /// The running instance would keep a new writer out, while its own update waits for that
    /// writer.
    fn blocked_writer(&self, new: &Value, old: &App) -> Option<String> {
        if old.instances == 0 || !old.is_sole_writer() {
            return None;
        }
        let mounts = self.prerequisites(new).into_iter().flat_map(volumes);
        let written = Vec::from_iter(mounts.filter(|mount| mount["mode"] == "RW"));
        let mut owned = old.volumes().iter().filter_map(|volume| volume.external.as_ref());
        let volume = owned.find(|volume| {
            !volume.shared && written.iter().any(|mount| mount["external"]["name"] == volume.name)
        })?;
        Some(format!(
            "a dependency now writes to '{}', which this service has for itself; first run \
             `mezzo app scale {} 0 --wait`",
            volume.name, old.id
        ))
    }

    /// Returns the direct and indirect dependencies of a definition.
    fn prerequisites<'a>(&'a self, definition: &'a Value) -> Vec<&'a Value> {
        let mut seen = BTreeSet::new();
        let mut found = Vec::new();
        let mut pending = vec![definition];
        while let Some(next) = pending.pop() {
            for id in next["dependencies"].as_array().into_iter().flatten() {
                if seen.insert(id.as_str())
                    && let Some(other) = self.definitions.iter().find(|other| other["id"] == *id)
                {
                    found.push(other);
                    pending.push(other);
                }
            }
        }
        found
    }
}

fn volumes(definition: &Value) -> impl Iterator<Item = &Value> {
    definition["container"]["volumes"].as_array().into_iter().flatten()
}
