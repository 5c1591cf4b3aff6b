//! One layer of a root file system: a directory for overlay mounts, and an archive for images.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, Write};
use std::path::PathBuf;

use crate::digest::{Digest, DigestWriter};
use crate::files::Changes;
use crate::tar_split;

#[derive(Clone)]
pub struct Layer {
    /// Stands for this layer together with all layers below it.
    pub id: Digest,
    /// The digest of the archive.
    pub diff: Digest,
    /// The length of the archive.
    pub bytes: u64,
    pub files: PathBuf,
    pub origin: Origin,
}

#[derive(Clone)]
pub enum Origin {
    /// Buildah has unpacked the layer, and has kept the rest of its archive in `index`.
    Pulled { index: PathBuf },
    /// The archive of a step has all its files except the `omitted` files.
    Step { created: String, omitted: BTreeSet<OsString> },
}

impl Layer {
    /// Writes the archive. Fails at the end if the layer is damaged.
    pub fn write_archive<W: Write>(&self, output: W) -> io::Result<W> {
        let mut output = DigestWriter::new(output);
        match &self.origin {
            Origin::Pulled { index } => tar_split::assemble(index, &self.files, &mut output)?,
            Origin::Step { omitted, .. } => {
                Changes::read(&self.files)?.write_archive(omitted, &mut output)?;
            }
        }

        let (output, digest) = output.finish();
        if digest != self.diff {
            return Err(io::Error::other("the cache is damaged, and the next build will clear it"));
        }
        Ok(output)
    }

    /// Returns the time at which a step has made the layer.
    pub fn created(&self) -> Option<&str> {
        match &self.origin {
            Origin::Pulled { .. } => None,
            Origin::Step { created, .. } => Some(created),
        }
    }
}
