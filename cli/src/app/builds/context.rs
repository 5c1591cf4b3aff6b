//! The local files that a build can copy into its image.
//!
//! A symbolic link is sent as a link, and hard links become separate files. Sockets, pipes and
//! devices are left out. From Windows, each file has the mode 0755. A file that is unreadable, or
//! changes while it is read, fails the build.

use std::fs::{self, Metadata};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use mezzo_apps_compose::ImageEntry;
use mezzo_builds::{IgnoreFile, Verdict};

use super::archive::{Archive, modification_time};

/// The mode of a context's root. An image never gets the local mode of that directory.
const ROOT_MODE: u32 = 0o755;

#[derive(Debug)]
pub(super) enum Context {
    /// A directory, without the paths that `ignored` excludes.
    Directory { root: PathBuf, ignored: IgnoreFile },
    /// The files that a Compose service mounts as configuration.
    Entries(Vec<ImageEntry>),
}

#[derive(Debug, thiserror::Error)]
#[error("could not read {}", path.display())]
pub(super) struct ReadError {
    path: PathBuf,
    source: io::Error,
}

/// Returns the function that adds `path` to an error.
pub(super) fn unreadable(path: &Path) -> impl Fn(io::Error) -> ReadError {
    move |source| ReadError { path: path.to_owned(), source }
}

impl Context {
    /// Adds the files as the directory `top`, in an order that depends only on their names.
    pub(super) fn pack(
        &self,
        top: &Path,
        archive: &mut Archive<impl Write>,
    ) -> Result<(), ReadError> {
        archive.add_directory(top, ROOT_MODE, 0).map_err(unreadable(top))?;

        match self {
            Context::Directory { root, ignored } => {
                let mut walk = Walk { ignored, archive, names: Vec::new(), withheld: Vec::new() };
                walk.add_children(root, top)
            }
            Context::Entries(entries) => {
                for ImageEntry { path, source, mode } in entries {
                    let name = top.join(path);
                    let added = match source {
                        Some(file) => archive.add_file(&name, *mode, file),
                        None => archive.add_directory(&name, *mode, 0),
                    };
                    added.map_err(unreadable(source.as_ref().unwrap_or(&name)))?;
                }
                Ok(())
            }
        }
    }
}

/// A walk through a directory that follows no link. The system's limit on the length of a path
/// bounds the recursion.
struct Walk<'w, W: Write> {
    ignored: &'w IgnoreFile,
    archive: &'w mut Archive<W>,
    /// The names from the root to the current entry.
    names: Vec<String>,
    /// The excluded directories above the current entry that the archive lacks so far. The first
    /// entry that an exception includes needs them.
    withheld: Vec<(PathBuf, Metadata)>,
}

impl<W: Write> Walk<'_, W> {
    /// Adds the content of the local `directory`, whose path in the archive is `name`.
    fn add_children(&mut self, directory: &Path, name: &Path) -> Result<(), ReadError> {
        let mut children = Vec::new();
        for entry in fs::read_dir(directory).map_err(unreadable(directory))? {
            children.push(entry.map_err(unreadable(directory))?.file_name());
        }
        children.sort_unstable();

        for child in children {
            self.names.push(child.to_string_lossy().into_owned());
            self.visit(&directory.join(&child), &name.join(&child))?;
            self.names.pop();
        }
        Ok(())
    }

    fn visit(&mut self, path: &Path, name: &Path) -> Result<(), ReadError> {
        let verdict = self.ignored.judge(&self.names);
        if verdict == Verdict::Excluded {
            return Ok(());
        }

        let metadata = path.symlink_metadata().map_err(unreadable(path))?;
        if verdict == Verdict::Included {
            self.add_entry(path, name, &metadata).map_err(unreadable(path))?;
            if metadata.is_dir() {
                self.add_children(path, name)?;
            }
        } else if metadata.is_dir() {
            self.withheld.push((name.to_owned(), metadata));
            self.add_children(path, name)?;
            self.withheld.pop();
        }
        Ok(())
    }

    fn add_entry(&mut self, path: &Path, name: &Path, metadata: &Metadata) -> io::Result<()> {
        for (parent, metadata) in self.withheld.drain(..) {
            self.archive.add_directory(&parent, mode(&metadata), modification_time(&metadata))?;
        }

        if metadata.is_dir() {
            self.archive.add_directory(name, mode(metadata), modification_time(metadata))
        } else if metadata.is_symlink() {
            self.archive.add_link(name, &fs::read_link(path)?, modification_time(metadata))
        } else if metadata.is_file() {
            self.archive.add_file(name, mode(metadata), path)
        } else {
            // Sockets, pipes and devices belong to local programs, and are not sources.
            Ok(())
        }
    }
}

#[cfg(unix)]
fn mode(metadata: &Metadata) -> u32 {
    std::os::unix::fs::MetadataExt::mode(metadata) & 0o7777
}

/// Windows does not mark programs, so each file is executable, as with Docker.
#[cfg(windows)]
fn mode(_: &Metadata) -> u32 {
    0o755
}
