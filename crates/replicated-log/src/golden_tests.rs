//! Golden tests for the on-disk records and the snapshot frames.
//!
//! `written.txt` has one line for each record or frame: its name and its expected bytes in
//! hexadecimal. Never change a line, because existing disks and nodes of the previous release use
//! that encoding. Run the tests with `MEZZO_RECORD=1` to add the lines for new records.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use mezzo_store::{Batch, Layout, Store};
use prost_raft::Message;
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, SnapshotMetadata};

use crate::config::{FoundingTag, GroupId};
use crate::effect::Recipient;
use crate::frame::{self, Checksum, Frame, Header};
use crate::membership::MembershipChange;
use crate::records::{self, FAMILIES, StateRecords};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/written.txt");
const GROUP: GroupId = GroupId([7; 16]);

fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        write!(text, "{byte:02x}").expect("a string");
    }
    text
}

/// Compares (name, bytes) pairs with the golden file.
fn check(found: &[(String, String)]) {
    let mut text = std::fs::read_to_string(FILE).unwrap_or_default();
    let golden = text.lines().filter_map(|line| line.rsplit_once(' '));
    let golden: BTreeMap<String, String> =
        golden.map(|(name, bytes)| (name.to_owned(), bytes.to_owned())).collect();

    let mut new_lines = String::new();
    for (name, bytes) in found {
        match golden.get(name) {
            Some(expected) => assert_eq!(bytes, expected, "the encoding of {name} has changed"),
            None => writeln!(new_lines, "{name} {bytes}").expect("a string"),
        }
    }

    if std::env::var_os("MEZZO_RECORD").is_some() && !new_lines.is_empty() {
        text.push_str(&new_lines);
        std::fs::write(FILE, text).expect("written");
        return;
    }
    assert!(
        new_lines.is_empty(),
        "not in {FILE}; with MEZZO_RECORD=1 this test adds it:\n{new_lines}"
    );
}

fn members() -> ConfState {
    ConfState { voters: vec![1, 2, 3], learners: vec![4], ..ConfState::default() }
}

fn entries() -> [Entry; 3] {
    let entry = |index, data, context| Entry { term: 6, index, data, context, ..Entry::default() };
    let change = MembershipChange::Promote(4).to_raft().encode_to_vec();
    let mut change_entry = entry(43, change, Vec::new());
    change_entry.set_entry_type(EntryType::EntryConfChange);
    [
        entry(41, b"payload".to_vec(), Vec::new()),
        entry(42, Vec::new(), GROUP.0.to_vec()),
        change_entry,
    ]
}

#[test]
fn record_encoding_is_stable() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = Store::open(dir.path(), &Layout::new("test", 1, FAMILIES)).expect("opens");
    let state = StateRecords {
        hard_state: HardState { term: 6, vote: 2, commit: 42 },
        conf_state: members(),
        base: SnapshotMetadata { index: 40, term: 5, conf_state: Some(members()) },
        conf_index: 39,
        node: Some(2),
        group: Some(GROUP),
        founders: vec![1, 2, 3],
        founding: Some(FoundingTag([9; 32])),
    };

    let mut batch = Batch::new();
    records::put_hard_state(&mut batch, &state.hard_state);
    records::put_conf_state(&mut batch, &state.conf_state);
    records::put_base(&mut batch, &state.base);
    records::put_conf_index(&mut batch, state.conf_index);
    records::put_node(&mut batch, 2);
    records::put_group(&mut batch, GROUP);
    records::put_founders(&mut batch, &state.founders);
    records::put_founding(&mut batch, FoundingTag([9; 32]));
    for entry in &entries() {
        records::put_entry(&mut batch, entry);
    }
    store.write_and_sync(batch).expect("writes");

    let mut found = Vec::new();
    for family in FAMILIES {
        for record in store.scan(family, b"") {
            let (key, value) = record.expect("reads");

            // A key of eight bytes is an entry's index, even if it is valid UTF-8.
            let key = match std::str::from_utf8(&key).ok().filter(|key| key.len() != 8) {
                Some(key) => key.to_owned(),
                None => hex(&key),
            };
            found.push((format!("{family} {key}"), hex(&value)));
        }
    }
    check(&found);

    assert_eq!(records::load_state(&store).ok().flatten(), Some(state));
    for entry in entries() {
        assert_eq!(records::entry(&store, entry.index).ok().flatten(), Some(entry));
    }
}

#[test]
fn snapshot_encoding_is_stable() {
    let header = Header {
        recipient: Recipient { to: 3, from: 1, term: 7 },
        group: GROUP,
        metadata: SnapshotMetadata { index: 40, term: 6, conf_state: Some(members()) },
        conf_index: 41,
        families: vec!["agents".to_owned(), "registry".to_owned()],
    };
    let mut records_frame = frame::new_records_frame();
    frame::put_record(&mut records_frame, 0, b"key", b"value");
    frame::put_record(&mut records_frame, 1, b"applied", &40_u64.to_be_bytes());
    let header_frame = header.encode();
    let rest = frame::rest_frame(b" that goes on");

    let mut checksum = Checksum::default();
    for frame in [&header_frame, &records_frame, &rest] {
        checksum.add(frame);
    }
    checksum.records += 2;

    let frames = [
        ("header", &header_frame),
        ("records", &records_frame),
        ("rest", &rest),
        ("end", &frame::end_frame(&checksum)),
    ];
    check(&frames.map(|(name, frame)| (format!("frame {name}"), hex(frame))));
    assert_eq!(
        frame::decode(&header_frame).expect("the frame should decode"),
        Frame::Header(header)
    );
}
