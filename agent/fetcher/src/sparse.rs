//! Writes sparse files.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// Writes a new file sequentially. Chunks of zeros become holes, so a sparse source cannot fill the
/// disk.
pub(crate) struct SparseWriter<'a> {
    file: &'a File,
    length: u64,
}

impl<'a> SparseWriter<'a> {
    pub(crate) fn new(file: &'a File) -> SparseWriter<'a> {
        SparseWriter { file, length: 0 }
    }

    pub(crate) fn write(&mut self, chunk: &[u8]) -> io::Result<()> {
        if chunk.iter().any(|byte| *byte != 0) {
            self.file.write_all_at(chunk, self.length)?;
        }
        self.length += chunk.len() as u64;
        Ok(())
    }

    /// Sets the final length, because the file may end in a hole.
    pub(crate) fn finish(self) -> io::Result<()> {
        self.file.set_len(self.length)
    }
}
