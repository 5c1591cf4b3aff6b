//! Deletions: the whiteout files of an archive, and their form in overlayfs.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use rustix::fs::{FileType, Mode, XattrFlags, fsetxattr, lgetxattr, mknodat};
use rustix::io::Errno;

const OPAQUE_XATTR: &str = "trusted.overlay.opaque";

/// The device number of a whiteout in overlayfs.
pub(super) const WHITEOUT_DEVICE: u64 = 0;

/// A deletion marker in a layer's archive: an entry whose name starts with `.wh.` and that hides
/// files of the lower layers.
pub(super) enum Marker<'a> {
    /// Hides all content that lower layers have in the directory.
    Opaque,
    /// Hides the file or directory with this name in the lower layers.
    Whiteout(&'a OsStr),
    /// The marker has no valid file name after `.wh.`, and is ignored.
    Invalid,
}

impl Marker<'_> {
    pub(super) fn parse(name: &OsStr) -> Option<Marker<'_>> {
        Some(match name.as_bytes().strip_prefix(b".wh.")? {
            b".wh..opq" => Marker::Opaque,
            b"" | b"." | b".." => Marker::Invalid,
            hidden => Marker::Whiteout(OsStr::from_bytes(hidden)),
        })
    }
}

pub(super) fn is_whiteout(metadata: &Metadata) -> bool {
    metadata.file_type().is_char_device() && metadata.rdev() == WHITEOUT_DEVICE
}

pub(super) fn create_whiteout(directory: impl AsFd, name: &OsStr) -> Result<(), Errno> {
    mknodat(directory, name, FileType::CharacterDevice, Mode::empty(), WHITEOUT_DEVICE)
}

pub(super) fn is_opaque(directory: &Path) -> io::Result<bool> {
    match lgetxattr(directory, OPAQUE_XATTR, &mut [0; 1]) {
        Ok(_) => Ok(true),
        Err(Errno::NODATA | Errno::NOTSUP) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

pub(super) fn set_opaque(directory: impl AsFd) -> Result<(), Errno> {
    fsetxattr(directory, OPAQUE_XATTR, b"y", XattrFlags::empty())
}

/// Removes all whiteouts below a directory that became opaque. overlayfs hides whiteouts only in
/// directories that it merges with a lower directory. In an opaque directory it would list them as
/// broken entries.
pub(super) fn remove_whiteouts(directory: &Path) -> io::Result<()> {
    let modified = fs::metadata(directory)?.modified()?;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if is_whiteout(&metadata) {
            fs::remove_file(entry.path())?;
        } else if metadata.is_dir() && !is_opaque(&entry.path())? {
            remove_whiteouts(&entry.path())?;
        }
    }
    File::open(directory)?.set_modified(modified)
}
