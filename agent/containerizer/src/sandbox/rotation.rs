//! Schedules the rotation of output files.
//!
//! A one-shot inotify watch reports a write. One second later the file's size is checked and the
//! watch is re-armed. So a quiet task costs nothing, and a busy task costs one check per second.
//!
//! A task can delay system calls on its files for hours, for example by keeping the inode lock busy
//! with large writes. All such calls therefore run on threads of their own, and the work on other
//! files continues after a timeout.
//!
//! So a file can exceed its limit by one second of output. Files are split at block boundaries, not
//! at line ends. `tail -f` on the machine sees the file shrink. A directory in the place of a
//! rotated file, such as `stdout.4`, is renamed to `stdout.4.<timestamp>`.

mod output_file;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use mezzo_agent_container::Tenant;
use mezzo_types::{ContainerId, FrameworkId};
use nix::sys::inotify::{AddWatchFlags, InotifyEvent, WatchDescriptor};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use self::output_file::OutputFile;
use super::changes::AsyncInotify;
use super::log::{LogLimits, LogLocks, Method};
use crate::blocking::spawn_detached;
use crate::framework_permits::FrameworkPermits;

/// Delay between a write to an output file and the check whether the file needs rotation.
const CHECK_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of concurrent rotations, to leave disk bandwidth to tasks.
const ROTATIONS_AT_ONCE: usize = 2;
/// Time after which a rotation no longer counts towards [`ROTATIONS_AT_ONCE`]. A rotation normally
/// takes a second.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which size checks continue without waiting for the current file.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// The files that tasks' output goes to.
pub const OUTPUTS: [&str; 2] = ["stdout", "stderr"];

/// The framework and the tenant of a container. Their rotations take turns with those of other
/// owners.
#[derive(Clone, Debug)]
pub(crate) struct LogOwner {
    pub(crate) framework: FrameworkId,
    pub(crate) tenant: Tenant,
}

/// Rotates the output of running containers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Rotation(Arc<Shared>);

struct Shared {
    rotator: Arc<Rotator>,
    loop_task: Option<AbortHandle>,
}

struct Rotator {
    limits: LogLimits,
    /// `None` if the file system does not support rotation.
    method: Option<Method>,
    locks: LogLocks,
    inotify: AsyncInotify,
    state: Mutex<State>,
    /// Wakes the rotation loop when a file needs a size check without an inotify event, for example
    /// a newly added file.
    due: Notify,
    rotation_permits: Arc<Semaphore>,
    /// Limits how many rotations of each role and principal may hold or wait for one of
    /// `rotation_permits`. Otherwise the files of a thousand tasks would delay all other
    /// frameworks' rotations.
    per_framework: FrameworkPermits,
}

#[derive(Default)]
struct State {
    next_key: u64,
    /// One entry per output file of a running container.
    logs: BTreeMap<u64, Arc<WatchedFile>>,
    keys_by_container: BTreeMap<ContainerId, Vec<u64>>,
    keys_by_watch: BTreeMap<WatchDescriptor, u64>,
    watches: BTreeMap<u64, WatchDescriptor>,
    due: BTreeSet<u64>,
    /// Files that the current round of size checks has not reached yet.
    unchecked: VecDeque<u64>,
}

/// A watched output file.
struct WatchedFile {
    container: ContainerId,
    owner: LogOwner,
    output: OutputFile,
    /// True while the file is measured or rotated, or waits for its rotation.
    rotating: AtomicBool,
    /// True while the file is trimmed, so that a task that delays this occupies only one thread.
    trimming: AtomicBool,
    /// True if the last attempt to rotate or watch this file failed. Further failures are not
    /// logged until a rotation succeeds.
    failed: AtomicBool,
    /// Number of rotations that discarded their copy, because the task removed data from the file
    /// meanwhile.
    discarded: AtomicU32,
}

impl std::fmt::Debug for Rotation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rotation").field("limits", &self.0.rotator.limits).finish_non_exhaustive()
    }
}

impl Rotation {
    /// Starts log rotation for the sandboxes below `work_dir`. Must be called within a tokio
    /// runtime.
    pub(crate) fn start(
        work_dir: &Path,
        limits: LogLimits,
        locks: LogLocks,
    ) -> io::Result<Rotation> {
        let method = Method::probe(std::fs::File::open(work_dir)?)?;
        match method {
            None => tracing::warn!(
                work_dir = %work_dir.display(),
                "task logs are not rotated: the file system of the work directory lacks support \
                 for fallocate(2) hole punching or for extended attributes; use ext4, XFS, btrfs \
                 or tmpfs"
            ),
            Some(Method { collapse: false, .. }) => tracing::info!(
                "task logs will be sparse files: rotation frees their disk space, but their \
                 apparent size keeps growing; either the file system lacks \
                 FALLOC_FL_COLLAPSE_RANGE, or it was too full for the agent to check"
            ),
            Some(_) => {}
        }

        let rotator = Arc::new(Rotator {
            limits,
            method,
            locks,
            inotify: AsyncInotify::open()?,
            state: Mutex::default(),
            due: Notify::new(),
            rotation_permits: Arc::new(Semaphore::new(ROTATIONS_AT_ONCE)),
            per_framework: FrameworkPermits::new(ROTATIONS_AT_ONCE),
        });
        let loop_task = if method.is_some() {
            Some(tokio::spawn(Arc::clone(&rotator).run()).abort_handle())
        } else {
            None
        };
        Ok(Rotation(Arc::new(Shared { rotator, loop_task })))
    }

    /// Starts rotating the output of a container that is about to run.
    pub(crate) fn watch(
        &self,
        container: &ContainerId,
        owner: &LogOwner,
        sandbox: &Path,
        outputs: [&OwnedFd; 2],
    ) {
        let rotator = &self.0.rotator;
        if rotator.method.is_none() {
            return;
        }

        for (name, output) in OUTPUTS.into_iter().zip(outputs) {
            match nix::sys::stat::fstat(output) {
                Ok(stat) => rotator.add_file(container, owner, sandbox, name, Some(stat.st_ino)),
                Err(error) => {
                    tracing::warn!(
                        name, %error,
                        "could not inspect a task's log file; the file will not be rotated"
                    );
                }
            }
        }
    }

    /// Resumes rotating the output of a recovered container. Does no I/O: the next size check opens
    /// the files, and has any interrupted rotation completed.
    pub(crate) fn resume(&self, container: &ContainerId, owner: &LogOwner, sandbox: &Path) {
        let rotator = &self.0.rotator;
        if rotator.method.is_some() {
            for name in OUTPUTS {
                rotator.add_file(container, owner, sandbox, name, None);
            }
        }
    }

    /// Discards all but the newest `tail_bytes` of each output of a running container, and returns
    /// the freed disk space. A task can make this call wait for hours.
    pub(crate) async fn trim(&self, container: &ContainerId, tail_bytes: u64) -> u64 {
        let files = self.0.rotator.state.lock().files_of(container);
        let mut freed_bytes: u64 = 0;
        for watched in files {
            let rotator = Arc::clone(&self.0.rotator);
            let (sender, freed) = oneshot::channel();
            start_thread(move || _ = sender.send(rotator.trim(&watched, tail_bytes)));
            freed_bytes = freed_bytes.saturating_add(freed.await.unwrap_or(0));
        }
        freed_bytes
    }

    /// Stops watching the output of an ended container.
    pub(crate) fn forget(&self, container: &ContainerId) {
        self.0.rotator.finish_recovery(container);

        let mut state = self.0.rotator.state.lock();
        for key in state.keys_by_container.remove(container).unwrap_or_default() {
            state.logs.remove(&key);
            state.due.remove(&key);
            if let Some(watch) = state.watches.remove(&key) {
                state.keys_by_watch.remove(&watch);
                self.0.rotator.inotify.remove(watch);
            }
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if let Some(loop_task) = &self.loop_task {
            loop_task.abort();
        }
    }
}

impl State {
    fn files_of(&self, container: &ContainerId) -> Vec<Arc<WatchedFile>> {
        let keys = self.keys_by_container.get(container).into_iter().flatten();
        keys.filter_map(|key| self.logs.get(key).cloned()).collect()
    }

    fn is_idle(&self) -> bool {
        self.due.is_empty() && self.unchecked.is_empty()
    }

    /// Starts a round of size checks, unless the previous round is unfinished.
    fn start_round(&mut self) {
        if self.unchecked.is_empty() {
            self.unchecked.extend(std::mem::take(&mut self.due));
        }
    }
}

impl Rotator {
    /// Completes the interrupted rotations of a container that has ended before its size check.
    fn finish_recovery(&self, container: &ContainerId) {
        let Some(method) = self.method else { return };
        let mut files = self.state.lock().files_of(container);
        files.retain(|watched| watched.output.needs_recovery());
        if files.is_empty() {
            return;
        }

        start_thread(move || {
            for watched in files {
                // A launch may have failed before it created the output files.
                if let Err(error) = watched.output.open_recovered(method)
                    && error.kind() != io::ErrorKind::NotFound
                {
                    watched.warn_once(&error, "could not complete the rotation of a log file");
                }
            }
        });
    }

    fn add_file(
        &self,
        container: &ContainerId,
        owner: &LogOwner,
        sandbox: &Path,
        name: &'static str,
        inode: Option<u64>,
    ) {
        let watched = WatchedFile {
            container: container.clone(),
            owner: owner.clone(),
            output: OutputFile::new(sandbox, name, inode, self.locks.clone()),
            rotating: AtomicBool::new(false),
            trimming: AtomicBool::new(false),
            failed: AtomicBool::new(false),
            discarded: AtomicU32::new(0),
        };

        let mut state = self.state.lock();
        let key = state.next_key;
        state.next_key += 1;
        state.keys_by_container.entry(container.clone()).or_default().push(key);
        state.logs.insert(key, Arc::new(watched));

        // Schedule a size check right away, because the file may already exceed its limit. The size
        // check also adds the file's inotify watch.
        state.due.insert(key);
        drop(state);
        self.due.notify_one();
    }

    async fn run(self: Arc<Self>) {
        loop {
            let nothing_due = self.state.lock().is_idle();
            tokio::select! {
                // Cancel-safe: events stay in the kernel until they are read.
                events = self.inotify.next(), if nothing_due => match events {
                    Ok(events) => self.handle_events(&events),
                    Err(error) => {
                        tracing::error!(%error, "could not read inotify events; task output is no longer rotated");
                        return;
                    }
                },
                // Cancel-safe: `Notify` keeps the notification until it is received.
                () = self.due.notified(), if nothing_due => {}
                () = tokio::time::sleep(CHECK_DELAY), if !nothing_due => {
                    let events = self.inotify.read_pending().unwrap_or_default();
                    self.handle_events(&events);
                    self.state.lock().start_round();

                    let this = Arc::clone(&self);
                    let runtime = Handle::current();
                    if let Some(ended) = start_thread(move || this.check_due(&runtime)) {
                        // If the size checks time out, the next iteration continues with the
                        // remaining files.
                        let _ = timeout(CHECK_TIMEOUT, ended).await;
                    }
                }
            }
        }
    }

    fn handle_events(&self, events: &[InotifyEvent]) {
        let mut state = self.state.lock();
        for event in events {
            if event.mask.contains(AddWatchFlags::IN_Q_OVERFLOW) {
                let keys: Vec<u64> = state.logs.keys().copied().collect();
                state.due.extend(keys);
            } else if event.mask.contains(AddWatchFlags::IN_MODIFY)
                && let Some(key) = state.keys_by_watch.remove(&event.wd)
            {
                state.watches.remove(&key);
                state.due.insert(key);
            }
        }
    }

    /// Re-arms the inotify watches of the files that need a size check, and starts rotating the
    /// files that exceed the size limit.
    fn check_due(self: &Arc<Self>, runtime: &Handle) {
        for key in std::iter::from_fn(|| self.state.lock().unchecked.pop_front()) {
            let Some(watched) = self.state.lock().logs.get(&key).cloned() else { continue };
            let file = match watched.output.locate() {
                Ok(file) => file,
                Err(error) => {
                    // The task has probably removed or replaced its output file. The original file
                    // can then no longer be opened by its path, so it gets no new inotify watch.
                    watched.warn_once(
                        &error,
                        "could not open a task's log file; the file is no longer rotated",
                    );
                    continue;
                }
            };

            // Watch before measuring, so that no write is missed.
            self.add_watch(key, &watched, &file);

            if watched.rotating.swap(true, Ordering::AcqRel) {
                continue;
            }
            if watched.output.needs_recovery() || self.needs_rotation(&watched, &file) {
                runtime.spawn(Arc::clone(self).rotate_with_permits(key, watched));
            } else {
                watched.rotating.store(false, Ordering::Release);
            }
        }
    }

    fn add_watch(&self, key: u64, watched: &WatchedFile, file: &File) {
        match self.inotify.add(file, AddWatchFlags::IN_MODIFY | AddWatchFlags::IN_ONESHOT) {
            Ok(watch) => {
                let mut state = self.state.lock();
                if state.logs.contains_key(&key) {
                    state.keys_by_watch.insert(watch, key);
                    state.watches.insert(key, watch);
                } else {
                    self.inotify.remove(watch);
                }
            }
            Err(error) => {
                watched.warn_once(
                    &error,
                    "could not watch a task's log file with inotify, polling it instead; check \
                     fs.inotify.max_user_watches",
                );
                self.state.lock().due.insert(key);
                self.due.notify_one();
            }
        }
    }

    /// Returns true after an error too, so that the rotation reports the error.
    fn needs_rotation(&self, watched: &WatchedFile, file: &File) -> bool {
        // Most files are below every possible limit, and need not be opened.
        let smallest_limit = self.limits.max_bytes.min(LogLimits::TASK_BYTES_MIN);
        if file.metadata().is_ok_and(|metadata| metadata.len() <= smallest_limit) {
            return false;
        }

        watched.output.open().map_or(true, |log| log.exceeds_limit(self.limits))
    }

    async fn rotate_with_permits(self: Arc<Self>, key: u64, watched: Arc<WatchedFile>) {
        tokio::time::sleep(watched.backoff()).await;
        let LogOwner { framework, tenant } = &watched.owner;
        let _framework_permits = self.per_framework.acquire(framework, tenant).await;
        // The semaphore is never closed.
        let Ok(_permit) = Arc::clone(&self.rotation_permits).acquire_owned().await else { return };
        let file = Arc::clone(&watched);
        if let Some(ended) = start_thread(move || self.rotate(key, &file)) {
            let _ = timeout(ROTATION_TIMEOUT, ended).await;
        } else {
            watched.rotating.store(false, Ordering::Release);
        }
    }

    fn trim(&self, watched: &WatchedFile, tail_bytes: u64) -> u64 {
        let Some(method) = self.method else { return 0 };
        if watched.trimming.swap(true, Ordering::AcqRel) {
            return 0;
        }

        let log = watched.output.open_recovered(method);
        let freed = log.and_then(|log| log.trim(tail_bytes, method));
        watched.trimming.store(false, Ordering::Release);

        match &freed {
            Ok(0) => {}
            Ok(bytes) => tracing::info!(
                container = %watched.container, name = watched.output.name(), bytes,
                "discarded a task's older output to keep --disk-reserve free"
            ),
            Err(error) => watched.warn_once(error, "could not trim a task's log file"),
        }
        freed.unwrap_or(0)
    }

    fn rotate(&self, key: u64, watched: &WatchedFile) {
        let Some(method) = self.method else { return };
        let log = watched.output.open_recovered(method);
        let rotated = log.and_then(|log| log.rotate(self.limits, method));
        let needs_recheck = match rotated {
            Ok(times) => {
                watched.failed.store(false, Ordering::Release);
                tracing::debug!(container = %watched.container, times, "rotated a task's log file");
                times > 0
            }
            Err(error) => {
                if error.kind() == io::ErrorKind::UnexpectedEof {
                    watched.discarded.fetch_add(1, Ordering::AcqRel);
                }
                watched.warn_once(
                    &error,
                    "could not rotate a task's log file; will retry after the next write",
                );
                false
            }
        };
        watched.rotating.store(false, Ordering::Release);

        if needs_recheck {
            // Schedule another size check of the file, because the task may have written more
            // during the rotation.
            let mut state = self.state.lock();
            if state.logs.contains_key(&key) {
                state.due.insert(key);
                drop(state);
                self.due.notify_one();
            }
        }
    }
}

impl WatchedFile {
    /// Returns the delay before each rotation. It is zero at first, and doubles with every
    /// discarded copy. Otherwise a task could make the agent copy the same data every second, by
    /// truncating one byte during each copy. A successful rotation does not reset the delay,
    /// because a task can cause one without writing any data.
    fn backoff(&self) -> Duration {
        CHECK_DELAY * (2_u32.saturating_pow(self.discarded.load(Ordering::Acquire)) - 1)
    }

    /// Logs a warning once, until a rotation succeeds again.
    fn warn_once(&self, error: &io::Error, message: &str) {
        if !self.failed.swap(true, Ordering::AcqRel) {
            tracing::warn!(container = %self.container, %error, "{message}");
        }
    }
}

/// Calls [`spawn_detached`], and logs a failure.
fn start_thread(work: impl FnOnce() + Send + 'static) -> Option<oneshot::Receiver<()>> {
    spawn_detached("log-rotation", work)
        .inspect_err(|error| tracing::warn!(%error, "could not start a thread for log rotation"))
        .ok()
}

#[cfg(test)]
mod tests;
