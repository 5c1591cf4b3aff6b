//! The log's keys and values in the store.

use mezzo_store::{Batch, FamilyContents, ReadError, Snapshot, Store};
use prost_raft::Message;
use raft::eraftpb::{ConfState, Entry, HardState, SnapshotMetadata};

use crate::config::{FoundingTag, GroupId};

/// Column family of raft's metadata. Its keys are the constants below.
const STATE: &str = "log_state";

/// Column family of raft `Entry` values. The key is the index, 8 bytes big-endian, so keys sort in
/// log order.
const ENTRIES: &str = "log_entries";

/// The column families that a store needs to hold a log, for its [`Layout`](mezzo_store::Layout).
pub const FAMILIES: [&str; 2] = [STATE, ENTRIES];

/// Key of raft's `HardState`: term, vote and commit index. The stored commit index may be out of
/// date, because a change of only that index is saved with the next write.
pub(crate) const HARD_STATE: &[u8] = b"hard_state";

/// Key of raft's `ConfState`: the members of the group. The list is empty on a node that is waiting
/// to join.
pub(crate) const CONF_STATE: &[u8] = b"conf_state";

/// Key of the log index of the last membership change that the stored member list (`conf_state`)
/// includes. The value has 8 bytes, big-endian. A missing record means zero.
pub(crate) const CONF_INDEX: &[u8] = b"conf_index";

/// Key of the record that describes where the log starts, stored as raft's `SnapshotMetadata`. It
/// has the index and term of the last compacted entry (initially zero). It also has a member list,
/// which may already include membership changes after that entry.
pub(crate) const BASE: &[u8] = b"base";

/// Key of this node's id, 8 bytes big-endian. The record is missing in logs of releases that
/// supported only single-node groups.
pub(crate) const NODE: &[u8] = b"node";

/// Key of the group's id, 16 bytes. The record is missing until this node has learned the id.
pub(crate) const GROUP: &[u8] = b"group";

/// Key of the sorted ids of the group's initial members, 8 bytes big-endian each. The record exists
/// only if the group started with several members.
pub(crate) const FOUNDERS: &[u8] = b"founders";

/// Key of the hash of the group's initial members, 32 bytes. The record is not written if this node
/// started the group alone or joined it later.
pub(crate) const FOUNDING_TAG: &[u8] = b"founding_tag";

/// Key prefix of the records that mark a node as a known member of the group. The prefix is
/// followed by the node id (8 bytes big-endian). The value is empty.
pub(crate) const KNOWN_MEMBER: &[u8] = b"met/";

/// Index and term of the first log position in a group with several initial members. No entry is
/// stored at this index: it counts as already compacted. The leader therefore always sends a
/// joining node a snapshot, from which that node learns the group's members.
pub(crate) const FOUNDING: (u64, u64) = (1, 1);

/// Returns the group id in an entry's context, if any. The first leader replicates the id in the
/// context of an entry without a payload.
pub(crate) fn group_of(entry: &Entry) -> Option<GroupId> {
    entry.context.as_slice().try_into().ok().map(GroupId)
}

pub(crate) fn entry_key(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

/// The records of `log_state`. `hard_state`, `conf_state` and `base` are created in one batch, so
/// they are all present or all missing.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct StateRecords {
    pub hard_state: HardState,
    pub conf_state: ConfState,
    pub base: SnapshotMetadata,
    pub conf_index: u64,
    pub node: Option<u64>,
    pub group: Option<GroupId>,
    /// The ids of the group's initial members. Empty if the group started with a single node, or if
    /// this node joined later.
    pub founders: Vec<u64>,
    pub founding: Option<FoundingTag>,
}

/// Failure to read or decode a record.
#[derive(Debug)]
pub(crate) enum RecordError {
    Read(ReadError),
    Damaged(String),
}

impl From<ReadError> for RecordError {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

/// A source of records: the live store or a snapshot of it.
pub(crate) trait Source {
    fn value(&self, family: &str, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError>;
}

impl Source for Store {
    fn value(&self, family: &str, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        self.get(family, key)
    }
}

impl Source for Snapshot<'_> {
    fn value(&self, family: &str, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        self.get(family, key)
    }
}

/// Reads from an in-memory copy of the `log_state` column family, such as the records recovered
/// from a damaged store. All other column families appear empty.
impl Source for &FamilyContents {
    fn value(&self, family: &str, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        if family != STATE {
            return Ok(None);
        }
        Ok(self.get(key).cloned())
    }
}

pub(crate) fn load_state(source: &impl Source) -> Result<Option<StateRecords>, RecordError> {
    let hard_state = load::<HardState>(source, HARD_STATE)?;
    let conf_state = load::<ConfState>(source, CONF_STATE)?;
    let base = load::<SnapshotMetadata>(source, BASE)?;

    match (hard_state, conf_state, base) {
        (None, None, None) => Ok(None),
        (Some(hard_state), Some(conf_state), Some(base)) => Ok(Some(StateRecords {
            hard_state,
            conf_state,
            base,
            conf_index: load_u64(source, STATE, CONF_INDEX)?.unwrap_or(0),
            node: load_u64(source, STATE, NODE)?,
            group: load_array(source, STATE, GROUP)?.map(GroupId),
            founders: load_u64_list(source, FOUNDERS)?,
            founding: load_array(source, STATE, FOUNDING_TAG)?.map(FoundingTag),
        })),
        (hard_state, conf_state, base) => Err(RecordError::Damaged(format!(
            "the raft metadata is only partly present (hard_state: {}, conf_state: {}, base: {})",
            hard_state.is_some(),
            conf_state.is_some(),
            base.is_some()
        ))),
    }
}

/// Loads a protobuf record from `log_state`.
pub(crate) fn load<M: Message + Default>(
    source: &impl Source,
    key: &[u8],
) -> Result<Option<M>, RecordError> {
    let Some(value) = source.value(STATE, key)? else { return Ok(None) };
    match M::decode(value.as_slice()) {
        Ok(message) => Ok(Some(message)),
        Err(error) => Err(RecordError::Damaged(format!(
            "the record {} cannot be decoded: {error}",
            String::from_utf8_lossy(key)
        ))),
    }
}

/// Loads a value of exactly `N` bytes.
fn load_array<const N: usize>(
    source: &impl Source,
    family: &str,
    key: &[u8],
) -> Result<Option<[u8; N]>, RecordError> {
    let Some(value) = source.value(family, key)? else { return Ok(None) };
    value.as_slice().try_into().map(Some).map_err(|_| {
        let name = String::from_utf8_lossy(key);
        RecordError::Damaged(format!("the record {name} has {} bytes instead of {N}", value.len()))
    })
}

/// Loads a big-endian `u64`.
pub(crate) fn load_u64(
    source: &impl Source,
    family: &str,
    key: &[u8],
) -> Result<Option<u64>, RecordError> {
    Ok(load_array(source, family, key)?.map(u64::from_be_bytes))
}

/// Loads a list of big-endian `u64` values. A missing record is an empty list.
fn load_u64_list(source: &impl Source, key: &[u8]) -> Result<Vec<u64>, RecordError> {
    let value = source.value(STATE, key)?.unwrap_or_default();
    let (numbers, rest) = value.as_chunks();
    if !rest.is_empty() {
        let name = String::from_utf8_lossy(key);
        return Err(RecordError::Damaged(format!(
            "the record {name} has {} bytes, which is not a multiple of 8",
            value.len()
        )));
    }
    Ok(numbers.iter().map(|number| u64::from_be_bytes(*number)).collect())
}

/// Loads the entry at `index`.
pub(crate) fn entry(source: &impl Source, index: u64) -> Result<Option<Entry>, RecordError> {
    let Some(value) = source.value(ENTRIES, &entry_key(index))? else { return Ok(None) };
    match Entry::decode(value.as_slice()) {
        Ok(entry) if entry.index == index => Ok(Some(entry)),
        Ok(entry) => Err(RecordError::Damaged(format!(
            "log entry {} is stored under the wrong index {index}",
            entry.index
        ))),
        Err(error) => {
            Err(RecordError::Damaged(format!("log entry {index} cannot be decoded: {error}")))
        }
    }
}

pub(crate) fn member_record(node_id: u64) -> Batch {
    Batch::new().put(STATE, [KNOWN_MEMBER, &node_id.to_be_bytes()].concat(), [])
}

/// Returns whether `store` records node `node_id` as a known member of the group. Returns `false`
/// on a read error; the store reports such errors itself.
pub(crate) fn is_known_member(store: &Store, node_id: u64) -> bool {
    let key = [KNOWN_MEMBER, &node_id.to_be_bytes()].concat();
    store.get(STATE, key).is_ok_and(|value| value.is_some())
}

pub(crate) fn put_hard_state(batch: &mut Batch, hard_state: &HardState) {
    batch.add_put(STATE, HARD_STATE, hard_state.encode_to_vec());
}

pub(crate) fn put_conf_state(batch: &mut Batch, conf_state: &ConfState) {
    batch.add_put(STATE, CONF_STATE, conf_state.encode_to_vec());
}

pub(crate) fn put_base(batch: &mut Batch, base: &SnapshotMetadata) {
    batch.add_put(STATE, BASE, base.encode_to_vec());
}

pub(crate) fn put_conf_index(batch: &mut Batch, index: u64) {
    batch.add_put(STATE, CONF_INDEX, index.to_be_bytes());
}

pub(crate) fn put_node(batch: &mut Batch, node_id: u64) {
    batch.add_put(STATE, NODE, node_id.to_be_bytes());
}

pub(crate) fn put_founders(batch: &mut Batch, founders: &[u64]) {
    let bytes: Vec<u8> = founders.iter().flat_map(|founder| founder.to_be_bytes()).collect();
    batch.add_put(STATE, FOUNDERS, bytes);
}

pub(crate) fn put_founding(batch: &mut Batch, tag: FoundingTag) {
    batch.add_put(STATE, FOUNDING_TAG, tag.0);
}

pub(crate) fn put_group(batch: &mut Batch, group: GroupId) {
    batch.add_put(STATE, GROUP, group.0);
}

/// Adds a write of `entry` to `batch`. Returns the number of bytes that the entry takes in the
/// store.
pub(crate) fn put_entry(batch: &mut Batch, entry: &Entry) -> u32 {
    let value = entry.encode_to_vec();
    let bytes = u32::try_from(value.len()).unwrap_or(u32::MAX);
    batch.add_put(ENTRIES, entry_key(entry.index), value);
    bytes
}

/// Deletes the entries `first..=last`.
pub(crate) fn delete_entries(batch: &mut Batch, first: u64, last: u64) {
    batch.add_delete_range(ENTRIES, entry_key(first), entry_key(last.saturating_add(1)));
}

/// Iterates over the stored entries in `first..end`, each with its stored size.
pub(crate) fn entries(
    store: &Store,
    first: u64,
    end: u64,
) -> impl Iterator<Item = Result<(Entry, u32), RecordError>> + '_ {
    store.range(ENTRIES, entry_key(first), entry_key(end)).map(|item| {
        let (key, value) = item?;
        let entry = Entry::decode(&*value).map_err(|error| {
            RecordError::Damaged(format!(
                "the log entry with key {key:02x?} cannot be decoded: {error}"
            ))
        })?;
        if *key != entry_key(entry.index) {
            return Err(RecordError::Damaged(format!(
                "log entry {} is stored under the wrong key {key:02x?}",
                entry.index
            )));
        }
        Ok((entry, u32::try_from(value.len()).unwrap_or(u32::MAX)))
    })
}
