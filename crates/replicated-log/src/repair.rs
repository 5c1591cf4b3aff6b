//! Rebuilds a usable log from salvaged records.

use std::collections::BTreeMap;

use mezzo_store::FamilyContents;
use prost_raft::Message;
use raft::eraftpb::{ConfState, Entry, HardState, SnapshotMetadata};

use crate::config::GroupId;
use crate::records::{
    BASE, CONF_INDEX, CONF_STATE, FOUNDERS, FOUNDING, FOUNDING_TAG, GROUP, HARD_STATE,
    KNOWN_MEMBER, NODE, entry_key,
};

/// If raft's hard state (term and vote) is lost, the repair adds this number to the highest term of
/// the log entries. The repaired log must not reuse a term that agents may have seen already. The
/// lost term can be only slightly higher than the terms of the entries, so this margin is enough.
const TERMS_SKIPPED: u64 = 1000;

/// Repairs salvaged records of [`FAMILIES`](crate::FAMILIES) so that
/// [`Log::start`](crate::Log::start) accepts them as a single-node log. An intact log is not
/// changed.
///
/// `applied` is the application's applied index; if it is unknown, all remaining entries are
/// delivered again. Returns the applied index to start with and a description of each loss.
pub fn repair(
    state: &mut FamilyContents,
    entries: &mut FamilyContents,
    node_id: u64,
    applied: Option<u64>,
) -> (u64, Vec<String>) {
    let mut losses = Vec::new();
    let hard_state = decode_record::<HardState>(state, HARD_STATE);
    let base = decode_record::<SnapshotMetadata>(state, BASE);
    let intact = decode_entries(entries, &mut losses);

    if applied.is_none() {
        losses.push("the index of the last applied log entry".to_owned());
    }
    let first = intact.keys().next().copied();
    let applied = applied
        .or(base.as_ref().map(|base| base.index))
        .or(first.map(|first| first.saturating_sub(1)))
        .unwrap_or(0);

    // Keep only an unbroken run of entries: the log must deliver entries without gaps, so the
    // entries after a missing entry are unusable.
    let start = base.as_ref().map_or(applied, |base| base.index.min(applied));
    let mut kept: BTreeMap<u64, Entry> = contiguous_after(&intact, start);
    let mut base_index = start;
    if kept.keys().next_back().copied().unwrap_or(start) < applied {
        // The gap is among the applied entries, which the log no longer needs.
        kept = contiguous_after(&intact, applied);
        base_index = applied;
    }

    let left_out = intact.len() - kept.len();
    let after_gap =
        intact.range(applied + 1..).filter(|(index, _)| !kept.contains_key(index)).count();
    if after_gap > 0 {
        losses.push(format!("{after_gap} entries of the log that follow a lost entry"));
    }

    // If the term of the base is lost, use the nearest known term.
    let base_term = base
        .as_ref()
        .filter(|base| base.index == base_index)
        .map(|base| base.term)
        .or(intact.get(&base_index).map(|entry| entry.term))
        .or(kept.values().next().map(|entry| entry.term))
        .or(hard_state.as_ref().map(|hard_state| hard_state.term))
        .unwrap_or(0);

    let highest_term = kept.values().map(|entry| entry.term).max().unwrap_or(0).max(base_term);
    let last = kept.keys().next_back().copied().unwrap_or(base_index);
    let hard_state = match hard_state {
        Some(mut hard_state) => {
            if hard_state.commit > last {
                let missing = hard_state.commit - last;
                losses.push(format!("the last {missing} entries of the log, which were committed"));
            }
            hard_state.term = hard_state.term.max(highest_term);
            hard_state.commit = hard_state.commit.clamp(applied, last);
            hard_state
        }
        None => {
            losses.push(
                "the record of the raft term and vote; new terms will start far above the highest \
                 known term"
                    .to_owned(),
            );
            HardState { term: highest_term + TERMS_SKIPPED, vote: 0, commit: applied }
        }
    };

    if losses.is_empty() && left_out == 0 && base.is_some() && state.contains_key(CONF_STATE) {
        return (applied, losses);
    }

    let base = SnapshotMetadata { index: base_index, term: base_term, ..Default::default() };
    put_single_node_group(state, node_id, hard_state, base, last);
    entries.retain(|key, _| {
        key.as_slice().try_into().is_ok_and(|key| kept.contains_key(&u64::from_be_bytes(key)))
    });
    (applied, losses)
}

/// Returns the records of a new single-node log without entries, which continues after entry
/// `index` of term `index_term`. Use it for application state that already includes the entries up
/// to `index`. The node will lead in a term above `term`.
pub fn begin_after(index: u64, index_term: u64, node_id: u64, term: u64) -> FamilyContents {
    let mut state = FamilyContents::new();
    // `base` is the position after which the log continues. It must be at least index 1, because
    // raft treats a snapshot at index 0 as empty.
    let base = SnapshotMetadata {
        index: index.max(FOUNDING.0),
        term: index_term.max(FOUNDING.1),
        ..SnapshotMetadata::default()
    };
    let term = term.max(base.term + 1);
    let hard_state = HardState { term, vote: raft::INVALID_ID, commit: base.index };

    let last = base.index;
    put_single_node_group(&mut state, node_id, hard_state, base, last);
    state
}

/// Writes the records that make `node_id` the only member of a new group. The membership changes in
/// log entries up to index `last` will be ignored when those entries are replayed.
fn put_single_node_group(
    state: &mut FamilyContents,
    node_id: u64,
    hard_state: HardState,
    base: SnapshotMetadata,
    last: u64,
) {
    let conf_state = ConfState { voters: vec![node_id], ..ConfState::default() };
    let base = SnapshotMetadata { conf_state: Some(conf_state.clone()), ..base };
    state.insert(CONF_INDEX.to_vec(), last.to_be_bytes().to_vec());
    state.insert(NODE.to_vec(), node_id.to_be_bytes().to_vec());

    // Use a new group id, so that this node and the former members reject each other.
    let group = GroupId::random().0;
    state.insert(GROUP.to_vec(), group.to_vec());
    state.remove(FOUNDERS);
    // Also replace the hash of the initial members (the founding tag). A former member that never
    // learned the old group id presents that hash when it connects. With the old hash in place,
    // this node would accept it.
    state.insert(FOUNDING_TAG.to_vec(), [group, group].concat());
    state.retain(|key, _| !key.starts_with(KNOWN_MEMBER));

    state.insert(HARD_STATE.to_owned(), hard_state.encode_to_vec());
    state.insert(CONF_STATE.to_owned(), conf_state.encode_to_vec());
    state.insert(BASE.to_owned(), base.encode_to_vec());
}

fn decode_record<M: Message + Default>(state: &FamilyContents, key: &[u8]) -> Option<M> {
    M::decode(state.get(key)?.as_slice()).ok()
}

fn decode_entries(entries: &FamilyContents, losses: &mut Vec<String>) -> BTreeMap<u64, Entry> {
    let mut intact = BTreeMap::new();
    for (key, value) in entries {
        match Entry::decode(value.as_slice()) {
            Ok(entry) if *key == entry_key(entry.index) => {
                intact.insert(entry.index, entry);
            }
            _ => losses.push(format!("the log entry with key {key:02x?}")),
        }
    }
    intact
}

/// Returns the entries from `after + 1` up to the first gap.
fn contiguous_after(intact: &BTreeMap<u64, Entry>, after: u64) -> BTreeMap<u64, Entry> {
    let mut next = after + 1;
    let mut term = 0;
    let follows = |(index, entry): &(&u64, &Entry)| {
        let follows = **index == next && entry.term >= term;
        next += 1;
        term = entry.term;
        follows
    };
    let run = intact.range(after + 1..).take_while(follows);
    run.map(|(index, entry)| (*index, entry.clone())).collect()
}

#[cfg(test)]
mod tests {
    use mezzo_store::{Batch, Layout, Store};
    use raft::eraftpb::{EntryType, Message as RaftMessage, MessageType};
    use tempfile::TempDir;

    use super::*;
    use crate::effect::Effect;
    use crate::membership::MembershipChange;
    use crate::node::Node;
    use crate::{Config, FAMILIES, LogEvent, Role, StateFamilies, Status};

    const STATE_FAMILY: &str = "machine";

    fn open(dir: &TempDir) -> Store {
        let layout = Layout::new("test", 1, FAMILIES.into_iter().chain([STATE_FAMILY]));
        Store::open(dir.path(), &layout).expect("opens")
    }

    fn read_family(store: &Store, family: &str) -> FamilyContents {
        let items = store.scan(family, b"").map(|item| item.expect("reads"));
        items.map(|(key, value)| (key.into_vec(), value.into_vec())).collect()
    }

    fn entry(index: u64, payload: &str) -> Entry {
        Entry { index, term: 2, data: payload.into(), ..Entry::default() }
    }

    /// Returns the records of node 2 of 3, with three committed entries: a payload, a new learner,
    /// and another payload.
    fn member_records() -> (FamilyContents, FamilyContents) {
        let dir = TempDir::new().expect("a directory");
        let state =
            StateFamilies { families: vec![STATE_FAMILY], applied: (STATE_FAMILY, b"applied") };
        let config = Config { founders: vec![1, 2, 3], state: Some(state), ..Config::new(2) };
        let store = open(&dir);
        let mut node = Node::open(store.clone(), &config, 0).expect("the node should start");

        let mut add_learner = entry(3, "");
        add_learner.data = MembershipChange::AddLearner(4).to_raft().encode_to_vec();
        add_learner.set_entry_type(EntryType::EntryConfChange);
        let mut append = RaftMessage { to: 2, from: 1, term: 2, ..RaftMessage::default() };
        append.index = 1;
        append.log_term = 1;
        append.commit = 4;
        append.entries = vec![entry(2, "one"), add_learner, entry(4, "two")];
        append.set_msg_type(MessageType::MsgAppend);

        node.step(None, &append.encode_to_vec(), &mut |_| {}).expect("taken");
        node.drive(&mut |_| {}).expect("the node should keep running");
        assert_eq!(node.status().learners, [4]);
        (read_family(&store, FAMILIES[0]), read_family(&store, FAMILIES[1]))
    }

    #[test]
    fn member_without_hard_state_becomes_new_single_node_group() {
        let (mut state, mut entries) = member_records();
        let group = state.get(GROUP).cloned();
        let founding = state.get(FOUNDING_TAG).cloned();
        state.remove(HARD_STATE).expect("the hard state should exist");

        let (applied, losses) = repair(&mut state, &mut entries, 2, Some(1));
        assert_eq!(applied, 1);
        assert!(
            losses.iter().any(|losses| losses.contains("record of the raft term")),
            "{losses:?}"
        );
        assert!(state.get(GROUP).is_some_and(|new| group.as_ref() != Some(new)));
        assert!(!state.contains_key(FOUNDERS));
        assert!(state.get(FOUNDING_TAG).is_some_and(|new| founding.as_ref() != Some(new)));

        let (payloads, term, status) = start_as_leader(state, entries, applied);
        assert_eq!(payloads, [b"one".to_vec(), b"two".to_vec()]);
        assert!(
            term > 2 + TERMS_SKIPPED,
            "the term should be far above the last known term: {term}"
        );
        assert_eq!((status.role, status.voters, status.learners), (Role::Leader, vec![2], vec![]));
    }

    /// Starts node 2 from these records. Returns the delivered payloads, its term as leader, and
    /// its status.
    fn start_as_leader(
        state: FamilyContents,
        entries: FamilyContents,
        applied: u64,
    ) -> (Vec<Vec<u8>>, u64, Status) {
        let dir = TempDir::new().expect("a directory");
        let store = open(&dir);
        let mut batch = Batch::new();
        for (family, records) in FAMILIES.into_iter().zip([state, entries]) {
            for (key, value) in records {
                batch.add_put(family, key, value);
            }
        }
        store.write(batch).expect("writes");

        let mut node = Node::open(store, &Config::new(2), applied).expect("starts");
        let mut payloads = Vec::new();
        let mut term = 0;
        let mut emit = |effect| match effect {
            Effect::Event(LogEvent::Committed { payload, .. }) => payloads.push(payload),
            Effect::Event(LogEvent::Leader { term: leader_term }) => term = leader_term,
            Effect::Event(LogEvent::Members { .. }) => {
                panic!("an old membership change was applied")
            }
            _ => {}
        };

        node.drive(&mut emit).expect("the node should keep running");
        node.campaign().expect("campaigns");
        node.drive(&mut emit).expect("the node should keep running");
        (payloads, term, node.status())
    }

    #[test]
    fn state_without_log_starts_as_leader() {
        let (payloads, term, status) =
            start_as_leader(begin_after(40, 7, 2, 5000), FamilyContents::new(), 40);
        assert_eq!((payloads.len(), term), (0, 5001));
        assert_eq!((status.first_index, status.commit_index, status.voters), (41, 41, vec![2]));
    }

    #[test]
    fn leaves_intact_log_unchanged() {
        let (mut state, mut entries) = member_records();
        let before = (state.clone(), entries.clone());
        assert_eq!(repair(&mut state, &mut entries, 2, Some(1)), (1, Vec::new()));
        assert_eq!((state, entries), before);
    }
}
