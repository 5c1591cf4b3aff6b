//! A parser for RocksDB's write-ahead log.
//!
//! RocksDB replays the log up to the first damaged record and discards the rest as a torn tail.
//! That is correct after a power loss, but corruption in the middle would silently lose synced
//! records. The sync markers in later batches ([`SYNCED_KEY`]) distinguish the two cases.
//!
//! The format is defined in RocksDB's `db/log_format.h` and `db/write_batch.cc`. Numbers are
//! little-endian.
//! - A file consists of 32 KiB blocks of records.
//! - A record has a checksum (4 bytes, masked CRC-32C of type and data), a length (2), a type (1)
//!   and data.
//! - A batch has a sequence number (8 bytes), a change count (4) and the changes. A batch that does
//!   not fit in a block is split into first, middle and last records.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::layout::SYNCED_KEY;

const BLOCK: usize = 32_768;
const RECORD_HEADER: usize = 7;
const BATCH_HEADER: usize = 12;

/// The header of an empty record with an invalid checksum. It is written into a damaged log to make
/// RocksDB stop its replay at that point.
const INVALID_RECORD: [u8; RECORD_HEADER] = [0xff, 0xff, 0xff, 0xff, 0, 0, FULL];

const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;

/// An unreadable part of the log that is followed by valid records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Damage {
    pub path: PathBuf,
    pub offset: u64,
    /// True if the damaged records had been synced, so that the damage has destroyed data that was
    /// reported as durable.
    pub lost_synced_data: bool,
}

impl Damage {
    /// Returns the name of the damaged log file.
    pub fn log(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Overwrites the start of the damaged part of the write-ahead log with an invalid record, so
    /// that RocksDB stops its replay there. If the damage is a block of zeros, RocksDB would
    /// otherwise skip that block, and apply later batches although earlier batches are missing.
    pub fn end_log(&self) -> io::Result<()> {
        let log = fs::File::options().write(true).open(&self.path)?;
        log.write_all_at(&INVALID_RECORD, self.offset)
    }
}

/// One change in a batch. Column families are numbered in order of creation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Operation {
    Put { family: u32, key: Vec<u8>, value: Vec<u8> },
    Delete { family: u32, key: Vec<u8> },
    DeleteRange { family: u32, from: Vec<u8>, to: Vec<u8> },
}

/// Returns the paths of a store's write-ahead log files, oldest first.
pub(crate) fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut numbered = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let number = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".log"));
        if let Some(number) = number.and_then(|number| number.parse::<u64>().ok()) {
            numbered.push((number, path));
        }
    }
    numbered.sort_unstable();
    Ok(numbered.into_iter().map(|(_, path)| path).collect())
}

/// Returns a store's log files, oldest first, each with its written length excluding preallocation.
/// Used by tests that simulate a power loss.
#[cfg(any(test, feature = "simulated"))]
pub fn written_logs(dir: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let with_length =
        |path: PathBuf| fs::read(&path).map(|bytes| (path, written_length(&bytes) as u64));
    files(dir)?.into_iter().map(with_length).collect()
}

/// Copies a store to an empty directory and cuts `lost` bytes off its logs. Zero simulates a
/// process crash; more simulates a power loss.
#[cfg(any(test, feature = "simulated"))]
pub fn crashed_copy(from: &Path, to: &Path, lost: u64) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        fs::copy(entry.path(), to.join(entry.file_name()))?;
    }
    for (log, written) in written_logs(to)? {
        fs::File::options().write(true).open(log)?.set_len(written.saturating_sub(lost))?;
    }
    Ok(())
}

/// Returns the number of bytes that were written to a write-ahead log file, without the
/// preallocated zeros at its end. Records with an invalid checksum count as written.
#[cfg(any(test, feature = "simulated"))]
fn written_length(bytes: &[u8]) -> usize {
    let mut offset = 0;
    let mut end = 0;
    loop {
        let left = BLOCK - offset % BLOCK;
        if left < RECORD_HEADER {
            offset += left;
        }
        match bytes.get(offset..offset + RECORD_HEADER) {
            Some(&[_, _, _, _, low, high, kind]) if kind != 0 => {
                offset += RECORD_HEADER + usize::from(u16::from_le_bytes([low, high]));
                end = offset.min(bytes.len());
            }
            _ => return end,
        }
    }
}

/// Looks for damage that RocksDB would silently ignore on opening.
pub(crate) fn check(dir: &Path) -> io::Result<Option<Damage>> {
    // `last_sequence` is the sequence number of the last change that RocksDB can replay. `damage`
    // is the damaged part at which the replay would stop.
    let mut last_sequence: Option<u64> = None;
    let mut damage: Option<Damage> = None;
    // True if a batch after the damage leaves a gap in the sequence numbers.
    let mut is_gap = false;

    for path in files(dir)? {
        let bytes = fs::read(&path)?;
        for batch_result in batches(&bytes) {
            let header = match batch_result {
                Ok(batch) => Header::of(&batch),
                Err(offset) => {
                    damage.get_or_insert_with(|| Damage {
                        path: path.clone(),
                        offset: offset as u64,
                        lost_synced_data: false,
                    });
                    continue;
                }
            };
            let Some(header) = header else { continue };

            // Earlier damage is harmless if this batch continues the sequence numbers without a
            // gap. That happens after a full disk: the failed write leaves a partial record, and
            // RocksDB continues in a new file without losing data.
            if damage.is_none()
                || last_sequence.is_some_and(|last_sequence| header.sequence <= last_sequence + 1)
            {
                damage = None;
                is_gap = false;
                last_sequence = last_sequence.max(Some(header.last_sequence()));
            } else if header.synced.is_some_and(|synced| {
                last_sequence.is_none_or(|last_sequence| synced > last_sequence)
            }) {
                return Ok(damage.map(|damage| Damage { lost_synced_data: true, ..damage }));
            } else {
                is_gap = true;
            }
        }
    }

    Ok(if is_gap { damage } else { None })
}

/// The header of a batch.
struct Header {
    sequence: u64,
    changes: u32,
    /// The sync marker that the batch contains, if any: the sequence number of the last write that
    /// was durable when this batch was written.
    synced: Option<u64>,
}

impl Header {
    fn of(batch: &[u8]) -> Option<Self> {
        let (header, changes) = batch.split_at_checked(BATCH_HEADER)?;
        let mut changes = Changes { rest: changes };
        let synced = match changes.next() {
            Some(Operation::Put { family: 0, key, value }) if key == SYNCED_KEY => {
                value.try_into().ok().map(u64::from_be_bytes)
            }
            _ => None,
        };
        Some(Self {
            sequence: u64::from_le_bytes(header[..8].try_into().ok()?),
            changes: u32::from_le_bytes(header[8..].try_into().ok()?),
            synced,
        })
    }

    fn last_sequence(&self) -> u64 {
        (self.sequence + u64::from(self.changes)).saturating_sub(1)
    }
}

/// Iterates over a batch's changes, up to the first change of an unknown type.
pub(crate) fn operations(batch: &[u8]) -> impl Iterator<Item = Operation> + '_ {
    Changes { rest: batch.get(BATCH_HEADER..).unwrap_or_default() }
}

struct Changes<'a> {
    rest: &'a [u8],
}

impl Changes<'_> {
    fn byte(&mut self) -> Option<u8> {
        let (first, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(*first)
    }

    /// Reads a varint.
    fn varint(&mut self) -> Option<u32> {
        let mut number = 0_u32;
        for shift in (0..32).step_by(7) {
            let byte = self.byte()?;
            number |= u32::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(number);
            }
        }
        None
    }

    fn length_prefixed(&mut self) -> Option<Vec<u8>> {
        let length = self.varint()? as usize;
        let (bytes, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(bytes.to_owned())
    }
}

impl Iterator for Changes<'_> {
    type Item = Operation;

    fn next(&mut self) -> Option<Operation> {
        // The tag is RocksDB's `ValueType`. A column family number follows, except for the default
        // family.
        let tag = self.byte()?;
        let family = if matches!(tag, 0x04 | 0x05 | 0x0e) { self.varint()? } else { 0 };
        match tag {
            0x00 | 0x04 => Some(Operation::Delete { family, key: self.length_prefixed()? }),
            0x01 | 0x05 => Some(Operation::Put {
                family,
                key: self.length_prefixed()?,
                value: self.length_prefixed()?,
            }),
            0x0e | 0x0f => Some(Operation::DeleteRange {
                family,
                from: self.length_prefixed()?,
                to: self.length_prefixed()?,
            }),
            _ => None,
        }
    }
}

/// Returns the batches of one file in order, with an error offset for each damaged part.
pub(crate) fn batches(bytes: &[u8]) -> Vec<Result<Vec<u8>, usize>> {
    let mut results = Vec::new();
    // The start offset and data of the batch being reassembled.
    let mut partial: Option<(usize, Vec<u8>)> = None;
    let mut position = 0;

    while position < bytes.len() {
        let left = BLOCK - position % BLOCK;
        if left < RECORD_HEADER {
            position += left;
            continue;
        }

        let Some((kind, data)) = record(bytes, position) else {
            results.push(Err(partial.take().map_or(position, |(began, _)| began)));
            // Most files end with preallocated zeros.
            if bytes[position..].iter().all(|byte| *byte == 0) {
                return results;
            }
            let next = (position + 1..bytes.len()).find(|offset| {
                record(bytes, *offset).is_some_and(|(kind, _)| matches!(kind, FULL..=LAST))
            });
            match next {
                Some(next) => position = next,
                None => return results,
            }
            continue;
        };

        match (kind, partial.take()) {
            (FULL | FIRST, Some((began, _))) => {
                results.push(Err(began));
                // This record starts a new batch, but the previous batch never ended and was just
                // reported as damaged. Process this record again, now that no batch is in progress.
                continue;
            }
            (FULL, None) => results.push(Ok(data.to_owned())),
            (FIRST, None) => partial = Some((position, data.to_owned())),
            (MIDDLE, Some((began, mut batch))) => {
                batch.extend_from_slice(data);
                partial = Some((began, batch));
            }
            (LAST, Some((_, mut batch))) => {
                batch.extend_from_slice(data);
                results.push(Ok(batch));
            }
            (MIDDLE | LAST, None) => results.push(Err(position)),
            // Other record types hold file metadata.
            (_, kept) => partial = kept,
        }
        position += RECORD_HEADER + data.len();
    }

    if let Some((began, _)) = partial {
        results.push(Err(began));
    }
    results
}

/// Returns the type and data of the record at `offset`, if it is valid.
fn record(bytes: &[u8], offset: usize) -> Option<(u8, &[u8])> {
    let left = BLOCK - offset % BLOCK;
    let header = bytes.get(offset..offset + RECORD_HEADER)?;
    let length = usize::from(u16::from_le_bytes([header[4], header[5]]));
    let kind = header[6];
    if kind == 0 || RECORD_HEADER + length > left {
        return None;
    }
    let data = bytes.get(offset + RECORD_HEADER..offset + RECORD_HEADER + length)?;
    let checksum = u32::from_le_bytes([header[0], header[1], header[2], header[3]]);
    (masked(crc32c(crc32c(0, &[kind]), data)) == checksum).then_some((kind, data))
}

/// Masks a checksum as RocksDB does, which keeps CRCs effective on data that contains CRCs.
fn masked(crc: u32) -> u32 {
    crc.rotate_right(15).wrapping_add(0xa282_ead8)
}

/// Extends the CRC-32C (Castagnoli) checksum `before` with `bytes`.
fn crc32c(before: u32, bytes: &[u8]) -> u32 {
    let step =
        |crc: u32, byte: &u8| CRC_TABLE[((crc ^ u32::from(*byte)) & 0xff) as usize] ^ crc >> 8;
    !bytes.iter().fold(!before, step)
}

const CRC_TABLE: [u32; 256] = {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = byte as u32;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 1 == 1 { crc >> 1 ^ 0x82f6_3b78 } else { crc >> 1 };
            bit += 1;
        }
        table[byte] = crc;
        byte += 1;
    }
    table
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_matches_crc32c_test_vectors() {
        // The first test vector is from RFC 3720, appendix B.4.
        assert_eq!(crc32c(0, &[0; 32]), 0x8a91_36aa);
        assert_eq!(crc32c(0, b"123456789"), 0xe306_9283);
        assert_eq!(crc32c(crc32c(0, b"1234"), b"56789"), 0xe306_9283);
    }

    #[test]
    fn garbage_yields_no_batches() {
        for bytes in [vec![], vec![0; 100_000], vec![0xff; 70_000]] {
            assert!(batches(&bytes).iter().all(Result::is_err));
        }
        assert_eq!(operations(&[0; 5]).count(), 0);
        assert_eq!(operations(&[0xff; 50]).count(), 0);
    }
}
