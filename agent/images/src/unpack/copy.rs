//! Copies a directory out of an image.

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
    /// Creates the copy, with owners, modes, times and `user.*` attributes, but without devices. No
    /// other process may have access to the parent of `destination`. Returns false if the source is
    /// not a directory below `/`. Blocks.
    ///
    /// # Errors
    /// Fails if a file cannot be read or written, or on cancellation. The partial copy then
    /// remains.
    pub fn write_to(&self, destination: &Path) -> io::Result<bool> {
        self.write_selection_to(destination, |_, _| Ok(true))
    }

    /// Like [`write_to`](Self::write_to), but copies only the entries that `select` accepts. It
    /// gets the path below the source, and true for a directory.
    ///
    /// # Errors
    /// As for `write_to`, or if `select` fails.
    pub fn write_selection_to(
        &self,
        destination: &Path,
        mut select: impl FnMut(&Path, bool) -> io::Result<bool>,
    ) -> io::Result<bool> {
        match MergedView::new(self.layers.clone()).resolve(self.source)? {
            Some(node) if node.metadata.is_dir() && node.path.parent().is_some() => {
                let linked = destination.with_extension("links");
                // A crash leaves this directory behind.
                if linked.try_exists()? {
                    fs::remove_dir_all(&linked)?;
                }
                fs::create_dir(&linked)?;

                let copied = self.copy(&node, destination, &linked, &mut |child| {
                    let path = child.path.strip_prefix(&node.path).map_err(io::Error::other)?;
                    select(path, child.metadata.is_dir())
                });
                copied.and(fs::remove_dir_all(&linked)).map(|()| true)
            }
            _ => Ok(false),
        }
    }

    /// Returns the mapped uid and gid and the permissions of the directory, if the image has it.
    ///
    /// # Errors
    /// A layer cannot be read.
    pub fn ownership(&self) -> io::Result<Option<(u32, u32, u32)>> {
        let view = MergedView::new(self.layers.clone());
        let found = view.resolve(self.source)?.filter(|node| node.metadata.is_dir());
        Ok(found.map(|node| {
            let [uid, gid] = [node.metadata.uid(), node.metadata.gid()].map(self.map_id);
            (uid, gid, node.metadata.mode() & 0o7777)
        }))
    }

    /// Copies recursively; the unpacker has limited the depth. For each inode with several names,
    /// the directory `linked` gets a hard link to its copy, named by the inode number. A table in
    /// memory would be unbounded.
    fn copy(
        &self,
        node: &Node<'_>,
        to: &Path,
        linked: &Path,
        select: &mut dyn FnMut(&Node<'_>) -> io::Result<bool>,
    ) -> io::Result<()> {
        self.check_cancelled()?;
        let metadata = &node.metadata;
        let mut attributes = Attributes::of(node)?;
        [attributes.uid, attributes.gid] = [attributes.uid, attributes.gid].map(self.map_id);
        // ACLs contain ids, which would name users of the host. File capabilities have no effect on
        // a volume.
        attributes.xattrs.retain(|(name, _)| name.starts_with(b"user."));

        let has_links = !metadata.is_dir() && metadata.nlink() > 1;
        let first = has_links.then(|| linked.join(metadata.ino().to_string()));
        if metadata.is_dir() {
            fs::create_dir(to)?;
            node.for_each_child(|name, child| {
                if select(&child)? {
                    self.copy(&child, &to.join(name), linked, select)
                } else {
                    Ok(())
                }
            })?;
            attributes.apply(File::open(to)?)?;
        } else if let Some(first) = &first
            && first.symlink_metadata().is_ok()
        {
            return fs::hard_link(first, to);
        } else if metadata.is_file() {
            let file = File::create_new(to)?;
            file.set_len(metadata.len())?;
            self.copy_data(&node.open()?, &file)?;
            attributes.apply(file)?;
        } else if metadata.is_symlink() {
            symlink(node.link_target()?, to)?;
            attributes.apply_at(CWD, to.as_os_str(), true)?;
        } else if metadata.file_type().is_fifo() {
            mknodat(CWD, to, FileType::Fifo, Mode::empty(), 0)?;
            attributes.apply_at(CWD, to.as_os_str(), false)?;
        } else {
            return Ok(());
        }

        if let Some(first) = first {
            fs::hard_link(to, first)?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preserves_the_hard_links_of_many_files() {
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join("data");
        let copy = root.path().join("copy");
        fs::create_dir(&data).unwrap();
        for number in 0..4200 {
            let file = data.join(number.to_string());
            fs::write(&file, "").unwrap();
            fs::hard_link(&file, file.with_extension("link")).unwrap();
        }

        let directory = DirectoryCopy {
            layers: vec![root.path().to_owned()],
            source: Path::new("/data"),
            map_id: &|id| id,
            is_cancelled: &|| false,
        };
        assert!(directory.write_to(&copy).unwrap());
        let files = fs::read_dir(copy).unwrap().map(|entry| entry.unwrap().metadata().unwrap());
        assert_eq!(files.filter(|file| file.nlink() == 2).count(), 8400);
    }
}
