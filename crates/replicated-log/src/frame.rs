//! The wire format of a snapshot: a header, records, and an end frame with a checksum.
//!
//! Numbers are big-endian. The first byte of a frame is its kind:
//!
//! - Kind 1 (header): format version (1 byte); recipient id, sender id, term and `conf_index` (8
//!   bytes each); group id (16 bytes). Raft's `SnapshotMetadata` and the column family names
//!   follow, each prefixed with its length (4 bytes).
//! - Kind 2 (records): for each record, the index of its column family in the header (1 byte), the
//!   key and value lengths (4 bytes each), the key and the value.
//! - Kind 3 (end): the number of records (8 bytes) and a SHA-256 checksum. The checksum covers all
//!   previous frames, each prefixed with its length (8 bytes).
//! - Kind 4 (rest): a continuation of the previous record's value.

use prost_raft::Message;
use raft::eraftpb::SnapshotMetadata;
use sha2::{Digest, Sha256};

use crate::config::GroupId;
use crate::effect::Recipient;
use crate::error::StateError;

/// Target frame size. A frame is sent once it reaches this size; longer values continue in further
/// frames.
pub(crate) const FRAME_BYTES: usize = 256 << 10;

/// Maximum key size. Keys are never split across frames.
pub(crate) const MAX_KEY_BYTES: usize = 1 << 20;

/// Maximum size of a received frame.
pub(crate) const MAX_FRAME_BYTES: usize = 2 * FRAME_BYTES + MAX_KEY_BYTES + 64;

/// Format version. Increase it if older nodes cannot read the frames.
const FORMAT: u8 = 2;

const HEADER: u8 = 1;
const RECORDS: u8 = 2;
const END: u8 = 3;
const REST: u8 = 4;

/// The metadata of a snapshot.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Header {
    pub recipient: Recipient,
    pub group: GroupId,
    /// The index and term of the last log entry that the snapshot includes, and the members of the
    /// group.
    pub metadata: SnapshotMetadata,
    /// Log index of the last membership change that is included in the member list of `metadata`.
    /// This index may exceed `metadata.index`, the last entry that the application has applied,
    /// because the log applies a committed membership change without waiting for the application.
    pub conf_index: u64,
    pub families: Vec<String>,
}

/// A decoded frame.
#[derive(Debug, PartialEq)]
pub(crate) enum Frame<'a> {
    Header(Header),
    Records(FrameRecords<'a>),
    Rest(&'a [u8]),
    End { records: u64, digest: [u8; 32] },
}

/// Iterates over the records of a frame as (column family index, key, value).
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct FrameRecords<'a> {
    rest: &'a [u8],
}

impl<'a> Iterator for FrameRecords<'a> {
    type Item = Result<(u8, &'a [u8], &'a [u8]), StateError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }

        let mut read = || {
            let [family] = take_array(&mut self.rest)?;
            let key_length = u32::from_be_bytes(take_array(&mut self.rest)?) as usize;
            let value_length = u32::from_be_bytes(take_array(&mut self.rest)?) as usize;
            Ok((family, take(&mut self.rest, key_length)?, take(&mut self.rest, value_length)?))
        };
        let record = read();
        if record.is_err() {
            self.rest = &[];
        }
        Some(record)
    }
}

/// The running checksum and record count of a snapshot.
#[derive(Debug, Clone, Default)]
pub(crate) struct Checksum {
    digest: Sha256,
    pub records: u64,
}

impl Checksum {
    pub fn add(&mut self, frame: &[u8]) {
        self.digest.update((frame.len() as u64).to_be_bytes());
        self.digest.update(frame);
    }

    pub fn digest(&self) -> [u8; 32] {
        self.digest.clone().finalize().into()
    }
}

impl Header {
    pub fn encode(&self) -> Vec<u8> {
        let mut frame = vec![HEADER, FORMAT];
        let Recipient { to, from, term } = self.recipient;
        for number in [to, from, term, self.conf_index] {
            frame.extend(number.to_be_bytes());
        }
        frame.extend(self.group.0);
        put_sized(&mut frame, &self.metadata.encode_to_vec());
        for family in &self.families {
            put_sized(&mut frame, family.as_bytes());
        }
        frame
    }

    fn decode(mut rest: &[u8]) -> Result<Self, StateError> {
        if take_array(&mut rest)? != [FORMAT] {
            return Err(damaged(
                "the snapshot format is unknown; run the same release on all nodes",
            ));
        }

        let mut read_u64 = || Ok::<_, StateError>(u64::from_be_bytes(take_array(&mut rest)?));
        let recipient = Recipient { to: read_u64()?, from: read_u64()?, term: read_u64()? };
        let conf_index = read_u64()?;
        let group = GroupId(take_array(&mut rest)?);
        let metadata = SnapshotMetadata::decode(take_sized(&mut rest)?)
            .map_err(|_| damaged("the header's raft metadata cannot be decoded"))?;

        let mut families = Vec::new();
        while !rest.is_empty() {
            families.push(String::from_utf8_lossy(take_sized(&mut rest)?).into_owned());
        }
        Ok(Self { recipient, group, metadata, conf_index, families })
    }
}

/// Returns a new frame of the kind "records", with no records in it yet.
pub(crate) fn new_records_frame() -> Vec<u8> {
    vec![RECORDS]
}

/// Returns a frame of the kind "rest", which continues the previous record's value with `piece`.
pub(crate) fn rest_frame(piece: &[u8]) -> Vec<u8> {
    [&[REST], piece].concat()
}

pub(crate) fn put_record(frame: &mut Vec<u8>, family: u8, key: &[u8], value: &[u8]) {
    frame.push(family);
    frame.extend((key.len() as u32).to_be_bytes());
    frame.extend((value.len() as u32).to_be_bytes());
    frame.extend(key);
    frame.extend(value);
}

pub(crate) fn end_frame(checksum: &Checksum) -> Vec<u8> {
    let mut frame = vec![END];
    frame.extend(checksum.records.to_be_bytes());
    frame.extend(checksum.digest());
    frame
}

pub(crate) fn decode(frame: &[u8]) -> Result<Frame<'_>, StateError> {
    match frame.split_first() {
        Some((&HEADER, rest)) => Header::decode(rest).map(Frame::Header),
        Some((&RECORDS, rest)) => Ok(Frame::Records(FrameRecords { rest })),
        Some((&REST, piece)) => Ok(Frame::Rest(piece)),
        Some((&END, mut rest)) => {
            let records = u64::from_be_bytes(take_array(&mut rest)?);
            let digest = take_array(&mut rest)?;
            if rest.is_empty() {
                Ok(Frame::End { records, digest })
            } else {
                Err(damaged("the end frame has trailing bytes"))
            }
        }
        _ => Err(damaged("the frame type is unknown")),
    }
}

fn put_sized(frame: &mut Vec<u8>, bytes: &[u8]) {
    frame.extend((bytes.len() as u32).to_be_bytes());
    frame.extend(bytes);
}

fn take_sized<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], StateError> {
    let length = u32::from_be_bytes(take_array(rest)?) as usize;
    take(rest, length)
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Result<&'a [u8], StateError> {
    let (taken, remaining) =
        rest.split_at_checked(length).ok_or(damaged("the frame is truncated"))?;
    *rest = remaining;
    Ok(taken)
}

fn take_array<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], StateError> {
    let (taken, remaining) =
        rest.split_first_chunk::<N>().ok_or(damaged("the frame is truncated"))?;
    *rest = remaining;
    Ok(*taken)
}

pub(crate) fn damaged(reason: &'static str) -> StateError {
    StateError::Damaged { reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> Header {
        Header {
            recipient: Recipient { to: 3, from: 1, term: 7 },
            group: GroupId([9; 16]),
            metadata: SnapshotMetadata { index: 40, term: 6, conf_state: None },
            conf_index: 41,
            families: vec!["a".to_owned(), "b".to_owned()],
        }
    }

    #[test]
    fn frames_round_trip() {
        let encoded = header().encode();
        assert_eq!(decode(&encoded).expect("the frame should decode"), Frame::Header(header()));

        let mut frame = new_records_frame();
        put_record(&mut frame, 0, b"key", b"value");
        put_record(&mut frame, 1, b"", b"");
        let Ok(Frame::Records(decoded)) = decode(&frame) else { panic!("the frame should decode") };
        let decoded: Vec<_> =
            decoded.map(|record| record.expect("the frame should decode")).collect();
        assert_eq!(decoded, [(0, &b"key"[..], &b"value"[..]), (1, b"", b"")]);

        assert_eq!(
            decode(&rest_frame(b"piece")).expect("the frame should decode"),
            Frame::Rest(b"piece")
        );

        let mut checksum = Checksum { records: 2, ..Checksum::default() };
        checksum.add(&encoded);
        checksum.add(&frame);
        let Ok(Frame::End { records, digest }) = decode(&end_frame(&checksum)) else {
            panic!("the frame should decode")
        };
        assert_eq!((records, digest), (2, checksum.digest()));
    }

    #[test]
    fn truncated_frames_are_rejected_without_panic() {
        let mut frame = new_records_frame();
        put_record(&mut frame, 0, b"key", b"value");

        for frame in [header().encode(), frame, end_frame(&Checksum::default())] {
            for length in 0..frame.len() {
                match decode(&frame[..length]) {
                    // Some truncated frames still decode: a records frame that is cut before its
                    // first record, and a header that is cut between two column family names. In a
                    // real transfer, the snapshot's checksum detects these truncations.
                    Ok(Frame::Records(mut decoded)) => {
                        assert!(length == 1 || decoded.any(|record| record.is_err()), "{length}");
                    }
                    Ok(Frame::Header(header)) => assert!(header.families.len() < 2),
                    Ok(Frame::Rest(_)) => panic!("{length} bytes decoded as a Rest frame"),
                    Ok(Frame::End { .. }) => panic!("{length} bytes decoded as an End frame"),
                    Err(_) => {}
                }
            }
        }
    }
}
