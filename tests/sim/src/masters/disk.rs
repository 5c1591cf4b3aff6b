//! The disks that hold the masters' stores.

use std::path::Path;

use mezzo_store::Store;
use mezzo_store::simulated;
use tempfile::TempDir;

use crate::registry::store::layout;

/// The kind of disk used in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disks {
    /// Simulated disks that can lose power, fill up, fail, and kill the process during a write.
    Faulty,
    /// Simulated disks without disk faults. The run injects only those faults that also work with
    /// real disks, such as crashes and partitions.
    Healthy,
    /// RocksDB on real files. Gives the same trace as [`Disks::Healthy`], but takes ten times as
    /// long.
    Real,
}

#[derive(Debug)]
pub(crate) enum Disk {
    Simulated(simulated::Disk),
    Real(TempDir),
}

impl Disk {
    /// Creates an empty disk. A real disk is a new subdirectory of `dir`. A simulated disk keeps
    /// the store in memory, and uses `dir` only for other files, such as an incoming snapshot.
    pub(crate) fn new(disks: Disks, dir: &Path) -> Self {
        match disks {
            Disks::Faulty | Disks::Healthy => Disk::Simulated(simulated::Disk::new(dir)),
            Disks::Real => {
                Disk::Real(TempDir::new_in(dir).expect("a temporary directory should be created"))
            }
        }
    }

    pub(crate) fn open(&self) -> Store {
        let layout = &layout();
        match self {
            Disk::Simulated(disk) => Store::open_simulated(disk, layout),
            Disk::Real(dir) => Store::open(dir.path(), layout).expect("the store should open"),
        }
    }

    /// Returns the disk if it is simulated and so supports fault injection.
    pub(crate) fn simulated(&self) -> Option<&simulated::Disk> {
        match self {
            Disk::Simulated(disk) => Some(disk),
            Disk::Real(_) => None,
        }
    }
}
