//! Single-process tests of the store. Tests of locks, `kill -9`, and full or read-only file systems
//! are in `tests/processes.rs`.

use std::cell::Cell;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use proptest::prelude::*;
use tempfile::TempDir;

use crate::{
    Batch, ClaimError, Layout, OpenError, Salvage, SalvageError, Store, wal, written_logs,
};

const NUMBERS: &str = "numbers";
const NAMES: &str = "names";

fn layout() -> Layout {
    Layout::new("test", 2, [NUMBERS, NAMES])
}

fn open(dir: &Path) -> Store {
    Store::open(dir, &layout()).expect("opens")
}

fn keys(store: &Store, family: &str, prefix: &str) -> Vec<String> {
    store
        .scan(family, prefix)
        .map(|item| String::from_utf8(item.expect("reads").0.into_vec()).expect("text"))
        .collect()
}

#[test]
fn data_survives_reopening() {
    let dir = TempDir::new().expect("a directory");
    let nested = dir.path().join("new/store");
    let store = open(&nested);
    store
        .write(Batch::new().put(NUMBERS, "1", "one").put(NAMES, "1", "other family"))
        .expect("writes");
    store
        .write_synced(Batch::new().put(NUMBERS, "2", "two"))
        .expect("writes")
        .wait()
        .expect("syncs");
    store
        .write_and_sync(Batch::new().delete(NUMBERS, "1").delete(NUMBERS, "never there"))
        .expect("syncs");
    drop(store);

    let store = open(&nested);
    assert_eq!(store.get(NUMBERS, "1").expect("reads"), None);
    assert_eq!(store.get(NUMBERS, "2").expect("reads").as_deref(), Some(&b"two"[..]));
    assert_eq!(store.get(NAMES, "1").expect("reads").as_deref(), Some(&b"other family"[..]));
}

#[test]
fn a_whole_family_is_replaced_in_one_batch() {
    let dir = TempDir::new().expect("a directory");
    let store = open(dir.path());
    assert_eq!(store.last_key(NAMES).expect("reads"), None);

    for key in [&b""[..], b"k", b"\xff\xff"] {
        store.write(Batch::new().put(NAMES, key, "old").put(NUMBERS, key, "old")).expect("writes");
    }
    let last = store.last_key(NAMES).expect("reads").expect("the last key should exist");
    assert_eq!(&*last, b"\xff\xff");

    let mut batch = Batch::new();
    batch.add_delete_range(NAMES, *b"", [&*last, &[0]].concat());
    batch.add_put(NAMES, *b"l", *b"new");
    store.write_and_sync(batch).expect("writes");
    assert_eq!(keys(&store, NAMES, ""), ["l"]);
    assert_eq!(store.scan(NUMBERS, "").count(), 3);
}

#[test]
fn scans_end_with_their_prefix_and_ranges_with_their_end() {
    let dir = TempDir::new().expect("a directory");
    let store = open(dir.path());
    let mut batch = Batch::new();
    for key in ["a", "b/", "b/1", "b/2", "b0", "c"] {
        batch.add_put(NAMES, key, "");
    }
    store.write(batch).expect("writes");
    assert_eq!(keys(&store, NAMES, "b/"), ["b/", "b/1", "b/2"]);
    assert_eq!(keys(&store, NAMES, ""), ["a", "b/", "b/1", "b/2", "b0", "c"]);
    assert_eq!(store.range(NAMES, "b/1", "b0").count(), 2);

    let mut batch = Batch::new();
    batch.add_delete_prefix(NAMES, "b/");
    batch.add_put(NAMES, "b/3", "after the delete in the same batch");
    batch.add_delete_range(NAMES, "c", "d");
    store.write(batch).expect("writes");
    assert_eq!(keys(&store, NAMES, ""), ["a", "b/3", "b0"]);
}

#[test]
fn snapshot_ignores_later_writes() {
    let dir = TempDir::new().expect("a directory");
    let store = open(dir.path());
    store.write(Batch::new().put(NAMES, "a", "1")).expect("writes");
    let snapshot = store.snapshot();
    store.write(Batch::new().put(NAMES, "a", "2").put(NAMES, "b", "1")).expect("writes");
    assert_eq!(snapshot.get(NAMES, "a").expect("reads").as_deref(), Some(&b"1"[..]));
    assert_eq!(snapshot.scan(NAMES, "").count(), 1);
    assert_eq!(store.scan(NAMES, "").count(), 2);
}

#[test]
fn writers_that_wait_together_share_one_sync() {
    let dir = TempDir::new().expect("a directory");
    let store = open(dir.path());

    // The first callback blocks the sync thread, so the following writes form one group.
    let (blocked_sender, blocked_receiver) = mpsc::channel();
    let (release, released) = mpsc::channel::<()>();
    store
        .write_synced_then(Batch::new().put(NUMBERS, "first", ""), move |outcome| {
            outcome.expect("syncs");
            blocked_sender.send(()).expect("the test should be waiting");
            released.recv().expect("the test should release the callback");
        })
        .expect("writes");
    blocked_receiver.recv().expect("the first round is over");

    let tickets: Vec<_> = (0..100)
        .map(|number: u32| {
            store
                .write_synced(Batch::new().put(NUMBERS, number.to_be_bytes(), "x"))
                .expect("writes")
        })
        .collect();
    release.send(()).expect("the sync thread waits");
    for ticket in tickets {
        ticket.wait().expect("syncs");
    }

    let counts = store.counts();
    assert_eq!((counts.writes, counts.synced_writes, counts.syncs), (101, 101, 2));
}

#[test]
fn derived_writes_cause_no_sync() {
    let dir = TempDir::new().expect("a directory");
    let store = open(dir.path());
    let syncs = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&syncs);
    store.observe_syncs(move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
    });

    store.write_and_sync(Batch::new().put(NUMBERS, "a", "1")).expect("syncs");
    store.write_derived(Batch::new().put(NUMBERS, "b", "2")).expect("writes");
    assert_eq!(store.get(NUMBERS, "b").expect("reads").as_deref(), Some(&b"2"[..]));

    // Closing the store would run a sync if one were scheduled. The count stays at 1, which shows
    // that `write_derived` scheduled no sync.
    drop(store);
    assert_eq!(syncs.load(Ordering::Relaxed), 1);
    assert_eq!(keys(&open(dir.path()), NUMBERS, ""), ["a", "b"]);
}

#[test]
fn synchronous_write_also_syncs_waiting_writers() {
    let dir = TempDir::new().expect("a directory");
    let store = open(dir.path());

    let (blocked_sender, blocked_receiver) = mpsc::channel();
    let (release, released) = mpsc::channel::<()>();
    store
        .write_synced_then(Batch::new().put(NUMBERS, "first", ""), move |_| {
            blocked_sender.send(()).expect("the test should be waiting");
            released.recv().expect("the test should release the callback");
        })
        .expect("writes");
    blocked_receiver.recv().expect("the first round is over");

    let ticket = store.write_synced(Batch::new().put(NUMBERS, "second", "")).expect("writes");
    store.write_and_sync(Batch::new().put(NUMBERS, "third", "")).expect("syncs");
    // The sync thread is still blocked, so this ticket resolves only if `write_and_sync` above
    // synced its write too.
    ticket.wait().expect("syncs");

    release.send(()).expect("the sync thread waits");
    assert_eq!(store.counts().syncs, 2);
}

#[test]
fn unsynced_write_syncs_in_background_or_on_wait() {
    let dir = TempDir::new().expect("a directory");
    let store = open(dir.path());
    let mut write = store.write_unsynced(Batch::new().put(NUMBERS, "1", "x")).expect("writes");
    assert!(store.get(NUMBERS, "1").expect("reads").is_some());
    assert_eq!(store.counts().syncs, 0);
    let (sender, receiver) = mpsc::channel();
    assert!(write.begin(move || sender.send(()).expect("the test should be waiting")));
    receiver.recv().expect("the store's thread has synced it");
    assert_eq!(store.counts().syncs, 1);
    write.wait().expect("the write should be synced");

    // The calling thread syncs this write.
    store
        .write_unsynced(Batch::new().put(NUMBERS, "2", "x"))
        .expect("writes")
        .wait()
        .expect("syncs");
    assert_eq!(store.counts().syncs, 2);
}

#[test]
fn unsynced_writes_are_flushed_once_and_soon() {
    let dir = TempDir::new().expect("a directory");
    let store = open(dir.path());
    for number in 0..1000_u32 {
        store.write(Batch::new().put(NUMBERS, number.to_be_bytes(), "x")).expect("writes");
    }

    let deadline = Instant::now() + Duration::from_secs(30);
    while store.counts().syncs == 0 {
        assert!(Instant::now() < deadline, "the writes were never synced");
        std::thread::yield_now();
    }

    // Expect far fewer syncs than writes. There may be more than one sync, because on a slow
    // machine the writes span several flush intervals.
    let counts = store.counts();
    assert_eq!((counts.writes, counts.synced_writes), (1000, 0));
    assert!(counts.syncs < 100, "{counts:?}");
}

#[test]
fn a_callback_may_hold_the_last_handle() {
    thread_local! {
        static OPEN_UNTIL_THREAD_EXITS: Cell<Option<mpsc::Sender<bool>>> =
            const { Cell::new(None) };
    }

    let dir = TempDir::new().expect("a directory");
    let store = open(dir.path());
    let (hand_over, last_handle) = mpsc::channel();
    let (done, outcomes) = mpsc::channel();
    store
        .write_synced_then(Batch::new().put(NAMES, "a", "1"), move |outcome| {
            drop(last_handle.recv());
            done.send(outcome.is_ok()).expect("the test should be waiting");
            OPEN_UNTIL_THREAD_EXITS.set(Some(done));
        })
        .expect("writes");

    hand_over.send(store).expect("the callback should be waiting");
    // Wait for the sync thread, which now closes the database. RocksDB aborts if the process exits
    // meanwhile.
    assert_eq!(Vec::from_iter(outcomes), [true]);
    open(dir.path());
}

#[test]
fn rejects_claim_by_another_owner() {
    let dir = TempDir::new().expect("a directory");
    let store = open(dir.path());
    assert_eq!(store.owner().expect("reads"), None);
    store.claim("cluster-1").expect("an unowned store should be claimable");
    store.claim("cluster-1").expect("the owner should be able to claim the store again");
    drop(store);
    let store = open(dir.path());
    assert_eq!(store.owner().expect("reads").as_deref(), Some("cluster-1"));
    let error = store.claim("cluster-2").expect_err("taken");
    assert!(matches!(error, ClaimError::Owned(OpenError::OtherOwner { .. })));
    assert!(error.to_string().contains("with id \"cluster-1\", not to \"cluster-2\""), "{error}");
}

fn open_error(dir: &Path, layout: &Layout) -> String {
    let error = Store::open(dir, layout).expect_err("must be refused");
    let text = error.to_string();
    assert!(
        text.contains(&dir.display().to_string()),
        "the error should name the directory: {text}"
    );
    text
}

#[test]
fn a_foreign_directory_is_refused_and_left_alone() {
    let dir = TempDir::new().expect("a directory");
    fs::write(dir.path().join("thesis.tex"), "years of work").expect("writes");
    let text = open_error(dir.path(), &layout());
    assert!(text.contains("contains \"thesis.tex\" but no Mezzo store"), "{text}");
    assert_eq!(fs::read_dir(dir.path()).expect("lists").count(), 1);

    let file = dir.path().join("thesis.tex");
    assert!(open_error(&file, &layout()).contains("is a file, not a directory"));
    assert!(open_error(&file.join("below"), &layout()).contains("is a file, not a directory"));

    let other = TempDir::new().expect("a directory");
    let db = rocksdb::DB::open_default(other.path()).expect("opens");
    db.put("some", "thing").expect("writes");
    drop(db);
    assert!(
        open_error(other.path(), &layout())
            .contains("contains \"a RocksDB database\" but no Mezzo store")
    );
}

#[test]
fn treats_empty_database_as_interrupted_creation() {
    let dir = TempDir::new().expect("a directory");
    drop(rocksdb::DB::open(&crate::tuning::database(), dir.path()).expect("opens"));
    let store = open(dir.path());
    store.write_and_sync(Batch::new().put(NAMES, "a", "1")).expect("syncs");
}

#[test]
fn kind_and_format_are_checked() {
    let dir = TempDir::new().expect("a directory");
    drop(open(dir.path()));

    let text = open_error(dir.path(), &Layout::new("other", 2, [NUMBERS]));
    assert!(text.contains("belongs to a Mezzo test, not to a Mezzo other"), "{text}");
    let text = open_error(dir.path(), &Layout::new("test", 1, [NUMBERS]));
    assert!(
        text.contains("has format 2, written by a newer Mezzo; this version reads formats up to 1"),
        "{text}"
    );

    // A binary that supports a newer format can open the store. Opening the store with a layout
    // that omits a column family does not remove that family.
    drop(Store::open(dir.path(), &Layout::new("test", 3, [NUMBERS])).expect("opens"));
    drop(open(dir.path()));
}

#[test]
fn batch_raises_format_version() {
    let dir = TempDir::new().expect("a directory");
    let newer = || Layout::new("test", 3, [NUMBERS, NAMES]).with_initial_version(2);
    {
        let store = Store::open(dir.path(), &newer()).expect("opens");
        store.write_and_sync(Batch::new().put(NAMES, "a", "1")).expect("syncs");
    }
    drop(open(dir.path()));

    {
        let store = Store::open(dir.path(), &newer()).expect("opens");
        let mut batch = Batch::new().put(NAMES, "a", "2");
        batch.add_format("test", 3);
        store.write_and_sync(batch).expect("syncs");
    }
    let text = open_error(dir.path(), &layout());
    assert!(text.contains("has format 3, written by a newer Mezzo"), "{text}");

    let store = Store::open(dir.path(), &newer()).expect("opens");
    assert_eq!(store.get(NAMES, "a").expect("reads"), Some(b"2".to_vec()));
}

#[test]
fn damaged_store_error_suggests_repair() {
    let dir = TempDir::new().expect("a directory");
    drop(open(dir.path()));
    for entry in fs::read_dir(dir.path()).expect("lists") {
        let path = entry.expect("lists").path();
        if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("MANIFEST-")) {
            let mut bytes = fs::read(&path).expect("reads");
            for byte in &mut bytes {
                *byte ^= 0x55;
            }
            fs::write(&path, bytes).expect("writes");
        }
    }

    let text = open_error(dir.path(), &layout());
    assert!(text.contains("is damaged; run `mezzo test repair`"), "{text}");
}

#[test]
fn a_second_open_in_the_same_process_is_refused_and_does_not_drop_the_lock() {
    let dir = TempDir::new().expect("a directory");
    let store = open(dir.path());
    for _ in 0..2 {
        let text = open_error(dir.path(), &layout());
        assert!(
            text.contains(&format!("in use by this process (pid {})", std::process::id())),
            "{text}"
        );
    }
    drop(store);
    open(dir.path());
}

/// Copies a store as `kill -9` or a power loss would leave it, with its write-ahead log cut to
/// `length` bytes.
fn copy_with_log_cut(from: &Path, to: &Path, length: u64) {
    for entry in fs::read_dir(from).expect("lists") {
        let path = entry.expect("lists").path();
        let target = to.join(path.file_name().expect("a name"));
        fs::copy(&path, &target).expect("copies");
        if path.extension().is_some_and(|extension| extension == "log") {
            let log = fs::OpenOptions::new().write(true).open(&target).expect("opens");
            log.set_len(length.min(log.metadata().expect("exists").len())).expect("cuts");
        }
    }
}

/// Returns the total written bytes of all logs.
pub(crate) fn log_length(dir: &Path) -> u64 {
    written_logs(dir).expect("reads").iter().map(|(_, written)| written).sum()
}

#[test]
fn a_log_torn_anywhere_yields_a_prefix_of_the_writes() {
    let dir = TempDir::new().expect("a directory");
    let store = open(dir.path());
    let before = log_length(dir.path());
    let mut lengths = Vec::new();
    for number in 0..8_u32 {
        let value = vec![number as u8 + 1; 40];
        store
            .write(Batch::new().put(NUMBERS, number.to_be_bytes(), value.clone()).put(
                NAMES,
                number.to_be_bytes(),
                value,
            ))
            .expect("writes");
        lengths.push(log_length(dir.path()));
    }

    let end = log_length(dir.path());
    let cuts = (before..=end).step_by(13).chain(lengths.iter().copied());
    // Test each cut twice: with the file ending at the cut, and with preallocated zeros after the
    // cut.
    for (length, padding) in cuts.flat_map(|length| [(length, 0), (length, 1 << 16)]) {
        let torn = TempDir::new().expect("a directory");
        copy_with_log_cut(dir.path(), torn.path(), length);
        for log in wal::files(torn.path()).expect("lists") {
            let log = fs::File::options().write(true).open(log).expect("opens");
            log.set_len(log.metadata().expect("exists").len() + padding).expect("lengthens");
        }

        let store = open(torn.path());
        let found = store.scan(NUMBERS, "").count();
        assert_eq!(
            found,
            lengths.iter().filter(|batch_end| **batch_end <= length).count(),
            "cut to {length}"
        );
        assert_eq!(store.scan(NAMES, "").count(), found, "a batch is atomic across families");
    }
}

/// Copies a store and corrupts one byte in each file whose name starts or ends with `name`.
fn copy_with_corrupt_byte(from: &Path, to: &Path, name: &str, offset: u64) {
    copy_with_log_cut(from, to, u64::MAX);
    for entry in fs::read_dir(to).expect("lists") {
        let path = entry.expect("lists").path();
        let file_name = path.file_name().expect("a name").to_string_lossy().into_owned();
        if file_name.starts_with(name) || file_name.ends_with(name) {
            let mut bytes = fs::read(&path).expect("reads");
            if let Some(byte) = bytes.get_mut(offset as usize) {
                *byte ^= 0x55;
            }
            fs::write(&path, bytes).expect("writes");
        }
    }
}

#[test]
fn distinguishes_corrupt_synced_records_from_torn_tail() {
    for synced in [true, false] {
        let dir = TempDir::new().expect("a directory");
        let store = open(dir.path());
        let mut ends = vec![log_length(dir.path())];
        for number in 0..8_u32 {
            let batch = Batch::new().put(NUMBERS, number.to_be_bytes(), vec![7; 40]);
            if synced {
                store.write_and_sync(batch).expect("syncs");
            } else {
                store.write(batch).expect("writes");
            }
            ends.push(log_length(dir.path()));
        }

        if !synced && store.counts().syncs > 0 {
            // This round tests damage to unsynced writes, but the store's periodic sync has already
            // synced them. Skip the round.
            continue;
        }

        for (number, end) in ends[1..].iter().enumerate() {
            let corrupted = TempDir::new().expect("a directory");
            copy_with_corrupt_byte(dir.path(), corrupted.path(), ".log", end - 10);
            match Store::open(corrupted.path(), &layout()) {
                Ok(store) => {
                    // Opening may succeed only if the store cannot know that the damaged record was
                    // synced. That is the case for the last records, which no later sync marker
                    // covers.
                    assert!(
                        !synced || number + 2 >= ends[1..].len(),
                        "synced record {number} was lost silently"
                    );
                    assert_eq!(store.scan(NUMBERS, "").count(), number);
                }
                Err(error) => {
                    assert!(synced, "{error}");
                    assert!(matches!(error, OpenError::DamagedLog { .. }), "{error:?}");
                    assert!(error.to_string().contains("`mezzo test repair`"), "{error}");
                }
            }
        }
    }
}

/// A disk may persist unsynced blocks in any order, and unwritten blocks read as zeros.
#[test]
fn discards_records_after_gap_in_log() {
    const BLOCK: u64 = 32_768;
    const RECORD: u64 = 1024;
    let dir = TempDir::new().expect("a directory");
    let store = open(dir.path());
    let write = |number: u32, bytes: u64| {
        let batch = Batch::new().put(NUMBERS, number.to_be_bytes(), vec![7; bytes as usize]);
        store.write_derived(batch).expect("writes");
        log_length(dir.path())
    };

    // The test later zeroes parts of the write-ahead log. Size the records so that every log block
    // starts with a whole record. The block after a zeroed part then still looks valid.
    let before = write(0, 200);
    let overhead = write(1, 200) - before - 200;
    let begin = (before + 200 + overhead).next_multiple_of(RECORD) + RECORD;
    assert_eq!(write(2, begin - before - 200 - 2 * overhead), begin);
    for number in 3..103 {
        assert_eq!(write(number, RECORD - overhead) % RECORD, 0);
    }

    let records_before = |end: u64| 3 + (end - begin) / RECORD;
    for gap in [BLOCK..2 * BLOCK, BLOCK + 5 * RECORD..2 * BLOCK, BLOCK + 100..BLOCK + 9000] {
        let torn = TempDir::new().expect("a directory");
        copy_with_log_cut(dir.path(), torn.path(), u64::MAX);
        for log in wal::files(torn.path()).expect("lists") {
            let mut bytes = fs::read(&log).expect("reads");
            bytes[gap.start as usize..gap.end as usize].fill(0);
            fs::write(&log, bytes).expect("writes");
        }

        let found = keys_of_numbers(&open(torn.path()));
        assert_eq!(found, (0..records_before(gap.start) as u32).collect::<Vec<_>>(), "{gap:?}");
    }
}

fn keys_of_numbers(store: &Store) -> Vec<u32> {
    let number = |key: Box<[u8]>| u32::from_be_bytes((*key).try_into().expect("a number"));
    store.scan(NUMBERS, "").map(|item| number(item.expect("reads").0)).collect()
}

#[test]
fn extended_log_file_keeps_all_writes() {
    let dir = TempDir::new().expect("a directory");
    let store = open(dir.path());
    let length = || -> u64 {
        wal::files(dir.path())
            .expect("lists")
            .iter()
            .map(|log| log.metadata().expect("exists").len())
            .sum()
    };

    let mut number = 0_u32;
    // Keep writing until the store has extended its log file to the preallocated size, which it
    // does only periodically.
    while length() < 1 << 20 {
        store.write_and_sync(Batch::new().put(NUMBERS, number.to_be_bytes(), "x")).expect("syncs");
        number += 1;
    }

    // These writes go into the preallocated, zero-filled part of the log file.
    for _ in 0..50 {
        store.write_and_sync(Batch::new().put(NUMBERS, number.to_be_bytes(), "x")).expect("syncs");
        number += 1;
    }
    assert!(log_length(dir.path()) < 1 << 20);

    let killed = TempDir::new().expect("a directory");
    copy_with_log_cut(dir.path(), killed.path(), u64::MAX);
    assert_eq!(keys_of_numbers(&open(killed.path())), (0..number).collect::<Vec<_>>());
}

/// Creates a store in which `NUMBERS` has records in SST files and in the write-ahead log, and
/// `NAMES` only in the log.
fn create_filled_store(dir: &Path) {
    let store = open(dir);
    store.claim("cluster-1").expect("claims");
    for number in 0..500_u32 {
        let value = number.to_string().repeat(20);
        store.write(Batch::new().put(NUMBERS, number.to_be_bytes(), value)).expect("writes");
    }
    drop(store);

    let store = open(dir);
    store
        .write_and_sync(Batch::new().put(NAMES, "a", "1").delete(NUMBERS, 3_u32.to_be_bytes()).put(
            NUMBERS,
            500_u32.to_be_bytes(),
            "500".repeat(20),
        ))
        .expect("syncs");
}

/// Repairs `dir`, verifies the recovered `NUMBERS` records, and returns their count.
fn repair_and_count(dir: &Path) -> usize {
    let salvage = Salvage::read(dir, &layout()).expect("reads");
    assert!(!salvage.damage().is_empty());
    let backup_dir = salvage.replace(dir, &layout()).expect("replaces");
    assert!(backup_dir.join("CURRENT").exists() || backup_dir.is_dir());

    let store = open(dir);
    let mut count = 0;
    for item in store.scan(NUMBERS, "") {
        let (key, value) = item.expect("reads");
        let number = u32::from_be_bytes((*key).try_into().expect("a number"));
        assert_eq!(*value, *number.to_string().repeat(20).as_bytes(), "no garbage");
        count += 1;
    }
    count
}

#[test]
fn salvage_recovers_everything_without_manifest() {
    let dir = TempDir::new().expect("a directory");
    create_filled_store(dir.path());
    let corrupted = TempDir::new().expect("a directory");
    let corrupted = corrupted.path().join("store");
    fs::create_dir(&corrupted).expect("creates");
    copy_with_corrupt_byte(dir.path(), &corrupted, "MANIFEST-", 20);
    assert!(matches!(Store::open(&corrupted, &layout()), Err(OpenError::Damaged { .. })));
    assert_eq!(repair_and_count(&corrupted), 500);
    let store = open(&corrupted);
    assert_eq!(store.get(NAMES, "a").expect("reads").as_deref(), Some(&b"1"[..]));
    assert_eq!(store.owner().expect("reads").as_deref(), Some("cluster-1"));
}

#[test]
fn salvage_recovers_only_valid_records_of_damaged_table() {
    let dir = TempDir::new().expect("a directory");
    create_filled_store(dir.path());
    for offset in [1000, 9000] {
        let parent = TempDir::new().expect("a directory");
        let corrupted = parent.path().join("store");
        fs::create_dir(&corrupted).expect("creates");
        copy_with_corrupt_byte(dir.path(), &corrupted, ".sst", offset);
        let count = repair_and_count(&corrupted);
        assert!((250..500).contains(&count), "byte {offset}: {count} of 500 records are left");
    }
}

#[test]
fn salvage_reads_intact_store_and_rejects_other_directories() {
    let dir = TempDir::new().expect("a directory");
    create_filled_store(dir.path());
    let mut salvage = Salvage::read(dir.path(), &layout()).expect("reads");
    assert_eq!(salvage.damage(), &[] as &[String]);
    assert_eq!(salvage.family(NUMBERS).map(|records| records.len()), Some(500));
    drop(salvage);

    let other = Layout::new("other", 2, [NUMBERS]);
    assert!(matches!(Salvage::read(dir.path(), &other), Err(SalvageError::Incompatible(_))));

    let empty_dir = TempDir::new().expect("a directory");
    assert!(matches!(
        Salvage::read(empty_dir.path(), &layout()),
        Err(SalvageError::NoStore { .. })
    ));
}

#[derive(Debug, Clone)]
enum Step {
    Put(u8, u8),
    Delete(u8),
    DeleteRange(u8, u8),
    Commit,
    Reopen,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (any::<u8>(), any::<u8>()).prop_map(|(key, value)| Step::Put(key, value)),
        2 => any::<u8>().prop_map(Step::Delete),
        1 => (any::<u8>(), any::<u8>()).prop_map(|(from, to)| Step::DeleteRange(from, to)),
        3 => Just(Step::Commit),
        1 => Just(Step::Reopen),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]
    #[test]
    fn the_store_is_an_ordered_map(steps in prop::collection::vec(step(), 1..60)) {
        let dir = TempDir::new().expect("a directory");
        let mut store = open(dir.path());
        let mut model = std::collections::BTreeMap::new();
        let mut pending = model.clone();
        let mut batch = Batch::new();

        for step in steps {
            match step {
                Step::Put(key, value) => {
                    batch.add_put(NUMBERS, [key], [value]);
                    pending.insert(key, value);
                }
                Step::Delete(key) => {
                    batch.add_delete(NUMBERS, [key]);
                    pending.remove(&key);
                }
                Step::DeleteRange(from, to) => {
                    batch.add_delete_range(NUMBERS, [from], [to]);
                    pending.retain(|key, _| !(from..to).contains(key));
                }
                Step::Commit => {
                    store.write(std::mem::take(&mut batch)).expect("writes");
                    model = pending.clone();
                }
                Step::Reopen => {
                    drop(store);
                    store = open(dir.path());
                }
            }

            let found: Vec<(u8, u8)> = store
                .scan(NUMBERS, "")
                .map(|item| item.expect("reads"))
                .map(|(key, value)| (key[0], value[0]))
                .collect();
            prop_assert_eq!(
                &found,
                &model.iter().map(|(key, value)| (*key, *value)).collect::<Vec<_>>()
            );
        }
    }
}
