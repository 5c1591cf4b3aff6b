//! The image `builtin://tar`, which the agent assembles from the programs of its machine.
//!
//! Only a task with an image has the user namespace in which the files of a volume have their
//! owners. This image lets such a task run tar without a registry.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use rustix::fs::{MemfdFlags, memfd_create};

use crate::appc::{AppcImage, ROOTFS};
use crate::digest::Digest;
use crate::image_config::ImageConfig;
use crate::local::LocalFile;

pub(crate) const REFERENCE: &str = "builtin://tar";

const PROGRAMS: [&str; 3] = ["/bin/tar", "/bin/sleep", "/bin/sync"];
const LDD: &str = "/usr/bin/ldd";

/// A failure to assemble the image.
#[derive(Debug, Clone, thiserror::Error)]
pub enum BuiltinError {
    #[error("could not use {path} of the agent's machine; install GNU tar, coreutils and ldd")]
    File { path: PathBuf, source: Arc<io::Error> },

    #[error("could not write the image into memory")]
    Memory(#[source] Arc<io::Error>),
}

/// Packs the programs and their libraries like an ACI, which needs only one archive. The digest
/// changes only with these files. Blocks.
pub(crate) fn assemble() -> Result<AppcImage, BuiltinError> {
    let mut paths = BTreeSet::from(PROGRAMS.map(PathBuf::from));
    for program in PROGRAMS {
        paths.extend(libraries_of(program).map_err(unusable(Path::new(LDD)))?);
    }

    let mut archive = tar::Builder::new(Vec::new());
    archive.mode(tar::HeaderMode::Deterministic);
    for path in &paths {
        let name = format!("{ROOTFS}{}", path.display());
        archive.append_path_with_name(path, name).map_err(unusable(path))?;
    }
    into_image(archive).map_err(|error| BuiltinError::Memory(error.into()))
}

/// Returns the shared libraries and the loader of a program. A static program has neither.
fn libraries_of(program: &str) -> io::Result<Vec<PathBuf>> {
    let output = Command::new(LDD).arg(program).env_clear().output()?;
    let listing = String::from_utf8_lossy(&output.stdout);
    let paths = listing.split_whitespace().filter(|word| word.starts_with('/'));
    Ok(paths.map(PathBuf::from).collect())
}

fn into_image(archive: tar::Builder<Vec<u8>>) -> io::Result<AppcImage> {
    let bytes = archive.into_inner()?;
    let mut file = File::from(memfd_create("builtin-image", MemfdFlags::CLOEXEC)?);
    let length = io::copy(&mut &bytes[..], &mut file)?;
    Ok(AppcImage::new(LocalFile::new(file, 0..length), Digest::of(bytes), ImageConfig::default()))
}

fn unusable(path: &Path) -> impl FnOnce(io::Error) -> BuiltinError {
    move |error| BuiltinError::File { path: path.to_owned(), source: error.into() }
}
