//! Receives a snapshot into a temporary file, then reads it back as one batch.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{BufReader, BufWriter, ErrorKind, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mezzo_store::{Batch, Store};

use crate::config::{Config, GroupId, MAX_MEMBERS, StateFamilies};
use crate::error::{StartError, StateError};
use crate::fault::step;
use crate::frame::{self, Checksum, Frame, Header, MAX_FRAME_BYTES, damaged};
use crate::records::FOUNDING;

/// Name of the temporary file in the store's directory. It is unlinked right after creation, so it
/// never outlives the process.
const FILE: &str = "arriving-state";

/// Sanity limit for a received snapshot: the maximum number of log entries by which its last
/// membership change may be ahead of its last applied entry. The change can be ahead because the
/// log applies membership changes as soon as they are committed, while the application may still be
/// applying earlier entries.
const ENTRIES_AHEAD_MAX: u64 = 1 << 32;

/// An incoming snapshot, buffered in a temporary file. Dropping the `Spool` frees the file's disk
/// space.
#[derive(Debug)]
pub struct Spool {
    path: PathBuf,
    file: BufWriter<File>,
    header: Header,
    families: Vec<&'static str>,
    /// The running checksum as it was after the snapshot's header frame. When the file is read
    /// back, the checksum of the remaining frames is computed again from this value.
    header_checksum: Checksum,
    checksum: Checksum,
    bytes: u64,
    limit: u64,
    is_complete: bool,
    /// A guard that makes this node reject other incoming snapshots while this snapshot exists.
    pub(crate) exclusive_guard: Option<Arc<()>>,
}

impl Spool {
    /// Starts receiving with the header frame. `group` is this node's group id, if known.
    pub fn begin(
        store: &Store,
        config: &Config,
        group: Option<GroupId>,
        header_frame: &[u8],
    ) -> Result<Self, StateError> {
        let Frame::Header(header) = frame::decode(header_frame)? else {
            return Err(damaged("the first frame is not a header"));
        };
        let StateFamilies { families, .. } = config.state.clone().ok_or(StateError::NoFamilies)?;

        // The sender's column families must be a prefix of this node's families. A sender of an
        // older release may lack the newest families, which then count as empty.
        let is_compatible = families.len() >= header.families.len()
            && header
                .families
                .iter()
                .zip(&families)
                .all(|(sender_family, own_family)| sender_family == own_family);
        if !is_compatible {
            return Err(StateError::OtherFamilies { found: header.families });
        }

        if let Some(expected) = group.filter(|group| *group != header.group) {
            return Err(StateError::OtherGroup { found: header.group, expected });
        }
        if header.recipient.to != config.node_id {
            return Err(damaged("the snapshot is addressed to another node"));
        }
        validate(&header)?;

        store.check_disk_space().map_err(|shortage| StateError::NoSpace { shortage })?;
        let path = store.dir().join(FILE);
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .open(&path)
            .and_then(|file| fs::remove_file(&path).map(|()| file))
            .map_err(|source| StateError::Spool { path: path.clone(), source })?;

        let mut header_checksum = Checksum::default();
        header_checksum.add(header_frame);
        Ok(Self {
            path,
            file: BufWriter::new(file),
            header,
            families,
            checksum: header_checksum.clone(),
            header_checksum,
            bytes: 0,
            limit: config.max_snapshot_bytes,
            is_complete: false,
            exclusive_guard: None,
        })
    }

    /// Adds the next frame. Returns whether the snapshot is complete.
    pub fn add(&mut self, frame: &[u8]) -> Result<bool, StateError> {
        if self.is_complete {
            return Err(damaged("the snapshot has more data after its end frame"));
        }
        if frame.len() > MAX_FRAME_BYTES {
            return Err(damaged("the frame exceeds the maximum size"));
        }

        match frame::decode(frame)? {
            Frame::Header(_) => Err(damaged("the snapshot has a second header")),
            Frame::Records(records) => {
                for record in records {
                    let (family_index, ..) = record?;
                    if usize::from(family_index) >= self.header.families.len() {
                        return Err(damaged("a record belongs to an unknown column family"));
                    }
                    self.checksum.records += 1;
                }
                self.append(frame)
            }
            Frame::Rest(_) if self.checksum.records == 0 => {
                Err(damaged("a continuation frame arrived before any record"))
            }
            Frame::Rest(_) => self.append(frame),
            Frame::End { records, digest } => {
                if (records, digest) != (self.checksum.records, self.checksum.digest()) {
                    return Err(damaged("the snapshot's checksum or record count is wrong"));
                }

                self.file
                    .flush()
                    .map_err(|source| StateError::Spool { path: self.path.clone(), source })?;
                self.is_complete = true;
                step("state.spooled");
                Ok(true)
            }
        }
    }

    fn append(&mut self, frame: &[u8]) -> Result<bool, StateError> {
        self.bytes += frame.len() as u64;
        if self.bytes > self.limit {
            return Err(StateError::TooLarge { limit: self.limit });
        }

        self.checksum.add(frame);
        let length = (frame.len() as u32).to_be_bytes();
        self.file
            .write_all(&length)
            .and_then(|()| self.file.write_all(frame))
            .map_err(|source| StateError::Spool { path: self.path.clone(), source })?;
        step("state.frame.spooled");
        Ok(false)
    }

    pub(crate) fn header(&self) -> &Header {
        &self.header
    }

    /// Returns a batch that replaces the application's column families with the snapshot, and
    /// verifies the checksum again. The application must have stopped writing.
    pub fn read(&self, store: &Store) -> Result<Batch, StateError> {
        if !self.is_complete {
            return Err(damaged("the snapshot's end frame is missing"));
        }

        // The snapshot replaces the state, so the batch first deletes all existing records.
        let mut batch = Batch::new();
        for family in &self.families {
            if let Some(last) = store.last_key(family).map_err(StateError::Read)? {
                let end_key = [&*last, &[0]].concat();
                batch.add_delete_range(family, [], end_key);
            }
        }

        let spool_error = |source| StateError::Spool { path: self.path.clone(), source };
        let mut file = self.file.get_ref();
        file.rewind().map_err(spool_error)?;
        let mut file = BufReader::new(file);

        let mut checksum = self.header_checksum.clone();
        let mut frame = Vec::new();
        let mut length = [0; 4];
        let mut remaining_bytes = self.bytes;
        // The last record's value may continue in the next frame.
        let mut pending_record: Option<(&'static str, Vec<u8>, Vec<u8>)> = None;
        while remaining_bytes > 0 {
            file.read_exact(&mut length).map_err(spool_error)?;
            let length = u32::from_be_bytes(length);
            remaining_bytes = remaining_bytes
                .checked_sub(u64::from(length))
                .ok_or(damaged("the temporary snapshot file changed after it was written"))?;
            frame.resize(length as usize, 0);
            file.read_exact(&mut frame).map_err(spool_error)?;
            checksum.add(&frame);

            match (frame::decode(&frame)?, &mut pending_record) {
                (Frame::Records(records), pending_record) => {
                    for record in records {
                        let (family_index, key, value) = record?;
                        let family = *self
                            .families
                            .get(usize::from(family_index))
                            .ok_or(damaged("a record belongs to an unknown column family"))?;
                        let record = (family, key.to_vec(), value.to_vec());
                        if let Some((family, key, value)) = pending_record.replace(record) {
                            batch.add_put(family, key, value);
                        }
                    }
                }
                (Frame::Rest(piece), Some((.., value))) => value.extend(piece),
                _ => {
                    return Err(damaged(
                        "the temporary snapshot file changed after it was written",
                    ));
                }
            }
        }
        if let Some((family, key, value)) = pending_record {
            batch.add_put(family, key, value);
        }

        if checksum.digest() != self.checksum.digest() {
            return Err(damaged("the temporary snapshot file changed after it was written"));
        }
        Ok(batch)
    }
}

/// Checks a snapshot's metadata. Raft 0.7 does not validate it, and
/// installed metadata persists across restarts.
fn validate(header: &Header) -> Result<(), StateError> {
    let Header { recipient, metadata, conf_index, .. } = header;
    let Some(members) = &metadata.conf_state else {
        return Err(damaged("the snapshot does not name the members of the group"));
    };

    let ids: Vec<u64> = members.voters.iter().chain(&members.learners).copied().collect();
    let distinct: BTreeSet<u64> = ids.iter().copied().collect();
    if members.voters.is_empty() || distinct.contains(&0) || distinct.len() != ids.len() {
        return Err(damaged(
            "the snapshot has invalid members: no voter, an id of 0, or a duplicate id",
        ));
    }
    if ids.len() > MAX_MEMBERS {
        return Err(damaged("the snapshot has more members than a group may have"));
    }
    if !members.voters_outgoing.is_empty()
        || !members.learners_next.is_empty()
        || members.auto_leave
    {
        return Err(damaged("the snapshot uses raft's joint consensus, which is not supported"));
    }

    if metadata.index < FOUNDING.0 || metadata.term == 0 {
        return Err(damaged("the snapshot covers no entry of the log: its index or term is 0"));
    }
    if metadata.term > recipient.term {
        return Err(damaged(
            "the snapshot has entries of a later term than the sender's current term",
        ));
    }
    if *conf_index > metadata.index.saturating_add(ENTRIES_AHEAD_MAX) {
        return Err(damaged(
            "the index of the snapshot's membership change is far beyond its last entry",
        ));
    }
    Ok(())
}

/// Removes the file that a crash during [`Spool::begin`] may have left.
pub(crate) fn clear(dir: &Path) -> Result<(), StartError> {
    let path = dir.join(FILE);
    match fs::remove_file(&path) {
        Err(source) if source.kind() != ErrorKind::NotFound => {
            Err(StartError::Spool { path, source })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::effect::Recipient;
    use crate::frame::{FRAME_BYTES, MAX_KEY_BYTES};
    use crate::{FAMILIES, LogError};
    use mezzo_store::Layout;
    use raft::eraftpb::{ConfState, SnapshotMetadata};
    use tempfile::TempDir;

    const STATE: &str = "state";
    /// A column family that only a newer release has.
    const NEWER_FAMILY: &str = "later";

    /// Creates a store with a single-node log.
    fn single_node_store() -> (TempDir, Store, Config) {
        let dir = TempDir::new().expect("a directory");
        let layout = Layout::new("test", 1, FAMILIES.into_iter().chain([STATE, NEWER_FAMILY]));
        let store = Store::open(dir.path(), &layout).expect("opens");

        let state = StateFamilies { families: vec![STATE], applied: (STATE, b"applied") };
        let config = Config { state: Some(state), ..Config::new(1) };
        let mut node = crate::node::Node::open(store.clone(), &config, 0).expect("starts");
        let mut lead = || -> Result<(), LogError> {
            node.campaign()?;
            node.drive(&mut |_| {})
        };
        lead().expect("leads");
        (dir, store, config)
    }

    const RECIPIENT: Recipient = Recipient { to: 1, from: 2, term: 7 };

    fn frames(store: &Store, config: &Config) -> Result<Vec<Vec<u8>>, StateError> {
        let mut frames = Vec::new();
        let state = config.state.as_ref().expect("known");
        let mut sink = |frame| {
            frames.push(frame);
            Ok(())
        };
        crate::source::send_state(store, state, RECIPIENT, &mut sink).map(|()| frames)
    }

    #[test]
    fn transfers_large_values_and_rejects_oversized_keys() {
        let (_dir, store, config) = single_node_store();
        // The value is larger than the maximum message size, so it must be split across frames.
        let large: Vec<u8> = (0..65 << 20).map(|index: u32| (index % 251) as u8).collect();
        let records = [("a", vec![1; FRAME_BYTES]), ("b", large), ("c", Vec::new())];
        let mut batch = Batch::new();
        for (key, value) in &records {
            batch = batch.put(STATE, *key, value.as_slice());
        }
        // Sync, so that the batch is readable on return: the store may delay an unsynced write
        // while the disk is busy.
        store.write_and_sync(batch).expect("writes");

        let frames = frames(&store, &config).expect("reads");
        assert!(frames.iter().all(|frame| frame.len() <= MAX_FRAME_BYTES));

        let mut spool = Spool::begin(&store, &config, None, &frames[0]).expect("begins");
        let (end, data_frames) = frames[1..].split_last().expect("an end");
        assert!(
            data_frames
                .iter()
                .all(|frame| !spool.add(frame).expect("the frame should be accepted"))
        );
        assert!(spool.add(end).expect("the frame should be accepted"));

        let batch = spool.read(&store).expect("reads");
        store.write_and_sync(batch).expect("writes");
        for (key, value) in records {
            assert!(store.get(STATE, key).expect("reads") == Some(value), "{key}");
        }

        let key = vec![1; MAX_KEY_BYTES + 1];
        store.write_and_sync(Batch::new().put(STATE, key, [])).expect("writes");
        let result = super::tests::frames(&store, &config).map(drop);
        let error = result.expect_err("refused").to_string();
        assert!(error.contains("longer than the"), "{error}");
    }

    #[test]
    fn snapshots_tolerate_families_that_older_nodes_lack() {
        let (_dir, store, older) = single_node_store();
        let mut newer = older.clone();
        newer.state.as_mut().expect("known").families.push(NEWER_FAMILY);
        let put = |family| store.write_and_sync(Batch::new().put(family, "a", "1"));
        put(STATE).expect("writes");

        // The column family that only the newer release has is still empty, so a node of the older
        // release accepts the snapshot.
        let sent = frames(&store, &newer).expect("reads");
        assert!(Spool::begin(&store, &older, None, &sent[0]).is_ok());

        put(NEWER_FAMILY).expect("writes");
        let sent = frames(&store, &newer).expect("reads");
        let error = Spool::begin(&store, &older, None, &sent[0]).map(drop).expect_err("refused");
        assert!(matches!(error, StateError::OtherFamilies { .. }), "{error}");

        let sent = frames(&store, &older).expect("reads");
        let mut spool = Spool::begin(&store, &newer, None, &sent[0]).expect("begins");
        for frame in &sent[1..] {
            spool.add(frame).expect("the frame should be accepted");
        }
        store.write_and_sync(spool.read(&store).expect("reads")).expect("writes");
        assert_eq!(
            store.get(NEWER_FAMILY, "a").expect("reads"),
            None,
            "the column family that the older node lacks should be empty"
        );
        assert_eq!(store.get(STATE, "a").expect("reads"), Some(b"1".to_vec()));
    }

    #[test]
    fn rejects_invalid_snapshot_metadata() {
        let (_dir, store, config) = single_node_store();
        let frames = frames(&store, &config).expect("reads");
        let Ok(Frame::Header(valid)) = frame::decode(&frames[0]) else { panic!("a header") };
        let members = ConfState { voters: vec![1, 2, 3], learners: vec![4], ..Default::default() };
        let metadata = SnapshotMetadata { index: 9, term: 6, conf_state: Some(members.clone()) };
        let valid = Header { metadata, conf_index: 12, ..valid };
        let begin =
            |header: &Header| Spool::begin(&store, &config, None, &header.encode()).map(drop).err();
        assert!(begin(&valid).is_none());

        let check = |change: &dyn Fn(&mut Header), part: &str| {
            let mut header = valid.clone();
            change(&mut header);
            let error = begin(&header).expect("refused").to_string();
            assert!(error.contains(part), "{error}");
        };
        let with_members = |change: &dyn Fn(&mut ConfState)| {
            let mut members = members.clone();
            change(&mut members);
            move |header: &mut Header| header.metadata.conf_state = Some(members.clone())
        };

        check(&|header| header.metadata.conf_state = None, "does not name the members");
        check(&with_members(&|members| members.voters.clear()), "invalid members");
        check(&with_members(&|members| members.voters.push(0)), "invalid members");
        check(&with_members(&|members| members.learners.push(2)), "invalid members");
        check(&with_members(&|members| members.learners.extend(5..9)), "more members");
        check(&with_members(&|members| members.voters_outgoing.push(1)), "joint consensus");
        check(&with_members(&|members| members.learners_next.push(9)), "joint consensus");
        check(&with_members(&|members| members.auto_leave = true), "joint consensus");
        check(&|header| header.metadata.index = 0, "no entry");
        check(&|header| header.metadata.term = 0, "no entry");
        check(&|header| header.metadata.term = 8, "later term");
        check(&|header| header.conf_index = u64::MAX, "far beyond");
        check(&|header| header.recipient.to = 3, "another node");
    }
}
