//! Finds the project, the author and the pruned apps of a release.

use std::collections::BTreeSet;

use mezzo_apps_model::project::{MESSAGE_BYTES_MAX, ORIGIN_BYTES_MAX, ReleaseKind};
use mezzo_apps_model::{App, Definitions, Invalid, PathId};

use super::Draft;
use crate::address::Address;
use crate::plan::{Reaction, ReleasePlan};
use crate::{Error, Request, Source};

impl ReleasePlan {
    pub fn new(request: &Request) -> Result<ReleasePlan, Invalid> {
        let Request { source, author, message, pauses_on_failure, .. } = request;
        let bytes = message.as_ref().map_or(0, String::len);
        if bytes > MESSAGE_BYTES_MAX {
            let rule =
                format!("has {bytes} bytes, and the limit is {MESSAGE_BYTES_MAX}; shorten it");
            return Err(Invalid::at("/message", rule));
        }

        let origin = request.compose_file.as_ref().and_then(|file| file.origin.clone());
        if origin.as_ref().is_some_and(|origin| origin.bytes() > ORIGIN_BYTES_MAX) {
            let rule = format!("must have at most {ORIGIN_BYTES_MAX} bytes");
            return Err(Invalid::at("/composeFile/origin", rule));
        }

        let reaction = match source {
            Source::Marathon => Reaction::Alone,
            _ if *pauses_on_failure => Reaction::Pause,
            _ => Reaction::Return,
        };
        Ok(ReleasePlan {
            author: author.clone(),
            message: message.clone(),
            began_at: request.began_at,
            waits: request.waits,
            origin,
            reaction,
            ..Default::default()
        })
    }

    /// Finds the project of a file, and takes over the file's removals.
    pub fn add_file(&mut self, definitions: &mut Definitions) -> Result<(), Invalid> {
        let named = BTreeSet::from_iter(definitions.apps.iter().map(|app| app.id.clone()));
        let mut groups = named.iter().take(1).flat_map(PathId::ancestors);
        let holds_all =
            |group: &PathId| named.iter().chain(&definitions.removed).all(|id| id.is_within(group));
        self.project = groups.find(holds_all).filter(|group| !group.is_root());

        if self.project.is_some() {
            self.kind = ReleaseKind::Apply;
            self.pruned = &std::mem::take(&mut definitions.removed) - &named;
            self.named = named;
        } else if self.reaction == Reaction::Pause {
            let rule = "needs apps in one group; give each app `mezzo.onFailure: pause` instead";
            return Err(Invalid::at("/pauseOnFailure", rule));
        }
        Ok(())
    }

    /// Lets the pruned apps hand their addresses over, and checks that they can keep running.
    pub fn prepare_pruning(&mut self, draft: &mut Draft) -> Result<(), Error> {
        for id in &self.pruned.clone() {
            let mut pruned = draft.existing_app(id)?;
            // A renamed database must end before its successor starts on the same data.
            if has_new_cowriter(&pruned, draft) {
                self.pruned.remove(id);
                draft.remove_app(id)?;
                continue;
            }
            if let Some((competitor, resource)) = draft.new_conflict_of(&pruned) {
                let rule = format!(
                    "'{competitor}' needs {resource} of '{id}', which runs until the release has succeeded; first prune '{id}' with a file that lacks '{competitor}'"
                );
                return Err(Invalid::at("/remove", rule).into());
            }

            for app in self.named.iter().filter_map(|id| draft.app(id)) {
                let old = draft.catalog.app(&app.id).map(AsRef::<App>::as_ref);
                for address in Address::only_in(Some(app), old) {
                    address.remove_from(&mut pruned);
                }
            }
            if draft.app(id) != Some(&pruned) {
                draft.put(pruned);
            }
        }
        Ok(())
    }
}

/// Returns whether the draft lets a further app write to a volume to which `app` writes.
fn has_new_cowriter(app: &App, draft: &Draft) -> bool {
    let app = app.carried_over(&[]);
    let writes_too = |other: &App| other.id != app.id && app.volume_written_with(other).is_some();
    let mut writers = draft.apps.values().flatten().filter(|other| writes_too(other));
    writers.any(|other| !draft.catalog.app(&other.id).is_some_and(|old| writes_too(old)))
}
