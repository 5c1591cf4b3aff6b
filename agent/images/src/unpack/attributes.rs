//! Owner, mode, time and extended attributes of a file.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;

use rustix::fs::{
    AtFlags, Gid, Mode, Timespec, Timestamps, Uid, XattrFlags, chmodat, chownat, fchmod, fchown,
    fgetxattr, flistxattr, fremovexattr, fsetxattr, fstatvfs, futimens, utimensat,
};
use rustix::io::Errno;

use super::merged_view::Node;

const DEFAULT_ACL: &[u8] = b"system.posix_acl_default";

/// Linux's size limit for the value of an extended attribute, and for a file's list of attribute
/// names.
const XATTR_BYTES_MAX: usize = 64 << 10;

/// The name and the value of an extended attribute.
pub(super) type Xattr = (Vec<u8>, Vec<u8>);

#[derive(Debug, Clone)]
pub(super) struct Attributes {
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mode: u32,
    pub(super) modified: Timespec,
    pub(super) xattrs: Vec<Xattr>,
}

impl Attributes {
    /// Default attributes of a parent directory that has no entry in any layer.
    pub(super) const IMPLICIT_DIRECTORY: Attributes = Attributes {
        uid: 0,
        gid: 0,
        mode: 0o755,
        modified: Timespec { tv_sec: 0, tv_nsec: 0 },
        xattrs: Vec::new(),
    };

    /// Reads the attributes of a file in a lower layer.
    pub(super) fn of(node: &Node<'_>) -> io::Result<Attributes> {
        let metadata = &node.metadata;
        let has_xattrs = metadata.is_file() || metadata.is_dir();
        Ok(Attributes {
            uid: metadata.uid(),
            gid: metadata.gid(),
            mode: metadata.mode(),
            modified: modified(metadata),
            xattrs: if has_xattrs { read_xattrs(&node.open()?)? } else { Vec::new() },
        })
    }

    /// Returns whether files created in this directory inherit an ACL.
    pub(super) fn has_default_acl(&self) -> bool {
        self.xattrs.iter().any(|(name, _)| name == DEFAULT_ACL)
    }

    /// Sets the attributes of a regular file or a directory. The order matters: changing the owner
    /// clears the setuid bit and `security.capability`.
    pub(super) fn apply(&self, file: impl AsFd) -> Result<(), Errno> {
        fchown(&file, Some(Uid::from_raw(self.uid)), Some(Gid::from_raw(self.gid)))?;
        fchmod(&file, Mode::from_raw_mode(self.mode))?;

        for (name, value) in self.xattrs.iter().filter(|(name, _)| is_allowed(name)) {
            match fsetxattr(&file, &name[..], value, XattrFlags::empty()) {
                // Ignore a file system that lacks extended attributes, as Docker does, so that the
                // image stays usable.
                Ok(()) | Err(Errno::NOTSUP) => {}
                // ext4 returns ENOSPC not only on a full disk, but also if a file's extended
                // attributes exceed one block. If the disk has space, report E2BIG instead, because
                // ENOSPC would make the pull evict other images for nothing.
                Err(Errno::NOSPC) if fstatvfs(&file)?.f_bavail > 0 => return Err(Errno::TOOBIG),
                Err(errno) => return Err(errno),
            }
        }

        set_modified(file, self.modified)
    }

    /// Sets the attributes of a symbolic link, a pipe or a device. Works by name, because such
    /// files must not be opened.
    pub(super) fn apply_at(
        &self,
        directory: BorrowedFd<'_>,
        name: &OsStr,
        is_symlink: bool,
    ) -> Result<(), Errno> {
        let uid = Uid::from_raw(self.uid);
        let gid = Gid::from_raw(self.gid);
        chownat(directory, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?;
        if !is_symlink {
            chmodat(directory, name, Mode::from_raw_mode(self.mode), AtFlags::empty())?;
        }
        utimensat(directory, name, &timestamps(self.modified), AtFlags::SYMLINK_NOFOLLOW)
    }
}

/// Returns whether an image may set the extended attribute `name`. Attributes that could affect the
/// host are rejected: `trusted.overlay.*` redirects overlayfs lookups, and `security.*` holds the
/// labels of security modules.
fn is_allowed(name: &[u8]) -> bool {
    matches!(name, b"security.capability" | b"system.posix_acl_access" | DEFAULT_ACL)
        || name.starts_with(b"user.") && !name.starts_with(b"user.overlay.")
}

/// Removes the extended attributes that came from an image.
pub(super) fn clear_xattrs(file: impl AsFd) -> Result<(), Errno> {
    for name in xattr_names(&file)? {
        fremovexattr(&file, name)?;
    }
    Ok(())
}

fn xattr_names(file: impl AsFd) -> Result<Vec<Vec<u8>>, Errno> {
    let mut list = vec![0; XATTR_BYTES_MAX];
    let length = match flistxattr(file, &mut list[..]) {
        Err(Errno::NOTSUP) => 0,
        length => length?,
    };
    let names = list[..length].split(|byte| *byte == 0);
    Ok(names.filter(|name| is_allowed(name)).map(<[u8]>::to_vec).collect())
}

fn read_xattrs(file: &File) -> Result<Vec<Xattr>, Errno> {
    let mut buffer = vec![0; XATTR_BYTES_MAX];
    let read = |name: Vec<u8>| {
        let length = fgetxattr(file, &name[..], &mut buffer[..])?;
        Ok((name, buffer[..length].to_vec()))
    };
    xattr_names(file)?.into_iter().map(read).collect()
}

pub(super) fn modified(metadata: &Metadata) -> Timespec {
    Timespec { tv_sec: metadata.mtime(), tv_nsec: metadata.mtime_nsec() }
}

pub(super) fn set_modified(file: impl AsFd, time: Timespec) -> Result<(), Errno> {
    futimens(file, &timestamps(time))
}

fn timestamps(time: Timespec) -> Timestamps {
    Timestamps { last_access: time, last_modification: time }
}
