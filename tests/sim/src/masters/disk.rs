//! What stores are on.

use std::path::Path;

use mezzo_store::Store;
use mezzo_store::simulated;
use tempfile::TempDir;

use crate::registry::store::layout;

/// What the disks of a run are like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disks {
    /// Simulated ones that lose power, fill up, fail, and see their process die in the midst of a write.
    Faulty,
    /// Simulated ones of which nothing is asked that could not be done to real ones.
    Sound,
    /// RocksDB in files: the same story as of [`Disks::Sound`], ten times as long.
    Real,
}

#[derive(Debug)]
pub(crate) enum Disk {
    Simulated(simulated::Disk),
    Real(TempDir),
}

impl Disk {
    /// An empty one. `dir` is there for what is put beside the store.
    pub(crate) fn new(disks: Disks, dir: &Path) -> Self {
        match disks {
            Disks::Faulty | Disks::Sound => Disk::Simulated(simulated::Disk::new(dir)),
            Disks::Real => Disk::Real(TempDir::new_in(dir).expect("a directory")),
        }
    }

    pub(crate) fn open(&self) -> Store {
        let layout = &layout();
        match self {
            Disk::Simulated(disk) => Store::open_simulated(disk, layout),
            Disk::Real(dir) => Store::open(dir.path(), layout).expect("a store that opens"),
        }
    }

    /// The disk whose faults can be had.
    pub(crate) fn simulated(&self) -> Option<&simulated::Disk> {
        match self {
            Disk::Simulated(disk) => Some(disk),
            Disk::Real(_) => None,
        }
    }
}
