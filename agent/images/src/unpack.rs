//! Unpacks a layer into a directory that overlayfs can use as a lower layer.
//!
//! The archive is untrusted. The unpacker resolves symbolic links itself, as if the layer were the root directory, and
//! gives the kernel only paths without links and without `..`. It opens them with `openat2`, which enforces that.
//!
//! - Reading: `stream` (decompression and digests), `tar_reader`, `pax`, `sparse`.
//! - Writing: `layer` (the rules for each kind of entry), `directory`, `attributes`, `whiteouts`.
//! - Lower layers: `merged_view`, `path`.

mod attributes;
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

use std::io::BufRead;
use std::path::{Path, PathBuf};

pub use error::UnpackError;
pub(crate) use merged_view::MergedView;
pub(crate) use path::clean;
pub(crate) use stream::{Expected, read_layer};
pub(crate) use tar_reader::{Kind, TarReader};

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

/// Unpacks an uncompressed tar archive into the empty directory `target`. `lower` lists the unpacked layers below it,
/// bottom first; they are only read. Returns the approximate disk usage in bytes. Needs root.
///
/// # Errors
/// Fails if the archive is damaged, exceeds a limit, or cannot be written. The caller must then delete `target`.
pub fn unpack(
    archive: impl BufRead,
    target: &Path,
    lower: &[PathBuf],
    limits: UnpackLimits,
) -> Result<u64, UnpackError> {
    let mut archive = TarReader::new(archive);
    let mut layer = LayerWriter::new(target, lower, limits)?;
    while let Some(entry) = archive.next_entry()? {
        layer.add(&entry, &mut archive)?;
    }
    layer.finish()
}
