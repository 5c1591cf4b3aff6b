//! The snapshots of one project, or of one app with Marathon's volumes.

use std::collections::BTreeSet;

use mezzo_apps_model::{PathId, Timestamp};
use mezzo_backups::{SHRINK_FACTOR_MAX, SavedVolume, Snapshot, SnapshotId};

use super::scope::Scope;
use crate::output::failure::Failure;

/// Like [`SHRINK_FACTOR_MAX`], for a volume that was replaced. A database fills a new volume with
/// files of its own.
const REPLACED_SHRINK_FACTOR_MAX: u64 = 2;
/// Time after which a volume's smaller size counts as intended. Retention keeps the snapshots from
/// before a loss without a limit.
const LOSS_AGE_MAX_MS: u64 = 14 * 24 * 3600 * 1000;

pub(super) struct History {
    pub owner: PathId,
    /// Oldest first.
    pub snapshots: Vec<Snapshot>,
    /// Number of further snapshots, which are damaged. Their times are unknown.
    unreadable: usize,
}

/// A volume that had other data in an earlier snapshot.
pub(super) struct Loss<'a> {
    pub earlier: &'a Snapshot,
    pub before: &'a SavedVolume,
    pub after: &'a SavedVolume,
}

impl History {
    pub fn new(owner: PathId, mut snapshots: Vec<Snapshot>, unreadable: usize) -> History {
        let hostile = snapshots.extract_if(.., |snapshot| !snapshot.is_printable()).count();
        History { owner, snapshots, unreadable: unreadable.saturating_add(hostile) }
    }

    /// Returns a sentence about the snapshots that cannot be read, if there are any.
    pub fn damage(&self) -> Option<String> {
        let History { owner, unreadable, .. } = self;
        (*unreadable > 0)
            .then(|| format!("{unreadable} of the snapshots of {owner} cannot be read"))
    }

    /// Returns the newest wanted snapshot of each set. No two of these snapshots have a common
    /// volume.
    pub fn newest(&self, is_wanted: impl Fn(&Snapshot) -> bool) -> Vec<&Snapshot> {
        let mut seen = BTreeSet::new();
        let mut newest = Vec::new();
        for snapshot in self.snapshots.iter().rev().filter(|snapshot| is_wanted(snapshot)) {
            let keys = BTreeSet::from_iter(snapshot.volumes.iter().map(key));
            if seen.is_disjoint(&keys) {
                newest.push(snapshot);
            }
            seen.extend(keys);
        }

        newest.reverse();
        newest
    }

    /// Finds the latest recent snapshot in which a volume of `snapshot` had much more data.
    pub fn loss<'a>(&'a self, snapshot: &'a Snapshot) -> Option<Loss<'a>> {
        self.change(snapshot, is_emptied)
    }

    /// Finds the latest recent snapshot in which another volume had a name of `snapshot`.
    pub fn replacement<'a>(&'a self, snapshot: &'a Snapshot) -> Option<Loss<'a>> {
        self.change(snapshot, |before, after| before.volume.lineage != after.volume.lineage)
    }

    fn change<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        differs: fn(&SavedVolume, &SavedVolume) -> bool,
    ) -> Option<Loss<'a>> {
        let since_ms = snapshot.origin.time_ms.saturating_sub(LOSS_AGE_MAX_MS);
        let older = self.snapshots.iter().rev().skip_while(|other| other.id != snapshot.id);

        for after in &snapshot.volumes {
            for earlier in older.clone() {
                let Some(before) = earlier.volumes.iter().find(|own| key(own) == key(after)) else {
                    continue;
                };
                if differs(before, after) {
                    return Some(Loss { earlier, before, after });
                }
                // The first older snapshot has counted too, because backups may be rare.
                if earlier.origin.time_ms < since_ms {
                    break;
                }
            }
        }
        None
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
        for snapshot in &history.snapshots {
            if source.covers(snapshot) && snapshot.id.as_str().starts_with(prefix.as_str()) {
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

/// Returns `data`, or `data[1]` for the volume of a replica.
pub(super) fn volume_name(saved: &SavedVolume) -> String {
    match saved.volume.index {
        Some(index) => format!("{}[{index}]", saved.volume.name),
        None => saved.volume.name.clone(),
    }
}

/// Returns the name and the index, which identify a volume within its owner.
pub(super) fn key(saved: &SavedVolume) -> (&str, Option<u32>) {
    (&saved.volume.name, saved.volume.index)
}

fn is_emptied(before: &SavedVolume, after: &SavedVolume) -> bool {
    let is_replaced = before.volume.lineage != after.volume.lineage;
    let factor = if is_replaced { REPLACED_SHRINK_FACTOR_MAX } else { SHRINK_FACTOR_MAX };
    before.files > 0 && (after.files == 0 || after.bytes < before.bytes / factor)
}

#[cfg(test)]
mod tests {
    use mezzo_backups::{Kind, Origin, Volume};

    use super::*;

    /// Numbers the snapshots from 0. Each volume has a name, a lineage and a size.
    fn history(snapshots: &[&[(&str, &str, u64)]]) -> History {
        let saved = |&(name, lineage, bytes): &(&str, &str, u64)| SavedVolume {
            volume: Volume {
                name: name.to_owned(),
                index: None,
                lineage: lineage.to_owned(),
                fixed_mb: None,
            },
            bytes,
            files: bytes.min(1),
        };
        let snapshots = snapshots.iter().zip(0..).map(|(volumes, time_ms): (_, u64)| Snapshot {
            id: time_ms.to_string().parse().unwrap(),
            origin: Origin { time_ms, kind: Kind::Manual, role: String::new(), apps: Vec::new() },
            volumes: volumes.iter().map(saved).collect(),
            added_bytes: 0,
        });
        History::new(PathId::root(), snapshots.collect(), 0)
    }

    #[test]
    fn newest_snapshots_never_return_a_volume_to_an_older_state() {
        let [db, files, logs] = ["db", "files", "logs"].map(|name| (name, "a", 1));
        let history = history(&[&[logs], &[db], &[db, files], &[logs], &[db]]);

        let ids = Vec::from_iter(
            history.newest(|_| true).into_iter().map(|snapshot| snapshot.id.as_str()),
        );

        assert_eq!(ids, ["3", "4"]);
    }

    #[test]
    fn loss_names_the_last_snapshot_with_data() {
        let last_with_data = |lineage, bytes| {
            let [full, later] = [("db", "a", 100), ("db", lineage, bytes)];
            let history = history(&[&[full], &[full], &[later], &[later]]);
            history.loss(&history.snapshots[3]).map(|loss| loss.earlier.id.to_string())
        };

        for (lineage, bytes) in [("a", 0), ("a", 9), ("replaced", 40)] {
            assert_eq!(last_with_data(lineage, bytes).as_deref(), Some("1"), "{lineage} {bytes}");
        }
        assert_eq!(last_with_data("a", 40), None);
        assert_eq!(last_with_data("restored", 100), None);
    }

    #[test]
    fn loss_ends_once_the_smaller_size_has_lasted() {
        let [full, small] = [("db", "a", 100), ("db", "a", 1)];
        let mut history = history(&[&[full], &[small], &[small]]);
        history.snapshots[1].origin.time_ms = 2 * LOSS_AGE_MAX_MS;
        history.snapshots[2].origin.time_ms = 4 * LOSS_AGE_MAX_MS;

        assert!(history.loss(&history.snapshots[1]).is_some());
        assert!(history.loss(&history.snapshots[2]).is_none());
    }
}
