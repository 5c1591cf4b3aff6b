//! The snapshots of one project, or of one app with Marathon's volumes.

use mezzo_apps_model::{PathId, Timestamp};
use mezzo_backups::{Listing, Manifest, Snapshot, SnapshotId};

use super::scope::Scope;
use crate::output::failure::Failure;

pub(super) struct History {
    pub owner: PathId,
    pub listing: Listing,
}

impl History {
    pub fn new(owner: PathId, mut listing: Listing) -> History {
        let Listing { snapshots, manifests, unreadable, .. } = &mut listing;
        let hostile = Vec::from_iter(manifests.extract_if(.., |manifest| !manifest.is_printable()));
        let is_hostile = |snapshot: &mut Snapshot| {
            !snapshot.is_printable() || hostile.iter().any(|manifest| manifest.id == snapshot.id)
        };

        *unreadable = unreadable.saturating_add(snapshots.extract_if(.., is_hostile).count());
        History { owner, listing }
    }

    /// Returns the snapshots that the name of `scope` selects.
    pub fn covered(&self, scope: &Scope) -> impl Iterator<Item = &Snapshot> {
        self.listing.snapshots.iter().filter(move |snapshot| scope.covers(&self.owner, snapshot))
    }

    /// Returns `None` for a snapshot of Mezzo 0.3.
    pub fn manifest(&self, snapshot: &Snapshot) -> Option<&Manifest> {
        self.listing.manifests.iter().find(|manifest| manifest.id == snapshot.id)
    }

    /// Returns whether a snapshot has the persistent volumes of an app's instance.
    pub fn is_of_app(&self, snapshot: &Snapshot) -> bool {
        snapshot.origin.apps.iter().any(|app| app == self.owner.as_str())
    }

    /// Returns a sentence about the snapshots that cannot be read, if there are any.
    pub fn damage(&self) -> Option<String> {
        let History { owner, listing: Listing { unreadable, .. } } = self;
        (*unreadable > 0)
            .then(|| format!("{unreadable} of the snapshots of {owner} cannot be read"))
    }
}

/// Finds the only snapshot of `source` whose id begins with `prefix`.
pub(super) fn find<'a>(
    histories: &'a [History],
    source: &Scope,
    prefix: &SnapshotId,
) -> Result<(&'a History, &'a Snapshot), Failure> {
    let mut matches = Vec::new();
    for history in histories {
        for snapshot in &history.listing.snapshots {
            let has_prefix = snapshot.id.as_str().starts_with(prefix.as_str());
            if has_prefix && source.covers(&history.owner, snapshot) {
                matches.push((history, snapshot));
            }
        }
    }

    let id = &source.id;
    let problem = match matches[..] {
        [only] => return Ok(only),
        [] => format!("{id} has no snapshot {prefix}"),
        _ => format!("the IDs of {} snapshots begin with {prefix}", matches.len()),
    };
    Err(Failure::new(problem).hint(format!("`mezzo app backups {id}` lists the snapshots")))
}

pub(super) fn time_of(snapshot: &Snapshot) -> Timestamp {
    Timestamp::from_unix_ms(snapshot.origin.time_ms.try_into().unwrap_or(i64::MAX))
}

/// Returns `data, wal[1]`, with this separator.
pub(super) fn volume_names(snapshot: &Snapshot, separator: &str) -> String {
    Vec::from_iter(snapshot.volumes.iter().map(|saved| saved.volume.label())).join(separator)
}
