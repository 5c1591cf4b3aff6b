//! Checks that the simulated disk and RocksDB give the same results for the same operations.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use proptest::prelude::*;
use tempfile::TempDir;

use super::{Disk, Record, SimulatedCrash};
use crate::tests::log_length;
use crate::{Batch, Layout, Snapshot, Store, written_logs};

const FAMILIES: [&str; 2] = ["one", "two"];

fn layout() -> Layout {
    Layout::new("test", 1, FAMILIES)
}

fn simulated(disk: &Disk) -> Store {
    Store::open_simulated(disk, &layout())
}

fn real(dir: &Path) -> Store {
    Store::open(dir, &layout()).expect("opens")
}

fn all_records(store: &Store) -> [Vec<Record>; 2] {
    FAMILIES.map(|family| store.scan(family, b"").map(|item| item.expect("reads")).collect())
}

/// Generates short keys, so that they often collide.
fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop_oneof![Just(0), Just(1), Just(0xff)], 0..4)
}

fn batch() -> impl Strategy<Value = Batch> {
    let change = (0..10, 0..2_usize, key(), key());
    prop::collection::vec(change, 1..5).prop_map(|changes| {
        let mut batch = Batch::new();
        for (kind, family, key, other) in changes {
            let family = FAMILIES[family];
            match kind {
                0..6 => batch.add_put(family, key, other),
                6 | 7 => batch.add_delete(family, key),
                8 if key.iter().any(|byte| *byte != 0xff) => batch.add_delete_prefix(family, key),
                _ => batch.add_delete_range(family, key, other),
            }
        }
        batch
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn simulated_disk_and_rocksdb_return_the_same_results(
        batches in prop::collection::vec((0..6, batch()), 1..60),
        (from, to) in (key(), key()),
    ) {
        let dir = TempDir::new().expect("a directory");
        let disk = Disk::new(dir.path());
        let mut stores = [simulated(&disk), real(dir.path())];

        for (mode, batch) in batches {
            let before = stores.each_ref().map(Store::snapshot);
            for store in &stores {
                match mode {
                    0 | 1 => store.write_and_sync(batch.clone()),
                    2 => store.write(batch.clone()),
                    _ => store.write_derived(batch.clone()),
                }
                .expect("writes");
            }

            let read = |view: &Snapshot<'_>| {
                let records: Result<Vec<Record>, _> = view.scan("one", &from).collect();
                (records.expect("reads"), view.get("two", &to).expect("reads"))
            };
            prop_assert_eq!(read(&before[0]), read(&before[1]));
            drop(before);

            let read = |store: &Store| {
                let range: Result<Vec<Record>, _> = store.range("one", &from, &to).collect();
                let last = store.last_key("two").expect("reads");
                (range.expect("reads"), last, store.get("one", &from).expect("reads"), all_records(store))
            };
            prop_assert_eq!(read(&stores[0]), read(&stores[1]));

            if mode == 5 {
                // A store has to be closed before it is opened again.
                drop(stores);
                stores = [simulated(&disk), real(dir.path())];
            }
        }
    }
}

/// Returns the contents of the store in `dir` after a power loss cuts `lost` bytes off the log.
fn after_power_loss(dir: &Path, lost: u64) -> [Vec<Record>; 2] {
    let copy = TempDir::new().expect("a directory");
    for entry in fs::read_dir(dir).expect("lists") {
        let path = entry.expect("lists").path();
        let target = copy.path().join(path.file_name().expect("a name"));
        fs::copy(&path, &target).expect("copies");
    }
    for (log, written) in written_logs(copy.path()).expect("reads") {
        let file = fs::File::options().write(true).open(log).expect("opens");
        file.set_len(written.saturating_sub(lost)).expect("cuts");
    }
    all_records(&real(copy.path()))
}

fn numbered_batch(number: u8) -> Batch {
    Batch::new().put("one", [number], [number; 9]).put("two", "latest", [number + 1])
}

#[test]
fn power_loss_drops_newest_batches_in_both_engines() {
    let dir = TempDir::new().expect("a directory");
    let store = real(dir.path());
    store.write_and_sync(numbered_batch(0)).expect("writes");
    let synced = log_length(dir.path());
    for number in 1..5 {
        store.write_derived(numbered_batch(number)).expect("writes");
    }
    let unsynced = log_length(dir.path()) - synced;

    // Truncate the log in steps of 16 bytes. Each batch is larger than one step, so every possible
    // number of surviving batches is tested.
    let cuts = (0..unsynced).step_by(16).chain([unsynced]);
    let mut found = Vec::from_iter(cuts.map(|lost| after_power_loss(dir.path(), lost)));
    found.dedup();

    let simulate_loss = |kept| {
        let disk = Disk::new(dir.path());
        let store = simulated(&disk);
        store.write_and_sync(numbered_batch(0)).expect("writes");
        for number in 1..5 {
            store.write_derived(numbered_batch(number)).expect("writes");
        }
        assert_eq!(disk.unsynced(), 4);
        disk.lose_power(kept);
        all_records(&store)
    };
    assert_eq!(found, [4, 3, 2, 1, 0].map(simulate_loss));
}

#[test]
fn opening_makes_recovered_data_durable() {
    let dir = TempDir::new().expect("a directory");
    real(dir.path()).write_derived(numbered_batch(1)).expect("writes");
    let store = real(dir.path());
    let present = all_records(&store);
    assert_eq!(after_power_loss(dir.path(), u64::MAX), present);

    let disk = Disk::new(dir.path());
    simulated(&disk).write_derived(numbered_batch(1)).expect("writes");
    let store = simulated(&disk);
    disk.lose_power(0);
    assert_eq!(all_records(&store), present);
}

#[test]
fn crashes_before_during_or_after_write() {
    let disk = Disk::new("/nowhere");
    let batch = Batch::new().put("one", "k", "v");

    // Each case: the steps before the crash, whether the batch is then written, and whether it is
    // synced.
    for (steps, written, synced) in [(0, false, false), (1, true, false), (2, true, true)] {
        let store = simulated(&disk);
        store.write_and_sync(Batch::new().delete("one", "k")).expect("writes");

        disk.die_after(Some(steps));
        let outcome = catch_unwind(AssertUnwindSafe(|| store.write_and_sync(batch.clone())));
        assert!(outcome.expect_err("the disk should crash").is::<SimulatedCrash>());
        assert_eq!(store.get("one", "k").expect("reads").is_some(), written, "{steps}");

        disk.lose_power(0);
        assert_eq!(store.get("one", "k").expect("reads").is_some(), synced, "{steps}");
    }

    disk.fail();
    let store = simulated(&disk);
    store.write_derived(batch.clone()).expect("the reopened store should accept writes");

    disk.fail();
    assert!(store.write_derived(batch).is_err());
    disk.set_full(true);
    assert!(store.check_disk_space().is_err());
}
