//! Reads a snapshot from the store, for sending to another node.

use mezzo_store::Store;
use raft::eraftpb::SnapshotMetadata;

use crate::config::StateFamilies;
use crate::effect::Recipient;
use crate::error::StateError;
use crate::frame::{self, Checksum, FRAME_BYTES, Header, MAX_KEY_BYTES};
use crate::records::{self, FOUNDING, RecordError};

/// Passes the frames of a snapshot to `sink`, from one consistent view of the store. `sink` may
/// block to apply backpressure. The snapshot has the store's current state, which may be newer than
/// raft requested.
///
/// # Errors
/// Reading fails, or `sink` returns an error.
pub fn send_state(
    store: &Store,
    state: &StateFamilies,
    recipient: Recipient,
    sink: &mut dyn FnMut(Vec<u8>) -> Result<(), StateError>,
) -> Result<(), StateError> {
    let view = store.snapshot();
    let log_state =
        records::load_state(&view)?.ok_or_else(|| inconsistent("the store has no log"))?;
    let group = log_state.group.ok_or_else(|| inconsistent("the raft group has no id yet"))?;

    let (family, key) = state.applied;
    let applied = records::load_u64(&view, family, key)?.unwrap_or(0);
    // The first log entry (index 1) never holds an application payload, so it always counts as
    // applied.
    let index = applied.max(FOUNDING.0);
    let term = if index == log_state.base.index {
        log_state.base.term
    } else {
        let entry = records::entry(&view, index)?;
        entry
            .ok_or_else(|| {
                inconsistent(&format!("entry {index} is applied but missing from the log"))
            })?
            .term
    };

    // Omit empty column families from the end of the list. A node of an older release may not know
    // the newest families, and would reject a snapshot that names them.
    let mut families = state.families.as_slice();
    while let Some((last, before)) = families.split_last()
        && view.scan(last, b"").next().is_none()
    {
        families = before;
    }

    let header = Header {
        recipient,
        group,
        metadata: SnapshotMetadata { index, term, conf_state: Some(log_state.conf_state) },
        conf_index: log_state.conf_index,
        families: families.iter().map(|family| (*family).to_owned()).collect(),
    };
    let mut writer = ChecksumSink { checksum: Checksum::default(), sink };
    writer.send(header.encode())?;

    let mut frame = frame::new_records_frame();
    for (family_index, family) in (0_u8..).zip(families) {
        for record in view.scan(family, b"") {
            let (key, value) = record.map_err(StateError::Read)?;
            if key.len() > MAX_KEY_BYTES {
                let bytes = key.len();
                return Err(StateError::KeyTooLong { family, bytes, limit: MAX_KEY_BYTES });
            }

            let (first, rest) = value.split_at(value.len().min(FRAME_BYTES));
            frame::put_record(&mut frame, family_index, &key, first);
            writer.checksum.records += 1;
            if frame.len() >= FRAME_BYTES {
                writer.send(std::mem::replace(&mut frame, frame::new_records_frame()))?;
            }
            for piece in rest.chunks(FRAME_BYTES) {
                writer.send(frame::rest_frame(piece))?;
            }
        }
    }
    writer.send(frame)?;

    let end = frame::end_frame(&writer.checksum);
    (writer.sink)(end)
}

struct ChecksumSink<'a> {
    checksum: Checksum,
    sink: &'a mut dyn FnMut(Vec<u8>) -> Result<(), StateError>,
}

impl ChecksumSink<'_> {
    fn send(&mut self, frame: Vec<u8>) -> Result<(), StateError> {
        self.checksum.add(&frame);
        (self.sink)(frame)
    }
}

fn inconsistent(reason: &str) -> StateError {
    StateError::Inconsistent { reason: reason.to_owned() }
}

impl From<RecordError> for StateError {
    fn from(error: RecordError) -> Self {
        match error {
            RecordError::Read(error) => Self::Read(error),
            RecordError::Damaged(reason) => Self::Inconsistent { reason },
        }
    }
}
