//! No delivered entry is lost when the log's process is killed with `kill -9`.
//!
//! The child process is this test binary. `MEZZO_LOG_CHILD` gives it the directory.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use mezzo_replicated_log::{Config, FAMILIES, Log, LogEvent};
use mezzo_store::{Batch, Layout, Store};
use tempfile::TempDir;

const MACHINE: &str = "machine";
const DIRECTORY: &str = "MEZZO_LOG_CHILD";
const OUTPUT_PREFIX: &str = "child: ";

/// Number of proposals in flight.
const WINDOW: u64 = 32;

fn open(dir: &Path) -> (Store, u64) {
    let layout = Layout::new("test", 1, FAMILIES.into_iter().chain([MACHINE]));
    let store = Store::open(dir, &layout).expect("opens");
    let applied = store.get(MACHINE, "applied").expect("reads");
    let applied =
        applied.map_or(0, |value| u64::from_be_bytes(value.try_into().expect("eight bytes")));
    (store, applied)
}

/// Applies one entry: the payload becomes a key.
fn apply(store: &Store, index: u64, payload: Vec<u8>) {
    let batch = Batch::new().put(MACHINE, payload, []).put(MACHINE, "applied", index.to_be_bytes());
    store.write(batch).expect("writes");
}

#[test]
#[ignore = "the child process of delivered_entries_survive_kill_9"]
fn child() {
    let dir = std::env::var(DIRECTORY).expect("started by its parent");
    let (store, applied) = open(Path::new(&dir));
    // Keep the log small, so that kills also interrupt compactions.
    let config = Config { retain_bytes: 2000, ..Config::new(1) };
    let (log, mut events) = Log::start(store.clone(), &config, applied).expect("starts");

    let pid = std::process::id();
    let propose = |number: u64| {
        log.propose(number, format!("p {pid} {number}").into_bytes())
            .expect("the queue should have room");
    };
    for number in 0..WINDOW {
        propose(number);
    }

    while let Some(event) = events.blocking_recv() {
        match event {
            LogEvent::Committed { index, payload, token, .. } => {
                let text = String::from_utf8(payload.clone()).expect("text");
                apply(&store, index, payload);
                log.applied(index);
                println!("{OUTPUT_PREFIX}{text}");
                if let Some(number) = token {
                    propose(number + WINDOW);
                }
            }
            LogEvent::Leader { .. } => {}
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn delivered_entries_survive_kill_9() {
    let dir = TempDir::new().expect("a directory");
    let mut delivered = Vec::new();
    for round in 0..4 {
        let mut child = Command::new(std::env::current_exe().expect("known"))
            .args(["--ignored", "--exact", "--nocapture", "--test-threads=1", "processes::child"])
            .env(DIRECTORY, dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .expect("starts");

        let lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        let payloads = lines
            .filter_map(|line| Some(line.expect("text").split_once(OUTPUT_PREFIX)?.1.to_owned()));
        for (count, payload) in payloads.enumerate() {
            delivered.push(payload);
            if count == 1 + round * 150 {
                child.kill().expect("SIGKILL");
            }
        }
        child.wait().expect("the child should exit");
    }

    let (store, applied) = open(dir.path());
    let (log, mut events) = Log::start(store.clone(), &Config::new(1), applied).expect("starts");
    loop {
        match events.blocking_recv().expect("the log should keep running") {
            LogEvent::Committed { index, payload, .. } => {
                assert!(index > applied);
                apply(&store, index, payload);
            }
            // Each start of the log begins a new term. The four child processes used terms 1 to 4.
            LogEvent::Leader { term } => {
                assert_eq!(term, 5);
                break;
            }
            other => panic!("{other:?}"),
        }
    }

    assert!(delivered.len() >= 4 + 6 * 150);
    for payload in &delivered {
        assert!(
            store.get(MACHINE, payload).expect("reads").is_some(),
            "{payload} of {} is lost",
            delivered.len()
        );
    }

    // A thread that closes RocksDB while the process exits would abort it, so wait until the log
    // has stopped.
    drop(log);
    while events.blocking_recv().is_some() {}
}
