//! Garbage collection: removes the sandboxes of ended runs, based on age and disk headroom.
//!
//! [`Collection`] and [`Retention`] define the policy; this module supplies the clock and the file
//! operations. The agent stores a run's end time as the sandbox's modification time, so the time is
//! still known after a restart, even under another agent id.
//!
//! A sandbox is moved atomically to `removing/` and deleted there. So a partly deleted sandbox is
//! never visible, and the restarted agent finishes a removal that a crash interrupted.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use mezzo_agent_disk::Reserve;
use mezzo_agent_sys::clear_protection;
use mezzo_clock::Clock;
use mezzo_store::is_low_on_space;
use mezzo_types::ContainerId;
use nix::sys::statvfs::statvfs;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, Semaphore};

use super::removal::{RemovalError, remove_tree};
use super::retention::{Collection, Retention};
use super::{SandboxId, sandbox_path};

/// Maximum number of concurrent sandbox removals. It is above 1 so that one huge sandbox does not
/// delay all other removals, and small to leave disk bandwidth to tasks.
const REMOVALS_AT_ONCE: usize = 2;
/// Subdirectory of the work directory that holds the sandboxes. It may be a separate file system.
pub(crate) const SANDBOXES: &str = "slaves";
/// Subdirectory of the work directory to which sandboxes are moved for deletion. A rename cannot
/// cross file systems. So if the sandboxes are on a separate file system, they are moved to
/// [`REMOVING_ON_SEPARATE_DISK`] on that file system instead.
pub(crate) const REMOVING: &str = "removing";
const REMOVING_ON_SEPARATE_DISK: &str = ".removing";

/// Removal counts for the `gc/…` metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Removals {
    pub pending: u64,
    pub succeeded: u64,
    pub failed: u64,
}

#[derive(Debug)]
pub(super) struct Collector {
    work_dir: PathBuf,
    /// Directory for sandboxes that are being deleted. It is on the same file system as the
    /// sandboxes, so that moving them is atomic.
    removing_dir: PathBuf,
    clock: Clock,
    retention: Retention,
    /// Space to keep free at any age of the sandboxes. Set when that space is first missing.
    reserve: OnceLock<Reserve>,
    interval: Duration,
    state: Mutex<State>,
    /// Keeps the removal of empty parent directories (write lock) from racing with the creation of
    /// a new sandbox in those directories (read lock).
    pub(super) layout_lock: RwLock<()>,
    /// Allows one move of a sandbox at a time. While a task delays a move, the kernel keeps the
    /// sandbox's parent directory locked. A second move could then block on that directory while it
    /// holds `layout_lock`, which all launches need.
    move_lock: Mutex<()>,
    changed: Notify,
    removal_permits: Arc<Semaphore>,
    active_removals: AtomicU64,
    succeeded: AtomicU64,
    failed: AtomicU64,
    stop: AtomicBool,
}

/// The collector's state. The number of sandboxes on disk bounds its size.
#[derive(Debug, Default)]
struct State {
    /// Containers that have not ended, with their sandboxes if those are known.
    live: BTreeMap<ContainerId, Option<SandboxId>>,
    ended: Collection<SandboxId>,
    /// Sandboxes that could not be moved to `removing/` for deletion. They are retried after the
    /// next check of disk usage, because an immediate retry rarely helps.
    unmoved: Vec<SandboxId>,
    /// Names of the sandboxes in `removing/` that could not be fully deleted. The deletion is
    /// retried at each check of disk usage.
    stuck: BTreeSet<String>,
    next_number: u64,
}

impl Collector {
    pub(super) fn new(work_dir: &Path, retention: Retention, interval: Duration) -> Arc<Collector> {
        let removing_dir = removing_dir(work_dir);
        // Create the directory for removals now, because that could fail later on a full disk and
        // block all removals. If it fails here, the first removal tries again and reports the
        // error.
        let _ = create_private_dir(&removing_dir);
        Arc::new(Collector {
            work_dir: work_dir.to_owned(),
            removing_dir,
            clock: Clock::start(),
            retention,
            reserve: OnceLock::new(),
            interval,
            state: Mutex::default(),
            layout_lock: RwLock::default(),
            move_lock: Mutex::default(),
            changed: Notify::new(),
            removal_permits: Arc::new(Semaphore::new(REMOVALS_AT_ONCE)),
            active_removals: AtomicU64::new(0),
            succeeded: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            stop: AtomicBool::new(false),
        })
    }

    /// Protects a sandbox from garbage collection. Called for a container that is about to run, or
    /// that was still running when the agent restarted.
    pub(super) fn mark_live(&self, container: &ContainerId, sandbox: Option<SandboxId>) {
        self.state.lock().live.insert(container.clone(), sandbox);
    }

    /// Starts the retention period of an ended container's sandbox. Blocks for as long as the
    /// sandbox is locked in the kernel. A task that still runs can keep it locked, if the container
    /// passed the sandbox's descriptor to that task.
    pub(super) fn mark_ended(&self, container: &ContainerId) {
        let sandbox = self.state.lock().live.remove(container);
        // A recovered container may have no known sandbox path yet. In that case `scan` finds the
        // sandbox on disk and schedules its removal.
        if let Some(Some(sandbox)) = sandbox {
            self.start_retention(sandbox);
        }
    }

    fn start_retention(&self, sandbox: SandboxId) {
        let Ok(path) = sandbox_path(&self.work_dir, &sandbox) else { return };
        match record_end_time(&path) {
            Ok(()) => {}
            // The launch failed before it created the sandbox.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return,
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "could not record the end time of a sandbox");
            }
        }

        let now = self.clock.now();
        self.state.lock().ended.add(now, sandbox, now.unix_ns);
        self.changed.notify_one();
    }

    /// Searches the disk for sandboxes of the agent's previous runs, under any agent id, and
    /// schedules their removal. Blocks.
    ///
    /// `recorded` lists the containers that were running when the machine went down. Their end time
    /// is unknown, so their retention period starts now.
    pub(super) fn scan(&self, recorded: &BTreeSet<ContainerId>) {
        let mut found = 0;
        for (sandbox, modified_unix_ns) in sandboxes(&self.work_dir) {
            if self.stop.load(Ordering::Relaxed) {
                return;
            }

            let mut state = self.state.lock();
            if let Some(entry) = state.live.get_mut(&sandbox.container) {
                *entry = Some(sandbox);
                continue;
            }
            found += 1;
            if recorded.contains(&sandbox.container) {
                drop(state);
                self.start_retention(sandbox);
            } else {
                state.ended.add(self.clock.now(), sandbox, modified_unix_ns);
            }
        }

        let leftovers = fs::read_dir(&self.removing_dir).into_iter().flatten().flatten();
        let leftovers = leftovers.filter_map(|entry| entry.file_name().into_string().ok());
        self.state.lock().stuck.extend(leftovers);

        tracing::debug!(found, "scanned the work directory for old sandboxes to garbage-collect");
        self.changed.notify_one();
    }

    pub(super) fn expire(&self, sandbox: SandboxId) {
        self.state.lock().ended.expire(sandbox);
        self.changed.notify_one();
    }

    pub(super) fn free_reserve(&self, reserve: Reserve) {
        self.reserve.get_or_init(|| reserve);
        self.changed.notify_one();
    }

    fn lacks_reserve(&self) -> bool {
        self.reserve
            .get()
            .is_some_and(|reserve| reserve.shortage(&disk_of_sandboxes(&self.work_dir)).is_some())
    }

    pub(super) fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    pub(super) fn removals(&self) -> Removals {
        let state = self.state.lock();
        let waiting = state.ended.len() + state.unmoved.len() + state.stuck.len();
        Removals {
            pending: waiting as u64 + self.active_removals.load(Ordering::Relaxed),
            succeeded: self.succeeded.load(Ordering::Relaxed),
            failed: self.failed.load(Ordering::Relaxed),
        }
    }

    /// Returns the maximum sandbox age for the current disk usage. Returns zero if the disk is too
    /// full for new tasks, which on a small disk happens before the formula of [`Retention`]
    /// reaches zero.
    pub(super) fn allowed_age(&self) -> Duration {
        let disk = disk_of_sandboxes(&self.work_dir);
        if is_low_on_space(&disk) || self.lacks_reserve() {
            Duration::ZERO
        } else {
            self.retention.allowed_age(disk_usage(&disk))
        }
    }

    /// Runs the collector forever. Sets no timer while no sandbox awaits removal.
    pub(super) async fn collect(self: Arc<Self>) {
        let mut allowed_age = self.allowed_age();
        let mut last_disk_check = self.clock.now();
        loop {
            if self.clock.now().since(last_disk_check.mono_ns) >= self.interval {
                allowed_age = self.allowed_age();
                last_disk_check = self.clock.now();
                self.retry_unmoved();
                self.retry_stuck();
            } else if allowed_age.is_zero() || self.lacks_reserve() {
                // Measure the disk again, because recent removals may have freed enough space.
                allowed_age = self.allowed_age();
            }
            self.remove_older(allowed_age);

            let wake_time = {
                let state = self.state.lock();
                let due = state.ended.poll_timeout(allowed_age);
                let has_retries = !state.unmoved.is_empty() || !state.stuck.is_empty();
                let has_work = due.is_some() || has_retries;
                let next_disk_check = has_work.then(|| last_disk_check.plus(self.interval));
                // Set no timer for the next expiry while the maximum number of removals is running.
                // Each removal wakes this loop when it finishes.
                let due = if self.removal_permits.available_permits() > 0 { due } else { None };
                next_disk_check.into_iter().chain(due).min()
            };

            let sleep = async {
                match wake_time {
                    Some(deadline) => tokio::time::sleep_until(self.clock.instant(deadline)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                // Cancel-safe: `Notify` keeps a notification until it is received.
                () = self.changed.notified() => {}
                () = sleep => {}
            }
        }
    }

    fn remove_older(self: &Arc<Self>, allowed_age: Duration) {
        while let Ok(permit) = Arc::clone(&self.removal_permits).try_acquire_owned() {
            let (sandbox, name) = {
                let mut state = self.state.lock();
                let Some(sandbox) = state.ended.take_older(self.clock.now(), allowed_age) else {
                    return;
                };
                // The timestamp keeps this name distinct from names that a previous run of the
                // agent left behind.
                let name = format!("{}.{}", self.clock.now().unix_ns, state.next_number);
                state.next_number += 1;
                (sandbox, name)
            };

            self.active_removals.fetch_add(1, Ordering::Relaxed);
            let this = Arc::clone(self);
            tokio::task::spawn_blocking(move || {
                match this.move_to_trash(&sandbox, &name) {
                    Ok(true) => this.remove(name, false),
                    // The sandbox was removed externally.
                    Ok(false) => {}
                    Err(error) => {
                        this.failed.fetch_add(1, Ordering::Relaxed);
                        tracing::warn!(
                            container = %sandbox.container,
                            %error,
                            "a sandbox could not be removed; will retry"
                        );
                        this.state.lock().unmoved.push(sandbox);
                    }
                }

                this.active_removals.fetch_sub(1, Ordering::Relaxed);
                drop(permit);
                this.changed.notify_one();
            });
        }
    }

    /// Schedules another removal of the sandboxes that could not be moved to `removing/`. Their
    /// retention period starts again.
    fn retry_unmoved(&self) {
        let now = self.clock.now();
        let mut state = self.state.lock();
        for sandbox in std::mem::take(&mut state.unmoved) {
            state.ended.add(now, sandbox, now.unix_ns);
        }
    }

    fn retry_stuck(self: &Arc<Self>) {
        while let Ok(permit) = Arc::clone(&self.removal_permits).try_acquire_owned() {
            let Some(name) = self.state.lock().stuck.pop_first() else { return };
            self.active_removals.fetch_add(1, Ordering::Relaxed);
            let this = Arc::clone(self);
            tokio::task::spawn_blocking(move || {
                this.remove(name, true);
                this.active_removals.fetch_sub(1, Ordering::Relaxed);
                drop(permit);
                this.changed.notify_one();
            });
        }
    }

    /// Deletes an entry of `removing/`. Blocks until done.
    fn remove(&self, name: String, is_retry: bool) {
        match remove_tree(&self.removing_dir, &name, &self.stop) {
            Ok(()) => {
                self.succeeded.fetch_add(1, Ordering::Relaxed);
            }
            Err(RemovalError::Stopped) => {}
            Err(error) => {
                if !is_retry {
                    self.failed.fetch_add(1, Ordering::Relaxed);
                    let error = mezzo_telemetry::chain(&error).to_string();
                    tracing::warn!(error, "a sandbox could not be removed entirely; will retry");
                }
                self.state.lock().stuck.insert(name);
            }
        }
    }

    /// Moves a sandbox to `removing/` and deletes its empty parents. Returns whether the sandbox
    /// existed.
    fn move_to_trash(&self, sandbox: &SandboxId, name: &str) -> io::Result<bool> {
        let path = sandbox_path(&self.work_dir, sandbox).map_err(io::Error::other)?;
        create_private_dir(&self.removing_dir)?;
        let to = self.removing_dir.join(name);

        let _moving = self.move_lock.lock();
        let moved = match fs::rename(&path, &to) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                // The agent is root, so only the immutable or append-only flag (`chattr`) can cause
                // this error.
                let directory = open_directory(&path)?;
                clear_protection(&directory)?;
                fs::rename(&path, &to)
            }
            result => result,
        };
        match moved {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(error),
        }

        let Some(runs) = path.parent() else { return Ok(true) };
        // Take this lock only after the rename, because all launches need the lock and any task can
        // delay the rename for hours.
        let _guard = self.layout_lock.write();
        let latest = runs.join("latest");
        if fs::read_link(&latest)
            .is_ok_and(|target| target == Path::new(sandbox.container.as_str()))
        {
            fs::remove_file(&latest)?;
        }

        // Remove empty parent directories, from `runs` up to and including `slaves/<agent id>`.
        for directory in runs.ancestors().take_while(|path| !path.ends_with(SANDBOXES)) {
            if fs::remove_dir(directory).is_err() {
                break;
            }
        }
        Ok(true)
    }
}

fn create_private_dir(directory: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

/// Returns a path on the file system that holds the sandboxes, even if their directory does not
/// exist yet.
fn disk_of_sandboxes(work_dir: &Path) -> PathBuf {
    let sandboxes = work_dir.join(SANDBOXES);
    if sandboxes.is_dir() { sandboxes } else { work_dir.to_owned() }
}

fn removing_dir(work_dir: &Path) -> PathBuf {
    let device_of = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
    let sandboxes = disk_of_sandboxes(work_dir);
    if device_of(&sandboxes) == device_of(work_dir) {
        work_dir.join(REMOVING)
    } else {
        sandboxes.join(REMOVING_ON_SEPARATE_DISK)
    }
}

/// Returns the used fraction (0 to 1) of blocks or inodes, taking the higher value. NaN if it
/// cannot be measured.
fn disk_usage(path: &Path) -> f64 {
    let Ok(stats) = statvfs(path) else { return f64::NAN };
    let used = |total: u64, free: u64| {
        // Some file systems report a total of 0 inodes.
        if total == 0 { 0.0 } else { total.saturating_sub(free) as f64 / total as f64 }
    };
    used(stats.blocks(), stats.blocks_free()).max(used(stats.files(), stats.files_free()))
}

fn open_directory(path: &Path) -> io::Result<File> {
    let flags = nix::libc::O_DIRECTORY | nix::libc::O_NOFOLLOW;
    fs::OpenOptions::new().read(true).custom_flags(flags).open(path)
}

/// Records the run's end time as the directory's modification time.
fn record_end_time(path: &Path) -> io::Result<()> {
    open_directory(path)?.set_modified(SystemTime::now())
}

/// Lists the sandboxes under all agent ids, with their modification times.
fn sandboxes(work_dir: &Path) -> impl Iterator<Item = (SandboxId, i64)> {
    subdirectories(work_dir.join(SANDBOXES)).flat_map(|(agent, path)| {
        subdirectories(path.join("frameworks")).flat_map(move |(framework, path)| {
            let agent = agent.clone();
            subdirectories(path.join("executors")).flat_map(move |(executor, path)| {
                let agent = agent.clone();
                let framework = framework.clone();
                subdirectories(path.join("runs")).filter_map(move |(container, path)| {
                    let metadata = fs::symlink_metadata(path).ok()?;
                    let modified = metadata.mtime().saturating_mul(1_000_000_000);
                    let ids = SandboxId {
                        agent: agent.as_str().into(),
                        framework: framework.as_str().into(),
                        executor: executor.as_str().into(),
                        container: container.as_str().into(),
                    };
                    Some((ids, modified.saturating_add(metadata.mtime_nsec())))
                })
            })
        })
    })
}

/// Lists subdirectories, ignoring symbolic links.
fn subdirectories(path: PathBuf) -> impl Iterator<Item = (String, PathBuf)> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path())))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use futures::FutureExt;
    use nix::mount::{MntFlags, MsFlags, mount, umount2};
    use tokio::runtime::Handle;

    use super::*;
    use crate::sandbox::Sandbox;

    const IMMEDIATELY: Retention = Retention { delay: Duration::ZERO, headroom: 0.0 };
    const NEVER: Retention = Retention { delay: Duration::from_secs(1 << 32), headroom: 0.0 };

    fn sandbox_id(agent: &str, executor: &str, container: &str) -> SandboxId {
        SandboxId {
            agent: agent.into(),
            framework: "f".into(),
            executor: executor.into(),
            container: container.into(),
        }
    }

    struct Fixture {
        work_dir: tempfile::TempDir,
        collector: Arc<Collector>,
    }

    impl Fixture {
        fn new(retention: Retention) -> Fixture {
            let work_dir = tempfile::tempdir().expect("tempdir");
            let collector = Collector::new(work_dir.path(), retention, Duration::from_millis(100));
            Fixture { work_dir, collector }
        }

        /// Simulates an agent restart.
        fn restart(&mut self, retention: Retention) {
            self.collector.stop();
            self.collector =
                Collector::new(self.work_dir.path(), retention, Duration::from_millis(100));
        }

        fn create(&self, ids: &SandboxId) -> PathBuf {
            Sandbox::create(self.work_dir.path(), ids, None).expect("creates").path
        }

        async fn collect_until(&self, description: &str, done: impl Fn(&Fixture) -> bool) {
            let collecting = tokio::spawn(Arc::clone(&self.collector).collect());
            let wait = tokio::time::timeout(Duration::from_secs(30), async {
                while !done(self) {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            });
            wait.await.unwrap_or_else(|_| panic!("waited for {description}: {:?}", self.collector));
            collecting.abort();
        }
    }

    #[tokio::test]
    async fn retries_failed_move_at_next_disk_check() {
        let mut fixture = Fixture::new(IMMEDIATELY);
        let ids = sandbox_id("a", "e", "c");
        let path = fixture.create(&ids);
        let removing = fixture.work_dir.path().join(REMOVING);
        fs::remove_dir(&removing).expect("the directory should exist from the start");
        fs::write(&removing, "in the way").expect("writes");

        fixture.restart(IMMEDIATELY);
        fixture.collector.mark_live(&ids.container, Some(ids.clone()));
        fixture.collector.mark_ended(&ids.container);
        let start = std::time::Instant::now();
        let failed = |fixture: &Fixture| fixture.collector.removals().failed >= 3;
        fixture.collect_until("three attempts", failed).await;
        assert!(start.elapsed() >= fixture.collector.interval * 2, "no attempt follows at once");
        assert!(path.exists() && fixture.collector.removals().pending == 1);

        fs::remove_file(&removing).expect("removes");
        fixture.collect_until("the sandbox to go", |_| !path.exists()).await;
    }

    #[tokio::test]
    async fn removes_ended_runs_with_empty_parents_and_keeps_live_runs() {
        let fixture = Fixture::new(IMMEDIATELY);
        let ended = sandbox_id("a", "e1", "c1");
        let live = sandbox_id("a", "e2", "c2");
        for ids in [&ended, &live] {
            fixture.collector.mark_live(&ids.container, Some(ids.clone()));
            fixture.create(ids);
        }

        // The scan for old sandboxes may run after new containers have started. It must not
        // schedule their sandboxes for removal.
        fixture.collector.scan(&BTreeSet::new());
        assert_eq!(fixture.collector.removals().pending, 0);

        fixture.collector.mark_ended(&ended.container);
        fixture.collect_until("one removal", |f| f.collector.removals().succeeded == 1).await;
        let executors = fixture.work_dir.path().join("slaves/a/frameworks/f/executors");
        assert!(!executors.join("e1").exists() && executors.join("e2/runs/c2/stdout").exists());

        fixture.collector.mark_ended(&live.container);
        fixture.collect_until("the other", |f| f.collector.removals().succeeded == 2).await;
        assert!(!fixture.work_dir.path().join("slaves/a").exists(), "all parents were empty");
        assert_eq!(fixture.collector.removals().failed, 0);
    }

    #[test]
    fn moves_sandbox_without_the_lock_that_launches_need() {
        let fixture = Fixture::new(IMMEDIATELY);
        let ids = sandbox_id("a", "e", "c");
        let path = fixture.create(&ids);

        std::thread::scope(|scope| {
            let _launch = fixture.collector.layout_lock.read();
            scope.spawn(|| fixture.collector.move_to_trash(&ids, "1.0").unwrap());
            let start = std::time::Instant::now();
            while path.exists() {
                assert!(start.elapsed() < Duration::from_secs(30), "the sandbox should be moved");
                std::thread::sleep(Duration::from_millis(5));
            }
        });
    }

    #[tokio::test]
    async fn delayed_end_of_run_does_not_block_the_runtime() {
        let work = tempfile::tempdir().unwrap();
        let options = super::super::SandboxOptions::default();
        let sandboxes = super::super::Sandboxes::start(work.path(), options).unwrap();
        // This lock stands in for the kernel's lock of the sandbox.
        let _locked = sandboxes.collector.state.lock();
        assert!(sandboxes.mark_ended(&"c".into()).now_or_never().is_none());
    }

    /// A 64 MiB tmpfs.
    struct SmallDisk(PathBuf);

    impl SmallDisk {
        fn mount(path: &Path) -> SmallDisk {
            let kind = Some("tmpfs");
            let options = Some("size=64m");
            mount(kind, path, kind, MsFlags::empty(), options).expect("root");
            SmallDisk(path.to_owned())
        }
    }

    impl Drop for SmallDisk {
        fn drop(&mut self) {
            let _ = umount2(&self.0, MntFlags::MNT_DETACH);
        }
    }

    /// At 88 % usage of a small disk the agent rejects new tasks, while the retention formula alone
    /// would keep old sandboxes for hours.
    #[tokio::test]
    async fn removes_sandboxes_when_the_disk_is_too_full_for_new_tasks() {
        let work = tempfile::tempdir().expect("tempdir");
        let _disk = SmallDisk::mount(work.path());
        let week = Duration::from_secs(7 * 24 * 3600);
        let retention = Retention { delay: week, headroom: 0.1 };
        let collector = Collector::new(work.path(), retention, Duration::from_millis(100));
        let fixture = Fixture { work_dir: work, collector };

        let ids = sandbox_id("a", "e", "c");
        fixture.collector.mark_live(&ids.container, Some(ids.clone()));
        let sandbox = fixture.create(&ids);
        fs::write(sandbox.join("file"), vec![1; 5 << 20]).expect("writes");
        fixture.collector.mark_ended(&ids.container);

        let before = fixture.collector.allowed_age();
        let filler = fixture.work_dir.path().join("filler");
        fs::write(filler, vec![1; 51 << 20]).expect("writes");
        let usage = disk_usage(fixture.work_dir.path());
        fixture.collect_until("the sandbox to go", |f| f.collector.removals().succeeded == 1).await;
        let after = fixture.collector.allowed_age();

        assert!((0.86..0.89).contains(&usage), "{usage}");
        assert!(before > week / 2 && after > Duration::ZERO, "{before:?} {after:?}");
    }

    #[tokio::test]
    async fn restart_finds_sandboxes_of_all_agent_ids_with_end_times() {
        let mut fixture = Fixture::new(NEVER);
        let old = sandbox_id("a", "e", "c1");
        let new = sandbox_id("b", "e", "c2");
        let crashed = sandbox_id("b", "e", "c3");
        for ids in [&old, &new, &crashed] {
            let path = fixture.create(ids);
            let hour_ago = SystemTime::now() - Duration::from_secs(3600);
            let directory = open_directory(&path).expect("opens");
            directory.set_modified(hour_ago).expect("sets");
        }

        // The run `new` ends before the restart, and the agent records the end time.
        fixture.collector.mark_live(&new.container, Some(new.clone()));
        fixture.collector.mark_ended(&new.container);

        // The allowed age of a sandbox is the retention delay times a factor that depends on disk
        // usage. Measure that factor, and choose the delay so that the allowed age is half an hour.
        let factor = fixture.collector.allowed_age().as_secs_f64() / NEVER.delay.as_secs_f64();
        let half_an_hour = Duration::from_secs_f64(1800.0 / factor);
        fixture.restart(Retention { delay: half_an_hour, headroom: 0.0 });

        // Tell the scan that the container `crashed` was running when the machine went down. The
        // retention period of its sandbox then starts now.
        fixture.collector.scan(&BTreeSet::from([crashed.container.clone()]));
        assert_eq!(fixture.collector.removals().pending, 3);
        fixture.collect_until("the old one", |f| f.collector.removals().succeeded == 1).await;

        let runs = |agent: &str| {
            let path = format!("slaves/{agent}/frameworks/f/executors/e/runs");
            subdirectories(fixture.work_dir.path().join(path))
                .map(|(name, _)| name)
                .collect::<BTreeSet<_>>()
        };
        assert!(runs("a").is_empty());
        assert_eq!(runs("b"), BTreeSet::from(["c2".to_owned(), "c3".to_owned()]));
    }

    #[tokio::test]
    async fn finishes_interrupted_removal_without_following_links() {
        let mut fixture = Fixture::new(NEVER);
        let outside = tempfile::tempdir().expect("tempdir");
        fs::write(outside.path().join("data"), "precious").expect("writes");
        let gone = sandbox_id("a", "e", "c");
        let path = fixture.create(&gone);
        symlink(outside.path(), path.join("link")).expect("links");

        assert!(fixture.collector.move_to_trash(&gone, "1.0").expect("moves"));
        assert!(!path.exists() && fixture.work_dir.path().join("removing/1.0/stdout").exists());

        fixture.restart(NEVER);
        fixture.collector.scan(&BTreeSet::new());
        fixture.collect_until("the rest", |f| f.collector.removals().succeeded == 1).await;
        assert!(!fixture.work_dir.path().join("removing/1.0").exists());
        assert!(outside.path().join("data").exists());
    }

    #[tokio::test]
    async fn directories_are_made_while_empty_ones_are_removed() {
        let work = tempfile::tempdir().expect("tempdir");
        let options = super::super::SandboxOptions { retention: IMMEDIATELY, ..Default::default() };
        let sandboxes = super::super::Sandboxes::start(work.path(), options).expect("starts");

        let creators = (0..4).map(|creator| {
            let sandboxes = sandboxes.clone();
            tokio::task::spawn_blocking(move || {
                for run in 0..200 {
                    let ids = sandbox_id("a", "e", &format!("c{creator}-{run}"));
                    sandboxes
                        .create(&ids, mezzo_agent_container::Tenant::default(), None)
                        .expect("creation should succeed during removals");
                    Handle::current().block_on(sandboxes.mark_ended(&ids.container));
                }
            })
        });
        for creator in creators.collect::<Vec<_>>() {
            creator.await.expect("the task should not panic");
        }

        let wait = tokio::time::timeout(Duration::from_secs(60), async {
            while sandboxes.removals().succeeded < 800 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        });
        wait.await.unwrap_or_else(|_| panic!("{:?}", sandboxes.removals()));
        assert!(!work.path().join("slaves/a").exists());
    }
}
