//! Limits the size of a ZIP archive's list of entries (its central directory).
//!
//! The whole list is in memory while an archive is unpacked, some 300 bytes for each entry, and
//! several tasks may fetch at a time. So only a list of limited size is read. The same limit bounds
//! the work of searching for the list.

use std::cell::Cell;
use std::io::{self, Read, Seek, SeekFrom};
use std::rc::Rc;

use zip::ZipArchive;
use zip::result::ZipError;

/// Layout of the record that ends a ZIP64 archive's list of entries: the record's signature, the
/// offset of the field with the record's size, and the offset of the field with the number of
/// entries. Both fields are eight bytes long.
const END_SIGNATURE: &[u8] = b"PK\x06\x06";
const END_SIZE_OFFSET: usize = 4;
const END_ENTRIES_OFFSET: usize = 32;

/// Minimum size in bytes of an entry in the list.
const ENTRY_BYTES_MIN: u64 = 46;

/// Number of bytes that each seek counts towards the read limit. The zip crate seeks to every
/// signature that it finds while it searches for the list, and a file can hold a signature every
/// four bytes. An ordinary archive needs only a few seeks.
const SEEK_BYTES: u64 = 512;

/// Opens an archive whose list of entries takes at most `bytes_max` bytes.
///
/// # Errors
/// Fails if the input is not a ZIP archive or its list is too long.
pub(crate) fn open<R: Read + Seek>(
    input: R,
    bytes_max: u64,
) -> Result<ZipArchive<LimitedReader<R>>, ZipError> {
    let bytes_left = Rc::new(Cell::new(Some(bytes_max)));
    let archive =
        ZipArchive::new(LimitedReader { input, bytes_max, bytes_left: Rc::clone(&bytes_left) })?;
    bytes_left.set(None);
    Ok(archive)
}

/// A reader that fails after a limited number of bytes.
pub(crate) struct LimitedReader<R> {
    input: R,
    bytes_max: u64,
    /// Number of bytes that may still be read. `None` means no limit, and is set once the archive's
    /// list of entries has been read.
    bytes_left: Rc<Cell<Option<u64>>>,
}

impl<R> LimitedReader<R> {
    /// Counts `bytes` towards the limit, and fails if they exceed it.
    fn charge(&self, bytes: u64) -> io::Result<()> {
        let Some(bytes_left) = self.bytes_left.get() else {
            return Ok(());
        };
        self.bytes_left.set(Some(bytes_left.saturating_sub(bytes)));
        if bytes > bytes_left {
            return Err(io::Error::other(format!(
                "the zip archive is damaged, or its list of entries takes more than {} MiB",
                self.bytes_max >> 20
            )));
        }
        Ok(())
    }
}

impl<R: Read> Read for LimitedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes_read = self.input.read(buffer)?;
        self.charge(bytes_read as u64)?;
        Ok(bytes_read)
    }
}

impl<R: Read + Seek> Seek for LimitedReader<R> {
    /// Makes the next read fail if the new position holds a ZIP64 end record that announces a list
    /// of more than `bytes_max` bytes. The zip crate seeks to that record, and allocates memory for
    /// the announced sizes before it reads any entry.
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.charge(SEEK_BYTES)?;
        let offset = self.input.seek(position)?;
        if self.bytes_left.get().is_some() && matches!(position, SeekFrom::Start(_)) {
            let mut record = [0; END_ENTRIES_OFFSET + 8];
            let is_complete = self.input.read_exact(&mut record).is_ok();
            if is_complete && announced_bytes(&record) > self.bytes_max {
                self.bytes_left.set(Some(0));
            }
            self.input.seek(position)?;
        }
        Ok(offset)
    }
}

/// Returns a lower bound for the size in bytes of the archive's list of entries, computed from the
/// counts in a ZIP64 end record. Returns 0 if `record` is not a ZIP64 end record.
fn announced_bytes(record: &[u8]) -> u64 {
    if !record.starts_with(END_SIGNATURE) {
        return 0;
    }
    let field =
        |offset: usize| record[offset..].first_chunk().copied().map_or(0, u64::from_le_bytes);
    field(END_ENTRIES_OFFSET).saturating_mul(ENTRY_BYTES_MIN).saturating_add(field(END_SIZE_OFFSET))
}

#[cfg(test)]
mod tests {
    use std::io::{Cursor, Write};

    use super::*;

    /// Regression test: five archives with two million entries each took 1.6 GB of the agent's
    /// memory.
    #[test]
    fn refuses_an_archive_with_a_long_list() {
        let archive = |names: usize| {
            let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
            let name = "x".repeat(60_000);
            for number in 0..names {
                let options = zip::write::SimpleFileOptions::default();
                zip.start_file(format!("{number}{name}"), options).unwrap();
                zip.write_all(b"content").unwrap();
            }
            zip.finish().unwrap()
        };

        let mut short_archive = open(archive(10), 16 << 20).unwrap();
        let mut content = String::new();
        short_archive.by_index(9).unwrap().read_to_string(&mut content).unwrap();
        assert_eq!(content, "content");

        let error = open(archive(300), 16 << 20).err().expect("18 MB of names");
        assert!(error.to_string().contains("more than 16 MiB"), "{error}");
    }

    /// Regression test: searching a file full of zip signatures took three seconds of CPU time per
    /// megabyte.
    #[test]
    fn stops_searching_a_file_full_of_signatures() {
        // An end record that announces one entry in a list of zero bytes at offset 0.
        let end = b"PK\x05\x06\0\0\0\0\x01\0\x01\0\0\0\0\0\0\0\0\0\0\0";
        let mut file = Cursor::new([b"PK\x01\x02".repeat(100_000), end.repeat(100)].concat());
        let error = open(&mut file, 2 << 20).err().expect("too many signatures");
        assert!(error.to_string().contains("more than 2 MiB"), "{error}");
        assert!(file.position() < 20_000, "searched up to {}", file.position());
    }

    /// Regression test: a sparse file of 64 GiB that announced a billion entries could take 2 GiB
    /// of the agent's memory.
    #[test]
    fn refuses_an_archive_that_announces_a_long_list() {
        let entries = 50_000_u64;
        let end = entries * (ENTRY_BYTES_MIN + 1);
        let mut archive = vec![0_u8; end as usize];
        archive.extend(END_SIGNATURE);
        archive.extend(44_u64.to_le_bytes());
        archive.extend([0_u8; 12]);
        for field in [entries, entries, entries * ENTRY_BYTES_MIN, entries] {
            archive.extend(field.to_le_bytes());
        }

        // The locator of the ZIP64 record, and the ordinary end record.
        archive.extend(b"PK\x06\x07\0\0\0\0");
        archive.extend(end.to_le_bytes());
        archive.extend(b"\x01\0\0\0PK\x05\x06\0\0\0\0");
        archive.extend([0xff_u8; 12]);
        archive.extend([0_u8; 2]);

        let error = open(Cursor::new(archive), 2 << 20).err().expect("2.3 MB of entries");
        assert!(error.to_string().contains("more than 2 MiB"), "{error}");
    }
}
