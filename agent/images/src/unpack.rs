//! Unpacks a layer into a directory that overlayfs can use as a lower layer.
//!
//! The archive is untrusted. The unpacker resolves symbolic links itself, as if the layer were the
//! root directory, and gives the kernel only paths without links and without `..`. It opens them
//! with `openat2`, which enforces that.
//!
//! - Reading: `stream` (decompression and digests), `tar_reader`, `pax`, `sparse`.
//! - Writing: `layer` (the rules for each kind of entry), `directory`, `attributes`, `whiteouts`.
//! - Lower layers: `merged_view`, `path`.
//! - Volumes: `copy`.

mod attributes;
mod copy;
mod directory;
mod error;
mod layer;
mod merged_view;
mod path;
mod pax;
mod sparse;
mod stream;
mod tar_reader;
mod whiteouts;

use std::io::{self, BufRead};
use std::path::{Path, PathBuf};

pub use copy::DirectoryCopy;
pub use error::UnpackError;
pub(crate) use merged_view::MergedView;
pub(crate) use path::clean;
pub(crate) use stream::{LayerExpectations, check_cancelled, read_layer};
pub use tar_reader::{Entry, Kind, TarReader};

use layer::LayerWriter;

/// Limits for one layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnpackLimits {
    /// Maximum number of entries, including the parent directories that the archive omits.
    pub entries_max: u64,
    /// Maximum size of the unpacked files in bytes. Holes of sparse files do not count.
    pub bytes_max: u64,
    /// Whether to create device nodes. Otherwise they are skipped.
    pub allow_devices: bool,
}

impl Default for UnpackLimits {
    /// Returns limits that are several times the size of the largest public layers.
    fn default() -> UnpackLimits {
        UnpackLimits { entries_max: 4_000_000, bytes_max: 256 << 30, allow_devices: false }
    }
}

/// Unpacks an uncompressed tar archive into the empty directory `target`. `lower` lists the
/// unpacked layers below it, bottom first; they are only read. Returns the approximate disk usage
/// in bytes. Needs root.
///
/// # Errors
/// Fails if the archive is damaged, exceeds a limit, or cannot be written. The caller must then
/// delete `target`.
pub fn unpack(
    archive: impl BufRead,
    target: &Path,
    lower: &[PathBuf],
    limits: UnpackLimits,
) -> Result<u64, UnpackError> {
    unpack_guarded(archive, None, target, lower, limits, &mut |_| Ok(()))
}

/// Unpacks like [`unpack`], and calls `reserve` with the approximate disk usage of each write
/// before making it. Unpacking stops if `reserve` returns an error.
///
/// Counting the bytes of the archive would not be enough: a tiny entry can make the unpacker copy a
/// huge file from a lower layer, or create many parent directories.
///
/// A `subdirectory` of the archive becomes the root of the layer, and all entries outside it are
/// skipped.
pub(crate) fn unpack_guarded(
    archive: impl BufRead,
    subdirectory: Option<&str>,
    target: &Path,
    lower: &[PathBuf],
    limits: UnpackLimits,
    reserve: &mut dyn FnMut(u64) -> io::Result<()>,
) -> Result<u64, UnpackError> {
    let mut archive = TarReader::new(archive);
    let mut layer = LayerWriter::new(target, lower, limits, reserve)?;
    while let Some(mut entry) = archive.next_entry()? {
        if let Some(root) = subdirectory {
            let relative = |path: &Path| clean(path).strip_prefix(root).map(Path::to_owned).ok();
            let Some(path) = relative(&entry.path) else { continue };
            if let Kind::HardLink { target } = &mut entry.kind {
                let rule = "is a hard link to a file outside the root file system";
                *target = relative(target).ok_or_else(|| UnpackError::refused(&path, rule))?;
            }
            entry.path = path;
        }
        layer.add(&entry, &mut archive)?;
    }
    layer.finish()
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::ErrorKind;

    use tar::{EntryType, Header};
    use tempfile::TempDir;

    use super::*;

    /// Regression test: a tar entry without content, such as a hard link to a large file of a lower
    /// layer, could write enough data to fill the disk. Cancelling the pull did not stop that
    /// write.
    #[test]
    fn reserves_space_for_data_that_is_not_in_the_archive() {
        let lower = TempDir::new().unwrap();
        File::create(lower.path().join("sparse")).unwrap().set_len(8 << 20).unwrap();
        let lower = [lower.path().to_owned()];
        let deep = format!("{}link", "d/".repeat(40));

        for (kind, path) in [(EntryType::Link, "link"), (EntryType::Symlink, deep.as_str())] {
            let mut header = Header::new_gnu();
            header.set_entry_type(kind);
            header.set_path(path).unwrap();
            header.set_link_name("sparse").unwrap();
            header.set_cksum();

            let mut free_bytes: u64 = 64 << 10;
            let mut reserve = |bytes: u64| -> io::Result<()> {
                free_bytes = free_bytes.checked_sub(bytes).ok_or(ErrorKind::StorageFull)?;
                Ok(())
            };
            let target = TempDir::new().unwrap();
            let limits = UnpackLimits::default();
            let archive = &header.as_bytes()[..];

            let result = unpack_guarded(archive, None, target.path(), &lower, limits, &mut reserve);
            let Err(UnpackError::Entry { source, .. }) = &result else { panic!("{result:?}") };
            assert_eq!(source.kind(), ErrorKind::StorageFull);
            assert_eq!(fs::metadata(target.path().join("sparse")).map_or(0, |file| file.len()), 0);
        }
    }
}
