//! Finds the snapshots that may come from after the loss that a user wants to undo.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Chain, Link};
use crate::{SavedVolume, SnapshotId};

/// Compares an earlier copy of a volume with a later copy.
type Test = fn(&SavedVolume, &SavedVolume) -> bool;

/// A volume that had other data in an earlier snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// The last snapshot before the change.
    pub earlier: SnapshotId,
    pub description: String,
}

/// The copies of each volume by its label, in the order of the chain.
pub(super) struct Past<'c, 'a> {
    copies: BTreeMap<String, Vec<(&'c Link<'a>, &'a SavedVolume)>>,
}

impl<'a> Chain<'a> {
    pub(super) fn past(&self) -> Past<'_, 'a> {
        let mut copies: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for link in &self.links {
            for saved in &link.snapshot.volumes {
                copies.entry(saved.volume.label()).or_default().push((link, saved));
            }
        }
        Past { copies }
    }
}

impl<'a> Past<'_, 'a> {
    /// Finds the last snapshot in which one of the `volumes` of `link` had much more data, or else
    /// the last snapshot before that volume was created anew.
    pub fn loss(&self, link: &Link<'a>, volumes: &[SavedVolume]) -> Option<Loss> {
        let find = |differs: Test, change: &str| {
            volumes.iter().find_map(|after| self.change(link, after, differs, change))
        };
        find(SavedVolume::is_emptied_in, "has shrunk")
            .or_else(|| find(is_created_anew, "was created anew"))
    }

    fn change(
        &self,
        link: &Link<'a>,
        after: &SavedVolume,
        differs: Test,
        change: &str,
    ) -> Option<Loss> {
        let label = after.volume.label();
        let copies = self.copies.get(&label)?.iter().rev();
        let mut older = copies.skip_while(|(other, _)| other.snapshot.id != link.snapshot.id);
        let (earlier, before) =
            older.find(|(other, before)| !is_offshoot(other, link) && differs(before, after))?;

        let description = format!(
            "the volume {label} {change}: it has {} in its latest snapshot, and had {} in the \
             snapshot from {}",
            mezzo_text::bytes(after.bytes),
            mezzo_text::bytes(before.bytes),
            earlier.snapshot.origin.time(),
        );
        Some(Loss { earlier: earlier.snapshot.id.clone(), description })
    }
}

/// Returns whether `other` comes from a copy of the cluster that has made `link`, such as a drill.
fn is_offshoot(other: &Link<'_>, link: &Link<'_>) -> bool {
    let [other, own] = [&*other.manifest, &*link.manifest];
    other.ancestors.contains_key(&own.cluster)
        && own.ancestors.get(&other.cluster) < Some(&other.number)
}

/// The size proves nothing here, because a database fills an empty volume with files of its own.
fn is_created_anew(before: &SavedVolume, after: &SavedVolume) -> bool {
    before.files > 0 && before.volume.lineage != after.volume.lineage && !after.volume.chosen
}
