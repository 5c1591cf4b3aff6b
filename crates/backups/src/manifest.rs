//! The list of snapshots that make up one backup, and a cluster's memory of its backups.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Snapshot, SnapshotId, printable};

/// Number of characters that tell two clusters apart for a user.
const SHORT_CLUSTER_CHARS: usize = 8;

/// The snapshot of each volume, by [`Volume::label`](crate::Volume::label).
pub type Contents = BTreeMap<String, SnapshotId>;

/// One backup of a project, or of an app with Marathon's volumes.
///
/// Sets are copied one after another, and each commit stores a manifest. So no snapshot is ever
/// outside of a backup, and a set that has failed keeps its previous snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// The snapshot that was committed with the manifest. It has the definitions.
    pub id: SnapshotId,
    pub cluster: String,
    /// Higher than all numbers that the repository had, unless the manifest extends a backup.
    pub number: u64,
    /// Number of earlier manifests of the same backup.
    pub part: u32,
    pub parent: Option<SnapshotId>,
    /// The last number of each other cluster that this backup continues. Unlike the parents, these
    /// numbers stay valid when manifests expire.
    pub ancestors: BTreeMap<String, u64>,
    pub volumes: Contents,
}

impl Manifest {
    /// Returns whether all texts are short and safe for a terminal.
    pub fn is_printable(&self) -> bool {
        let mut texts = self.volumes.keys().chain([&self.cluster]);
        texts.all(|text| printable(text) == *text)
    }

    /// Returns the beginning of the cluster's id.
    pub fn short_cluster(&self) -> &str {
        &self.cluster[..self.cluster.floor_char_boundary(SHORT_CLUSTER_CHARS)]
    }
}

/// A cluster's memory of the backups in one repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// The last manifest that the cluster has written.
    pub(crate) head: Option<SnapshotId>,
    /// False if the head may be gone, or may have successors.
    pub(crate) is_exact: bool,
    /// The snapshots to which volumes have returned since their last backup.
    pub(crate) pins: Contents,
}

impl Record {
    /// Notes that the snapshot `id` of these volumes was committed with a manifest.
    pub fn note_manifest(&mut self, id: &SnapshotId, volumes: &[String]) {
        self.head = Some(id.clone());
        self.is_exact = true;
        self.pins.retain(|volume, _| !volumes.contains(volume));
    }

    /// Notes a snapshot that Mezzo 0.3 has committed, without a manifest. A restore then takes the
    /// end of the chain, and asks if that end lacks the snapshot.
    pub fn note_bare_snapshot(&mut self, id: &SnapshotId, volumes: &[String]) {
        self.head = Some(id.clone());
        self.is_exact = false;
        self.pin(id, volumes);
    }

    /// Notes that the volumes continue the data of the snapshot `id`.
    pub fn pin(&mut self, id: &SnapshotId, volumes: &[String]) {
        self.pins.extend(volumes.iter().map(|volume| (volume.clone(), id.clone())));
    }

    /// Drops the pins of all other volumes.
    pub fn retain(&mut self, volumes: &BTreeSet<String>) {
        self.pins.retain(|volume, _| volumes.contains(volume));
    }

    /// Notes that a user has deleted snapshots.
    pub fn note_removal(&mut self, ids: &[SnapshotId]) {
        self.is_exact &= self.head.as_ref().is_some_and(|head| !ids.contains(head));
        self.pins.retain(|_, id| !ids.contains(id));
    }

    /// Notes that the record comes from a backup of the masters.
    pub fn distrust(&mut self) {
        self.is_exact = false;
        self.pins.clear();
    }

    pub(crate) fn exact_head(&self) -> Option<&SnapshotId> {
        if self.is_exact { self.head.as_ref() } else { None }
    }
}

/// The cluster for which a step writes, and the backup that it expects to continue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Writer {
    pub cluster: String,
    pub record: Record,
    /// The labels of all volumes that the project has. Other volumes leave the manifest.
    pub volumes: BTreeSet<String>,
    /// True if the record's head is a part of the same backup.
    pub extends_head: bool,
    /// True if a user has accepted another cluster's backups, and the lack of the record's head.
    pub takes_over: bool,
    /// The share of the stored data that a commit reads.
    pub sample: Option<Sample>,
}

/// One of several equal shares of a repository's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// Counts from 1.
    pub number: u32,
    pub count: u32,
}

impl Sample {
    /// restic divides its packs by the first byte of their ids.
    pub const COUNT_MAX: u32 = 256;
}

/// Returns the labels of a snapshot's volumes, each with the snapshot's id.
pub(crate) fn contents_of(snapshot: &Snapshot) -> impl Iterator<Item = (String, SnapshotId)> {
    snapshot.volumes.iter().map(|saved| (saved.volume.label(), snapshot.id.clone()))
}
