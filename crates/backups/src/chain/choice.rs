//! The manifest that a restore takes.

use std::collections::BTreeSet;

use super::{Chain, Link, Loss};
use crate::{Contents, Record, Snapshot, SnapshotId};

/// Number of candidates that fit on a screen.
const CANDIDATES_MAX: usize = 10;

/// The content of the chosen backup.
#[derive(Debug)]
pub struct Choice {
    /// The snapshot that has the definitions.
    pub id: SnapshotId,
    /// `None` for a backup of Mezzo 0.3.
    pub number: Option<u64>,
    /// Each snapshot has only the volumes that the backup takes from it, and may follow a loss.
    pub snapshots: Vec<(Snapshot, Option<Loss>)>,
    /// The volumes whose snapshots have expired, or were deleted.
    pub missing: Contents,
}

/// The reason why a user must choose. Each list of candidates has the flags that select them.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    #[error("the storage has no backup {0}; `mezzo app backups` lists the numbers")]
    UnknownNumber(u64),
    #[error(
        "the storage lacks this cluster's last backup, which had the snapshot {head}; choose an \
         earlier backup:{candidates}"
    )]
    LostHead { head: SnapshotId, candidates: String },
    #[error("the backups have forked, so none of them is the latest; choose one:{0}")]
    Fork(String),
    #[error(
        "{0} snapshots cannot be read, so the latest backup may be missing; choose from `mezzo app \
         backups` with --backup or --snapshot, or confirm with --force"
    )]
    Unreadable(usize),
    #[error(
        "this cluster's volumes come from other snapshots than the latest backup has; choose the \
         former with {pinned}, or the latest backup:{latest}"
    )]
    Pinned { pinned: String, latest: String },
}

impl<'a> Chain<'a> {
    /// Returns the backup with this number.
    ///
    /// # Errors
    /// The repository has no such backup.
    pub fn numbered(&self, number: u64) -> Result<Choice, Doubt> {
        let has_number = |link: &&Link<'a>| !link.is_converted && link.manifest.number == number;
        let link = self.links.iter().rfind(has_number).ok_or(Doubt::UnknownNumber(number))?;
        Ok(self.resolve(link, self.contents(link)))
    }

    /// Returns the backup in the `record` of `cluster`, or else the end of the chain. `force`
    /// accepts the only readable end in spite of doubts.
    ///
    /// # Errors
    /// A user must choose.
    pub fn latest(&self, cluster: &str, record: &Record, force: bool) -> Result<Choice, Doubt> {
        let ends = self.ends();
        if let Some(head) = record.exact_head() {
            let Some(link) = self.find(head) else {
                let candidates = self.candidates(&ends, cluster);
                return Err(Doubt::LostHead { head: head.clone(), candidates });
            };

            let mut contents = self.contents(link);
            contents.extend(record.pins.clone());
            return Ok(self.resolve(link, contents));
        }

        if self.unreadable > 0 && !force {
            return Err(Doubt::Unreadable(self.unreadable));
        }
        let [end] = ends[..] else { return Err(Doubt::Fork(self.candidates(&ends, cluster))) };

        let contents = self.contents(end);
        if !force && record.pins.iter().any(|(label, id)| contents.get(label) != Some(id)) {
            let latest = self.candidates(&ends, cluster);
            return Err(Doubt::Pinned { pinned: snapshot_flags(&record.pins), latest });
        }
        Ok(self.resolve(end, contents))
    }

    fn resolve(&self, link: &Link<'a>, mut contents: Contents) -> Choice {
        let ids = BTreeSet::from_iter(contents.values());
        let sources = self.links.iter().filter(|source| ids.contains(&source.snapshot.id));
        let sources = Vec::from_iter(sources);
        let past = self.past();

        let mut snapshots = Vec::new();
        for source in sources {
            let mut snapshot = source.snapshot.clone();
            snapshot.volumes.retain(|saved| {
                let label = saved.volume.label();
                contents.get(&label) == Some(&source.snapshot.id)
                    && contents.remove(&label).is_some()
            });
            if !snapshot.volumes.is_empty() {
                let loss = past.loss(source, &snapshot.volumes);
                snapshots.push((snapshot, loss));
            }
        }

        let number = (!link.is_converted).then_some(link.manifest.number);
        Choice { id: link.snapshot.id.clone(), number, snapshots, missing: contents }
    }

    /// Returns one line for each link, each after a line break.
    fn candidates(&self, links: &[&Link<'a>], cluster: &str) -> String {
        let line = |link: &&Link<'a>| {
            let time = link.snapshot.origin.time();
            let manifest = &*link.manifest;
            let number = manifest.number;

            if link.is_converted {
                format!("\n  {} ({time}, by Mezzo 0.3)", snapshot_flags(&self.contents(link)))
            } else if manifest.cluster == cluster {
                format!("\n  --backup {number} ({time}, by this cluster)")
            } else {
                format!(
                    "\n  --backup {number} ({time}, by the cluster {})",
                    manifest.short_cluster()
                )
            }
        };
        links.iter().take(CANDIDATES_MAX).map(line).collect()
    }
}

fn snapshot_flags(contents: &Contents) -> String {
    let ids = BTreeSet::from_iter(contents.values());
    Vec::from_iter(ids.into_iter().map(|id| format!("--snapshot {id}"))).join(" ")
}
