//! The snapshots of one project, or of one app with Marathon's volumes.

use std::collections::BTreeSet;
use std::fmt;

use mezzo_apps_model::{PathId, Timestamp};
use mezzo_backups::{SHRINK_FACTOR_MAX, SavedVolume, Snapshot, SnapshotId};

use super::scope::Scope;
use crate::app::list::relative;
use crate::output::failure::Failure;

/// Time after which a new volume, or a smaller size, counts as intended. Retention keeps the
/// snapshots from before a loss without a limit.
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
    before: &'a SavedVolume,
    after: &'a SavedVolume,
}

impl fmt::Display for Loss<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Loss { earlier, before, after } = self;
        let change = if is_created_anew(before, after) { "was created anew" } else { "has shrunk" };
        write!(
            formatter,
            "the volume {} {change}: it has {} in its newest snapshot, and had {} in the snapshot \
             from {}",
            volume_name(after),
            mezzo_text::bytes(after.bytes),
            mezzo_text::bytes(before.bytes),
            relative(time_of(earlier)),
        )
    }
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

    /// Finds the latest recent snapshot in which a volume of `snapshot` had much more data, or else
    /// the last snapshot before that volume was created anew.
    pub fn loss<'a>(&'a self, snapshot: &'a Snapshot) -> Option<Loss<'a>> {
        self.change(snapshot, is_emptied).or_else(|| self.change(snapshot, is_created_anew))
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
    before.files > 0 && (after.files == 0 || after.bytes < before.bytes / SHRINK_FACTOR_MAX)
}

/// The size proves nothing here, because a database fills an empty volume with files of its own.
fn is_created_anew(before: &SavedVolume, after: &SavedVolume) -> bool {
    before.files > 0 && before.volume.lineage != after.volume.lineage && !after.volume.chosen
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
                lineage: lineage.to_owned(),
                chosen: lineage == "restored",
                ..Volume::default()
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

        for (lineage, bytes) in [("a", 0), ("a", 9), ("restored", 9), ("replaced", 200)] {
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
