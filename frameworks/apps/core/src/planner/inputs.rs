//! Finds the completed apps and jobs that must run again.
//!
//! A migration that has filled a database says nothing about the next database. Each file therefore
//! repeats the completions whose inputs have changed.
//!
//! The inputs are the app's volumes, and the code and volumes of its direct and
//! indirect dependencies. Code is the image, the command, the variables and the files.

use std::collections::BTreeSet;

use mezzo_apps_model::{App, PathId};
use mezzo_apps_volumes::Volumes;

use super::{Draft, order};
use crate::workload::{AppInputs, CompletionInputs, Workload};
use crate::workloads::Workloads;

/// Maximum numbers of apps among the inputs, and of volumes for each app. Each write of a
/// workload's record repeats them. Changes of further apps and volumes repeat nothing.
const APPS_MAX: usize = 32;
const VOLUMES_MAX: usize = 8;

impl CompletionInputs {
    /// Describes the present state. `stored` is a draft without changes.
    pub fn of(id: &PathId, stored: &Draft, volumes: &Volumes) -> CompletionInputs {
        let apps = involved_apps(id, stored).into_iter().filter_map(|id| stored.app(id));
        CompletionInputs { parts: apps.map(|app| AppInputs::of(app, volumes)).collect() }
    }

    /// Gives a new release to each app of a file whose inputs have changed.
    pub fn repeat_outdated(draft: &mut Draft, workloads: &Workloads, volumes: &Volumes) {
        let parsed = draft.apps.values().flatten().filter(|app| app.version_info.is_none());
        let outdated = parsed.filter(|app| {
            let inputs = workloads.get(&app.id).and_then(Workload::inputs);
            app.repeats_after_changes()
                && inputs.is_some_and(|inputs| !inputs.exists(&app.id, draft, volumes))
        });

        for id in Vec::from_iter(outdated.map(|app| app.id.clone())) {
            draft.restarts.insert(id.clone());
            draft.repeats.insert(id);
        }
    }

    /// The app's own code is left out, because a new release runs anyway.
    fn exists(&self, id: &PathId, draft: &Draft, volumes: &Volumes) -> bool {
        let involved = involved_apps(id, draft);
        let mut parts = self.parts.iter().filter(|part| involved.contains(&part.app));
        parts.all(|part| part.has_volumes(volumes) && (part.app == *id || part.has_code(draft)))
    }
}

impl AppInputs {
    fn of(app: &App, volumes: &Volumes) -> AppInputs {
        let mounted = volumes.of_project(&app.volume_project()).filter(|volume| {
            volume.claims_name() && app.mounts().iter().any(|mount| mount.name == volume.key().name)
        });
        let lineages = mounted.map(|volume| volume.lineage().clone());
        AppInputs {
            app: app.id.clone(),
            code: app.code_hash(),
            volumes: lineages.take(VOLUMES_MAX).collect(),
        }
    }

    fn has_volumes(&self, volumes: &Volumes) -> bool {
        self.volumes.iter().all(|lineage| {
            let mut of_project = volumes.of_project(lineage.project());
            of_project.any(|own| own.claims_name() && own.lineage() == lineage)
        })
    }

    /// Returns whether the app stays, and keeps its code. A restart, more memory or a new version
    /// of a secret therefore repeats nothing.
    fn has_code(&self, draft: &Draft) -> bool {
        draft.catalog.app(&self.app).is_some()
            && draft.app(&self.app).is_some_and(|new| new.code_hash() == self.code)
    }
}

/// Returns an app with its direct and indirect dependencies.
fn involved_apps<'a>(id: &'a PathId, draft: &'a Draft) -> BTreeSet<&'a PathId> {
    let mut seen = BTreeSet::new();
    let mut stack = vec![id];
    while let Some(next) = stack.pop()
        && seen.len() < APPS_MAX
    {
        if seen.insert(next) {
            stack.extend(order::prerequisites(draft, next));
        }
    }
    seen
}
