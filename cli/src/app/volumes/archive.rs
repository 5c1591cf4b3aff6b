//! Tells complete tar archives from broken streams.
//!
//! Two blocks of zeros mark the end of an archive. tar itself also succeeds on a stream that breaks
//! between two entries, and writes that marker after it has failed to read a file.

use std::io::{self, BufWriter, Read, Write};
use std::ops::Range;

const BLOCK_BYTES: usize = 512;
/// The field of a header that names its format.
const MAGIC: Range<usize> = 257..262;
/// Size of the end marker with the longest padding that GNU tar adds.
const END_BYTES_MAX: usize = 21 * BLOCK_BYTES;
const BUFFER_BYTES: usize = 64 << 10;

#[derive(Debug, thiserror::Error)]
pub(super) enum ArchiveError {
    #[error("the archive breaks off after {0} bytes, before its end marker")]
    Truncated(u64),
    #[error(
        "the input is not a tar archive; pass a compressed archive through zcat or a similar program"
    )]
    Format,
    #[error("could not read the archive")]
    Read(#[source] io::Error),
    #[error("the archive has no entries; the command that wrote it has probably failed")]
    Empty,
    #[error("data follows the end of the archive; send one undamaged archive")]
    TrailingData,
    #[error("the files do not fit into the volume's {0} MiB; raise or remove its size first")]
    TooLarge(u64),
    #[error("could not write the archive")]
    Write(#[source] io::Error),
}

/// Checks the first header of an archive, and returns the whole stream.
pub(super) fn open(mut from: impl Read) -> Result<impl Read, ArchiveError> {
    let mut block = Vec::new();
    from.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut block).map_err(ArchiveError::Read)?;
    if block.iter().all(|byte| *byte == 0) {
        return Err(ArchiveError::Empty);
    }
    if block.get(MAGIC) != Some(b"ustar") {
        return Err(ArchiveError::Format);
    }
    Ok(io::Cursor::new(block).chain(from))
}

/// Copies an archive, and fails unless it ends with its marker. `size_mb` limits its files.
pub(super) fn copy_complete(
    from: impl Read,
    to: impl Write,
    size_mb: Option<u64>,
) -> Result<(), ArchiveError> {
    let to = BufWriter::with_capacity(BUFFER_BYTES, to);
    let mut tee = Tee { from, to, length: 0, failure: None };
    let parsed = check_entries(&mut tee, size_mb);
    if let Some(failure) = tee.failure {
        return Err(failure);
    }
    parsed?;

    // The parser has stopped after the marker's first block.
    let zeros = count_zeros(tee.from)?;
    if zeros < BLOCK_BYTES as u64 {
        return Err(ArchiveError::Truncated(tee.length + zeros));
    }
    tee.to.write_all(&[0; BLOCK_BYTES]).and_then(|()| tee.to.flush()).map_err(ArchiveError::Write)
}

fn check_entries(archive: impl Read, size_mb: Option<u64>) -> Result<(), ArchiveError> {
    let mut bytes = 0_u64;
    for entry in tar::Archive::new(archive).entries().map_err(ArchiveError::Read)? {
        bytes = bytes.saturating_add(entry.map_err(ArchiveError::Read)?.size());
        // An agent without project quotas may notice the excess only after the import.
        if let Some(size_mb) = size_mb
            && bytes >> 20 >= size_mb
        {
            return Err(ArchiveError::TooLarge(size_mb));
        }
    }
    Ok(())
}

fn count_zeros(rest: impl Read) -> Result<u64, ArchiveError> {
    io::BufReader::new(rest).bytes().try_fold(0, |count, byte| match byte {
        Ok(0) => Ok(count + 1),
        Ok(_) => Err(ArchiveError::TrailingData),
        Err(error) => Err(ArchiveError::Read(error)),
    })
}

/// Copies all but the last bytes of an archive, which include its end marker, and returns these.
pub(super) fn copy_without_end(mut from: impl Read, mut to: impl Write) -> io::Result<Vec<u8>> {
    let mut held = Vec::new();
    while from.by_ref().take(BUFFER_BYTES as u64).read_to_end(&mut held)? > 0 {
        let length = held.len().saturating_sub(END_BYTES_MAX);
        to.write_all(held.drain(..length).as_slice())?;
    }
    Ok(held)
}

/// Writes all that it reads.
struct Tee<R, W> {
    from: R,
    to: W,
    length: u64,
    /// The reason why the reader has seen the end of the stream.
    failure: Option<ArchiveError>,
}

impl<R: Read, W: Write> Read for Tee<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.from.read(buffer)?;
        self.length += length as u64;

        if let Err(error) = self.to.write_all(&buffer[..length]) {
            self.failure = Some(ArchiveError::Write(error));
            return Ok(0);
        }
        if length == 0 && !buffer.is_empty() {
            self.failure = Some(ArchiveError::Truncated(self.length));
        }
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an archive whose files look like end markers.
    fn archive() -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        for name in ["a".repeat(200), "b".to_owned()] {
            let mut header = tar::Header::new_gnu();
            header.set_size(8192);
            archive.append_data(&mut header, name, &[0; 8192][..]).unwrap();
        }
        archive.into_inner().unwrap()
    }

    fn check(archive: &[u8]) -> Result<(), ArchiveError> {
        copy_complete(open(archive)?, io::sink(), Some(1))
    }

    #[test]
    fn refuses_a_stream_that_breaks_at_any_block() {
        let archive = archive();
        for length in (BLOCK_BYTES..archive.len()).step_by(BLOCK_BYTES / 2) {
            let outcome = check(&archive[..length]);
            assert!(matches!(outcome, Err(ArchiveError::Truncated(at)) if at == length as u64));
        }

        let mut copy = Vec::new();
        copy_complete(&*archive, &mut copy, None).unwrap();
        assert_eq!(copy, archive);
    }

    #[test]
    fn refuses_input_that_tar_would_ignore() {
        assert!(matches!(check(&archive().repeat(2)), Err(ArchiveError::TrailingData)));
        assert!(matches!(check(&[0; 10240]), Err(ArchiveError::Empty)));
        assert!(matches!(check(b"\x1f\x8b"), Err(ArchiveError::Format)));
    }

    #[test]
    fn refuses_files_beyond_the_size_of_the_volume() {
        let archive = archive();
        let entries = &archive[..archive.len() - 2 * BLOCK_BYTES];
        assert!(matches!(check(&entries.repeat(64)), Err(ArchiveError::TooLarge(1))));
    }

    #[test]
    fn damaged_header_is_refused_or_copied_unchanged() {
        // A file, a long name, PAX records and a sparse file.
        for kind in *b"0LxS" {
            for position in 0..BLOCK_BYTES {
                for byte in [0, b'7', 0xff] {
                    let mut archive = archive();
                    let mut header = tar::Header::from_byte_slice(&archive[..BLOCK_BYTES]).clone();
                    header.set_entry_type(tar::EntryType::new(kind));
                    // Numeric fields have up to twelve bytes.
                    header.as_mut_bytes()[position..BLOCK_BYTES.min(position + 12)].fill(byte);
                    header.set_cksum();
                    archive[..BLOCK_BYTES].copy_from_slice(header.as_bytes());

                    let mut copy = Vec::new();
                    let outcome = copy_complete(&*archive, &mut copy, None);
                    assert!(outcome.is_err() || copy == archive, "{kind} {position} {byte}");
                }
            }
        }
    }

    #[test]
    fn unfinished_export_cannot_be_imported() {
        let padded = [archive(), vec![0; 19 * BLOCK_BYTES]].concat();
        let mut written = Vec::new();
        let end = copy_without_end(&*padded, &mut written).unwrap();

        assert!(matches!(check(&written), Err(ArchiveError::Truncated(_))));
        assert_eq!([written, end].concat(), padded);
    }
}
