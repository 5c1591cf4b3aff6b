//! Implements raft's `Storage` on the store. All changes to a running log's entries and raft state
//! go through here.
//!
//! Three rules make it crash-safe:
//! 1. The entries and hard state of one raft `Ready` go into one batch, as do all changes of a
//!    compaction.
//! 2. Batches keep their order.
//! 3. After a crash the commit index and the applied index can each be too low, but never too high.
//!    [`LogStorage::open`] raises the commit index to the highest index proven committed.

use std::collections::VecDeque;

use mezzo_store::{Batch, Store, UnsyncedWrite, WriteError};
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot, SnapshotMetadata};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use crate::config::{Config, FoundingTag, GroupId, StateFamilies};
use crate::error::StartError;
use crate::records::{self, FOUNDING, RecordError};
use crate::tail::Tail;
use crate::transfers::Transfers;

pub(crate) struct LogStorage {
    store: Store,
    hard_state: HardState,
    conf_state: ConfState,
    /// Index of the log entry whose membership change was last applied to `conf_state`, the member
    /// list.
    conf_index: u64,
    group: Option<GroupId>,
    founding_tag: Option<FoundingTag>,
    /// Metadata of the last compacted entry; see [`records`].
    base: SnapshotMetadata,
    /// Stored size in bytes of each entry, starting at index `base.index + 1`. The number of sizes
    /// determines the index of the last entry.
    sizes: VecDeque<u32>,
    /// Sum of `sizes`.
    bytes: u64,
    tail: Tail,
    /// The first index and the term of each run of entries with the same term, in log order. Empty
    /// if and only if there are no entries.
    terms: VecDeque<(u64, u64)>,
    /// The column families that hold the application's state. Without them the log cannot send or
    /// install snapshots.
    state: Option<StateFamilies>,
    /// The state of outgoing snapshot transfers. It adds a backoff when raft asks to send a node a
    /// snapshot again.
    pub transfers: Transfers,
}

impl LogStorage {
    /// Opens or creates a node's log. `applied` is the last entry that the state machine has
    /// applied to the same store.
    pub fn open(store: Store, config: &Config, applied: u64) -> Result<Self, StartError> {
        config.check()?;
        let state = match records::load_state(&store)? {
            Some(state) => state,
            None => create(&store, config, applied)?,
        };
        check_node(&state, config)?;

        let mut storage = Self {
            hard_state: state.hard_state,
            conf_state: state.conf_state,
            conf_index: state.conf_index,
            group: state.group,
            founding_tag: state.founding,
            base: state.base,
            sizes: VecDeque::new(),
            bytes: 0,
            tail: Tail::default(),
            terms: VecDeque::new(),
            state: config.state.clone(),
            transfers: Transfers::new(config.heartbeat_ticks, config.election_ticks),
            store: store.clone(),
        };

        let first = storage.first();
        for item in records::entries(&store, first, u64::MAX) {
            let (entry, bytes) = item?;
            let expected = storage.last() + 1;
            if entry.index != expected {
                return Err(damaged(format!(
                    "found entry {} but expected entry {expected}",
                    entry.index
                )));
            }
            if entry.term < storage.term_of_last() {
                return Err(damaged(format!(
                    "log entry {} has a lower term than the previous entry",
                    entry.index
                )));
            }
            storage.index_entry(&entry, bytes);
        }

        let last = storage.last();
        if storage.effective_applied(applied) < storage.base.index {
            return Err(StartError::StateBehindLog { applied, first });
        }
        if applied > last {
            return Err(StartError::StateAheadOfLog { applied, last });
        }
        if storage.hard_state.commit > last {
            let commit = storage.hard_state.commit;
            return Err(damaged(format!(
                "entry {commit} is committed, but the log ends at entry {last}"
            )));
        }
        if storage.hard_state.term < storage.term_of_last() {
            return Err(damaged(
                "the last log entry has a higher term than the node's stored current term"
                    .to_owned(),
            ));
        }

        // Applied and compacted entries must have been committed, so raise the commit index to
        // cover them.
        storage.hard_state.commit = storage.hard_state.commit.max(applied).max(storage.base.index);

        // Releases that supported only single-node groups stored neither a node id nor a group id,
        // so add both now.
        if state.node.is_none() {
            let group = config.group_if_founded;
            let mut batch = Batch::new();
            records::put_node(&mut batch, config.node_id);
            records::put_group(&mut batch, group);
            store.write_and_sync(batch).map_err(StartError::Write)?;
            storage.group = Some(group);
        }

        storage.update_founding_tag(config)?;
        Ok(storage)
    }

    /// Updates the stored hash of the initial members (the founding tag) from `config`. This lets
    /// an operator correct the bootstrap configuration while the log is empty.
    fn update_founding_tag(&mut self, config: &Config) -> Result<(), StartError> {
        let founding_tag = config.founding_tag();
        if self.group.is_some() || self.last() > FOUNDING.0 || founding_tag == self.founding_tag {
            return Ok(());
        }
        if let Some(tag) = founding_tag {
            let mut batch = Batch::new();
            records::put_founding(&mut batch, tag);
            self.store.write_and_sync(batch).map_err(StartError::Write)?;
            self.founding_tag = founding_tag;
        }
        Ok(())
    }

    /// Returns the applied index to use: `applied`, but at least 1 if the log is not empty. The
    /// first log entry (index 1) never holds an application payload, so it always counts as
    /// applied.
    pub fn effective_applied(&self, applied: u64) -> u64 {
        applied.max(FOUNDING.0.min(self.last()))
    }

    pub fn group(&self) -> Option<GroupId> {
        self.group
    }

    pub fn founding_tag(&self) -> Option<FoundingTag> {
        self.founding_tag
    }

    pub fn members(&self) -> &ConfState {
        &self.conf_state
    }

    pub fn conf_index(&self) -> u64 {
        self.conf_index
    }

    pub fn hard_state(&self) -> &HardState {
        &self.hard_state
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    pub fn first(&self) -> u64 {
        self.base.index + 1
    }

    pub fn last(&self) -> u64 {
        self.base.index + self.sizes.len() as u64
    }

    /// Returns the total size of the retained entries, in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    fn term_of_last(&self) -> u64 {
        self.terms.back().map_or(self.base.term, |(_, term)| *term)
    }

    /// Adds a stored entry, or an entry of the current batch, to the in-memory index.
    fn index_entry(&mut self, entry: &Entry, bytes: u32) {
        if self.terms.back().is_none_or(|(_, term)| *term != entry.term) {
            self.terms.push_back((entry.index, entry.term));
        }
        self.sizes.push_back(bytes);
        self.bytes += u64::from(bytes);
    }

    /// Raises the commit index. It is saved with the next write.
    pub fn set_commit(&mut self, commit: u64) {
        self.hard_state.commit = self.hard_state.commit.max(commit);
    }

    /// Writes the entries and the hard state of one raft `Ready` in one batch, without syncing.
    pub fn persist(
        &mut self,
        entries: Vec<Entry>,
        hard_state: Option<&HardState>,
    ) -> Result<UnsyncedWrite, WriteError> {
        let mut batch = Batch::new();
        if let Some(hard_state) = hard_state {
            self.hard_state = hard_state.clone();
        }

        if let Some(first) = entries.first() {
            self.truncate_from(&mut batch, first.index);
            for entry in entries {
                let bytes = records::put_entry(&mut batch, &entry);
                self.index_entry(&entry, bytes);
                self.tail.push(entry, bytes);
            }
        }

        records::put_hard_state(&mut batch, &self.hard_state);
        self.store.write_unsynced(batch)
    }

    /// Stores the member list that results from the membership change in log entry `index`. That
    /// entry must be committed and durable. The list is synced to disk together with the commit
    /// index, because a node must never act on a membership that a crash could undo.
    pub fn set_members(&mut self, members: ConfState, index: u64) -> Result<(), WriteError> {
        assert!(
            index > self.conf_index && index <= self.last(),
            "the membership change at entry {index} must be in the log and newer than the current \
             membership"
        );

        self.hard_state.commit = self.hard_state.commit.max(index);
        self.conf_state = members;
        self.conf_index = index;

        let mut batch = Batch::new();
        records::put_conf_state(&mut batch, &self.conf_state);
        records::put_conf_index(&mut batch, index);
        records::put_hard_state(&mut batch, &self.hard_state);
        if deliberate_bug!(LogForgetsMembers) {
            return Ok(());
        }
        self.store.write_and_sync(batch)
    }

    /// Stores the group's id and syncs it to disk. Call this when the log entry that contains the
    /// id is committed.
    pub fn set_group(&mut self, group: GroupId) -> Result<(), WriteError> {
        self.group = Some(group);
        let mut batch = Batch::new();
        records::put_group(&mut batch, group);
        self.store.write_and_sync(batch)
    }

    /// Installs a received snapshot. `state` is a batch that replaces the contents of the
    /// application's column families. Raft's hard state, the member list and the log's new start go
    /// into the same synced batch, because raft 0.7 could not restart if a crash left only some of
    /// them updated.
    pub fn install(
        &mut self,
        base: SnapshotMetadata,
        conf_index: u64,
        group: GroupId,
        hard_state: Option<&HardState>,
        state: Batch,
    ) -> Result<(), WriteError> {
        let mut batch = state;
        records::delete_entries(&mut batch, 0, u64::MAX);

        if let Some(hard_state) = hard_state {
            self.hard_state = hard_state.clone();
        }
        self.hard_state.commit = self.hard_state.commit.max(base.index);
        self.conf_state = base.conf_state.clone().unwrap_or_default();
        // The snapshot's member list may include a membership change from after the snapshot's last
        // entry. The leader still sends the log entry with that change later. `conf_index` makes
        // this node skip that entry.
        self.conf_index = conf_index;
        self.group = Some(group);
        self.base = base;

        self.sizes.clear();
        self.bytes = 0;
        self.tail.clear();
        self.terms.clear();

        records::put_base(&mut batch, &self.base);
        records::put_conf_state(&mut batch, &self.conf_state);
        records::put_conf_index(&mut batch, self.conf_index);
        records::put_group(&mut batch, group);
        if deliberate_bug!(LogInstallsInTwoWrites) {
            let mut first = Batch::new();
            records::put_hard_state(&mut first, &self.hard_state);
            self.store.write_and_sync(first)?;
        }
        records::put_hard_state(&mut batch, &self.hard_state);
        self.store.write_and_sync(batch)
    }

    /// Returns the index up to which entries must be dropped so that the rest take at most
    /// `max_bytes`.
    pub fn compaction_index(&self, max_bytes: u64) -> u64 {
        let mut left = self.bytes;
        let mut index = self.base.index;
        for size in &self.sizes {
            if left <= max_bytes {
                break;
            }
            left -= u64::from(*size);
            index += 1;
        }
        index
    }

    /// Truncates the log from `index` on, for entries that a new leader overwrites.
    fn truncate_from(&mut self, batch: &mut Batch, index: u64) {
        let last = self.last();
        assert!(
            index > self.base.index && index <= last + 1,
            "cannot append entry {index}: it is already compacted, or would leave a gap after \
             entry {last}"
        );
        if index > last {
            return;
        }

        records::delete_entries(batch, index, last);
        self.tail.truncate(index);
        let kept = (index - self.first()) as usize;
        self.bytes -= self.sizes.drain(kept..).map(u64::from).sum::<u64>();
        while self.terms.back().is_some_and(|(first, _)| *first >= index) {
            self.terms.pop_back();
        }
    }

    /// Drops the applied entries up to and including `index`. Does not sync: after a power loss the
    /// entries reappear and are dropped again later.
    pub fn compact(&mut self, index: u64) -> Result<(), WriteError> {
        assert!(
            index <= self.last() && index <= self.hard_state.commit,
            "cannot compact the log up to entry {index}, which is not committed"
        );
        if index <= self.base.index {
            return Ok(());
        }

        let term = self.term_at(index).unwrap_or(self.base.term);
        let first = self.first();
        let dropped = (index - self.base.index) as usize;
        self.bytes -= self.sizes.drain(..dropped).map(u64::from).sum::<u64>();
        self.tail.drop_to(index);

        // `terms` holds the first index of each term. Drop the terms whose entries were all
        // compacted, and make the first remaining term start at the first retained entry.
        while self.terms.get(1).is_some_and(|(start, _)| *start <= index + 1) {
            self.terms.pop_front();
        }
        if self.sizes.is_empty() {
            self.terms.clear();
        } else if let Some(run) = self.terms.front_mut() {
            run.0 = index + 1;
        }

        self.base = SnapshotMetadata { index, term, conf_state: Some(self.conf_state.clone()) };
        let mut batch = Batch::new();
        records::delete_entries(&mut batch, first, index);
        records::put_base(&mut batch, &self.base);
        records::put_conf_state(&mut batch, &self.conf_state);
        records::put_hard_state(&mut batch, &self.hard_state);
        self.store.write_derived(batch)
    }

    /// Returns the term of a retained entry.
    fn term_at(&self, index: u64) -> Option<u64> {
        if index < self.first() || index > self.last() {
            return None;
        }
        let after = self.terms.partition_point(|(first, _)| *first <= index);
        Some(self.terms[after.checked_sub(1)?].1)
    }

    /// Checks the in-memory index against the store.
    #[cfg(any(test, feature = "simulation"))]
    pub fn check_invariants(&self) {
        assert!(self.hard_state.commit >= self.base.index && self.hard_state.commit <= self.last());
        assert!(self.hard_state.term >= self.term_of_last());
        assert_eq!(self.bytes, self.sizes.iter().copied().map(u64::from).sum::<u64>());

        assert_eq!(self.terms.is_empty(), self.sizes.is_empty());
        if let Some((first, _)) = self.terms.front() {
            assert_eq!(*first, self.first());
        }
        let runs = self.terms.iter().zip(self.terms.iter().skip(1));
        for (run, next) in runs {
            assert!(run.0 < next.0 && run.1 < next.1, "{:?}", self.terms);
        }

        let found: Vec<_> = records::entries(&self.store, 0, u64::MAX)
            .map(|item| item.expect("readable"))
            .collect();
        assert_eq!(
            found.len(),
            self.sizes.len(),
            "the store must hold exactly the log entries {}..={}",
            self.first(),
            self.last()
        );
        if let Some(tail) = self.tail.entries(self.last(), self.last() + 1, 0) {
            assert_eq!(tail.first(), found.last().map(|(entry, _)| entry));
        }
        for (entry, bytes) in found {
            assert_eq!(
                self.term_at(entry.index),
                Some(entry.term),
                "the term of entry {} must be the same in memory and in the store",
                entry.index
            );
            assert_eq!(self.sizes[(entry.index - self.first()) as usize], bytes);
        }
    }
}

/// Creates a new log in `store`. Depending on `config.founders`, this node is the only member, one
/// of several initial members, or a node that will join an existing group.
fn create(
    store: &Store,
    config: &Config,
    applied: u64,
) -> Result<records::StateRecords, StartError> {
    if applied > 0 {
        return Err(StartError::StateAheadOfLog { applied, last: 0 });
    }

    let mut voters = config.founders.clone();
    voters.sort_unstable();
    let founders = if voters.len() > 1 { voters.clone() } else { Vec::new() };
    let conf_state = ConfState { voters, ..ConfState::default() };
    let (index, term) = if config.founders.len() > 1 { FOUNDING } else { (0, 0) };
    // The only member of a new group uses its configured group id. If the group has several initial
    // members, the id stays unset until the first leader proposes it.
    let group = (config.founders == [config.node_id]).then_some(config.group_if_founded);
    let state = records::StateRecords {
        hard_state: HardState { term, vote: raft::INVALID_ID, commit: index },
        base: SnapshotMetadata { index, term, conf_state: Some(conf_state.clone()) },
        conf_state,
        conf_index: 0,
        node: Some(config.node_id),
        group,
        founders,
        founding: config.founding_tag(),
    };

    let mut batch = Batch::new();
    records::put_hard_state(&mut batch, &state.hard_state);
    records::put_conf_state(&mut batch, &state.conf_state);
    records::put_base(&mut batch, &state.base);
    records::put_node(&mut batch, config.node_id);
    if let Some(group) = group {
        records::put_group(&mut batch, group);
    }
    if !state.founders.is_empty() {
        records::put_founders(&mut batch, &state.founders);
    }
    if let Some(tag) = state.founding {
        records::put_founding(&mut batch, tag);
    }
    store.write_and_sync(batch).map_err(StartError::Write)?;
    Ok(state)
}

/// Checks that the log belongs to this node.
fn check_node(state: &records::StateRecords, config: &Config) -> Result<(), StartError> {
    let node_id = config.node_id;
    let voters = &state.conf_state.voters;

    // If the configuration names several initial members, they must be the members that the log was
    // created with. The node would otherwise start a new group, and mistake its old entries for
    // entries of that group's leader.
    let mut founders = config.founders.clone();
    founders.sort_unstable();
    if founders.len() > 1 && founders != state.founders {
        return Err(StartError::OtherFounders { node_id, founders });
    }

    match state.node {
        Some(found) if found == node_id => Ok(()),
        // A single-node log may lack the node id, so compare with the only voter.
        None if *voters == [node_id] && state.conf_state.learners.is_empty() => Ok(()),
        Some(found) if config.founders != [node_id] => {
            Err(StartError::OtherNode { found, node_id })
        }
        _ => Err(StartError::OtherGroup { voters: voters.clone(), node_id }),
    }
}

fn damaged(reason: String) -> StartError {
    StartError::Damaged { reason }
}

impl From<RecordError> for StartError {
    fn from(error: RecordError) -> Self {
        match error {
            RecordError::Read(error) => Self::Read(error),
            RecordError::Damaged(reason) => Self::Damaged { reason },
        }
    }
}

impl From<RecordError> for raft::Error {
    fn from(error: RecordError) -> Self {
        let source: Box<dyn std::error::Error + Send + Sync> = match error {
            RecordError::Read(error) => Box::new(error),
            RecordError::Damaged(reason) => reason.into(),
        };
        raft::Error::Store(StorageError::Other(source))
    }
}

impl Storage for LogStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState { hard_state: self.hard_state.clone(), conf_state: self.conf_state.clone() })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low < self.first() {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        if high > self.last() + 1 {
            return Err(raft::Error::Store(StorageError::Unavailable));
        }

        let limit = max_size.into().unwrap_or(u64::MAX);
        if let Some(entries) = self.tail.entries(low, high, limit) {
            return Ok(entries);
        }

        let mut total_bytes = 0_u64;
        let mut entries = Vec::new();
        for item in records::entries(&self.store, low, high) {
            let (entry, bytes) = item?;
            total_bytes += u64::from(bytes);
            // Raft requires at least one entry in the result, even if that entry exceeds the limit.
            if total_bytes > limit && !entries.is_empty() {
                break;
            }
            if entry.index != low + entries.len() as u64 {
                return Err(RecordError::Damaged(format!(
                    "log entry {} is missing",
                    low + entries.len() as u64
                ))
                .into());
            }
            entries.push(entry);
        }

        if entries.is_empty() && low < high {
            return Err(RecordError::Damaged(format!("log entry {low} is missing")).into());
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.base.index {
            return Ok(self.base.term);
        }
        if index < self.base.index {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        self.term_at(index).ok_or(raft::Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.first())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// Called by raft for a peer that needs compacted entries. Returns only the snapshot's
    /// metadata. The snapshot's data is read later and sent separately (see [`crate::source`]), so
    /// the data may be newer than this metadata.
    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let unavailable = raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable);
        if !self.transfers.is_due(to, self.hard_state.term) {
            return Err(unavailable);
        }
        let Some((family, key)) = self.state.as_ref().map(|state| state.applied) else {
            return Err(unavailable);
        };

        let index =
            self.effective_applied(records::load_u64(&self.store, family, key)?.unwrap_or(0));
        // The applied index that was just read can be lower than the start of the log. That happens
        // if the entries were compacted while the application's last write is still buffered in
        // memory. Report the snapshot as unavailable, so that raft retries later.
        let is_in_log = (self.base.index..=self.hard_state.commit).contains(&index);
        if index < request_index || index == 0 || !is_in_log {
            return Err(unavailable);
        }

        let conf_state = Some(self.conf_state.clone());
        let metadata = SnapshotMetadata { index, term: self.term(index)?, conf_state };
        Ok(Snapshot { metadata: Some(metadata), ..Snapshot::default() })
    }
}
