//! Applies whiteouts. They hide files of lower layers only, wherever they appear in the archive.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;

use rustix::io::Errno;

use super::LayerWriter;
use crate::unpack::directory::Directory;
use crate::unpack::error::Fault;
use crate::unpack::whiteouts::{Marker, create_whiteout, is_opaque, remove_whiteouts, set_opaque};

impl LayerWriter<'_> {
    /// Applies a marker in the directory `parent`. A marker that hides nothing leaves no trace.
    pub(super) fn delete(&mut self, parent: &Path, marker: Marker<'_>) -> Result<(), Fault> {
        let Some(parent) = self.view.resolve(parent)?.filter(|node| node.metadata.is_dir()) else {
            return Ok(());
        };
        match marker {
            Marker::Opaque if parent.path.as_os_str().is_empty() => self.has_opaque_root = true,
            Marker::Opaque => {
                let path = parent.path;
                self.within(&path, |layer, directory| layer.make_opaque(&directory.path))?;
            }
            Marker::Whiteout(name) if parent.child_below(name, &self.root.location)?.is_some() => {
                let path = parent.path;
                self.within(&path, |layer, parent| layer.hide(parent, name))?;
            }
            Marker::Whiteout(_) | Marker::Meaningless => {}
        }
        Ok(())
    }

    /// Hides each name in the lower roots, because overlayfs ignores the opaque attribute of a layer's root.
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
            // A file of this layer already hides the lower file, but a directory would be merged with it.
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
