//! Writes the entries of an archive into a layer.

mod deletions;
mod hard_links;

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufRead, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, FileType, Mode, OFlags, fadvise, mknodat, openat, symlinkat};

use super::UnpackLimits;
use super::attributes::{Attributes, clear_xattrs};
use super::directory::{Directory, Root};
use super::error::{Fault, UnpackError};
use super::merged_view::MergedView;
use super::path::{PathResolver, clean, is_too_long};
use super::sparse::Extent;
use super::tar_reader::{Entry, Kind};
use super::whiteouts::{Marker, WHITEOUT_DEVICE, is_whiteout};

/// The unit in which file systems allocate space.
const BLOCK_BYTES: u64 = 4096;

/// For files of at least this size, the unpacker starts writeback to disk immediately. That
/// shortens the sync at the end of the pull.
const EARLY_WRITEBACK_BYTES: u64 = 256 << 10;

pub(super) struct LayerWriter<'a> {
    root: Root,
    lower: &'a [PathBuf],
    /// The merged view of the lower layers with this layer on top, as an overlay mount would show
    /// it.
    view: MergedView,
    /// The directory of the previous entry, which is usually the directory of the next entry too.
    current: Option<Directory>,
    limits: UnpackLimits,
    /// Receives the approximate disk usage of each write in advance, and may refuse the write.
    reserve: &'a mut dyn FnMut(u64) -> io::Result<()>,
    entries: u64,
    bytes: u64,
    /// True if a new file may have inherited an ACL from its directory.
    has_default_acls: bool,
    has_whiteouts: bool,
    has_opaque_root: bool,
}

impl<'a> LayerWriter<'a> {
    pub(super) fn new(
        target: &Path,
        lower: &'a [PathBuf],
        limits: UnpackLimits,
        reserve: &'a mut dyn FnMut(u64) -> io::Result<()>,
    ) -> Result<LayerWriter<'a>, UnpackError> {
        let root = Path::new("/");
        let mut layer = LayerWriter {
            root: Root::open(target).map_err(|source| UnpackError::entry(root, source))?,
            lower,
            view: MergedView::new([lower, &[target.to_owned()]].concat()),
            current: None,
            limits,
            reserve,
            entries: 0,
            bytes: 0,
            has_default_acls: false,
            has_whiteouts: false,
            has_opaque_root: false,
        };

        let inherited = inherited_attributes(&MergedView::new(lower.to_vec()), Path::new(""));
        let inherited = inherited.map_err(|source| UnpackError::entry(root, source))?;
        layer.set_root_attributes(&inherited).map_err(|fault| fault.at(root))?;
        Ok(layer)
    }

    /// Writes one entry. `content` supplies the data of a regular file.
    pub(super) fn add(
        &mut self,
        entry: &Entry,
        content: &mut impl BufRead,
    ) -> Result<(), UnpackError> {
        self.write(entry, content).map_err(|fault| fault.at(&entry.path))
    }

    /// Completes the layer and returns its disk usage in bytes.
    pub(super) fn finish(mut self) -> Result<u64, UnpackError> {
        let finished = self.finish_opaque_root().and_then(|()| self.close_current_directory());
        finished.map(|()| self.bytes).map_err(|fault| fault.at(Path::new("/")))
    }

    fn write(&mut self, entry: &Entry, content: &mut impl BufRead) -> Result<(), Fault> {
        self.count_entry()?;
        let path = clean(&entry.path);
        if is_too_long(&path) {
            return Err(Fault::Refused("has a path of more than 128 components or 3072 bytes"));
        }
        // Refuse `u32::MAX`, which chown(2) interprets as "leave the owner unchanged".
        if entry.attributes.uid.max(entry.attributes.gid) == u32::MAX {
            return Err(Fault::Refused("has a uid or gid above the maximum of 4294967294"));
        }

        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return match entry.kind {
                Kind::Directory => self.set_root_attributes(&entry.attributes),
                _ => {
                    Err(Fault::Refused("is not a directory, but would replace the root directory"))
                }
            };
        };
        if let Some(marker) = Marker::parse(name) {
            return self.delete(parent, marker);
        }

        let attributes = &entry.attributes;
        match &entry.kind {
            Kind::HardLink { target } => self.hard_link(parent, name, target),
            Kind::Directory => self.with_directory(parent, |layer, parent| {
                layer.create_directory(parent, name, attributes)
            }),
            Kind::File { size, extents } => self.with_directory(parent, |layer, parent| {
                layer.create_file(parent, name, attributes, *size, extents, content)
            }),
            Kind::Symlink { target } => self.with_directory(parent, |layer, parent| {
                layer.create_symlink(parent, name, attributes, target)
            }),
            Kind::Special { file_type, device } => self.with_directory(parent, |layer, parent| {
                layer.create_special(parent, name, attributes, *file_type, *device)
            }),
        }
    }

    /// Calls `change` with the directory at `path`, and creates that directory first if needed.
    fn with_directory(
        &mut self,
        path: &Path,
        change: impl FnOnce(&mut Self, &Directory) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let directory = match self.current.take_if(|current| current.path == path) {
            Some(current) => current,
            None => {
                self.close_current_directory()?;
                self.root.enter(path).or_else(|_| self.create_parents(path))?
            }
        };
        change(self, &directory)?;
        self.current = Some(directory);
        Ok(())
    }

    fn close_current_directory(&mut self) -> Result<(), Fault> {
        if let Some(directory) = self.current.take() {
            directory.close()?;
        }
        Ok(())
    }

    /// Opens the directory `path`, following this layer's symbolic links and creating any
    /// directories that the archive omits. A created directory copies the attributes of the same
    /// directory in the lower layers, because overlayfs shows only the attributes of the topmost
    /// directory.
    fn create_parents(&mut self, path: &Path) -> Result<Directory, Fault> {
        let mut resolver = PathResolver::new(path);
        while resolver.advance()? {
            let path = resolver.current();
            let location = self.root.location.join(path);
            match fs::symlink_metadata(&location) {
                Ok(metadata) if metadata.is_dir() => continue,
                Ok(metadata) if metadata.is_symlink() => {
                    resolver.follow(&fs::read_link(location)?)?;
                    continue;
                }
                Ok(metadata) if is_whiteout(&metadata) => {}
                Ok(_) => return Err(Fault::Refused("has a parent that is not a directory")),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error.into()),
            }

            self.count_entry()?;
            let attributes = inherited_attributes(&self.view, path)?;
            let parent = self.root.enter(path.parent().unwrap_or(path))?;
            self.create_directory(&parent, path.file_name().unwrap_or_default(), &attributes)?;
            parent.close()?;
        }
        Ok(self.root.enter(resolver.current())?)
    }

    fn set_root_attributes(&mut self, attributes: &Attributes) -> Result<(), Fault> {
        self.close_current_directory()?;
        self.set_attributes(&self.root.directory(Path::new(""))?, attributes, true)
    }

    fn create_directory(
        &mut self,
        parent: &Directory,
        name: &OsStr,
        attributes: &Attributes,
    ) -> Result<(), Fault> {
        self.count_bytes(BLOCK_BYTES)?;
        let (directory, existed) = self.root.make_directory(parent, name)?;
        self.set_attributes(&directory, attributes, existed)
    }

    fn create_file(
        &mut self,
        parent: &Directory,
        name: &OsStr,
        attributes: &Attributes,
        size: u64,
        extents: &[Extent],
        content: &mut impl BufRead,
    ) -> Result<(), Fault> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let create = || openat(parent, name, flags, Mode::RUSR);
        let file = File::from(self.root.replace(parent, name, create)?);

        for extent in extents {
            self.count_bytes(extent.length)?;
            copy_extent(content, &file, *extent, &mut *self.reserve)?;
        }
        // A sparse file may end with a hole.
        if extents.iter().rfind(|extent| extent.length > 0).map_or(0, |last| last.end()) < size {
            file.set_len(size)?;
        }

        if size >= EARLY_WRITEBACK_BYTES {
            // Start writeback early: on this advice Linux begins to write the dirty pages, but
            // keeps them cached. A failure is harmless.
            let _ = fadvise(&file, 0, None, Advice::DontNeed);
        }
        self.set_attributes(&file, attributes, false)
    }

    fn create_symlink(
        &mut self,
        parent: &Directory,
        name: &OsStr,
        attributes: &Attributes,
        target: &Path,
    ) -> Result<(), Fault> {
        self.root.replace(parent, name, || symlinkat(target, parent, name))?;
        Ok(attributes.apply_at(parent.as_fd(), name, true)?)
    }

    fn create_special(
        &mut self,
        parent: &Directory,
        name: &OsStr,
        attributes: &Attributes,
        file_type: FileType,
        device: u64,
    ) -> Result<(), Fault> {
        // Silently skip a device node that is not allowed. An error would reject the many base
        // images that contain nodes such as /dev/null.
        let is_allowed = self.limits.allow_devices && device != WHITEOUT_DEVICE;
        if file_type != FileType::Fifo && !is_allowed {
            return Ok(());
        }
        self.root.replace(parent, name, || mknodat(parent, name, file_type, Mode::RUSR, device))?;
        Ok(attributes.apply_at(parent.as_fd(), name, false)?)
    }

    fn set_attributes(
        &mut self,
        file: &File,
        attributes: &Attributes,
        existed: bool,
    ) -> Result<(), Fault> {
        let xattr_bytes = attributes.xattrs.iter().map(|(name, value)| name.len() + value.len());
        (self.reserve)(xattr_bytes.sum::<usize>() as u64)?;
        if existed || self.has_default_acls {
            clear_xattrs(file)?;
        }
        self.has_default_acls |= attributes.has_default_acl();
        Ok(attributes.apply(file)?)
    }

    /// Counts an entry against the limit, and reserves a block for its name and its inode.
    fn count_entry(&mut self) -> Result<(), Fault> {
        self.entries += 1;
        let limit = self.limits.entries_max;
        if self.entries > limit {
            return Err(UnpackError::TooManyEntries { limit }.into());
        }
        Ok((self.reserve)(BLOCK_BYTES)?)
    }

    fn count_bytes(&mut self, bytes: u64) -> Result<(), UnpackError> {
        let allocated = bytes.div_ceil(BLOCK_BYTES).saturating_mul(BLOCK_BYTES);
        self.bytes = self.bytes.saturating_add(allocated);
        let limit_bytes = self.limits.bytes_max;
        if self.bytes > limit_bytes { Err(UnpackError::TooLarge { limit_bytes }) } else { Ok(()) }
    }
}

fn inherited_attributes(view: &MergedView, directory: &Path) -> io::Result<Attributes> {
    match view.lookup(directory)? {
        Some(node) if node.metadata.is_dir() => Attributes::of(&node),
        _ => Ok(Attributes::IMPLICIT_DIRECTORY),
    }
}

/// Copies one extent (a range of a file that contains data) from the archive to `file`, without an
/// extra buffer.
fn copy_extent(
    content: &mut impl BufRead,
    file: &File,
    extent: Extent,
    reserve: &mut dyn FnMut(u64) -> io::Result<()>,
) -> Result<(), Fault> {
    let mut offset = extent.offset;
    while offset < extent.end() {
        let buffer = content.fill_buf().map_err(UnpackError::Read)?;
        let length = (buffer.len() as u64).min(extent.end() - offset);
        if length == 0 {
            return Err(UnpackError::Damaged("it ends in the middle of a file").into());
        }

        reserve(length.next_multiple_of(BLOCK_BYTES))?;
        file.write_all_at(&buffer[..length as usize], offset)?;
        content.consume(length as usize);
        offset += length;
    }
    Ok(())
}
