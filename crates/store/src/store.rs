//! The public handle of an open store.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use rocksdb::DEFAULT_COLUMN_FAMILY_NAME;

use crate::batch::Batch;
use crate::disk_space::Shortage;
use crate::error::{OpenError, ReadError, WriteError};
use crate::group_commit::{Counts, GroupCommit};
use crate::held_batches::WriteNotification;
use crate::layout::{Layout, OWNER_KEY};
use crate::open;
use crate::sync_latency::Slowness;
use crate::ticket::{self, Ticket};
use crate::unsynced_write::UnsyncedWrite;
use crate::view::{self, Scan, Snapshot};

/// An open store. Dropping the last clone syncs pending writes and closes the store.
#[derive(Clone)]
pub struct Store {
    engine: Arc<Engine>,
}

/// The outcome of [`Store::write_or_hold`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// The batch is in the write-ahead log and survives a crash of this process.
    Logged,
    /// The batch is held in memory. The callback reports when it is written.
    Held,
}

enum Engine {
    Rocks(Rocks),
    #[cfg(any(test, feature = "simulated"))]
    Simulated(crate::simulated::Disk),
}

struct Rocks {
    group: Arc<GroupCommit>,
    sync_thread: Mutex<Option<JoinHandle<()>>>,
}

/// Returns early with the simulated disk's result, if the store uses that disk. Expands to nothing
/// in release builds.
macro_rules! simulated {
    ($store:ident, $disk:ident => $answer:expr) => {
        #[cfg(any(test, feature = "simulated"))]
        if let Engine::Simulated($disk) = &*$store.engine {
            return $answer;
        }
    };
}

impl Store {
    /// Opens the store in `dir`. Creates the directory, the column families and the format marker
    /// if they are missing. Blocks while the write-ahead log, at most tens of MiB, is replayed.
    pub fn open(dir: impl AsRef<Path>, layout: &Layout) -> Result<Self, OpenError> {
        let dir = dir.as_ref();
        Self::start(GroupCommit::new(open::open(dir, layout)?, dir.to_owned()))
    }

    /// Like [`Store::open`], but also opens an existing store if its disk is too full for that.
    /// Such a store can be read, and holds all writes in memory. Once the disk has space, the
    /// writes fail with [`WriteError::Reopen`].
    pub fn open_or_wait_for_space(
        dir: impl AsRef<Path>,
        layout: &Layout,
    ) -> Result<Self, OpenError> {
        let dir = dir.as_ref();
        let space_error = match Self::open(dir, layout) {
            Err(space_error @ OpenError::OutOfSpace { .. }) => space_error,
            opened => return opened,
        };
        match open::open_read_only(dir, layout) {
            Ok((db, lock)) => Self::start(GroupCommit::read_only(db, dir.to_owned(), lock)),
            // The store or one of its column families does not exist yet, and creating it needs
            // space.
            Err(OpenError::Directory { .. } | OpenError::Engine { .. }) => Err(space_error),
            Err(error) => Err(error),
        }
    }

    fn start(group: GroupCommit) -> Result<Self, OpenError> {
        let group = Arc::new(group);
        let sync_thread = std::thread::Builder::new()
            .name("store-sync".to_owned())
            .spawn({
                let group = Arc::clone(&group);
                move || group.run()
            })
            .map_err(|source| OpenError::Thread { dir: group.dir.clone(), source })?;
        let rocks = Rocks { group, sync_thread: Mutex::new(Some(sync_thread)) };
        Ok(Self { engine: Arc::new(Engine::Rocks(rocks)) })
    }

    /// Opens a store on a simulated disk.
    #[cfg(any(test, feature = "simulated"))]
    pub fn open_simulated(disk: &crate::simulated::Disk, layout: &Layout) -> Self {
        disk.open(&layout.families);
        Self { engine: Arc::new(Engine::Simulated(disk.clone())) }
    }

    pub(crate) fn group(&self) -> &GroupCommit {
        match &*self.engine {
            Engine::Rocks(rocks) => &rocks.group,
            #[cfg(any(test, feature = "simulated"))]
            Engine::Simulated(_) => panic!("the simulated disk does not support this operation"),
        }
    }

    /// Returns the store's directory.
    pub fn dir(&self) -> &Path {
        simulated!(self, disk => disk.dir());
        self.group().dir()
    }

    /// Returns the owner set by [`Store::claim`], if any.
    pub fn owner(&self) -> Result<Option<String>, ReadError> {
        let value =
            self.group().db.get(OWNER_KEY).map_err(|error| view::read_error(self.dir(), error))?;
        Ok(value.map(|value| String::from_utf8_lossy(&value).into_owned()))
    }

    /// Durably records `owner`, such as a cluster id or an agent id. Fails if the store already has
    /// a different owner.
    pub fn claim(&self, owner: &str) -> Result<(), ClaimError> {
        match self.owner()? {
            Some(found) if found == owner => Ok(()),
            Some(found) => Err(ClaimError::Owned(OpenError::OtherOwner {
                dir: self.dir().to_owned(),
                found_owner: found,
                expected_owner: owner.to_owned(),
            })),
            None => Ok(self.write_and_sync(Batch::new().put(
                DEFAULT_COLUMN_FAMILY_NAME,
                OWNER_KEY,
                owner,
            ))?),
        }
    }

    /// Writes `batch` without waiting for the disk. On return, the batch is visible to readers and
    /// survives a crash of this process. A power loss within
    /// [`FLUSH_INTERVAL`](crate::FLUSH_INTERVAL) may lose it and all later writes.
    ///
    /// While the disk is full or slow, the batch is instead held in memory and written later, in
    /// order. Use [`Store::write_or_hold`] to find out when that happens.
    pub fn write(&self, batch: Batch) -> Result<(), WriteError> {
        simulated!(self, disk => disk.write(batch));
        if self.group().log(batch, WriteNotification::None)?.is_some() {
            self.group().schedule_flush();
        }
        Ok(())
    }

    /// Like [`Store::write`], but schedules no sync. The batch becomes durable only when another
    /// write causes a sync. Use it for data that can be rebuilt from synced data after a power
    /// loss.
    pub fn write_derived(&self, batch: Batch) -> Result<(), WriteError> {
        simulated!(self, disk => disk.write(batch));
        self.group().log(batch, WriteNotification::None)?;
        Ok(())
    }

    /// Like [`Store::write`], but reports whether the batch was written, or queued in memory
    /// because the disk is full or slow. For a queued batch, `callback` runs once the batch is in
    /// the write-ahead log. The callback must not block or panic.
    pub fn write_or_hold(
        &self,
        batch: Batch,
        callback: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) -> Result<Progress, WriteError> {
        if self.group().log(batch, WriteNotification::Logged(Box::new(callback)))?.is_none() {
            return Ok(Progress::Held);
        }
        self.group().schedule_flush();
        Ok(Progress::Logged)
    }

    /// Writes `batch` and returns a ticket that resolves when the batch is durable. The batch is
    /// visible to readers immediately, unless it is queued in memory because the disk is full or
    /// slow. An error means that the batch was not written.
    pub fn write_synced(&self, batch: Batch) -> Result<Ticket, WriteError> {
        let (ticket, complete) = ticket::ticket();
        self.write_synced_then(batch, complete)?;
        Ok(ticket)
    }

    /// Like [`Store::write_synced`], with a callback instead of a ticket. The callback runs on the
    /// sync thread or in a [`Store::write_and_sync`] call, and must not block or panic. Callbacks
    /// for one thread's writes run in order.
    pub fn write_synced_then(
        &self,
        batch: Batch,
        callback: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) -> Result<(), WriteError> {
        let logged = self.group().log(batch, WriteNotification::Synced(Box::new(callback)))?;
        if let Some(callback) = logged.and_then(WriteNotification::into_callback) {
            self.group().schedule_sync(callback);
        }
        Ok(())
    }

    /// Writes `batch` and syncs on the calling thread. This saves two context switches for a caller
    /// that would block anyway. The sync also covers the batches of other waiting writers. On a
    /// full disk, blocks until there is space.
    pub fn write_and_sync(&self, batch: Batch) -> Result<(), WriteError> {
        self.write_unsynced(batch)?.wait()
    }

    /// Writes `batch` and lets the caller decide later how to sync it. The batch is visible to
    /// readers immediately, unless it is queued in memory because the disk is full or slow. An
    /// error means that the batch was not written.
    pub fn write_unsynced(&self, batch: Batch) -> Result<UnsyncedWrite, WriteError> {
        simulated!(
            self,
            disk => disk.write(batch).map(|()| UnsyncedWrite::simulated(disk.clone()))
        );
        let (ticket, complete) = ticket::ticket();
        let logged = self.group().log(batch, WriteNotification::Synced(Box::new(complete)))?;
        Ok(UnsyncedWrite::new(
            self.clone(),
            ticket,
            logged.and_then(WriteNotification::into_callback),
        ))
    }

    /// Checks that there is enough disk space to accept and finish new work, such as a task launch.
    /// Costs one system call. The check is only advice to the caller: the store still accepts
    /// writes after a failed check.
    pub fn check_disk_space(&self) -> Result<(), Shortage> {
        simulated!(self, disk => disk.check_disk_space());
        self.group().check_disk_space()
    }

    /// Returns whether writes are held in memory until the disk has space again. Costs no system
    /// call.
    pub fn is_full(&self) -> bool {
        self.group().is_full()
    }

    /// Returns details if a sync has been running for a second or more, or if the latest sync took
    /// that long. This is only information: unlike a lack of space, a slow disk does not make
    /// `check_disk_space` reject new work.
    pub fn slowness(&self) -> Option<Slowness> {
        self.group().slowness()
    }

    /// Returns the error that stopped all writes, if any.
    pub fn failure(&self) -> Option<WriteError> {
        self.group().failure()
    }

    /// Reports the duration of every sync to `observer`, which must not block or panic. Only the
    /// first observer is kept.
    pub fn observe_syncs(&self, observer: impl Fn(Duration) + Send + Sync + 'static) {
        self.group().observe(Box::new(observer));
    }

    /// Returns the value of `key`, if the key exists.
    pub fn get(&self, family: &str, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, ReadError> {
        simulated!(self, disk => Ok(disk.tables().get(family, key.as_ref())));
        let db = &self.group().db;
        db.get_cf(view::handle(db, family), key)
            .map_err(|error| view::read_error(self.dir(), error))
    }

    /// Iterates in key order over the records whose key starts with `prefix`. An empty prefix
    /// selects the whole column family.
    pub fn scan(&self, family: &str, prefix: impl AsRef<[u8]>) -> Scan<'_> {
        simulated!(self, disk => disk.tables().scan(family, prefix.as_ref()).into());
        view::scan(&self.group().db, self.dir(), family, view::bounds_of_prefix(prefix.as_ref()))
    }

    /// Iterates in key order over the records in `from..to` (`to` excluded).
    pub fn range(&self, family: &str, from: impl AsRef<[u8]>, to: impl AsRef<[u8]>) -> Scan<'_> {
        simulated!(
            self,
            disk => disk.tables().range(family, from.as_ref(), Some(to.as_ref())).into()
        );
        view::scan(
            &self.group().db,
            self.dir(),
            family,
            view::bounds_of_range(from.as_ref(), to.as_ref()),
        )
    }

    /// Returns the last key of a column family, or `None` if the family is empty.
    pub fn last_key(&self, family: &str) -> Result<Option<Box<[u8]>>, ReadError> {
        simulated!(self, disk => Ok(disk.tables().last_key(family)));
        view::last_key(&self.group().db, self.dir(), family)
    }

    /// Returns a consistent point-in-time view of all column families.
    pub fn snapshot(&self) -> Snapshot<'_> {
        simulated!(self, disk => disk.tables().into());
        Snapshot::of(&self.group().db, self.dir())
    }

    /// Returns statistics since the store was opened, for metrics and tests.
    pub fn counts(&self) -> Counts {
        self.group().counts()
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("dir", &self.dir()).finish_non_exhaustive()
    }
}

impl Drop for Rocks {
    fn drop(&mut self) {
        self.group.stop();
        let sync_thread = self.sync_thread.get_mut().take();
        // A callback on the sync thread may drop the last handle of the store. The thread cannot
        // join itself, so skip the join in that case; the thread exits right afterwards.
        if let Some(sync_thread) = sync_thread
            .filter(|sync_thread| sync_thread.thread().id() != std::thread::current().id())
            && sync_thread.join().is_err()
        {
            tracing::error!(store = %self.group.dir.display(), "the store's sync thread panicked");
        }
    }
}

/// Failure to claim a store.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    /// The store has a different owner.
    #[error(transparent)]
    Owned(OpenError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Write(#[from] WriteError),
}
