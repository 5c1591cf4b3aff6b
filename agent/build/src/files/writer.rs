//! Writes files into a root file system.

use std::collections::HashMap;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use nix::sys::stat;
use nix::sys::time::TimeSpec;
use nix::unistd::mkfifo;
use rustix::fs::{XattrFlags, lsetxattr};

use super::selection::extended_attributes;
use super::{Mode, Ownership, Root, Selection, archive};

const DIRECTORY_MODE: u32 = 0o755;
const MODE_BITS: u32 = 0o7777;
const SETGID: u32 = 0o2000;

/// The destination of copies, and the changes to their files.
pub struct Writer<'a> {
    pub root: &'a Root,
    /// The ids of the user and the group.
    pub owner: Option<(u32, u32)>,
    pub mode: Option<&'a Mode>,
    /// True if a directory may replace a file, and a file a directory.
    pub replaces: bool,
}

impl<'a> Writer<'a> {
    /// Returns a writer that keeps owners and modes.
    pub fn new(root: &'a Root) -> Writer<'a> {
        Writer { root, owner: None, mode: None, replaces: false }
    }

    /// Creates a directory with its missing parents, and returns its place.
    pub fn create_directory(&self, path: impl AsRef<Path>) -> io::Result<PathBuf> {
        let directory = self.root.resolve(path)?;
        let mode = match self.mode {
            Some(Mode::Octal(mode)) => mode & 0o777,
            _ => DIRECTORY_MODE,
        };

        let missing = Vec::from_iter(directory.ancestors().take_while(|path| !path.is_dir()));
        for path in missing.into_iter().rev() {
            fs::create_dir(path)?;
            let (uid, gid) = self.owner.unzip();
            lchown(path, uid, gid)?;
            let inherited = path.metadata()?.mode() & SETGID;
            fs::set_permissions(path, Permissions::from_mode(mode | inherited))?;
        }
        Ok(directory)
    }

    /// Unpacks `source` into the directory `destination` if it is an archive, or else copies it.
    pub fn unpack(&self, source: &Selection, destination: &str) -> io::Result<()> {
        if !source.entries[0].metadata.is_file() || !archive::is_archive(&source.path)? {
            return self.copy(source, destination);
        }
        let directory = Writer { mode: None, ..*self }.create_directory(destination)?;
        archive::unpack(
            &source.path,
            &Root::new(directory),
            self.owner,
            &self.root.resolve("/dev")?,
        )
    }

    /// Copies a file, or the content of a directory. A file goes into `destination` if that is a
    /// directory, or ends with a slash.
    pub fn copy(&self, source: &Selection, destination: &str) -> io::Result<()> {
        let (parent, _) = destination.rsplit_once('/').unwrap_or_default();
        self.create_directory(parent)?;
        let mut top = self.root.resolve(destination)?;
        if source.is_directory() {
            self.create_directory(destination)?;
        } else if top.is_dir() {
            top.push(&source.name);
        }

        let mut copies = HashMap::new();
        let mut directories = Vec::new();
        for entry in source.entries.iter().skip(usize::from(source.is_directory())) {
            let from = entry.path_in(&source.path);
            let to = entry.path_in(&top);
            let is_new = make_room(&to, entry.metadata.is_dir(), self.replaces)?;

            if !entry.metadata.is_dir() {
                copy_content(&from, &to, &entry.metadata, &mut copies)?;
                self.copy_metadata(&from, &to, &entry.metadata)?;
            } else if is_new || entry.is_chosen {
                fs::create_dir_all(&to)?;
                directories.push((from, to, &entry.metadata));
            } else {
                fs::set_permissions(&to, entry.metadata.permissions())?;
            }
        }

        // Each new file has changed the time of its directory.
        for (from, to, metadata) in directories {
            self.copy_metadata(&from, &to, metadata)?;
        }
        Ok(())
    }

    fn copy_metadata(&self, from: &Path, to: &Path, metadata: &Metadata) -> io::Result<()> {
        let (uid, gid) = self.owner.unwrap_or((metadata.uid(), metadata.gid()));
        let original = metadata.mode() & MODE_BITS;
        let mode = self.mode.map_or(original, |mode| mode.apply(original, metadata.is_dir()));
        let time = TimeSpec::new(metadata.mtime(), metadata.mtime_nsec());
        Ownership { uid, gid, mode }.apply_with_time(to, time)?;

        for (name, value) in extended_attributes(from)? {
            // Like BuildKit, skip a forbidden attribute, such as a label of SELinux.
            let _ = lsetxattr(to, name, &value, XattrFlags::empty());
        }
        Ok(())
    }
}

/// Removes the file at `path`, unless both it and the new file are directories. Returns whether the
/// path is free.
pub(super) fn make_room(path: &Path, is_directory: bool, replaces: bool) -> io::Result<bool> {
    let Ok(existing) = path.symlink_metadata() else { return Ok(true) };
    let name = path.file_name().unwrap_or_default().display();

    match (existing.is_dir(), is_directory) {
        (true, true) => return Ok(false),
        (true, false) if replaces => fs::remove_dir_all(path)?,
        (true, false) => return Err(io::Error::other(format!("{name} is a directory there"))),
        (false, true) if !replaces => {
            return Err(io::Error::other(format!("{name} is no directory there")));
        }
        (false, _) => fs::remove_file(path)?,
    }
    Ok(true)
}

/// `copies` has the first copy of each file with several names, by its device and inode.
fn copy_content(
    from: &Path,
    to: &Path,
    metadata: &Metadata,
    copies: &mut HashMap<(u64, u64), PathBuf>,
) -> io::Result<()> {
    if metadata.is_symlink() {
        return symlink(fs::read_link(from)?, to);
    }
    if metadata.file_type().is_fifo() {
        return Ok(mkfifo(to, stat::Mode::empty())?);
    }
    // BuildKit leaves an empty file in the place of a socket.
    if metadata.file_type().is_socket() {
        return File::create_new(to).map(drop);
    }
    if !metadata.is_file() {
        return Err(io::Error::new(ErrorKind::Unsupported, "an image cannot have a device"));
    }

    if metadata.nlink() > 1 {
        let first = copies.entry((metadata.dev(), metadata.ino())).or_insert_with(|| to.to_owned());
        if first != to {
            return fs::hard_link(first, to);
        }
    }
    io::copy(&mut File::open(from)?, &mut File::create_new(to)?).map(drop)
}
