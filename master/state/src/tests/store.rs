//! Keys and leases.

use mezzo_master_core::Refusal;
use mezzo_proto::v1::state::{Acquire, Change, Conflict, Lease, List, Release, Renew, Write};
use prost::bytes::Bytes;

use super::*;

fn put(key: &str, expected_version: Option<u64>) -> Change {
    Change { key: key.to_owned(), value: Some("value".into()), expected_version, encrypt: false }
}

fn delete(key: &str) -> Change {
    Change { value: None, ..put(key, None) }
}

fn write(changes: impl IntoIterator<Item = Change>) -> Kind {
    Kind::Write(Write { changes: changes.into_iter().collect(), ..Write::default() })
}

impl Masters {
    fn acquire(&mut self, holder: &str) -> Lease {
        let acquire = Acquire { holder: holder.to_owned(), address: String::new(), ttl_ms: 10_000 };
        self.call(0, Kind::Acquire(acquire)).lease.unwrap()
    }

    fn keys(&mut self) -> Vec<String> {
        self.call(0, Kind::List(List::default()))
            .entries
            .into_iter()
            .map(|entry| entry.key)
            .collect()
    }
}

#[test]
fn conflict_rejects_the_whole_batch() {
    let mut masters = Masters::new();
    let version = masters.call(0, write([put("a", Some(0))])).version;
    let conflict = masters.call(0, write([put("b", None), put("a", Some(0))])).conflict;
    assert_eq!(conflict, Some(Conflict { key: "a".to_owned(), version }));
    assert_eq!(masters.keys(), ["a"]);
    masters.call(0, write([put("b", None), put("a", Some(version))]));
    assert_eq!(masters.keys(), ["a", "b"]);
}

#[test]
fn next_leader_does_not_reuse_version_of_deleted_key() {
    let mut masters = Masters::new();
    let old = masters.call(0, write([put("a", None)])).version;
    masters.call(0, write([delete("a")]));
    masters.fail_over();
    assert_eq!(masters.leader.bytes(), 0);
    assert!(masters.call(0, write([put("a", Some(0))])).version > old);
}

#[test]
fn principal_with_slash_cannot_reach_another_namespace() {
    let mut masters = Masters::new();
    masters.call_as("ann/n", 0, write([put("a", None)])).unwrap();
    assert!(masters.keys().is_empty());
}

#[test]
fn lease_passes_on_only_after_its_renewals_stop() {
    let mut masters = Masters::new();
    let first = masters.acquire("first").epoch;

    masters.advance(9);
    assert!(!masters.call(first, Kind::Renew(Renew {})).fenced);
    masters.advance(9);
    assert_eq!((masters.acquire("second").epoch, masters.commands), (first, 1));

    masters.fail_over();
    masters.advance(9);
    assert_eq!(masters.acquire("second").epoch, first, "a new master restarts the timer");

    masters.advance(1);
    assert!(masters.acquire("second").epoch > first);
    assert_eq!(masters.ended_leases, [first]);

    for kind in [write([put("a", None)]), Kind::Renew(Renew {}), Kind::Release(Release {})] {
        assert!(masters.call(first, kind.clone()).fenced && masters.call(0, kind).fenced);
    }
}

#[test]
fn write_without_epoch_revokes_expired_lease() {
    let mut masters = Masters::new();
    let epoch = masters.acquire("holder").epoch;
    masters.advance(10);
    assert!(!masters.call(0, write([put("a", None)])).fenced);
    assert!(masters.call(epoch, Kind::Renew(Renew {})).fenced);
}

#[test]
fn numbered_write_is_applied_once_across_failover() {
    let mut masters = Masters::new();
    let epoch = masters.acquire("holder").epoch;
    let numbered = |sequence| {
        Kind::Write(Write { changes: vec![put("a", Some(0))], sequence, essential: false })
    };

    let response = masters.call(epoch, numbered(2));
    masters.fail_over();
    assert_eq!(masters.call(epoch, numbered(2)), response);
    assert_eq!(
        masters.call_as("ann", epoch, numbered(1)),
        Err(StateError::OutOfOrder { found: 1, last: 2 })
    );
}

#[test]
fn full_store_still_grants_lease_and_deletes_keys() {
    let mut masters = Masters::new();
    let value = Bytes::from(vec![0; 4 << 20]);
    let large =
        |key: usize| write([Change { value: Some(value.clone()), ..put(&key.to_string(), None) }]);

    let fill = |principal| {
        (0..).take_while(|key| masters.call_as(principal, 0, large(*key)).is_ok()).count()
    };
    let principals = ["bob", "eve", "ann", "b", "c", "d", "e", "f"];
    assert_eq!(principals.map(fill), [63, 32, 7, 7, 7, 7, 4, 0]);

    let epoch = masters.acquire("holder").epoch;
    masters.call(epoch, write([delete("0")]));
    masters.call(epoch, large(100));
}

#[test]
fn renewal_reports_full_disk_and_essential_write_passes() {
    let mut masters = Masters::new();
    let epoch = masters.acquire("holder").epoch;
    for shortage in [Some("full".to_owned()), None] {
        masters.leader.set_shortage(shortage.as_ref().map(Refusal::unavailable));
        assert_eq!(masters.call(epoch, Kind::Renew(Default::default())).disk_shortage, shortage);
        let write = Write { changes: vec![put("a", None)], sequence: 0, essential: true };
        assert_ne!(masters.call(epoch, Kind::Write(write)).version, 0);
    }
}

#[test]
fn full_disk_admits_only_a_few_leases_and_deletions() {
    let mut masters = Masters::new();
    masters.leader.set_shortage(Some(Refusal::unavailable("full")));

    let epoch = masters.acquire("holder").epoch;
    assert_eq!(
        masters.call_as("ann", epoch, write([put("a", None)])),
        Err(StateError::DiskFull(Refusal::unavailable("full")))
    );

    let deletion = write([delete(&"k".repeat(1000))]);
    let mut admitted = 0;
    for _ in 0..1000 {
        if masters.call_as("ann", epoch, deletion.clone()).is_ok() {
            admitted += 1;
        }
    }
    assert!((200..300).contains(&admitted), "{admitted}");
}

#[test]
fn rejects_invalid_and_oversized_writes() {
    let mut masters = Masters::new();
    let sized = |key, bytes| Change { value: Some(vec![0; bytes].into()), ..put(key, None) };
    for (kind, expected) in [
        (write([put("", None)]), "must not be empty"),
        (write([put("a", None), delete("a")]), "only once"),
        (write([put(&"k".repeat(1025), None)]), "bytes in a key"),
        (write([sized("a", 5 << 20)]), "bytes in a value"),
        (write([sized("a", 4 << 20), sized("b", 4 << 20)]), "bytes in one write"),
    ] {
        let error = masters.call_as("ann", 0, kind).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(masters.commands, 0);
}
