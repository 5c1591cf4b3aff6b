//! Copies a directory out of an image.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode, SeekFrom, mknodat, seek};
use rustix::io::Errno;

use super::attributes::Attributes;
use super::merged_view::{MergedView, Node};

/// Bytes to copy between two checks for cancellation.
const CHUNK_BYTES: u64 = 8 << 20;
/// Maximum number of files whose hard links are preserved, which limits memory. Further links become copies.
const LINKED_FILES_MAX: usize = 4096;

/// A directory of an image that is to be copied.
pub struct DirectoryCopy<'a> {
    /// The directories of the image's layers, bottom first.
    pub layers: Vec<PathBuf>,
    /// Path in the image. Its symbolic links are resolved inside the image.
    pub source: &'a Path,
    /// Converts a user or group id of the image to the id that the copy gets.
    pub map_id: &'a dyn Fn(u32) -> u32,
    /// Returns true if the copy must stop.
    pub is_cancelled: &'a dyn Fn() -> bool,
}

impl DirectoryCopy<'_> {
    /// Creates the copy, with owners, modes, times and `user.*` attributes, but without devices. No other process may
    /// have access to the parent of `destination`. Returns false if the source is not a directory below `/`. Blocks.
    ///
    /// # Errors
    /// Fails if a file cannot be read or written, or on cancellation. The partial copy then remains.
    pub fn write_to(&self, destination: &Path) -> io::Result<bool> {
        match MergedView::new(self.layers.clone()).resolve(self.source)? {
            Some(node) if node.metadata.is_dir() && node.path.parent().is_some() => {
                self.copy(&node, destination, &mut HashMap::new()).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    /// Copies recursively; the unpacker has limited the depth. `linked` maps inodes with several names to their copy.
    fn copy(
        &self,
        node: &Node<'_>,
        to: &Path,
        linked: &mut HashMap<u64, PathBuf>,
    ) -> io::Result<()> {
        self.check_cancelled()?;
        let (metadata, mut attributes) = (&node.metadata, Attributes::of(node)?);
        [attributes.uid, attributes.gid] = [attributes.uid, attributes.gid].map(self.map_id);
        // ACLs contain ids, which would name users of the host. File capabilities have no effect on a volume.
        attributes.xattrs.retain(|(name, _)| name.starts_with(b"user."));
        if metadata.is_dir() {
            fs::create_dir(to)?;
            node.for_each_child(|name, child| self.copy(&child, &to.join(name), linked))?;
            attributes.apply(File::open(to)?)?;
        } else if let Some(first) = linked.get(&metadata.ino()) {
            fs::hard_link(first, to)?;
        } else if metadata.is_file() {
            let file = File::create_new(to)?;
            file.set_len(metadata.len())?;
            self.copy_data(&node.open()?, &file)?;
            attributes.apply(file)?;
            if metadata.nlink() > 1 && linked.len() < LINKED_FILES_MAX {
                linked.insert(metadata.ino(), to.to_owned());
            }
        } else if metadata.is_symlink() {
            symlink(node.link_target()?, to)?;
            attributes.apply_at(CWD, to.as_os_str(), true)?;
        } else if metadata.file_type().is_fifo() {
            mknodat(CWD, to, FileType::Fifo, Mode::empty(), 0)?;
            attributes.apply_at(CWD, to.as_os_str(), false)?;
        }
        Ok(())
    }

    /// Skips holes, which do not count towards the size limit of a layer.
    fn copy_data(&self, from: &File, mut to: &File) -> io::Result<()> {
        let mut end = 0;
        loop {
            self.check_cancelled()?;
            let start = match seek(from, SeekFrom::Data(end)) {
                Err(Errno::NXIO) => return Ok(()),
                start => start?,
            };
            end = seek(from, SeekFrom::Hole(start))?.min(start + CHUNK_BYTES);
            seek(from, SeekFrom::Start(start))?;
            seek(to, SeekFrom::Start(start))?;
            io::copy(&mut from.take(end - start), &mut to)?;
        }
    }

    fn check_cancelled(&self) -> Result<(), Errno> {
        if (self.is_cancelled)() { Err(Errno::CANCELED) } else { Ok(()) }
    }
}
