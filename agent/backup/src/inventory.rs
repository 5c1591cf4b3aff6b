//! The content of a repository, and the decision which of restic's snapshots can go.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use mezzo_backups::{ErrorKind, Listing, Repository, SavedVolume, SnapshotId, StepError, Volume};
use mezzo_restic::SnapshotList;

use crate::label::{Commit, Label};

/// Age at which an uncommitted copy of another set counts as abandoned. Another cluster may use the
/// same repository, and still be working on a younger copy.
const ABANDONED_AFTER: SignedDuration = SignedDuration::from_hours(7 * 24);

struct Entry {
    restic_id: String,
    time: Timestamp,
    label: Label,
}

/// A commit, and restic's id of the snapshot that has the commit as its label.
#[derive(Clone, Copy)]
pub struct Committed<'a> {
    pub restic_id: &'a str,
    pub commit: &'a Commit,
}

/// The snapshots that Mezzo has made in one repository. Other snapshots are left alone.
#[derive(Default)]
pub struct Inventory {
    entries: Vec<Entry>,
    /// Number of snapshots that are damaged, or have a label of a later version.
    unreadable: usize,
}

impl Inventory {
    pub fn new(list: SnapshotList) -> Inventory {
        let mut inventory = Inventory { entries: Vec::new(), unreadable: list.unreadable };

        for snapshot in list.snapshots {
            match Label::from_tags(&snapshot.tags) {
                Some(Ok(label)) => inventory.add(snapshot.id, snapshot.time, label),
                Some(Err(_)) => inventory.unreadable += 1,
                None => {}
            }
        }
        inventory
    }

    pub fn add(&mut self, restic_id: String, time: Timestamp, label: Label) {
        self.entries.push(Entry { restic_id, time, label });
    }

    pub fn is_complete(&self) -> bool {
        self.unreadable == 0
    }

    /// Returns the restorable backups, without the names of the repositories.
    pub fn listing(&self) -> Listing {
        let commits = Vec::from_iter(self.restorable().into_iter().map(|known| known.commit));
        Listing {
            snapshots: commits.iter().map(|commit| commit.snapshot.clone()).collect(),
            manifests: commits.iter().filter_map(|commit| commit.manifest.clone()).collect(),
            repositories: Vec::new(),
            unreadable: self.hidden_count(),
        }
    }

    /// Returns the number of snapshots that may be the latest backup of a set, but are not
    /// restorable.
    fn hidden_count(&self) -> usize {
        let restorable = self.restorable();
        let is_superseded = |commit: &Commit| {
            let volumes: Vec<Volume> = commit.volumes().cloned().collect();
            restorable.iter().rev().any(|other| {
                other.commit.snapshot.origin.time_ms >= commit.snapshot.origin.time_ms
                    && overlaps(other.commit.volumes(), &volumes)
            })
        };

        self.unreadable + self.commits().filter(|known| !is_superseded(known.commit)).count()
    }

    /// Fails if some snapshots could not be read.
    fn check_complete(&self) -> Result<(), StepError> {
        match self.unreadable {
            0 => Ok(()),
            count => Err(ErrorKind::Damaged.because(format_args!(
                "{count} of restic's snapshots cannot be read, or come from a later Mezzo"
            ))),
        }
    }

    /// Returns the repositories that the catalog names.
    pub fn repositories(&self) -> BTreeSet<&Repository> {
        let repositories = self.entries.iter().filter_map(|entry| match &entry.label {
            Label::Repository(repository) => Some(repository),
            _ => None,
        });
        repositories.collect()
    }

    /// Returns the backups that can be restored, oldest first.
    pub fn restorable(&self) -> Vec<Committed<'_>> {
        let mut latest: BTreeMap<&SnapshotId, Committed<'_>> = BTreeMap::new();
        for committed in self.commits() {
            let known = latest.entry(&committed.commit.snapshot.id).or_insert(committed);
            if committed.commit.revision > known.commit.revision {
                *known = committed;
            }
        }

        // A cleanup that was killed may have removed the data before its commit.
        let present: BTreeSet<&str> = self.entries.iter().map(|entry| &*entry.restic_id).collect();
        let mut restorable: Vec<Committed<'_>> = latest.into_values().collect();
        restorable.retain(|committed| present.contains(&*committed.commit.data_id));
        restorable.sort_by_key(|committed| committed.commit.snapshot.origin.time_ms);
        restorable
    }

    /// Returns the restorable backup `id`.
    pub fn find(&self, id: &SnapshotId) -> Result<Committed<'_>, StepError> {
        let mut restorable = self.restorable().into_iter();
        if let Some(committed) = restorable.find(|committed| committed.commit.snapshot.id == *id) {
            return Ok(committed);
        }

        self.check_complete()?;
        Err(ErrorKind::NoSnapshot.because(id))
    }

    /// Returns the volumes of the paused copy `restic_id`, which must belong to the backup `id`.
    pub fn paused(&self, id: &SnapshotId, restic_id: &str) -> Result<&[SavedVolume], StepError> {
        let entry = self.entries.iter().find(|entry| entry.restic_id == restic_id);

        match entry.map(|entry| &entry.label) {
            Some(Label::Paused { id: owner, volumes }) if owner == id => Ok(volumes),
            _ => Err(ErrorKind::NoSnapshot.because("the storage lacks the copy from the pause")),
        }
    }

    /// Returns the revision for a new commit of the backup `id`.
    pub fn next_revision(&self, id: &SnapshotId) -> u32 {
        let earlier = self.commits().filter(|committed| committed.commit.snapshot.id == *id);
        earlier.map(|committed| committed.commit.revision.saturating_add(1)).max().unwrap_or(0)
    }

    /// Returns restic's id of the parent for a new copy of `volumes`.
    pub fn base(&self, volumes: &[Volume]) -> Option<&str> {
        let mut newest_first = self.restorable().into_iter().rev();
        let previous = newest_first.find(|other| overlaps(other.commit.volumes(), volumes))?;
        self.resolve(previous.commit.base_id.as_deref()?)
    }

    /// Returns restic's ids of the backups `removed`, and of the copies that no backup needs. No
    /// other backup of the `idle` volumes may be in progress.
    ///
    /// # Errors
    /// A snapshot is unreadable. It may be a commit, whose data would look unused.
    pub fn obsolete(
        &self,
        removed: &[&SnapshotId],
        idle: &[Volume],
        now: Timestamp,
    ) -> Result<Vec<&str>, StepError> {
        self.check_complete()?;

        let needed = self.needed(removed);
        let ended: BTreeSet<&SnapshotId> =
            self.commits().map(|committed| &committed.commit.snapshot.id).collect();

        let mut obsolete = Vec::new();
        for entry in self.entries.iter().filter(|entry| !needed.contains(&*entry.restic_id)) {
            let has_ended = match &entry.label {
                Label::Live { id, volumes } => ended.contains(id) || overlaps(volumes.iter(), idle),
                Label::Paused { id, volumes } => {
                    ended.contains(id) || overlaps(volumes.iter().map(|saved| &saved.volume), idle)
                }
                Label::Commit(_) => true,
                Label::Repository(_) => continue,
            };
            if has_ended || now.duration_since(entry.time) > ABANDONED_AFTER {
                obsolete.push(&*entry.restic_id);
            }
        }
        Ok(obsolete)
    }

    /// Returns restic's ids of the backups that stay, and of the latest base of each volume.
    fn needed(&self, removed: &[&SnapshotId]) -> BTreeSet<&str> {
        let mut needed = BTreeSet::new();
        let mut later_volumes = BTreeSet::new();

        for Committed { restic_id, commit } in self.restorable().into_iter().rev() {
            if removed.contains(&&commit.snapshot.id) {
                continue;
            }
            needed.extend([restic_id, &*commit.data_id]);

            let known_count = later_volumes.len();
            later_volumes.extend(commit.volumes().map(identity));
            if later_volumes.len() > known_count {
                needed.extend(commit.base_id.as_deref().and_then(|id| self.resolve(id)));
            }
        }
        needed
    }

    fn commits(&self) -> impl Iterator<Item = Committed<'_>> {
        self.entries.iter().filter_map(|entry| match &entry.label {
            Label::Commit(commit) => Some(Committed { restic_id: &entry.restic_id, commit }),
            _ => None,
        })
    }

    fn resolve(&self, prefix: &str) -> Option<&str> {
        self.entries.iter().map(|entry| &*entry.restic_id).find(|id| id.starts_with(prefix))
    }
}

/// Leaves out the size, which can change.
fn identity(volume: &Volume) -> (&str, &str, Option<u32>) {
    (&volume.lineage, &volume.name, volume.index)
}

fn overlaps<'a>(mut some: impl Iterator<Item = &'a Volume>, others: &[Volume]) -> bool {
    some.any(|volume| others.iter().any(|other| identity(volume) == identity(other)))
}

#[cfg(test)]
mod tests {
    use mezzo_backups::{Kind, Origin, Snapshot};

    use super::*;

    const START: Timestamp = Timestamp::UNIX_EPOCH;

    fn id(text: &str) -> SnapshotId {
        text.parse().unwrap()
    }

    fn set(lineage: &str) -> Vec<Volume> {
        vec![Volume { name: "data".into(), lineage: lineage.into(), ..Volume::default() }]
    }

    /// Adds the snapshots `NAME-live`, `NAME-base` and `NAME-paused`.
    fn copy(inventory: &mut Inventory, name: &str, lineage: &str) -> Vec<SavedVolume> {
        let saved = vec![SavedVolume { volume: set(lineage).remove(0), bytes: 1, files: 1 }];
        let live = Label::Live { id: id(name), volumes: set(lineage) };
        let paused = Label::Paused { id: id(name), volumes: saved.clone() };

        for (kind, label) in [("live", live.clone()), ("base", live), ("paused", paused)] {
            inventory.add(format!("{name}-{kind}"), START, label);
        }
        saved
    }

    /// Adds a copy, and its commit `NAME-commit`.
    fn back_up(inventory: &mut Inventory, name: &str, lineage: &str) {
        let volumes = copy(inventory, name, lineage);
        let time_ms = inventory.entries.len() as u64;
        let origin = Origin { time_ms, kind: Kind::Manual, role: "r".into(), apps: Vec::new() };

        let commit = Commit {
            snapshot: Snapshot { id: id(name), origin, volumes, added_bytes: 0 },
            revision: 0,
            data_id: format!("{name}-paused"),
            base_id: Some(format!("{name}-b")),
            manifest: None,
        };
        inventory.add(format!("{name}-commit"), START, Label::Commit(Box::new(commit)));
    }

    #[test]
    fn copy_without_commit_is_neither_restorable_nor_a_parent() {
        let mut inventory = Inventory::default();
        back_up(&mut inventory, "1", "a");
        copy(&mut inventory, "2", "a");

        assert_eq!(inventory.find(&id("2")).err().unwrap().kind, ErrorKind::NoSnapshot);
        assert_eq!(inventory.base(&set("a")), Some("1-base"));
        assert_eq!(inventory.base(&set("b")), None);
    }

    #[test]
    fn only_a_paused_copy_of_the_same_backup_can_be_committed() {
        let mut inventory = Inventory::default();
        copy(&mut inventory, "1", "a");

        assert!(inventory.paused(&id("1"), "1-paused").is_ok());
        assert!(inventory.paused(&id("1"), "1-live").is_err());
        assert!(inventory.paused(&id("2"), "1-paused").is_err());
    }

    #[test]
    fn keeps_backups_and_the_latest_base_of_each_set() {
        let mut inventory = Inventory::default();
        for (name, lineage) in [("1", "a"), ("2", "b"), ("3", "a"), ("4", "a")] {
            back_up(&mut inventory, name, lineage);
        }

        let obsolete = inventory.obsolete(&[&id("1")], &set("a"), START).unwrap();

        let expected = "1-live 1-base 1-paused 1-commit 2-live 3-live 3-base 4-live";
        assert_eq!(obsolete.join(" "), expected);
    }

    #[test]
    fn spares_the_unfinished_backup_of_another_set_for_a_week() {
        let mut inventory = Inventory::default();
        copy(&mut inventory, "1", "a");
        copy(&mut inventory, "2", "b");
        let count = |now| inventory.obsolete(&[], &set("a"), now).unwrap().len();

        assert_eq!(count(START + ABANDONED_AFTER), 3);
        assert_eq!(count(START + ABANDONED_AFTER * 2), 6);
    }

    #[test]
    fn reports_missing_data_only_of_the_latest_backup() {
        let mut inventory = Inventory::default();
        for name in ["1", "2", "3"] {
            back_up(&mut inventory, name, "a");
        }

        inventory.entries.retain(|entry| entry.restic_id != "1-paused");
        assert_eq!(inventory.hidden_count(), 0);

        inventory.entries.retain(|entry| entry.restic_id != "3-paused");
        assert_eq!(inventory.hidden_count(), 1);
    }

    #[test]
    fn removes_nothing_while_a_snapshot_is_unreadable() {
        let mut inventory = Inventory { unreadable: 1, ..Inventory::default() };
        copy(&mut inventory, "1", "a");

        let error = inventory.obsolete(&[], &set("a"), START).unwrap_err();

        assert_eq!(error.kind, ErrorKind::Damaged);
    }
}
