//! Applies whiteouts, the archive entries that delete files of lower layers. A whiteout never hides
//! a file of its own layer, wherever it appears in the archive.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;

use rustix::io::Errno;

use super::LayerWriter;
use crate::unpack::directory::Directory;
use crate::unpack::error::Fault;
use crate::unpack::whiteouts::{Marker, create_whiteout, is_opaque, remove_whiteouts, set_opaque};

impl LayerWriter<'_> {
    /// Applies a deletion marker (a `.wh.*` entry of the archive) in the directory `parent`. The
    /// marker hides one file of the lower layers, or all their files in that directory. Writes
    /// nothing if there is nothing to hide.
    pub(super) fn delete(&mut self, parent: &Path, marker: Marker<'_>) -> Result<(), Fault> {
        let Some(parent) = self.view.resolve(parent)?.filter(|node| node.metadata.is_dir()) else {
            return Ok(());
        };

        match marker {
            Marker::Opaque if parent.path.as_os_str().is_empty() => self.has_opaque_root = true,
            Marker::Opaque => {
                let path = parent.path;
                self.with_directory(&path, |layer, directory| layer.make_opaque(&directory.path))?;
            }
            Marker::Whiteout(name) if parent.child_below(name, &self.root.location)?.is_some() => {
                let path = parent.path;
                self.with_directory(&path, |layer, parent| layer.hide(parent, name))?;
            }
            Marker::Whiteout(_) | Marker::Invalid => {}
        }
        Ok(())
    }

    /// If the archive marked the root directory as opaque, creates a whiteout for each name in the
    /// root of the lower layers. overlayfs ignores the opaque attribute on a layer's root.
    pub(super) fn finish_opaque_root(&mut self) -> Result<(), Fault> {
        if !self.has_opaque_root {
            return Ok(());
        }
        for lower in self.lower {
            for entry in fs::read_dir(lower)? {
                self.count_entry()?;
                self.delete(Path::new(""), Marker::Whiteout(&entry?.file_name()))?;
            }
        }
        Ok(())
    }

    fn hide(&mut self, parent: &Directory, name: &OsStr) -> Result<(), Fault> {
        match create_whiteout(parent, name) {
            Ok(()) => self.has_whiteouts = true,
            // This layer has an entry of the same name. A file hides the lower entry by itself, but
            // a directory would be merged with a lower directory, so make the directory opaque.
            Err(Errno::EXIST) => {
                let path = parent.path.join(name);
                if fs::symlink_metadata(self.root.location.join(&path))?.is_dir() {
                    self.make_opaque(&path)?;
                }
            }
            Err(errno) => return Err(errno.into()),
        }
        Ok(())
    }

    fn make_opaque(&self, path: &Path) -> Result<(), Fault> {
        let directory = self.root.directory(path)?;
        let location = self.root.location.join(path);
        if self.has_whiteouts && !is_opaque(&location)? {
            remove_whiteouts(&location)?;
        }
        Ok(set_opaque(directory)?)
    }
}
