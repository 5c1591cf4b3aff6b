//! The images that the agent assembles from the programs of its machine.
//!
//! Only a task with an image has the user namespace in which the files of a volume have their
//! owners. These images let such a task run tar or restic without a registry.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use mezzo_backups::Step;
use mezzo_restic::InstallError;
use rustix::fs::{MemfdFlags, memfd_create};

use crate::appc::{AppcImage, ROOTFS};
use crate::config::ImagesConfig;
use crate::digest::{Digest, Hasher};
use crate::image_config::ImageConfig;
use crate::local::LocalFile;
use crate::sync::blocking;

const TAR_PROGRAMS: [&str; 3] = ["/bin/tar", "/bin/sleep", "/bin/sync"];
const LDD: &str = "/usr/bin/ldd";
/// The directory of the store that keeps restic, which outlasts the images that contain it.
const PROGRAMS_DIR: &str = "programs";

/// The CA certificates of Debian, Fedora and openSUSE. The image uses the first path.
const CA_BUNDLES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

/// A failure to assemble an image.
#[derive(Debug, Clone, thiserror::Error)]
pub enum BuiltinError {
    #[error("could not use {path} of the agent's machine; {remedy}")]
    File { path: PathBuf, remedy: &'static str, source: Arc<io::Error> },

    #[error(transparent)]
    Restic(Arc<InstallError>),

    #[error("could not write the image into memory")]
    Memory(#[source] Arc<io::Error>),
}

/// The name of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Builtin {
    Tar,
    Backup,
}

impl Builtin {
    pub(crate) fn parse(text: &str) -> Option<Builtin> {
        [Builtin::Tar, Builtin::Backup].into_iter().find(|image| image.reference() == text)
    }

    pub(crate) fn reference(self) -> &'static str {
        match self {
            Builtin::Tar => "builtin://tar",
            Builtin::Backup => Step::IMAGE,
        }
    }

    /// Finds the files of the image. The first use of the image for backups downloads restic.
    pub(crate) async fn open(self, config: &ImagesConfig) -> Result<Recipe, BuiltinError> {
        let programs = match self {
            Builtin::Tar => TAR_PROGRAMS.map(|path| (path, PathBuf::from(path))).to_vec(),
            Builtin::Backup => {
                let restic = config.restic.install(&config.directory.join(PROGRAMS_DIR)).await;
                let restic = restic.map_err(|error| BuiltinError::Restic(error.into()))?;
                vec![(Step::PROGRAM, config.backup_program.clone()), (Step::RESTIC, restic)]
            }
        };
        blocking(move || Recipe::new(self, programs)).await
    }

    fn unusable(self, path: &Path) -> impl FnOnce(io::Error) -> BuiltinError {
        let remedy = match self {
            Builtin::Tar => "install GNU tar, coreutils and ldd",
            Builtin::Backup => "install ldd, and mezzo-backup beside mezzo-launcher",
        };
        move |error| BuiltinError::File { path: path.to_owned(), remedy, source: error.into() }
    }
}

/// The files of an image that is not assembled yet.
pub(crate) struct Recipe {
    image: Builtin,
    /// The file of the machine for each path in the image.
    files: BTreeMap<PathBuf, PathBuf>,
    /// Changes with the files, but does not read them: a move waits for this digest while its set
    /// is down.
    pub(crate) digest: Digest,
}

impl Recipe {
    fn new(image: Builtin, programs: Vec<(&str, PathBuf)>) -> Result<Recipe, BuiltinError> {
        let mut files = BTreeMap::new();
        for (path, program) in programs {
            let libraries = libraries_of(&program).map_err(image.unusable(Path::new(LDD)))?;
            files.extend(libraries.into_iter().map(|library| (library.clone(), library)));
            files.insert(PathBuf::from(path), program);
        }

        if image == Builtin::Backup
            && let Some(bundle) = CA_BUNDLES.into_iter().map(Path::new).find(|path| path.exists())
        {
            files.insert(PathBuf::from(CA_BUNDLES[0]), bundle.to_owned());
        }

        let mut hasher = Hasher::default();
        for (path, source) in &files {
            let file = source.metadata().map_err(image.unusable(source))?;
            let version = (path, file.ino(), file.len(), file.mtime(), file.mtime_nsec());
            hasher.update(format!("{version:?}").as_bytes());
        }
        Ok(Recipe { image, files, digest: hasher.digest() })
    }

    /// Packs the files like an ACI, which needs only one archive. Blocks.
    pub(crate) fn assemble(self) -> Result<AppcImage, BuiltinError> {
        let no_memory = |error: io::Error| BuiltinError::Memory(error.into());
        let memory = memfd_create("builtin-image", MemfdFlags::CLOEXEC).map_err(io::Error::from);
        let file = File::from(memory.map_err(no_memory)?);
        let mut hasher = Hasher::default();

        let output = HashingWriter { file: &file, hasher: &mut hasher };
        let mut archive = tar::Builder::new(BufWriter::new(output));
        archive.mode(tar::HeaderMode::Deterministic);
        for (path, source) in &self.files {
            let name = format!("{ROOTFS}{}", path.display());
            archive.append_path_with_name(source, name).map_err(self.image.unusable(source))?;
        }
        archive.into_inner().and_then(|mut output| output.flush()).map_err(no_memory)?;

        let archive = LocalFile::new(file, 0..hasher.length());
        Ok(AppcImage::new(archive, hasher.digest(), ImageConfig::default()))
    }
}

/// Returns the shared libraries and the loader of a program. A static program has neither.
fn libraries_of(program: &Path) -> io::Result<Vec<PathBuf>> {
    let output = Command::new(LDD).arg(program).env_clear().output()?;
    let listing = String::from_utf8_lossy(&output.stdout);
    let paths = listing.split_whitespace().filter(|word| word.starts_with('/'));
    Ok(paths.map(PathBuf::from).collect())
}

struct HashingWriter<'a> {
    file: &'a File,
    hasher: &'a mut Hasher,
}

impl Write for HashingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = self.file.write(bytes)?;
        self.hasher.update(&bytes[..length]);
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
