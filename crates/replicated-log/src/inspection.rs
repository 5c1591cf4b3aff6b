//! Offline inspection of a log's records.

use mezzo_store::FamilyContents;
use prost_raft::Message;
use raft::eraftpb::{ConfChange, ConfState, Entry, EntryType, HardState, SnapshotMetadata};

use crate::config::GroupId;
use crate::membership::MembershipChange;
use crate::records::{self, BASE, CONF_STATE, GROUP, HARD_STATE, NODE, RecordError, entry_key};

/// The result of inspecting the records of a log that is not running: its contents and its
/// inconsistencies. Unreadable records count as missing and are listed in `faults`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inspection {
    pub node_id: Option<u64>,
    pub group: Option<GroupId>,
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    pub term: u64,
    /// The node that this node voted for in `term`.
    pub vote: Option<u64>,
    /// The stored commit index. The true commit index may be higher.
    pub commit: u64,
    /// Index and term of the last compacted entry.
    pub compacted: (u64, u64),
    /// The retained entries, in order.
    pub entries: Vec<RetainedEntry>,
    /// Total size of the retained entries, in bytes.
    pub bytes: u64,
    /// A description of each inconsistency. The log cannot start unless this is empty.
    pub faults: Vec<String>,
}

/// A retained log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetainedEntry {
    pub index: u64,
    pub term: u64,
    pub content: Content,
}

/// The content of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// A payload that the application passed to [`Log::propose`](crate::Log::propose).
    Payload(Vec<u8>),
    Change(MembershipChange),
    /// The group id, proposed by the first leader.
    Group(GroupId),
    /// The empty entry that a new leader appends at the start of its term.
    Empty,
}

impl Inspection {
    /// Inspects the records of [`FAMILIES`](crate::FAMILIES). `applied` is the application's
    /// applied index.
    pub fn of(state: &FamilyContents, entries: &FamilyContents, applied: u64) -> Self {
        let conf_state = decode_or_default::<ConfState>(state, CONF_STATE);
        let node_id = state.get(NODE).and_then(|value| value.as_slice().try_into().ok());
        let hard_state = decode_or_default::<HardState>(state, HARD_STATE);
        let base = decode_or_default::<SnapshotMetadata>(state, BASE);
        let mut inspection = Self {
            node_id: node_id.map(u64::from_be_bytes).or(conf_state.voters.first().copied()),
            group: state.get(GROUP).and_then(|id| id.as_slice().try_into().ok()).map(GroupId),
            voters: conf_state.voters,
            learners: conf_state.learners,
            term: hard_state.term,
            vote: Some(hard_state.vote).filter(|vote| *vote != raft::INVALID_ID),
            commit: hard_state.commit,
            compacted: (base.index, base.term),
            ..Self::default()
        };

        match records::load_state(&state) {
            Ok(None) if !entries.is_empty() || applied > 0 => {
                inspection.faults.push("the log's metadata is missing".to_owned());
            }
            Ok(_) => {}
            Err(RecordError::Damaged(reason)) => inspection.faults.push(reason),
            Err(RecordError::Read(error)) => inspection.faults.push(error.to_string()),
        }

        for (key, value) in entries {
            inspection.add_entry(key, value);
        }
        inspection.check_bounds(applied);
        inspection
    }

    /// Returns the index of the last entry, even if it is compacted.
    pub fn last(&self) -> u64 {
        self.entries.last().map_or(self.compacted.0, |entry| entry.index)
    }

    /// Returns the term of the entry at `index`. The term is known only for retained entries and
    /// for the last compacted entry.
    pub fn term_of(&self, index: u64) -> Option<u64> {
        if index == self.compacted.0 {
            return Some(self.compacted.1);
        }
        let position = self.entries.binary_search_by_key(&index, |entry| entry.index).ok()?;
        Some(self.entries[position].term)
    }

    fn add_entry(&mut self, key: &[u8], value: &[u8]) {
        let entry = match Entry::decode(value) {
            Ok(entry) if *key == entry_key(entry.index) => entry,
            Ok(entry) => {
                let fault =
                    format!("log entry {} is stored under the wrong key {key:02x?}", entry.index);
                self.faults.push(fault);
                return;
            }
            Err(error) => {
                self.faults
                    .push(format!("the log entry with key {key:02x?} cannot be decoded: {error}"));
                return;
            }
        };

        let last = self.last();
        let term = self.entries.last().map_or(self.compacted.1, |e| e.term);
        if entry.index != last + 1 {
            self.faults
                .push(format!("the log has a gap: entry {} follows entry {last}", entry.index));
        }
        if entry.term < term {
            self.faults.push(format!(
                "log entry {} has a lower term than the previous entry",
                entry.index
            ));
        }

        let content = match entry.entry_type() {
            EntryType::EntryNormal => match records::group_of(&entry) {
                _ if !entry.data.is_empty() => Content::Payload(entry.data),
                Some(group) => Content::Group(group),
                None => Content::Empty,
            },
            _ => match ConfChange::decode(entry.data.as_slice())
                .map(|c| MembershipChange::from_raft(&c))
            {
                Ok(Some(change)) => Content::Change(change),
                _ => {
                    self.faults.push(format!(
                        "log entry {} is not a valid membership change",
                        entry.index
                    ));
                    Content::Empty
                }
            },
        };

        self.bytes += value.len() as u64;
        self.entries.push(RetainedEntry { index: entry.index, term: entry.term, content });
    }

    /// Checks that the log, the commit index and the applied index are consistent.
    fn check_bounds(&mut self, applied: u64) {
        let last = self.last();
        let last_term = self.entries.last().map_or(self.compacted.1, |entry| entry.term);
        // The first log entry (index 1) never holds an application payload, so it counts as applied
        // even if the application has applied nothing.
        let effective_applied = applied.max(records::FOUNDING.0.min(last));
        if effective_applied < self.compacted.0 {
            self.faults.push(format!(
                "the state was applied up to entry {applied}, but the log begins after entry {}, \
                 so the entries in between are missing",
                self.compacted.0
            ));
        }

        for (kind, index) in [("applied", applied), ("committed", self.commit)] {
            if index > last {
                self.faults
                    .push(format!("entry {index} is {kind}, but the log ends at entry {last}"));
            }
        }

        if self.term < last_term {
            let term = self.term;
            self.faults.push(format!(
                "the last log entry has term {last_term}, but the node is in term {term}, which \
                     is lower"
            ));
        }
    }
}

/// Decodes a record. Returns the default if it is missing or damaged.
fn decode_or_default<M: Message + Default>(state: &FamilyContents, key: &[u8]) -> M {
    state.get(key).and_then(|value| M::decode(value.as_slice()).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use mezzo_store::{Batch, Layout, Store};
    use tempfile::TempDir;

    use super::*;
    use crate::storage::LogStorage;
    use crate::{Config, FAMILIES};

    fn store(dir: &TempDir) -> Store {
        Store::open(dir.path(), &Layout::new("test", 1, FAMILIES)).expect("opens")
    }

    /// Returns the records of a single-node log: the leader's empty entry, then three payloads.
    fn log() -> [FamilyContents; 2] {
        let dir = TempDir::new().expect("a directory");
        let store = store(&dir);
        let config = Config { group_if_founded: GroupId([7; 16]), ..Config::new(5) };
        let mut node = crate::node::Node::open(store.clone(), &config, 0).expect("opens");
        node.campaign().expect("campaigns");
        node.drive(&mut |_| {}).expect("leads");

        for payload in ["one", "two", "three"] {
            node.raw.propose(Vec::new(), payload.into()).expect("proposed");
        }
        node.drive(&mut |_| {}).expect("commits");

        FAMILIES.map(|family| {
            let records = store.scan(family, b"").map(|item| item.expect("reads"));
            records.map(|(key, value)| (key.into_vec(), value.into_vec())).collect()
        })
    }

    #[test]
    fn reports_log_contents() {
        let [state, entries] = log();
        let inspection = Inspection::of(&state, &entries, 2);
        assert_eq!(inspection.faults, Vec::<String>::new());
        assert_eq!((inspection.node_id, inspection.group), (Some(5), Some(GroupId([7; 16]))));
        assert_eq!(
            (inspection.voters.as_slice(), inspection.term, inspection.vote),
            (&[5][..], 1, Some(5))
        );
        assert_eq!((inspection.compacted, inspection.last()), ((0, 0), 4));
        assert_eq!(inspection.entries[0].content, Content::Empty);
        assert_eq!(inspection.entries[3].content, Content::Payload(b"three".to_vec()));
        assert_eq!((inspection.term_of(4), inspection.term_of(5)), (Some(1), None));

        let empty = Inspection::of(&FamilyContents::new(), &FamilyContents::new(), 0);
        assert_eq!(empty, Inspection::default());
    }

    #[test]
    fn reports_faults_exactly_when_log_cannot_start() {
        let check =
            |expected: &str,
             applied: u64,
             damage: &dyn Fn(&mut FamilyContents, &mut FamilyContents)| {
                let [mut state, mut entries] = log();
                damage(&mut state, &mut entries);
                let inspection = Inspection::of(&state, &entries, applied);

                let dir = TempDir::new().expect("a directory");
                let store = store(&dir);
                let mut batch = Batch::new();
                for (family, records) in FAMILIES.into_iter().zip([state, entries]) {
                    for (key, value) in records {
                        batch.add_put(family, key, value);
                    }
                }
                store.write_and_sync(batch).expect("writes");

                let open_error = LogStorage::open(store, &Config::new(5), applied).map(drop).err();
                assert_eq!(
                    open_error.is_none(),
                    inspection.faults.is_empty(),
                    "{open_error:?} {inspection:?}"
                );
                let faults = inspection.faults.join("; ");
                assert!(
                    faults.contains(expected) && faults.is_empty() == expected.is_empty(),
                    "{faults}"
                );
            };

        check("", 0, &|_, _| {});
        check("", 4, &|_, _| {});
        check("entry 5 is applied", 5, &|_, _| {});
        check("entry 4 follows entry 2", 0, &|_, entries| drop(entries.remove(&entry_key(3)[..])));
        check("is committed, but the log ends at entry 2", 0, &|state, entries| {
            let hard_state = HardState { term: 1, vote: 5, commit: 4 };
            state.insert(HARD_STATE.to_vec(), hard_state.encode_to_vec());
            entries.retain(|key, _| key.as_slice() <= &entry_key(2)[..]);
        });
        check("cannot be decoded", 0, &|_, entries| {
            entries.insert(entry_key(2).to_vec(), b"\xff".to_vec());
        });
        check("entry 3 is stored under", 0, &|_, entries| {
            let third = entries[&entry_key(3)[..]].clone();
            entries.insert(entry_key(2).to_vec(), third);
        });
        check("only partly present", 0, &|state, _| drop(state.remove(BASE)));
        check("the node is in term 0", 0, &|state, _| {
            state.insert(HARD_STATE.to_vec(), HardState::default().encode_to_vec());
        });
        check("metadata is missing", 0, &|state, _| state.clear());
    }
}
