//! An in-memory disk for simulations. It tracks syncs, and can lose power, fill up, fail, or kill
//! the process during a write.
//!
//! [`Store::open_simulated`](crate::Store::open_simulated) opens a store on it with exactly the
//! guarantees of the RocksDB store:
//! - Batches are atomic and ordered.
//! - A process crash loses no written batch.
//! - A power loss loses any number of the newest unsynced batches; a torn batch counts as lost.
//! - Opening the store makes all recovered data durable, as RocksDB's flush on recovery does.
//!
//! The `tests` module compares the two engines.

mod tables;
#[cfg(test)]
mod tests;

use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::batch::Batch;
use crate::disk_space::Shortage;
use crate::error::{EngineError, WriteError};

pub(crate) use tables::{Record, Tables};

/// A simulated disk, shared by its clones. It outlives the stores that are opened on it.
#[derive(Debug, Clone)]
pub struct Disk {
    dir: Arc<Path>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// The data visible to readers.
    visible: Arc<Tables>,
    /// The durable data.
    synced: Tables,
    /// Batches written since the last sync, oldest first.
    unsynced: Vec<Batch>,
    full: bool,
    failing: bool,
    steps_until_crash: Option<u32>,
    steps: u64,
}

/// The panic payload of a simulated crash; see [`Disk::die_after`].
#[derive(Debug)]
pub struct SimulatedCrash;

impl Disk {
    /// Creates an empty disk. The store reports `dir` as its directory, where callers may put their
    /// own files.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into().into(), state: Arc::default() }
    }

    /// Returns the number of unsynced batches.
    pub fn unsynced(&self) -> usize {
        self.state.lock().unsynced.len()
    }

    /// Simulates a power loss. The oldest `kept` unsynced batches survive, and the newer batches
    /// are lost.
    pub fn lose_power(&self, kept: usize) {
        let State { visible, synced, unsynced, .. } = &mut *self.state.lock();
        for batch in unsynced.drain(..).take(kept) {
            synced.apply(batch);
        }
        *visible = Arc::new(synced.clone());
    }

    /// Sets whether the disk is reported as too full for new work. Writes still succeed. On a full
    /// disk the real store queues writes in memory and blocks syncs; a simulation that needs this
    /// delay must add it itself.
    pub fn set_full(&self, full: bool) {
        self.state.lock().full = full;
    }

    /// Makes all writes fail until the store is reopened.
    pub fn fail(&self) {
        self.state.lock().failing = true;
    }

    /// Returns whether writes are failing because of [`Disk::fail`].
    pub fn has_failed(&self) -> bool {
        self.state.lock().failing
    }

    /// Clears all injected faults.
    pub fn clear_faults(&self) {
        let mut state = self.state.lock();
        state.full = false;
        state.failing = false;
        state.steps_until_crash = None;
    }

    /// Simulates a crash by unwinding with [`SimulatedCrash`] after `steps` more steps. There is a
    /// step before each write, after each write, and after each sync. `None` cancels the crash.
    pub fn die_after(&self, steps: Option<u32>) {
        self.state.lock().steps_until_crash = steps;
    }

    /// Returns the total number of steps, as counted by [`Disk::die_after`].
    pub fn steps(&self) -> u64 {
        self.state.lock().steps
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn open(&self, families: &[&'static str]) {
        let mut state = self.state.lock();
        state.failing = false;
        Arc::make_mut(&mut state.visible).add(families);
        state.synced = (*state.visible).clone();
        state.unsynced.clear();
    }

    pub(crate) fn tables(&self) -> Arc<Tables> {
        Arc::clone(&self.state.lock().visible)
    }

    pub(crate) fn write(&self, batch: Batch) -> Result<(), WriteError> {
        self.step();
        let mut state = self.state.lock();
        self.check(&state)?;
        Arc::make_mut(&mut state.visible).apply(batch.clone());
        state.unsynced.push(batch);
        drop(state);
        self.step();
        Ok(())
    }

    /// Makes all written batches durable.
    pub(crate) fn sync(&self) -> Result<(), WriteError> {
        let mut state = self.state.lock();
        self.check(&state)?;
        let State { synced, unsynced, .. } = &mut *state;
        for batch in unsynced.drain(..) {
            synced.apply(batch);
        }
        drop(state);
        self.step();
        Ok(())
    }

    fn check(&self, state: &State) -> Result<(), WriteError> {
        if !state.failing {
            return Ok(());
        }
        let source = EngineError::simulated("injected write failure of the simulated disk");
        Err(WriteError::Failed { dir: self.dir.to_path_buf(), source })
    }

    /// Counts one step of a write or sync, and simulates a crash if [`Disk::die_after`] has
    /// scheduled the crash for this step. The crash unwinds the stack, so the lock is released
    /// first.
    fn step(&self) {
        let mut state = self.state.lock();
        state.steps += 1;
        let crashes = state.steps_until_crash == Some(0);
        state.steps_until_crash =
            if crashes { None } else { state.steps_until_crash.map(|steps| steps - 1) };
        drop(state);
        if crashes {
            resume_unwind(Box::new(SimulatedCrash));
        }
    }

    pub(crate) fn check_disk_space(&self) -> Result<(), Shortage> {
        let full = self.state.lock().full;
        let shortage = Shortage {
            dir: self.dir.to_path_buf(),
            free: 0,
            headroom: 0,
            full,
            is_over_quota: false,
            lacks_inodes: false,
        };
        if full { Err(shortage) } else { Ok(()) }
    }
}
