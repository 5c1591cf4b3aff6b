//! The fetcher's cache.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Barrier, Once};
use std::thread;

use mezzo_agent_images::{CacheError, CachedFile};

use crate::support::Agent;

fn get(agent: &Agent, key: &str, content: &str) -> CachedFile {
    agent.images.cached_file(key, &|| false, |mut file| file.write_all(content.as_bytes())).unwrap()
}

fn read(file: &CachedFile) -> String {
    io::read_to_string(file.open().unwrap()).unwrap()
}

#[test]
fn counts_bytes_of_cached_files_until_they_are_pruned() {
    let agent = Agent::new();
    assert_eq!(agent.images.cached_file_bytes(), 0);
    let files = [get(&agent, "a", "12345"), get(&agent, "b", "123")];
    assert_eq!(agent.images.cached_file_bytes(), 8);
    drop(files);
    agent.images.prune(&[]).unwrap();
    assert_eq!(agent.images.cached_file_bytes(), 0);
}

#[test]
fn concurrent_callers_share_one_fill() {
    let agent = Agent::new();
    let fills = AtomicUsize::new(0);
    let start = Barrier::new(20);
    let fill = |mut file: &File| {
        fills.fetch_add(1, Ordering::SeqCst);
        file.write_all(b"content")
    };

    thread::scope(|scope| {
        for _ in 0..20 {
            scope.spawn(|| {
                start.wait();
                assert_eq!(
                    read(&agent.images.cached_file("key", &|| false, fill).unwrap()),
                    "content"
                );
            });
        }
    });
    assert_eq!(fills.into_inner(), 1);
}

#[test]
fn waiting_caller_can_cancel_or_take_over_a_failed_fill() {
    let agent = Agent::new();
    let started = Once::new();
    let may_fail = Once::new();
    thread::scope(|scope| {
        let failing = scope.spawn(|| {
            agent.images.cached_file("key", &|| false, |mut file| {
                file.write_all(b"half").unwrap();
                started.call_once(|| ());
                may_fail.wait();
                Err("failed")
            })
        });
        started.wait();

        let cancelled = agent.images.cached_file("key", &|| true, |_| Err("not called"));
        let other = get(&agent, "other", "other keys do not wait");
        let keep_waiting = || {
            may_fail.call_once(|| ());
            false
        };
        let second =
            agent.images.cached_file("key", &keep_waiting, |mut file| file.write_all(b"all"));

        assert!(matches!(cancelled, Err(CacheError::Cancelled)));
        assert!(matches!(failing.join().unwrap(), Err(CacheError::Fill("failed"))));
        assert_eq!((read(&second.unwrap()), other.size_bytes()), ("all".to_owned(), 22));
    });
    assert_eq!(agent.list_store_dir("files").len(), 2);
}

#[test]
fn files_survive_a_restart_and_are_collected_unless_leased() {
    let mut agent = Agent::new();
    get(&agent, "leased", "first");
    get(&agent, "unused", "first");
    agent.config.max_age = std::time::Duration::ZERO;
    agent.restart();
    let leased = get(&agent, "leased", "second");
    agent.images.collect();
    assert_eq!((read(&leased), agent.list_store_dir("files").len()), ("first".to_owned(), 1));
    assert_eq!(read(&get(&agent, "unused", "second")), "second");
}

#[test]
fn directory_survives_restart_and_pruning_until_its_last_holder_ends() {
    let mut agent = Agent::new();
    let paths = ["ended", "running"].map(|holder| {
        let fill = |path: &Path| fs::write(path.join("file"), holder).map(|()| 5);
        agent.images.hold_directory(holder, "key", &|| false, fill).unwrap()
    });
    assert_eq!(paths[0], paths[1]);

    agent.restart();
    let holders = agent.images.recover(&["running".to_owned()].into()).unwrap();
    assert_eq!(Vec::from_iter(holders.into_keys()), ["running"]);
    agent.images.prune(&[]).unwrap();
    assert_eq!(fs::read_to_string(paths[0].join("file")).unwrap(), "ended");

    agent.images.release("running");
    assert_eq!(agent.images.prune(&[]).unwrap().bytes, 5);
    assert!(agent.list_store_dir("files").is_empty());
}
