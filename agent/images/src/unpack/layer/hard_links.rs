//! Creates hard links, also to files of lower layers.

use std::ffi::OsStr;
use std::io::BufReader;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{AtFlags, FileType, linkat};

use super::LayerWriter;
use crate::unpack::attributes::Attributes;
use crate::unpack::error::Fault;
use crate::unpack::path::clean;
use crate::unpack::sparse::Extent;
use crate::unpack::tar_reader::{Entry, Kind};

const COPY_BUFFER_BYTES: usize = 256 << 10;

const NO_TARGET: Fault = Fault::Refused("is a hard link to a missing file or to a directory");

impl LayerWriter<'_> {
    pub(super) fn hard_link(
        &mut self,
        parent: &Path,
        name: &OsStr,
        target: &Path,
    ) -> Result<(), Fault> {
        let target = clean(target);
        let target_name = target.file_name().ok_or(NO_TARGET)?;
        let target_parent = self.view.resolve(target.parent().ok_or(NO_TARGET)?)?;
        let target_parent = target_parent.ok_or(NO_TARGET)?;
        let node = target_parent.child(target_name)?;
        let node = node.filter(|node| !node.metadata.is_dir()).ok_or(NO_TARGET)?;
        let target_parent = target_parent.path;

        // If the target is in a lower layer, copy it into this layer first. A hard link into the
        // lower layer would modify that layer's file.
        if node.layer != self.root.location {
            let path = node.path.clone();
            let attributes = Attributes::of(&node)?;
            let size = node.metadata.len();
            match FileType::from_raw_mode(node.metadata.mode()) {
                FileType::RegularFile => {
                    let kind = Kind::File { size, extents: vec![Extent::whole(size)] };
                    let mut content = BufReader::with_capacity(COPY_BUFFER_BYTES, node.open()?);
                    self.write(
                        &Entry { path, kind, mode: attributes.mode, attributes },
                        &mut content,
                    )?;
                }
                file_type => {
                    let kind = match file_type {
                        FileType::Symlink => Kind::Symlink { target: node.link_target()? },
                        _ => Kind::Special { file_type, device: node.metadata.rdev() },
                    };
                    self.write(
                        &Entry { path, kind, mode: attributes.mode, attributes },
                        &mut std::io::empty(),
                    )?;
                }
            }
        }

        let source = self.root.directory(&target_parent)?;
        self.with_directory(parent, |layer, parent| {
            if parent.path != target_parent || name != target_name {
                let link = || linkat(&source, target_name, parent, name, AtFlags::empty());
                layer.root.replace(parent, name, link)?;
            }
            Ok(())
        })
    }
}
