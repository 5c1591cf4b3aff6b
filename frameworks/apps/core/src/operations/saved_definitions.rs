//! The definitions that a snapshot keeps, so that a restore can create its apps.
//!
//! They include variables and files, but no values of secrets. The set's own apps come first. If an
//! app does not fit, the backup succeeds with a warning.

use mezzo_apps_model::backup::{DEFINITIONS_FORMAT, DataSet, SnapshotDefinitions};
use mezzo_apps_model::{App, PathId};
use mezzo_backups::Step;

use super::View;
use crate::encoding::encode;

/// The definitions of a set's role in the set's project, as far as they fit into a step.
pub(super) struct SavedDefinitions<'a> {
    saved: Vec<&'a App>,
    omitted: Vec<&'a PathId>,
}

impl<'a> SavedDefinitions<'a> {
    pub fn of(set: &DataSet, view: View<'a>) -> SavedDefinitions<'a> {
        let defined = view.workloads.within(&set.owner).filter(|workload| !workload.is_removed());
        let mut apps: Vec<&App> = defined.map(|workload| workload.app().as_ref()).collect();
        apps.retain(|app| {
            let is_own = app.id == set.owner || app.volume_project() == set.owner;
            is_own && app.role == set.role && app.one_off().is_none()
        });
        // The set's own apps come first, because another version may be unable to read their data.
        apps.sort_by_key(|app| !set.apps.contains(&app.id));

        // A comma follows each app.
        let mut free_bytes = Step::DEFINITIONS_BYTES_MAX - file_of(Vec::new()).len();
        let mut saved = Vec::new();
        let mut omitted = Vec::new();
        for app in apps {
            if let Some(rest) = free_bytes.checked_sub(encode(app).len() + 1) {
                free_bytes = rest;
                saved.push(app);
            } else {
                omitted.push(&app.id);
            }
        }

        saved.sort_by(|left, right| left.id.cmp(&right.id));
        SavedDefinitions { saved, omitted }
    }

    /// Returns the file with the saved apps.
    pub fn to_json(&self) -> String {
        String::from_utf8_lossy(&file_of(self.saved.clone())).into_owned()
    }

    /// Names the apps that a restore could not create.
    pub fn warning(&self) -> Option<String> {
        let apps = match self.omitted[..] {
            [] => return None,
            [only] => only.to_string(),
            [first, ref further @ ..] => format!("{first} and {} more", further.len()),
        };
        Some(format!(
            "the snapshot lacks the definitions of {apps}, because it has room for only {} KiB of \
             definitions; split the project, or apply your own files after a restore",
            Step::DEFINITIONS_BYTES_MAX >> 10
        ))
    }
}

fn file_of(apps: Vec<&App>) -> Vec<u8> {
    encode(&DEFINITIONS_FORMAT.numbered(SnapshotDefinitions { apps }))
}
