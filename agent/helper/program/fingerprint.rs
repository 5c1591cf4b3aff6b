//! Detects that a file was truncated or overwritten while it was copied. A file that has only
//! grown, such as a log, still gives a valid copy of its earlier state.

use std::fs::File;
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, Read, Seek, Write};
use std::time::SystemTime;

/// A hash of the bytes that were copied from the start of a file. Write those bytes to it.
#[derive(Debug)]
pub struct Fingerprint {
    /// The file's size and modification time before the copy.
    version: (u64, SystemTime),
    hasher: DefaultHasher,
    bytes: u64,
}

impl Fingerprint {
    /// Begins a copy. Call it before the first read.
    pub fn new(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        let version = (metadata.len(), metadata.modified()?);
        Ok(Fingerprint { version, hasher: DefaultHasher::new(), bytes: 0 })
    }

    /// Returns whether the file still begins with the copied bytes. Reads them again if the file
    /// was modified.
    pub fn matches(&self, mut file: &File) -> io::Result<bool> {
        let mut current = Fingerprint::new(file)?;
        if current.version == self.version {
            return Ok(true);
        }
        file.rewind()?;
        io::copy(&mut file.take(self.bytes), &mut current)?;
        Ok(current.hasher.finish() == self.hasher.finish())
    }
}

impl Write for Fingerprint {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.hasher.write(data);
        self.bytes += data.len() as u64;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
