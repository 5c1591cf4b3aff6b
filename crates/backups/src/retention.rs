//! The rule by which snapshots expire.
//!
//! A snapshot expires only through later scheduled snapshots that *continue* it: they have all its
//! volumes with the same lineage, and no volume was emptied in between. Backups of lost data thus
//! never push out the last copies of that data.
//!
//! Manual snapshots and those of moves make no snapshot expire. They expire once the later
//! scheduled snapshots fill all periods. The first snapshot after a loss stays too. While a
//! snapshot is unreadable, nothing is removed.

use std::collections::BTreeSet;

use crate::{Keep, Kind, SavedVolume, Snapshot, SnapshotId};

/// A volume that shrinks by more than this factor counts as emptied.
pub const SHRINK_FACTOR_MAX: u64 = 10;

/// Returns the snapshots that expire now that `newest` exists. `snapshots` are all snapshots of the
/// repository, including `newest`; those of other sets never expire. Neither do the snapshots from
/// before `keep_since_ms`, for which a longer retention may have applied.
pub fn expired<'a>(
    snapshots: &'a [Snapshot],
    newest: &Snapshot,
    keep: Keep,
    keep_since_ms: u64,
) -> Vec<&'a SnapshotId> {
    let mut history: Vec<&Snapshot> = snapshots.iter().collect();
    history.sort_by_key(|snapshot| snapshot.origin.time_ms);

    let mut expired = Vec::new();
    let mut first_empty = BTreeSet::new();
    for (position, snapshot) in history.iter().copied().enumerate() {
        let later = &history[position + 1..];
        let continuing = later.iter().take_while(|later| !is_emptied(snapshot, later)).count();

        // The first snapshot after a loss stays, because it is the only proof of that loss.
        first_empty.extend(later.get(continuing).map(|empty| &empty.id));
        let is_candidate = snapshot.id != newest.id
            && snapshot.origin.time_ms >= keep_since_ms
            && !first_empty.contains(&snapshot.id)
            && has_all_volumes(snapshot, newest);

        if is_candidate && is_superseded(snapshot, &later[..continuing], keep) {
            expired.push(&snapshot.id);
        }
    }
    expired
}

/// Returns whether `later` has enough snapshots for each period of `keep`.
fn is_superseded(snapshot: &Snapshot, later: &[&Snapshot], keep: Keep) -> bool {
    let times_ms: Vec<u64> = later
        .iter()
        .filter(|later| later.origin.kind == Kind::Scheduled && has_all_volumes(snapshot, later))
        .map(|later| later.origin.time_ms)
        .collect();

    keep.counts().all(|(period, count)| {
        let mut periods: BTreeSet<u64> = times_ms.iter().map(|time| period.number(*time)).collect();
        let shares_period = periods.remove(&period.number(snapshot.origin.time_ms));

        // Users make a backup before a risky change, so the next snapshot must not replace it.
        periods.len() >= count || (shares_period && snapshot.origin.kind == Kind::Scheduled)
    })
}

fn has_all_volumes(snapshot: &Snapshot, later: &Snapshot) -> bool {
    snapshot.volumes.iter().all(|saved| successor(saved, later).is_some())
}

fn is_emptied(snapshot: &Snapshot, later: &Snapshot) -> bool {
    let mut volumes = snapshot.volumes.iter();
    volumes.any(|before| successor(before, later).is_some_and(|after| before.is_emptied_in(after)))
}

fn successor<'a>(saved: &SavedVolume, later: &'a Snapshot) -> Option<&'a SavedVolume> {
    let volume = &saved.volume;
    later.volumes.iter().find(|other| {
        let other = &other.volume;
        other.lineage == volume.lineage && other.name == volume.name && other.index == volume.index
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Origin, Volume};

    const HOUR_MS: u64 = 60 * 60 * 1000;

    /// A repository that applies the rule after each backup.
    struct History {
        keep: Keep,
        keep_since_ms: u64,
        snapshots: Vec<Snapshot>,
    }

    impl History {
        fn new(keep: &str) -> History {
            History { keep: keep.parse().unwrap(), keep_since_ms: 0, snapshots: Vec::new() }
        }

        /// Adds the snapshot `DAY-HOUR`, whose volumes are given by lineage and size. Day 4 is a
        /// Monday.
        fn back_up(&mut self, day: u64, hour: u64, kind: Kind, volumes: &[(&str, u64)]) {
            let saved = |&(lineage, bytes): &(&str, u64)| {
                let name = "data".to_owned();
                let volume = Volume { name, lineage: lineage.into(), ..Volume::default() };
                SavedVolume { volume, bytes, files: bytes.min(1) }
            };
            let time_ms = (day * 24 + hour) * HOUR_MS;
            let newest = Snapshot {
                id: format!("{day}-{hour}").parse().unwrap(),
                origin: Origin { time_ms, kind, role: "shop".to_owned(), apps: Vec::new() },
                volumes: volumes.iter().map(saved).collect(),
                added_bytes: 0,
            };
            self.snapshots.push(newest.clone());

            let all = self.snapshots.clone();
            let expired = expired(&all, &newest, self.keep, self.keep_since_ms);
            self.snapshots.retain(|snapshot| !expired.contains(&&snapshot.id));
        }

        fn nightly(&mut self, days: std::ops::Range<u64>, volumes: &[(&str, u64)]) {
            for day in days {
                self.back_up(day, 2, Kind::Scheduled, volumes);
            }
        }

        fn ids(&self) -> Vec<&str> {
            self.snapshots.iter().map(|snapshot| snapshot.id.as_str()).collect()
        }
    }

    #[test]
    fn keeps_the_last_snapshot_of_each_day_and_week() {
        let mut history = History::new("2d,3w");

        history.nightly(0..29, &[("a", 100)]);
        history.back_up(28, 14, Kind::Scheduled, &[("a", 100)]);

        assert_eq!(history.ids(), ["17-2", "24-2", "27-2", "28-14"]);
    }

    #[test]
    fn retention_spares_the_snapshots_from_before_its_start() {
        let mut history = History::new("30d");
        history.nightly(0..3, &[("a", 100)]);

        history.keep = "1d".parse().unwrap();
        history.keep_since_ms = 3 * 24 * HOUR_MS;
        history.nightly(3..6, &[("a", 100)]);

        assert_eq!(history.ids(), ["0-2", "1-2", "2-2", "5-2"]);
    }

    #[test]
    fn emptied_volume_never_expires_earlier_snapshots() {
        for remaining_bytes in [0, 9] {
            let mut history = History::new("2d");

            history.nightly(0..5, &[("a", 100)]);
            history.nightly(5..10, &[("a", remaining_bytes)]);
            history.nightly(10..20, &[("a", 100)]);

            assert_eq!(history.ids(), ["3-2", "4-2", "5-2", "18-2", "19-2"]);
        }
    }

    #[test]
    fn snapshot_stays_if_later_snapshots_lack_one_of_its_lineages() {
        let mut history = History::new("1");

        history.nightly(0..3, &[("a", 100), ("b", 100)]);
        history.nightly(3..6, &[("a", 100), ("restored", 100)]);

        assert_eq!(history.ids(), ["2-2", "5-2"]);
    }

    #[test]
    fn manual_backups_push_nothing_out_and_last_as_long_as_the_history() {
        let mut history = History::new("2d");

        history.nightly(0..2, &[("a", 100)]);
        history.back_up(1, 9, Kind::Manual, &[("a", 100)]);
        history.back_up(1, 10, Kind::Move, &[("a", 100)]);
        assert_eq!(history.ids(), ["0-2", "1-2", "1-9", "1-10"]);

        history.back_up(1, 11, Kind::Scheduled, &[("a", 100)]);
        history.nightly(2..3, &[("a", 100)]);
        assert_eq!(history.ids(), ["1-9", "1-10", "1-11", "2-2"]);

        history.nightly(3..4, &[("a", 100)]);
        assert_eq!(history.ids(), ["2-2", "3-2"]);
    }
}
