//! Downloaded blobs. A blob stays on disk until it is unpacked, so that an interrupted download can
//! resume.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use super::index::{BlobEntry, now_micros};
use super::{ImageStore, SpaceGuard, StoreError};
use crate::digest::{Digest, Hasher};
use crate::manifest::Descriptor;

const READ_BUFFER_BYTES: usize = 256 << 10;

/// Identifies a blob together with the registry host that serves it, so that pulls from different
/// hosts never share a download. If they did, a malicious registry could corrupt the partial
/// download of another registry's private blob. It could also steal that blob: it would list the
/// blob in its own image, and supply only the last byte that the partial download lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Origin(Digest);

impl Origin {
    pub(crate) fn new(host: &str, blob: &Descriptor) -> Origin {
        Origin(Digest::of(format!("{host} {} {}", blob.digest, blob.size)))
    }
}

/// A shared handle to the download file of a layer. Garbage collection keeps the file while a pull
/// has this handle. A pull holds the mutex while it downloads or unpacks the file, so other pulls
/// wait for its result.
pub(crate) type Blob = Arc<Mutex<BlobFile>>;

/// The file of a blob. All methods block.
pub(crate) struct BlobFile {
    path: PathBuf,
    /// The hash of the file's content. `None` before the first use and after a failed write.
    hasher: Option<Hasher>,
}

impl BlobFile {
    pub(super) fn new_shared(path: PathBuf) -> Blob {
        Arc::new(Mutex::new(BlobFile { path, hasher: None }))
    }

    /// Parses the name of a blob's file, `ORIGIN.NUMBER`. The number makes each name unique, so
    /// that a new download of a blob can start while the blob's old file is still being deleted.
    pub(super) fn parse_name(path: &Path) -> Option<(Origin, u64)> {
        let (origin, number) = path.file_name()?.to_str()?.split_once('.')?;
        Some((Origin(Digest::from_hex(origin).ok()?), number.parse().ok()?))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the length and the digest of the content so far. The first call reads the whole
    /// file.
    pub(crate) fn length_and_digest(&mut self) -> Result<(u64, Digest), StoreError> {
        let hasher = self.take_hasher()?;
        let hasher = self.hasher.insert(hasher);
        Ok((hasher.length(), hasher.digest()))
    }

    pub(crate) fn append(
        &mut self,
        chunks: impl Iterator<Item = impl AsRef<[u8]>>,
        mut space: SpaceGuard<'_>,
    ) -> Result<(), StoreError> {
        let mut hasher = self.take_hasher()?;
        let appended = self.open().and_then(|mut file| {
            for chunk in chunks {
                space.take(chunk.as_ref().len() as u64)?;
                hasher.update(chunk.as_ref());
                file.write_all(chunk.as_ref())?;
            }
            Ok(())
        });
        appended.map_err(StoreError::io("write", &self.path))?;

        self.hasher = Some(hasher);
        Ok(())
    }

    pub(crate) fn clear(&mut self) -> Result<(), StoreError> {
        self.hasher = None;
        File::create(&self.path).map(drop).map_err(StoreError::io("truncate", &self.path))
    }

    fn take_hasher(&mut self) -> Result<Hasher, StoreError> {
        match self.hasher.take() {
            Some(hasher) => Ok(hasher),
            None => self.open().and_then(hash).map_err(StoreError::io("read", &self.path)),
        }
    }

    fn open(&self) -> io::Result<File> {
        File::options().read(true).append(true).create(true).open(&self.path)
    }
}

fn hash(file: File) -> io::Result<Hasher> {
    let mut reader = BufReader::with_capacity(READ_BUFFER_BYTES, file);
    let mut hasher = Hasher::default();
    loop {
        let bytes = reader.fill_buf()?;
        let length = bytes.len();
        if length == 0 {
            return Ok(hasher);
        }
        hasher.update(bytes);
        reader.consume(length);
    }
}

impl ImageStore {
    /// Writes a download whose digest is unknown, and which therefore cannot be shared or resumed.
    /// Returns the file and its length. The file has no name, so closing it frees its space.
    pub(crate) fn unnamed_file(
        &self,
        chunks: impl Iterator<Item = impl AsRef<[u8]>>,
    ) -> Result<(File, u64), StoreError> {
        let path = self.paths.blobs.join(self.file_numbers.next().to_string());
        let written = File::create_new(&path).and_then(|mut file| {
            fs::remove_file(&path)?;
            let mut space = SpaceGuard::new(self);
            for chunk in chunks {
                space.take(chunk.as_ref().len() as u64)?;
                file.write_all(chunk.as_ref())?;
            }
            file.stream_position().map(|length| (file, length))
        });
        written.map_err(StoreError::io("write", &path))
    }

    /// Returns the handle to a blob's download file, which protects the file from garbage
    /// collection. Does no I/O: the file is created on first use.
    pub(crate) fn blob(&self, origin: Origin) -> Blob {
        let mut index = self.index.lock();
        let entry = index.blobs.entry(origin).or_insert_with(|| {
            let name = format!("{}.{}", origin.0.hex(), self.file_numbers.next());
            BlobEntry {
                blob: BlobFile::new_shared(self.paths.blobs.join(name)),
                last_used_micros: 0,
            }
        });
        entry.last_used_micros = now_micros();
        entry.blob.clone()
    }
}
