//! The archive that a build task reads, and the hash of its content.

use std::fs::Metadata;
use std::io::{self, Read, Write};
use std::path::Path;
use std::time::UNIX_EPOCH;

use mezzo_builds::BuildTask;
use sha2::{Digest, Sha256};
use tar::{Builder, EntryType, Header};

use crate::task::session::FileContent;

/// Writes a tar archive whose entries belong to root, and hashes them.
///
/// The hash covers names, kinds, modes and contents. It omits the times, so that a fresh checkout
/// of the same commit needs no build.
pub(super) struct Archive<W: Write> {
    builder: Builder<W>,
    hasher: Sha256,
    files: u64,
    bytes: u64,
}

/// The description of a complete archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Summary {
    /// The hash as 64 hexadecimal digits.
    pub(super) hash: String,
    /// Number of regular files.
    pub(super) files: u64,
    /// Size of all regular files.
    pub(super) bytes: u64,
}

impl<W: Write> Archive<W> {
    /// Begins an archive whose hash also covers `settings`.
    pub(super) fn new(output: W, settings: &[u8]) -> Self {
        let mut archive =
            Archive { builder: Builder::new(output), hasher: Sha256::new(), files: 0, bytes: 0 };
        archive.hash_field(settings);
        archive
    }

    /// Adds a directory, without its content. `modified` is in seconds since 1970.
    pub(super) fn add_directory(
        &mut self,
        name: &Path,
        mode: u32,
        modified: u64,
    ) -> io::Result<()> {
        let mut header = self.begin_entry(EntryType::Directory, name, mode, modified, 0);
        self.builder.append_data(&mut header, name, io::empty())
    }

    /// Adds the content of `source`. Fails if that file changes meanwhile.
    pub(super) fn add_file(&mut self, name: &Path, mode: u32, source: &Path) -> io::Result<()> {
        let content = FileContent::open(source)?;
        let size = content.metadata().len();
        let modified = modification_time(content.metadata());
        self.files += 1;
        self.bytes += size;

        let mut header = self.begin_entry(EntryType::Regular, name, mode, modified, size);
        let hashed = HashedReader { reader: content, hasher: &mut self.hasher };
        self.builder.append_data(&mut header, name, hashed)
    }

    /// Adds a symbolic link.
    pub(super) fn add_link(&mut self, name: &Path, target: &Path, modified: u64) -> io::Result<()> {
        let mut header = self.begin_entry(EntryType::Symlink, name, 0o777, modified, 0);
        self.hash_field(target.as_os_str().as_encoded_bytes());
        self.builder.append_link(&mut header, name, target)
    }

    /// Adds the entry that tells the task that no file is missing.
    pub(super) fn finish(mut self) -> io::Result<Summary> {
        let name = Path::new(BuildTask::END_ENTRY);
        let mut header = self.begin_entry(EntryType::Regular, name, 0o644, 0, 0);
        self.builder.append_data(&mut header, name, io::empty())?;
        self.builder.into_inner()?.flush()?;

        let hash = hex::encode(self.hasher.finalize());
        Ok(Summary { hash, files: self.files, bytes: self.bytes })
    }

    /// Hashes the description of an entry, and returns its header.
    fn begin_entry(
        &mut self,
        kind: EntryType,
        name: &Path,
        mode: u32,
        modified: u64,
        size: u64,
    ) -> Header {
        self.hash_field(name.as_os_str().as_encoded_bytes());
        self.hasher.update([kind.as_byte()]);
        self.hasher.update(mode.to_le_bytes());
        self.hasher.update(size.to_le_bytes());

        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(modified);
        header.set_size(size);
        header
    }

    /// Hashes `field` with its length, so that no byte can pass for a part of the next field.
    fn hash_field(&mut self, field: &[u8]) {
        self.hasher.update((field.len() as u64).to_le_bytes());
        self.hasher.update(field);
    }
}

/// Returns the seconds since 1970, or 0 if the time is earlier or unknown.
pub(super) fn modification_time(metadata: &Metadata) -> u64 {
    let time = metadata.modified().unwrap_or(UNIX_EPOCH);
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

struct HashedReader<'h, R> {
    reader: R,
    hasher: &'h mut Sha256,
}

impl<R: Read> Read for HashedReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.reader.read(buffer)?;
        self.hasher.update(&buffer[..length]);
        Ok(length)
    }
}
