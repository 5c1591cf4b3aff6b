//! Limits the size of a ZIP archive's list of entries (its central directory).
//!
//! The whole list is in memory while an archive is unpacked, some 300 bytes for each entry, and several tasks may fetch
//! at a time. So only a list of limited size is read.

use std::cell::Cell;
use std::io::{self, Read, Seek, SeekFrom};
use std::rc::Rc;

use zip::ZipArchive;
use zip::result::ZipError;

/// Opens an archive whose list of entries takes at most `bytes_max` bytes.
///
/// # Errors
/// Fails if the input is not a ZIP archive or its list is too long.
pub(super) fn open<R: Read + Seek>(
    input: R,
    bytes_max: u64,
) -> Result<ZipArchive<Limited<R>>, ZipError> {
    let left = Rc::new(Cell::new(Some(bytes_max)));
    let archive = ZipArchive::new(Limited { input, bytes_max, left: Rc::clone(&left) })?;
    left.set(None);
    Ok(archive)
}

/// A reader that fails after a limited number of bytes.
pub(super) struct Limited<R> {
    input: R,
    bytes_max: u64,
    /// Remaining bytes; `None` once the limit is lifted.
    left: Rc<Cell<Option<u64>>>,
}

impl<R: Read> Read for Limited<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        if let Some(left) = self.left.get() {
            let Some(rest) = left.checked_sub(read as u64) else {
                return Err(io::Error::other(format!(
                    "the zip archive's list of entries takes more than {} MiB",
                    self.bytes_max >> 20
                )));
            };
            self.left.set(Some(rest));
        }
        Ok(read)
    }
}

impl<R: Seek> Seek for Limited<R> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.input.seek(position)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Cursor, Write};

    use super::*;

    /// Regression test: five archives with two million entries each took 1.6 GB of the agent's memory.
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
        let mut short = open(archive(10), 16 << 20).unwrap();
        let mut content = String::new();
        short.by_index(9).unwrap().read_to_string(&mut content).unwrap();
        assert_eq!(content, "content");
        let refused = open(archive(300), 16 << 20).err().expect("18 MB of names");
        assert!(refused.to_string().contains("more than 16 MiB"), "{refused}");
    }
}
