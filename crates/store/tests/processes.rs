//! Tests that need a child process: locking, `kill -9`, and file systems that are full, read-only
//! or gone.
//!
//! The child is this test binary, running one of the ignored tests in `child`. `MEZZO_STORE_CHILD`
//! gives it the directory.

use std::fs;
use std::io::{BufRead, BufReader, Lines};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use mezzo_store::{Batch, Layout, OpenError, Progress, Store, WriteError};
use tempfile::TempDir;

const SYNCED: &str = "synced";
const PLAIN: &str = "plain";
const DIRECTORY: &str = "MEZZO_STORE_CHILD";

/// Prefix of lines for the parent, to separate them from the test harness's output.
const OUTPUT_PREFIX: &str = "child: ";

/// Time after which a child reports that the store has not reacted.
const TIMEOUT: Duration = Duration::from_secs(60);

fn layout() -> Layout {
    Layout::new("test", 1, [SYNCED, PLAIN])
}

/// The parts of the tests that run in the child process.
mod child {
    use super::*;

    fn store() -> Result<Store, OpenError> {
        Store::open(std::env::var(DIRECTORY).expect("started by its parent"), &layout())
    }

    fn report(message: impl std::fmt::Display) {
        println!("{OUTPUT_PREFIX}{message}");
    }

    #[test]
    #[ignore = "the other half of acknowledged_writes_survive_kill_9"]
    fn writes_until_killed() {
        let store = store().expect("opens");
        for number in 0..u64::MAX {
            store.write(Batch::new().put(PLAIN, number.to_be_bytes(), "x")).expect("writes");
            store
                .write_synced(Batch::new().put(SYNCED, number.to_be_bytes(), "x"))
                .expect("writes")
                .wait()
                .expect("syncs");
            report(number);
        }
    }

    #[test]
    #[ignore = "the other half of the_lock_names_its_holder"]
    fn holds_the_store_until_told() {
        let store = store().expect("opens");
        report("open");
        std::io::stdin().lines().next();
        drop(store);
    }

    /// Fills the store's file system.
    fn fill(path: &Path) {
        let mut file = fs::File::create(path).expect("creates");
        for size in [1 << 20, 1 << 12, 1] {
            while std::io::Write::write_all(&mut file, &vec![7; size]).is_ok() {}
        }
    }

    fn number_of(record: &(Box<[u8]>, Box<[u8]>)) -> u64 {
        u64::from_be_bytes((*record.0).try_into().expect("a number"))
    }

    /// Writes batches until the store holds one in memory because the disk is full. Returns the
    /// number of batches that reached the write-ahead log, and a receiver for the outcome of the
    /// held batch.
    fn write_until_full(store: &Store) -> (u64, Receiver<Result<(), WriteError>>) {
        for number in 0..u64::MAX {
            let (sender, receiver) = mpsc::channel();
            let batch = Batch::new().put(PLAIN, number.to_be_bytes(), vec![7; 1 << 14]);
            let callback = move |outcome| sender.send(outcome).expect("the test should listen");
            let progress = store.write_or_hold(batch, callback).expect("the write should wait");
            if progress == Progress::Held && waits_for_space(store, &receiver) {
                return (number, receiver);
            }
        }
        unreachable!("the small disk should fill up")
    }

    /// Waits until a held batch is written or the disk is full, and returns whether it is full. A
    /// store also holds batches during a slow sync.
    fn waits_for_space(store: &Store, outcome: &Receiver<Result<(), WriteError>>) -> bool {
        loop {
            let is_full = store.is_full();
            if let Ok(outcome) = outcome.recv_timeout(Duration::from_millis(5)) {
                outcome.expect("the write should succeed after the slow sync");
                return false;
            }
            if is_full {
                return true;
            }
        }
    }

    #[test]
    #[ignore = "the other half of writes_wait_for_space_on_full_disk"]
    fn outlives_a_full_disk() {
        let store = store().expect("opens");
        let filler = store.dir().with_file_name("filler");
        store
            .write_and_sync(Batch::new().put(SYNCED, "kept", "x"))
            .expect("the disk should have free space");
        store.check_disk_space().expect("the disk should have free space");

        fill(&filler);
        report(store.check_disk_space().expect_err("the disk space check should fail"));
        let (first_held, first_outcome) = write_until_full(&store);

        // The disk is full, so the store queues all further writes in memory, in order, without
        // blocking the caller.
        let ticket = store
            .write_synced(Batch::new().put(PLAIN, (first_held + 1).to_be_bytes(), "y"))
            .expect("waits");
        store.write(Batch::new().put(SYNCED, "late", "x")).expect("waits");
        let mut unsynced =
            store.write_unsynced(Batch::new().put(SYNCED, "own", "x")).expect("waits");
        assert!(!unsynced.begin(|| unreachable!("there is nothing to sync yet")));
        assert!(store.get(SYNCED, "kept").expect("reads should still work").is_some());
        assert_eq!(store.get(SYNCED, "late").expect("reads should still work"), None);
        assert_eq!(store.counts().held, 4);
        report(store.check_disk_space().expect_err("full"));

        fs::remove_file(&filler).expect("removes");
        ticket.wait().expect("the write should succeed without a restart");
        unsynced.wait().expect("the unsynced write should succeed too");
        assert!(matches!(first_outcome.recv(), Ok(Ok(()))));
        store.write_and_sync(Batch::new().put(SYNCED, "last", "x")).expect("writes work again");
        assert!(store.get(SYNCED, "late").expect("reads").is_some());
        store.check_disk_space().expect("the disk should have free space again");

        let dir = store.dir().to_owned();
        drop(store);
        let store = Store::open(dir, &layout()).expect("the store should reopen");
        let found: Vec<u64> =
            store.scan(PLAIN, []).map(|item| number_of(&item.expect("reads"))).collect();
        assert_eq!(
            found,
            (0..=first_held + 1).collect::<Vec<_>>(),
            "all batches are present, complete and in order"
        );
        report("done");
    }

    /// Sets the number of threads that RocksDB has for flushes, and for compactions.
    fn set_background_threads(flushes: i32, compactions: i32) {
        let mut environment = rocksdb::Env::new().expect("RocksDB should have an environment");
        environment.set_high_priority_background_threads(flushes);
        environment.set_low_priority_background_threads(compactions);
    }

    /// Turns flushes off and writes 640 batches. Their 10 MiB fill both memtables, so RocksDB
    /// stalls the last ones.
    fn stall_writes(store: &Store) {
        set_background_threads(0, 0);
        for number in 0_u64..640 {
            let batch = Batch::new().put(PLAIN, number.to_be_bytes(), vec![7; 1 << 14]);
            store.write(batch).expect("the write should wait");
        }
    }

    /// Writes a batch of `bytes` bytes, and returns a receiver for the outcome of its sync.
    fn write_synced(store: &Store, number: u64, bytes: usize) -> Receiver<Result<(), WriteError>> {
        let (sender, receiver) = mpsc::channel();
        let batch = Batch::new().put(PLAIN, number.to_be_bytes(), vec![7; bytes]);
        let callback = move |outcome| {
            // The test may have stopped waiting.
            let _ = sender.send(outcome);
        };
        store.write_synced_then(batch, callback).expect("the write should be accepted");
        receiver
    }

    #[test]
    #[ignore = "the other half of large_writes_pass_while_compactions_lag"]
    fn writes_without_compactions() {
        let store = store().expect("the store should open");
        set_background_threads(1, 0);

        // 100 MiB make about 25 level-0 files. By default, RocksDB throttles writes from 20 on.
        let written = (0..200)
            .map(|number| write_synced(&store, number, 1 << 19).recv_timeout(TIMEOUT))
            .take_while(|outcome| matches!(outcome, Ok(Ok(()))))
            .count();
        report(written);
    }

    #[test]
    #[ignore = "the other half of earlier_writes_are_synced_during_write_stall"]
    fn syncs_during_a_stall() {
        let store = store().expect("the store should open");
        set_background_threads(0, 0);

        // The last batch that RocksDB accepts is not synced yet when the stall begins.
        let outcomes: Vec<_> =
            (0..640).map(|number| write_synced(&store, number, 1 << 14)).collect();
        let logged = store.scan(PLAIN, []).count();
        report(matches!(outcomes[logged - 1].recv_timeout(TIMEOUT), Ok(Ok(()))));
    }

    #[test]
    #[ignore = "the other half of held_writes_fail_if_queue_overflows_during_write_stall"]
    fn stalls_without_end() {
        let store = store().expect("the store should open");
        stall_writes(&store);
        let held = write_synced(&store, 640, 1);

        while store.write(Batch::new().put(PLAIN, "overflow", "x")).is_ok() {}
        report(matches!(held.recv_timeout(TIMEOUT), Ok(Err(WriteError::Refusing { .. }))));
    }

    #[test]
    #[ignore = "the other half of writes_wait_for_space_if_flush_fails_during_write_stall"]
    fn outlives_a_failed_flush() {
        let store = store().expect("the store should open");
        let filler = store.dir().with_file_name("filler");

        stall_writes(&store);
        let last = Batch::new().put(SYNCED, "last", "x");
        let ticket = store.write_synced(last).expect("the write should wait");

        // A late sync would otherwise delete the reserve file, and so make room for the flush.
        fs::remove_file(store.dir().join("mezzo.reserve")).expect("the reserve should exist");
        fill(&filler);
        set_background_threads(1, 1);
        let deadline = Instant::now() + TIMEOUT;
        while !store.is_full() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
        report(store.is_full());

        fs::remove_file(&filler).expect("the file should be removed");
        ticket.wait().expect("the write should succeed without a restart");
        report(store.scan(PLAIN, []).count());
    }

    #[test]
    #[ignore = "the other half of exceeded_quota_holds_writes_and_requires_reopen"]
    fn outlives_a_used_up_quota() {
        let store = store().expect("opens");
        let filler = store.dir().with_file_name("filler");
        store
            .write_and_sync(Batch::new().put(SYNCED, "kept", "x"))
            .expect("the disk should have free space");

        fill(&filler);
        let (first_held, first_outcome) = write_until_full(&store);

        // The quota is used up, so the store queues all further writes in memory and rejects new
        // work.
        let (sender, late_outcome) = mpsc::channel();
        store
            .write_synced_then(Batch::new().put(SYNCED, "late", "x"), move |outcome| {
                sender.send(outcome).expect("the test listens");
            })
            .expect("waits");
        assert!(store.get(SYNCED, "kept").expect("reads should still work").is_some());
        assert_eq!(store.counts().held, 2);
        report(store.check_disk_space().expect_err("the quota should be exhausted"));

        fs::remove_file(&filler).expect("removes");
        for receiver in [first_outcome, late_outcome] {
            let outcome = receiver.recv().expect("the writer is notified");
            assert!(matches!(outcome, Err(WriteError::Refusing { .. })), "{outcome:?}");
        }
        report(store.failure().expect("the store must be reopened"));

        let dir = store.dir().to_owned();
        drop(store);
        let store = Store::open(dir, &layout()).expect("the store should reopen");
        let found: Vec<u64> =
            store.scan(PLAIN, []).map(|item| number_of(&item.expect("reads"))).collect();
        // Allow one extra batch: the batch that first hit the full disk was held in memory, but may
        // also have reached the log completely.
        assert!(
            found.len() as u64 == first_held || found.len() as u64 == first_held + 1,
            "{found:?}"
        );
        assert_eq!(found, (0..found.len() as u64).collect::<Vec<_>>(), "no batch is missing");
        assert!(store.get(SYNCED, "kept").expect("reads").is_some());

        store.write_and_sync(Batch::new().put(SYNCED, "last", "x")).expect("writes work again");
        store.check_disk_space().expect("the disk should have free space again");
        report("done");
    }

    #[test]
    #[ignore = "the other half of lack_of_inodes_holds_writes_and_requires_reopen"]
    fn outlives_a_lack_of_inodes() {
        let store = store().expect("the store should open");
        let filler = store.dir().with_file_name("filler");
        fs::create_dir(&filler).expect("the directory should be created");
        for number in 0..u64::MAX {
            if fs::write(filler.join(number.to_string()), "").is_err() {
                break;
            }
        }

        let (_, receiver) = write_until_full(&store);
        report(store.check_disk_space().expect_err("the store should reject new work"));

        fs::remove_dir_all(&filler).expect("the files should be removed");
        receiver.recv().expect("the writer should be notified").expect_err("RocksDB cannot resume");
        report(store.failure().expect("the store should ask to be reopened"));
    }

    #[test]
    #[ignore = "the first half of kill_9_on_full_disk_keeps_logged_batches_intact"]
    fn waits_on_a_full_disk_until_killed() {
        let store = store().expect("opens");
        fill(&store.dir().with_file_name("filler"));
        let (logged, _outcome) = write_until_full(&store);
        report(logged);
        std::io::stdin().lines().next();
    }

    #[test]
    #[ignore = "the second half of kill_9_on_full_disk_keeps_logged_batches_intact"]
    fn opens_on_a_full_disk() {
        // Opening must fail: the previous child process left the file system full, and the space of
        // the reserve file is used up too.
        report(store().expect_err("full"));

        let dir = PathBuf::from(std::env::var(DIRECTORY).expect("started by its parent"));
        let read_only_store =
            Store::open_or_wait_for_space(&dir, &layout()).expect("opens for reading");
        assert!(read_only_store.is_full());
        let readable = read_only_store.scan(PLAIN, []).count();

        report("waiting");
        std::io::stdin().lines().next();
        drop(read_only_store);

        fs::remove_file(dir.with_file_name("filler")).expect("removes");
        let store = store().expect("opens");
        let found: Vec<u64> = store
            .scan(PLAIN, [])
            .map(|item| {
                let item = item.expect("reads");
                assert_eq!(*item.1, [7; 1 << 14], "no batch is incomplete");
                number_of(&item)
            })
            .collect();
        assert_eq!(found, (0..found.len() as u64).collect::<Vec<_>>(), "no batch is missing");
        assert_eq!(readable, found.len(), "all batches were readable on the full disk");
        report(found.len());
    }

    #[test]
    #[ignore = "the other half of a_directory_that_vanishes_is_noticed"]
    fn loses_its_directory() {
        let store = store().expect("opens");
        store
            .write_and_sync(Batch::new().put(SYNCED, "kept", "x"))
            .expect("the write should succeed");

        report("open");
        std::io::stdin().lines().next();

        let error = (0..1000)
            .find_map(|_| {
                let written = store.write_and_sync(Batch::new().put(SYNCED, "late", "x"));
                // The store checks its directory only periodically.
                std::thread::sleep(Duration::from_millis(5));
                written.err()
            })
            .expect("the store detects the missing directory");
        report(error);
    }

    #[test]
    #[ignore = "the other half of a_read_only_file_system_is_named"]
    fn opens_read_only() {
        report(store().expect_err("the store should not open"));
    }
}

struct ChildProcess {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl ChildProcess {
    /// Starts a child that runs the test `name` on `dir`. If `setup` is given, the child gets its
    /// own mount namespace and runs that shell command first.
    fn start(name: &str, dir: &Path, setup: Option<&str>) -> Self {
        let executable = std::env::current_exe().expect("known");
        let arguments = ["--ignored", "--exact", "--nocapture", "--test-threads=1"];
        let mut command = match setup {
            None => Command::new(executable),
            Some(setup) => {
                let mut command = Command::new("unshare");
                // A non-root user needs a user namespace in order to mount.
                if fs::metadata("/proc/self").expect("exists").uid() != 0 {
                    command.arg("--map-root-user");
                }
                command
                    .args(["--mount", "--", "sh", "-ec", &format!("{setup}; exec \"$0\" \"$@\"")])
                    .arg(executable);
                command
            }
        };

        let mut child = command
            .args(arguments)
            .arg(format!("child::{name}"))
            .env(DIRECTORY, dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("starts");
        let lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        Self { child, lines }
    }

    /// Returns the child's next line, or `None` after it has exited.
    fn next_line(&mut self) -> Option<String> {
        // Search for `OUTPUT_PREFIX` anywhere in a line: the harness prints `test … ... ` without a
        // newline before the child's first line.
        self.lines
            .by_ref()
            .map(|line| line.expect("text"))
            .find_map(|line| line.split_once(OUTPUT_PREFIX).map(|(_, message)| message.to_owned()))
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // Kill the child in case the test has failed early. Ignore errors, because normally the
        // child has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn acknowledged_writes_survive_kill_9() {
    let dir = TempDir::new().expect("a directory");
    let mut acknowledged = None;
    for round in 0..3_u64 {
        let mut process = ChildProcess::start("writes_until_killed", dir.path(), None);
        for _ in 0..=(round * 40) {
            acknowledged = acknowledged.max(Some(
                process
                    .next_line()
                    .expect("the child continues to write")
                    .parse::<u64>()
                    .expect("a number"),
            ));
        }

        process.child.kill().expect("SIGKILL");
        // Include acknowledgements that the child printed just before it died.
        while let Some(line) = process.next_line() {
            acknowledged = acknowledged.max(Some(line.parse().expect("a number")));
        }
        process.child.wait().expect("the child should exit");

        let store = Store::open(dir.path(), &layout()).expect("opens");
        let last = acknowledged.expect("something was written");
        for family in [SYNCED, PLAIN] {
            for number in 0..=last {
                assert!(
                    store.get(family, number.to_be_bytes()).expect("reads").is_some(),
                    "{family} {number} of {last}"
                );
            }
        }
    }
}

#[test]
fn the_lock_names_its_holder() {
    let dir = TempDir::new().expect("a directory");
    let mut process = ChildProcess::start("holds_the_store_until_told", dir.path(), None);
    assert_eq!(process.next_line().as_deref(), Some("open"));
    let error = Store::open(dir.path(), &layout()).expect_err("locked");
    assert!(matches!(error, OpenError::Locked { .. }), "{error:?}");
    let text = error.to_string();
    assert!(text.contains(&format!("is in use by process {} (", process.child.id())), "{text}");
    assert!(text.contains("stop that process or use another directory"), "{text}");
    drop(process.child.stdin.take());
    assert!(process.child.wait().expect("ends").success());
    Store::open(dir.path(), &layout()).expect("the store should be unlocked");
}

/// Returns a command that mounts an ext4 image on `dir`. The mount and its loop device end with the
/// namespace.
fn ext4(dir: &Path) -> String {
    let image = dir.with_extension("image");
    if !image.exists() {
        fs::File::create(&image).expect("creates").set_len(64 << 20).expect("sparse");
        let status = Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&image).status();
        assert!(status.expect("mkfs.ext4 is installed (e2fsprogs)").success());
    }
    format!("mount -o loop '{}' '{}'", image.display(), dir.display())
}

/// Returns a temporary directory, a mount point in it, and a store path below that.
fn temp_mount_point() -> (TempDir, PathBuf, PathBuf) {
    let dir = TempDir::new().expect("a directory");
    let mount_point = dir.path().join("disk");
    fs::create_dir(&mount_point).expect("creates");
    let store = mount_point.join("store");
    (dir, mount_point, store)
}

#[test]
fn writes_wait_for_space_on_full_disk() {
    let (_dir, mount_point, store) = temp_mount_point();
    let mut process =
        ChildProcess::start("outlives_a_full_disk", &store, Some(&ext4(&mount_point)));
    let low = process.next_line().expect("the child fills the file system");
    assert!(low.contains("are reserved for running work: new work is rejected"), "{low}");
    let full = process.next_line().expect("the child continues to write");
    assert!(full.contains("is full (") && full.contains("no restart is needed"), "{full}");
    assert_eq!(process.next_line().as_deref(), Some("done"));
    assert!(process.child.wait().expect("ends").success());
}

/// Regression test: the sync thread waited inside RocksDB for a flush that had failed, so the store
/// neither noticed the full disk nor resumed.
#[test]
fn writes_wait_for_space_if_flush_fails_during_write_stall() {
    let (_dir, mount_point, store) = temp_mount_point();
    let mut process =
        ChildProcess::start("outlives_a_failed_flush", &store, Some(&ext4(&mount_point)));

    assert_eq!(process.next_line().as_deref(), Some("true"), "the store should be full");
    assert_eq!(process.next_line().as_deref(), Some("640"), "all batches should be written");
}

#[test]
fn large_writes_pass_while_compactions_lag() {
    let dir = TempDir::new().expect("a directory");
    let mut process = ChildProcess::start("writes_without_compactions", dir.path(), None);
    assert_eq!(process.next_line().as_deref(), Some("200"), "all batches should be written");
}

#[test]
fn earlier_writes_are_synced_during_write_stall() {
    let dir = TempDir::new().expect("a directory");
    let mut process = ChildProcess::start("syncs_during_a_stall", dir.path(), None);
    assert_eq!(process.next_line().as_deref(), Some("true"), "the batch should be synced");
}

#[test]
fn held_writes_fail_if_queue_overflows_during_write_stall() {
    let dir = TempDir::new().expect("a directory");
    let mut process = ChildProcess::start("stalls_without_end", dir.path(), None);
    assert_eq!(process.next_line().as_deref(), Some("true"), "the held batch should fail");
}

/// Regression test: after RocksDB had failed to create a file, the store waited forever although
/// the disk had space again.
#[test]
fn lack_of_inodes_holds_writes_and_requires_reopen() {
    let (_dir, mount_point, store) = temp_mount_point();
    let setup =
        format!("mount -t tmpfs -o size=64m,nr_inodes=256 tmpfs '{}'", mount_point.display());
    let mut process = ChildProcess::start("outlives_a_lack_of_inodes", &store, Some(&setup));
    let full = process.next_line().expect("the child should use up the inodes");
    assert!(full.contains("has too many files"), "{full}");
    let reopen = process.next_line().expect("the child should free the inodes");
    assert!(reopen.contains("ran out of disk space or quota"), "{reopen}");
}

/// RocksDB cannot recover from an exceeded disk quota by itself. The store therefore queues writes
/// until the quota has space again, and then fails them with an error that asks to reopen the
/// store.
#[test]
fn exceeded_quota_holds_writes_and_requires_reopen() {
    let (_dir, mounted, store) = temp_mount_point();
    let image = mounted.with_extension("image");
    fs::File::create(&image).expect("creates").set_len(256 << 20).expect("sparse");
    let output = Command::new("mkfs.btrfs").args(["-q", "-f"]).arg(&image).output();
    assert!(output.expect("mkfs.btrfs is installed (btrfs-progs)").status.success());

    let image = image.display();
    let mount_point = mounted.display();
    let setup = format!(
        "mount -o loop '{image}' '{mount_point}'; btrfs quota enable '{mount_point}'; btrfs qgroup limit 48M '{mount_point}'"
    );

    let mut process = ChildProcess::start("outlives_a_used_up_quota", &store, Some(&setup));
    let shortage = process.next_line().expect("the child fills the file system");
    assert!(
        shortage.contains("the disk quota of ") && shortage.contains("is used up: new work"),
        "{shortage}"
    );

    let reopen = process.next_line().expect("waits");
    assert!(reopen.contains("ran out of disk space or quota"), "{reopen}");
    assert_eq!(process.next_line().as_deref(), Some("done"));
    assert!(process.child.wait().expect("ends").success());
}

#[test]
fn kill_9_on_full_disk_keeps_logged_batches_intact() {
    let (_dir, mount_point, store) = temp_mount_point();
    let mount = ext4(&mount_point);
    let mut process =
        ChildProcess::start("waits_on_a_full_disk_until_killed", &store, Some(&mount));
    let logged: usize =
        process.next_line().expect("the child fills the file system").parse().expect("a number");
    drop(process);

    let mut process = ChildProcess::start("opens_on_a_full_disk", &store, Some(&mount));
    let full = process.next_line().expect("the child should report the full disk");
    assert!(full.contains("no space left on the file system of store directory"), "{full}");
    assert_eq!(process.next_line().as_deref(), Some("waiting"));

    let child_root = Path::new("/proc").join(process.child.id().to_string()).join("root");
    let store = child_root.join(store.strip_prefix("/").expect("an absolute path"));
    let error = Store::open_or_wait_for_space(store, &layout()).expect_err("locked");
    assert!(matches!(error, OpenError::Locked { .. }), "{error:?}");

    drop(process.child.stdin.take());
    let found: usize = process.next_line().expect("opens").parse().expect("a number");
    assert!(found >= logged, "{logged} records were written, {found} were found");
}

#[test]
fn a_directory_that_vanishes_is_noticed() {
    let dir = TempDir::new().expect("a directory");
    let store = dir.path().join("store");
    let mut process = ChildProcess::start("loses_its_directory", &store, None);
    assert_eq!(process.next_line().as_deref(), Some("open"));
    fs::remove_dir_all(&store).expect("removes");
    drop(process.child.stdin.take());
    let text = process.next_line().expect("the child should report the missing directory");
    assert!(text.contains("was removed, replaced or unmounted while this process"), "{text}");
}

#[test]
fn a_read_only_file_system_is_named() {
    let dir = TempDir::new().expect("a directory");
    let mount = format!("mount -t tmpfs -o ro tmpfs '{}'", dir.path().display());
    let text = ChildProcess::start("opens_read_only", dir.path(), Some(&mount))
        .next_line()
        .expect("answers");
    assert!(text.contains("is on a file system that is mounted read-only"), "{text}");

    let subdir = dir.path().join("new");
    let text =
        ChildProcess::start("opens_read_only", &subdir, Some(&mount)).next_line().expect("answers");
    assert!(text.contains("is on a file system that is mounted read-only"), "{text}");
}
