//! Group commit: one thread syncs the write-ahead log (WAL) for all waiting writers.
//!
//! A writer appends its batch to the WAL and joins the group. Each round syncs once and notifies
//! all writers that have joined. The next group forms during the sync, so its size adapts to the
//! disk's speed, and a lone writer is synced immediately. Writes without a waiter are synced within
//! [`FLUSH_INTERVAL`]. With nothing to sync, the thread sleeps.
//!
//! If the disk is slow or full, writers do not block: their batches are held in memory, in order,
//! until the thread can write them. RocksDB recovers from a full disk by flushing its memtables and
//! starting a new WAL, so a torn record from the failed write does no harm. The thread polls for
//! that recovery and for the end of a write stall, and polls at no other time.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use rocksdb::{DB, WriteBatch, WriteOptions};

use crate::batch::{Batch, BatchOp};
use crate::directory::DirectoryIdentity;
use crate::disk_space::{Shortage, SpaceMonitor, is_low_on_space};
use crate::error::{OutOfSpace, WriteError};
use crate::held_batches::{HeldBatches, WriteNotification};
use crate::layout::{SYNCED_KEY, synced_value};
use crate::preallocation;
use crate::sync_latency::{Slowness, SyncLatency};
use crate::view;

/// Maximum time that a write without a waiter stays unsynced, and can therefore be lost in a power
/// failure.
pub const FLUSH_INTERVAL: Duration = Duration::from_millis(200);

/// If a sync runs for longer than this, new batches are held in memory for the sync thread to write
/// later. The kernel may block appends to the file for the whole sync, which would block the
/// writers.
const SYNC_STALL_THRESHOLD: Duration = Duration::from_millis(50);

/// Interval between attempts to resume writing while the disk is full. RocksDB itself checks for
/// free space every five seconds.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Interval between attempts to write while RocksDB stalls writes for a flush or a compaction.
const WRITE_STALL_INTERVAL: Duration = Duration::from_millis(2);

/// Maximum time to wait for RocksDB to accept writes again once a full disk has free space. RocksDB
/// normally tries to recover every five seconds. The timeout is needed because RocksDB never
/// recovers if it has failed to create a new WAL file.
const RESUME_TIMEOUT: Duration = Duration::from_secs(20);

/// Approximate overhead per change in a RocksDB batch, in bytes.
const CHANGE_BYTES: usize = 16;

/// Minimum interval between checks of the free space and the directory.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) type Callback = Box<dyn FnOnce(Result<(), WriteError>) + Send>;
type Observer = Box<dyn Fn(Duration) + Send + Sync>;

/// Statistics of the store since it was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    /// Number of batches written to the WAL.
    pub writes: u64,
    /// Number of batches whose writer waited for a sync.
    pub synced_writes: u64,
    /// Number of WAL syncs.
    pub syncs: u64,
    /// Number of batches currently held in memory because the disk is full or slow.
    pub held: u64,
}

pub(crate) struct GroupCommit {
    pub db: DB,
    pub dir: PathBuf,
    /// The store's lock if `db` is read-only. A writable database holds its own lock.
    read_only_lock: Option<File>,
    directory: DirectoryIdentity,
    space_monitor: SpaceMonitor,
    state: Mutex<State>,
    wake: Condvar,
    observer: OnceLock<Observer>,
    writes: AtomicU64,
    synced_writes: AtomicU64,
    syncs: AtomicU64,
}

/// The outcome of a sync.
enum SyncOutcome {
    /// The sync succeeded. Holds the sequence number of the last durable write.
    SyncedTo(u64),
    NoSpace(OutOfSpace),
}

#[derive(Default)]
struct State {
    /// Time of the oldest write for which no sync has started yet.
    dirty_since: Option<Instant>,
    waiters: Vec<Callback>,
    held: HeldBatches,
    /// True while the sync thread writes the batches that were queued in memory because the disk
    /// was full or slow. New batches are queued behind them, to keep the order of writes.
    draining: bool,
    /// The time at which the disk became full, while it is full.
    full_since: Option<Instant>,
    /// The time at which free space was first seen again after a full disk. Set only while RocksDB
    /// still refuses to write.
    space_since: Option<Instant>,
    /// The kind of the current out-of-space error.
    out_of_space: Option<OutOfSpace>,
    latency: SyncLatency,
    /// `synced_sequence` is RocksDB's sequence number of the last durable write. `marked_sequence`
    /// is the latest value of `synced_sequence` that was recorded in the WAL as a sync marker (see
    /// [`SYNCED_KEY`]).
    synced_sequence: u64,
    marked_sequence: u64,
    last_check: Option<Instant>,
    /// The error that stopped all writes, if any.
    failure: Option<WriteError>,
    stopping: bool,
}

impl State {
    /// Returns whether a new batch must be queued in memory instead of being written now. That is
    /// the case if the disk is full or slow, or if earlier batches are still queued.
    fn must_hold(&self) -> bool {
        self.draining
            || self.full_since.is_some()
            || !self.held.is_empty()
            || self
                .latency
                .longest_running(Instant::now())
                .is_some_and(|elapsed| elapsed > SYNC_STALL_THRESHOLD)
    }
}

impl GroupCommit {
    pub fn new(db: DB, dir: PathBuf) -> Self {
        Self {
            directory: DirectoryIdentity::of(&dir),
            space_monitor: SpaceMonitor::new(dir.clone()),
            db,
            dir,
            read_only_lock: None,
            state: Mutex::default(),
            wake: Condvar::new(),
            observer: OnceLock::new(),
            writes: AtomicU64::new(0),
            synced_writes: AtomicU64::new(0),
            syncs: AtomicU64::new(0),
        }
    }

    /// Wraps a database that was opened read-only because its disk is full.
    pub fn read_only(db: DB, dir: PathBuf, lock: File) -> Self {
        let group = Self { read_only_lock: Some(lock), ..Self::new(db, dir) };
        group.enter_full(&mut group.state.lock(), OutOfSpace::Space);
        tracing::warn!(
            store = %group.dir.display(),
            "opened the store read-only; the daemon restarts itself once the disk has free space"
        );
        group
    }

    /// Sets the observer of sync durations.
    pub fn observe(&self, observer: Observer) {
        // Only the first observer is kept.
        let _ = self.observer.set(observer);
    }

    pub fn check_disk_space(&self) -> Result<(), Shortage> {
        let state = self.state.lock();
        let out_of_space = state.full_since.and(state.out_of_space);
        drop(state);
        self.space_monitor.check(out_of_space)
    }

    pub fn is_full(&self) -> bool {
        self.state.lock().full_since.is_some()
    }

    /// Returns details if the disk is slow, and logs a rate-limited warning.
    pub fn slowness(&self) -> Option<Slowness> {
        self.note_slowness(&mut self.state.lock())
    }

    fn note_slowness(&self, state: &mut State) -> Option<Slowness> {
        let now = Instant::now();
        let (duration, is_running) = state.latency.slowness(now)?;
        let slowness = Slowness { dir: self.dir.clone(), duration, is_running };
        if state.latency.should_warn(now) {
            tracing::warn!("{slowness}");
        }
        Some(slowness)
    }

    pub fn failure(&self) -> Option<WriteError> {
        self.state.lock().failure.clone()
    }

    fn refusing_error(&self, first_error: &WriteError) -> WriteError {
        WriteError::Refusing { dir: self.dir.clone(), first_error: Box::new(first_error.clone()) }
    }

    /// Writes a batch to the WAL (in the page cache) and the memtables, and returns `notification`
    /// for the caller to handle. If the batch must be held in memory instead, stores `notification`
    /// with the batch and returns `None`.
    pub fn log(
        &self,
        batch: Batch,
        notification: WriteNotification,
    ) -> Result<Option<WriteNotification>, WriteError> {
        let mut state = self.state.lock();
        if let Some(first_error) = &state.failure {
            return Err(self.refusing_error(first_error));
        }
        if state.must_hold() {
            return self.hold(state, batch, notification);
        }
        let mark = state.take_mark();
        drop(state);

        let logged = self.put(&batch, mark);
        mezzo_fault_points::hit!("store.logged");

        match logged {
            Ok(()) => {
                self.writes.fetch_add(1, Ordering::Relaxed);
                Ok(Some(notification))
            }
            Err(error) if is_write_stall(&error) => {
                self.hold(self.state.lock(), batch, notification)
            }
            Err(error) => {
                let out_of_space = self.out_of_space(error)?;
                let mut state = self.state.lock();
                self.enter_full(&mut state, out_of_space);
                self.hold(state, batch, notification)
            }
        }
    }

    fn hold(
        &self,
        mut state: MutexGuard<'_, State>,
        batch: Batch,
        notification: WriteNotification,
    ) -> Result<Option<WriteNotification>, WriteError> {
        match state.held.push(batch, notification) {
            Ok(()) => {
                self.note_slowness(&mut state);
                drop(state);
                self.wake.notify_one();
                Ok(None)
            }
            Err(_) => {
                let error = WriteError::QueueOverflow { dir: self.dir.clone() };
                Err(self.record_failure(&mut state, error))
            }
        }
    }

    /// Writes a batch to RocksDB. `mark`, if set, is the sequence number of the last durable write.
    /// It is added to the batch and becomes the sync marker (see [`SYNCED_KEY`]).
    ///
    /// During a write stall, fails instead of waiting. If the awaited flush found the disk full, a
    /// waiting write would get no error, and would keep RocksDB from recovering.
    fn put(&self, batch: &Batch, mark: Option<u64>) -> Result<(), rocksdb::Error> {
        let capacity = batch.bytes() + CHANGE_BYTES * batch.len();
        let mut write_batch = WriteBatch::with_capacity_bytes(capacity);

        // Put the sync marker first, so that the `wal` module finds it without parsing the rest of
        // the batch.
        if let Some(sequence) = mark {
            write_batch.put(SYNCED_KEY, synced_value(sequence));
        }

        for change in &batch.changes {
            match change {
                BatchOp::Put { family, key, value } => {
                    write_batch.put_cf(view::handle(&self.db, family), key, value);
                }
                BatchOp::Delete { family, key } => {
                    write_batch.delete_cf(view::handle(&self.db, family), key);
                }
                BatchOp::DeleteRange { family, from, to } => {
                    write_batch.delete_range_cf(view::handle(&self.db, family), from, to);
                }
            }
        }

        let mut options = WriteOptions::default();
        options.set_no_slowdown(true);
        let outcome = self.db.write_opt(write_batch, &options);

        // The marker was not written, so the next write must carry it.
        if outcome.is_err() && mark.is_some() {
            self.state.lock().marked_sequence = 0;
        }
        outcome
    }

    /// Classifies a temporary out-of-space error. Any other error is recorded as fatal and
    /// returned.
    fn out_of_space(&self, error: rocksdb::Error) -> Result<OutOfSpace, WriteError> {
        if let Some(out_of_space) = WriteError::out_of_space(&error) {
            return Ok(out_of_space);
        }

        // If a concurrent write hit the full disk first, RocksDB reports only that an earlier write
        // failed, without the cause. Try a write without data, whose error contains the original
        // cause.
        let mark = self.state.lock().synced_sequence;
        let probe = self.put(&Batch::new(), Some(mark));
        if let Some(out_of_space) = probe.err().and_then(|cause| WriteError::out_of_space(&cause)) {
            return Ok(out_of_space);
        }

        // The other writer may not have reported the full disk yet.
        let reported = self.state.lock().out_of_space;
        let suspected = reported.or(is_low_on_space(&self.dir).then_some(OutOfSpace::Space));
        if let Some(out_of_space) = OutOfSpace::of_repeated(error.as_ref(), suspected) {
            return Ok(out_of_space);
        }

        let error = WriteError::from_engine(self.dir.clone(), error);
        Err(self.record_failure(&mut self.state.lock(), error))
    }

    fn enter_full(&self, state: &mut State, out_of_space: OutOfSpace) {
        if state.out_of_space != Some(OutOfSpace::Quota) {
            state.out_of_space = Some(out_of_space);
        }
        if state.full_since.is_some() {
            return;
        }

        state.full_since = Some(Instant::now());
        let message = match out_of_space {
            OutOfSpace::Space => {
                self.space_monitor.release_reserve();
                "no space left on the file system of the store: writes are waiting in memory; \
                 free some space (no restart is needed)"
            }
            // With an exceeded quota, do not delete the reserve file (space preallocated for
            // emergencies) yet. The store must be reopened to recover, and reopening needs that
            // space.
            OutOfSpace::Quota => {
                "the disk quota of the store is used up: writes cannot be synced to disk; free \
                 some space, and the daemon then restarts itself to reopen the store"
            }
        };
        tracing::error!(store = %self.dir.display(), "{message}");
    }

    /// Records the first failure. Every later write is rejected with that failure.
    fn record_failure(&self, state: &mut State, error: WriteError) -> WriteError {
        if state.failure.is_none() {
            tracing::error!(
                store = %self.dir.display(),
                error = %error,
                source = ?std::error::Error::source(&error),
                "the store failed and rejects all further writes"
            );
            state.failure = Some(error.clone());
            self.wake.notify_all();
        }
        error
    }

    /// Schedules a sync within [`FLUSH_INTERVAL`] for a batch that is in the WAL and whose writer
    /// does not wait for the sync.
    pub fn schedule_flush(&self) {
        let mut state = self.state.lock();
        if state.dirty_since.is_none() {
            state.dirty_since = Some(Instant::now());
            // This is the first write since the last sync, so wake the sync thread to set its flush
            // timer. If writers are waiting for a sync, the thread has been woken already.
            if state.waiters.is_empty() {
                drop(state);
                self.wake.notify_one();
            }
        }
    }

    /// Schedules a sync for a batch that is in the WAL, and calls `callback` after the sync.
    pub fn schedule_sync(&self, callback: Callback) {
        self.synced_writes.fetch_add(1, Ordering::Relaxed);
        let mut state = self.state.lock();
        state.dirty_since.get_or_insert_with(Instant::now);
        state.waiters.push(callback);
        // Only the first waiter has to wake the thread.
        if state.waiters.len() == 1 {
            drop(state);
            self.wake.notify_one();
        }
    }

    /// Syncs the WAL on the calling thread, and then calls `callback` and the callbacks of all
    /// other waiting writers. The caller must have written its batch to the WAL. If the disk is
    /// full, only queues `callback` for a later sync.
    pub fn sync_on_this_thread(&self, callback: Callback) {
        self.synced_writes.fetch_add(1, Ordering::Relaxed);
        let mut state = self.state.lock();
        state.waiters.push(callback);
        if state.full_since.is_some() {
            state.dirty_since.get_or_insert_with(Instant::now);
            return;
        }
        self.sync_round(state);
    }

    /// Syncs the WAL once and notifies all waiting writers. One sync covers them all, because each
    /// writer appends its batch before it starts to wait.
    fn sync_round<'a>(&'a self, mut state: MutexGuard<'a, State>) {
        state.dirty_since = None;
        let waiters = std::mem::take(&mut state.waiters);

        let outcome = match &state.failure {
            Some(first_error) => Err(self.refusing_error(first_error)),
            None => {
                let began = Instant::now();
                state.latency.begin(began);
                let is_check_due = state.last_check.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL);
                if is_check_due {
                    state.last_check = Some(began);
                }
                drop(state);

                let outcome = self.sync(is_check_due);
                state = self.state.lock();
                self.record_sync_duration(&mut state, began);

                match outcome {
                    Ok(SyncOutcome::SyncedTo(sequence)) => {
                        state.synced_sequence = state.synced_sequence.max(sequence);
                        Ok(())
                    }
                    Ok(SyncOutcome::NoSpace(out_of_space)) => {
                        // The disk is full, so this sync must be repeated. Put the callbacks of the
                        // writers that waited for this sync back at the front of the queue, so that
                        // writers are still notified in order.
                        self.enter_full(&mut state, out_of_space);
                        state.dirty_since.get_or_insert(began);
                        state.waiters.splice(0..0, waiters);
                        drop(state);
                        // Wake the sync thread, which polls until the disk has space again. The
                        // wake-up is needed because this code may be running on a writer's thread.
                        self.wake.notify_one();
                        return;
                    }
                    Err(error) => Err(self.record_failure(&mut state, error)),
                }
            }
        };

        drop(state);
        for callback in waiters {
            callback(outcome.clone());
        }
    }

    /// Syncs the WAL. If `is_check_due`, also checks that the store's directory still exists,
    /// deletes or recreates the reserve file (space kept for a full disk), and extends the WAL file
    /// to its preallocated size.
    fn sync(&self, is_check_due: bool) -> Result<SyncOutcome, WriteError> {
        self.syncs.fetch_add(1, Ordering::Relaxed);
        let sequence = self.db.latest_sequence_number();
        mezzo_fault_points::hit!("store.syncing");
        let flushed = self.db.flush_wal(true);
        mezzo_fault_points::hit!("store.synced");

        if let Err(error) = flushed {
            // Unlike a full disk, an exceeded quota during a sync is fatal, because an unknown part
            // of the WAL is then lost. This happens on network file systems, which may report the
            // quota error only at the sync.
            if WriteError::out_of_space(&error) == Some(OutOfSpace::Quota) {
                return Err(WriteError::from_engine(self.dir.clone(), error));
            }
            return Ok(SyncOutcome::NoSpace(self.out_of_space(error)?));
        }

        if is_check_due {
            // A sync succeeds even if the files were deleted or unmounted, so check that the
            // store's directory still exists.
            if self.directory.is_gone() {
                return Err(WriteError::Gone { dir: self.dir.clone() });
            }
            self.space_monitor.maintain_reserve();
            // Ignore a failure to extend the WAL file; it only makes syncs slower.
            if let Err(error) = preallocation::extend(&self.dir) {
                tracing::debug!(
                    store = %self.dir.display(), %error,
                    "could not extend the write-ahead log file to its preallocated size; syncs \
                     may be slower"
                );
            }
        }
        Ok(SyncOutcome::SyncedTo(sequence))
    }

    fn record_sync_duration(&self, state: &mut State, began: Instant) {
        if let Some(observer) = self.observer.get() {
            observer(began.elapsed());
        }
        if state.latency.end(began, Instant::now()) {
            tracing::info!(store = %self.dir.display(), "the disk of the store is no longer slow");
        }
        self.note_slowness(state);
    }

    /// Runs the sync thread: syncs in rounds until [`GroupCommit::stop`] is called, and then syncs
    /// the remaining writes.
    pub fn run(&self) {
        let mut state = self.state.lock();
        loop {
            if let Some(first_error) = state.failure.clone() {
                // The store has failed, so the batches that wait in memory can no longer be
                // written.
                let callbacks = state.held.drain();
                state.full_since = None;
                drop(state);
                for callback in callbacks {
                    callback(Err(self.refusing_error(&first_error)));
                }
                state = self.state.lock();
            } else if state.full_since.is_some() {
                if state.stopping {
                    let error = WriteError::QueueOverflow { dir: self.dir.clone() };
                    self.record_failure(&mut state, error);
                    continue;
                }
                self.wake.wait_for(&mut state, RETRY_INTERVAL);
                drop(state);
                self.try_resume();
                state = self.state.lock();
                continue;
            } else if !state.held.is_empty() {
                state.draining = true;
                drop(state);
                self.drain();
                state = self.state.lock();
                continue;
            }

            let due = state.dirty_since.map(|since| since + FLUSH_INTERVAL);
            let until_flush = due.map(|due| due.saturating_duration_since(Instant::now()));
            if state.waiters.is_empty() && !state.stopping && until_flush != Some(Duration::ZERO) {
                if let Some(until_flush) = until_flush {
                    self.wake.wait_for(&mut state, until_flush);
                } else {
                    self.wake.wait(&mut state);
                }
                continue;
            }

            if state.stopping && state.waiters.is_empty() && state.dirty_since.is_none() {
                return;
            }
            self.sync_round(state);
            state = self.state.lock();
        }
    }

    /// Checks whether RocksDB accepts writes again after a full disk, by trying a write without
    /// data.
    ///
    /// Fails the store with [`WriteError::Reopen`] if RocksDB cannot recover by itself. That
    /// happens in two cases: an exceeded quota has space again, or RocksDB still cannot write
    /// [`RESUME_TIMEOUT`] after the disk got free space.
    fn try_resume(&self) {
        if self.read_only_lock.is_some() {
            // Reopening at once would let a task that frees and refills the disk keep the daemon
            // restarting.
            if self.has_had_space_for_long() && self.space_monitor.has_quota() {
                self.record_failure(
                    &mut self.state.lock(),
                    WriteError::Reopen { dir: self.dir.clone() },
                );
            }
            return;
        }

        let state = self.state.lock();
        let out_of_space = state.out_of_space;
        let mark = state.synced_sequence;
        drop(state);

        if out_of_space == Some(OutOfSpace::Quota) {
            if self.space_monitor.has_quota() {
                let error = WriteError::Reopen { dir: self.dir.clone() };
                self.record_failure(&mut self.state.lock(), error);
            }
            return;
        }

        match self.put(&Batch::new(), Some(mark)) {
            Ok(()) => {
                let mut state = self.state.lock();
                let since = state.full_since.take();
                state.out_of_space = None;
                state.space_since = None;
                let held = state.held.len();
                let waiting = state.waiters.len();
                state.dirty_since.get_or_insert_with(Instant::now);
                drop(state);

                let seconds = since.map(|since| since.elapsed().as_secs()).unwrap_or_default();
                tracing::info!(
                    store = %self.dir.display(), full_for_seconds = seconds, held_batches = held,
                    waiting_for_sync = waiting,
                    "the disk has free space again: the store resumes writing"
                );
            }
            // Time in a write stall does not count towards `RESUME_TIMEOUT`.
            Err(error) if is_write_stall(&error) => self.state.lock().space_since = None,
            // RocksDB still refuses to write. Keep waiting if the cause is a lack of space, unless
            // space has been free for longer than `RESUME_TIMEOUT`. Any other error is fatal.
            Err(error) => {
                let is_stuck = self.has_had_space_for_long();
                let mut state = self.state.lock();
                match OutOfSpace::of_repeated(error.as_ref(), out_of_space) {
                    Some(OutOfSpace::Space) if is_stuck => {
                        self.record_failure(
                            &mut state,
                            WriteError::Reopen { dir: self.dir.clone() },
                        );
                    }
                    Some(out_of_space) => state.out_of_space = Some(out_of_space),
                    None => {
                        let error = WriteError::from_engine(self.dir.clone(), error);
                        self.record_failure(&mut state, error);
                    }
                }
            }
        }
    }

    /// Checks the free space, and returns whether all checks for more than [`RESUME_TIMEOUT`] have
    /// found enough.
    fn has_had_space_for_long(&self) -> bool {
        let has_space = !is_low_on_space(&self.dir);
        let mut state = self.state.lock();
        state.space_since = has_space.then(|| state.space_since.unwrap_or_else(Instant::now));
        state.space_since.is_some_and(|since| since.elapsed() > RESUME_TIMEOUT)
    }

    /// Writes the batches that were queued in memory while the disk was full or slow, oldest first.
    /// Batches that arrive meanwhile are added to the same queue. Returns at the first batch that
    /// RocksDB refuses.
    fn drain(&self) {
        loop {
            let mut state = self.state.lock();
            let Some((batch, notification)) = state.held.pop() else {
                state.draining = false;
                return;
            };
            let mark = state.take_mark();
            drop(state);

            match self.put(&batch, mark) {
                Ok(()) => self.on_logged(notification),
                Err(error) if is_write_stall(&error) => {
                    let mut state = self.state.lock();
                    state.held.push_front(batch, notification);
                    state.draining = false;
                    self.wait_in_write_stall(state);
                    return;
                }
                Err(error) => {
                    let outcome = self.out_of_space(error);
                    let mut state = self.state.lock();
                    state.held.push_front(batch, notification);
                    state.draining = false;
                    if let Ok(out_of_space) = outcome {
                        self.enter_full(&mut state, out_of_space);
                    }
                    return;
                }
            }
        }
    }

    /// Pauses before the next attempt to write. A stall can last long, so the batches that reached
    /// the WAL before it are synced first.
    fn wait_in_write_stall<'a>(&'a self, state: MutexGuard<'a, State>) {
        if state.dirty_since.is_some() {
            self.sync_round(state);
        } else {
            drop(state);
            std::thread::sleep(WRITE_STALL_INTERVAL);
        }
    }

    fn on_logged(&self, notification: WriteNotification) {
        self.writes.fetch_add(1, Ordering::Relaxed);
        let mut state = self.state.lock();
        state.dirty_since.get_or_insert_with(Instant::now);

        match notification {
            WriteNotification::None => {}
            WriteNotification::Synced(callback) => {
                self.synced_writes.fetch_add(1, Ordering::Relaxed);
                state.waiters.push(callback);
            }
            WriteNotification::Logged(callback) => {
                drop(state);
                callback(Ok(()));
            }
        }
    }

    /// Asks the sync thread to end once everything written is synced.
    pub fn stop(&self) {
        self.state.lock().stopping = true;
        self.wake.notify_all();
    }

    pub fn counts(&self) -> Counts {
        Counts {
            writes: self.writes.load(Ordering::Relaxed),
            synced_writes: self.synced_writes.load(Ordering::Relaxed),
            syncs: self.syncs.load(Ordering::Relaxed),
            held: self.state.lock().held.len() as u64,
        }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }
}

/// Returns whether RocksDB has refused a write until a flush or a compaction has caught up.
fn is_write_stall(error: &rocksdb::Error) -> bool {
    error.kind() == rocksdb::ErrorKind::Incomplete
}

impl State {
    /// Returns the sync marker (the sequence number of the last durable write) to store with the
    /// next write, if that number has advanced since the last marker.
    fn take_mark(&mut self) -> Option<u64> {
        if self.synced_sequence <= self.marked_sequence {
            return None;
        }
        self.marked_sequence = self.synced_sequence;
        Some(self.synced_sequence)
    }
}
