//! The images that the agent assembles from the programs of its machine.
//!
//! Only a task with an image has the user namespace in which the files of a volume have their
//! owners. These images let such a task run tar, restic or Buildah without a registry.

mod buildah;

use std::collections::BTreeMap;
use std::env::consts::ARCH;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use mezzo_backups::Step;
use mezzo_builds::{BuildTask, BuilderSettings};
use mezzo_conda::PackageError;
use mezzo_restic::InstallError;
use rustix::fs::{MemfdFlags, memfd_create};

use crate::appc::{AppcImage, ROOTFS};
use crate::config::ImagesConfig;
use crate::digest::{Digest, Hasher};
use crate::image_config::ImageConfig;
use crate::local::LocalFile;
use crate::registry::{HostsError, builder_settings};
use crate::sync::blocking;

const TAR_PROGRAMS: [&str; 3] = ["/bin/tar", "/bin/sleep", "/bin/sync"];
const LDD: &str = "/usr/bin/ldd";
const C_LIBRARY: &str = "libc.so.6";
/// The directory of the store that keeps downloaded programs, which outlast their images.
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

    #[error(
        "could not install Buildah; on a machine without internet access, set --build-packages to \
         a directory with its packages"
    )]
    Buildah(#[source] Arc<PackageError>),

    #[error("builds need an agent on x86-64, not {ARCH}; push the image to a registry instead")]
    BuildArchitecture,

    #[error(transparent)]
    Hosts(#[from] HostsError),

    #[error("could not write the image into memory")]
    Memory(#[source] Arc<io::Error>),
}

/// The name of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Builtin {
    Tar,
    Backup,
    Build,
}

impl Builtin {
    pub(crate) const ALL: [Builtin; 3] = [Builtin::Tar, Builtin::Backup, Builtin::Build];

    pub(crate) fn parse(text: &str) -> Option<Builtin> {
        Builtin::ALL.into_iter().find(|image| image.reference() == text)
    }

    pub(crate) fn reference(self) -> &'static str {
        match self {
            Builtin::Tar => "builtin://tar",
            Builtin::Backup => Step::IMAGE,
            Builtin::Build => BuildTask::IMAGE,
        }
    }

    /// Finds the files of the image. The first use of restic or Buildah downloads that program.
    pub(crate) async fn open(self, config: &Arc<ImagesConfig>) -> Result<Recipe, BuiltinError> {
        let programs_dir = config.directory.join(PROGRAMS_DIR);
        let programs = match self {
            Builtin::Tar => TAR_PROGRAMS.map(|path| (path, PathBuf::from(path))).to_vec(),
            Builtin::Backup => {
                let restic = config.restic.install(&programs_dir).await;
                let restic = restic.map_err(|error| BuiltinError::Restic(error.into()))?;
                vec![(Step::PROGRAM, config.backup_program.clone()), (Step::RESTIC, restic)]
            }
            Builtin::Build => {
                let buildah = buildah::install(&config.build_packages, &programs_dir).await;
                let buildah = buildah.map_err(|error| match error {
                    PackageError::Architecture { .. } => BuiltinError::BuildArchitecture,
                    error => BuiltinError::Buildah(error.into()),
                })?;
                let runner = config.build_program.clone();
                vec![(BuildTask::PROGRAM, runner), (BuilderSettings::BUILDAH, buildah)]
            }
        };

        let config = config.clone();
        blocking(move || Recipe::new(self, programs, &config)).await
    }

    fn unusable(self, path: &Path) -> impl FnOnce(io::Error) -> BuiltinError {
        let remedy = match self {
            Builtin::Tar => "install GNU tar, coreutils and ldd",
            Builtin::Backup => "install ldd, and mezzo-backup beside mezzo-launcher",
            Builtin::Build => "install ldd, and mezzo-build beside mezzo-launcher",
        };
        move |error| BuiltinError::File { path: path.to_owned(), remedy, source: error.into() }
    }
}

/// The files of an image that is not assembled yet.
pub(crate) struct Recipe {
    image: Builtin,
    /// The file of the machine for each path in the image.
    files: BTreeMap<PathBuf, PathBuf>,
    /// The content of [`BuilderSettings::PATH`], if the image has that file.
    settings: Option<Vec<u8>>,
    /// Changes with the files, but does not read them: a move waits for this digest while its set
    /// is down.
    pub(crate) digest: Digest,
}

impl Recipe {
    fn new(
        image: Builtin,
        programs: Vec<(&str, PathBuf)>,
        config: &ImagesConfig,
    ) -> Result<Recipe, BuiltinError> {
        let mut files = BTreeMap::new();
        for (path, program) in programs {
            let own_libraries =
                if path == BuilderSettings::BUILDAH { program.parent() } else { None };
            let libraries = libraries_of(&program, own_libraries);
            files.extend(libraries.map_err(image.unusable(Path::new(LDD)))?);
            files.insert(PathBuf::from(path), program);
        }

        if image != Builtin::Tar
            && let Some(bundle) = CA_BUNDLES.into_iter().map(Path::new).find(|path| path.exists())
        {
            files.insert(PathBuf::from(CA_BUNDLES[0]), bundle.to_owned());
        }

        let mut hasher = Hasher::default();
        let mut settings = None;
        if image == Builtin::Build {
            let json = serde_json::to_vec(&builder_settings(config)?);
            let json = json.map_err(|error| BuiltinError::Memory(Arc::new(error.into())))?;
            hasher.update(&json);
            settings = Some(json);
        }

        for (path, source) in &files {
            let file = source.metadata().map_err(image.unusable(source))?;
            let version = (path, file.ino(), file.len(), file.mtime(), file.mtime_nsec());
            hasher.update(format!("{version:?}").as_bytes());
        }
        Ok(Recipe { image, files, settings, digest: hasher.digest() })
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
        if let Some(settings) = &self.settings {
            let mut header = tar::Header::new_gnu();
            header.set_size(settings.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            let name = format!("{ROOTFS}{}", BuilderSettings::PATH);
            archive.append_data(&mut header, name, settings.as_slice()).map_err(no_memory)?;
        }
        archive.into_inner().and_then(|mut output| output.flush()).map_err(no_memory)?;

        let archive = LocalFile::new(file, 0..hasher.length());
        Ok(AppcImage::new(archive, hasher.digest(), ImageConfig::default()))
    }
}

/// Returns the shared libraries and the loader of a program, each by its path in the image. A
/// static program has neither. `own` is a further directory to search.
fn libraries_of(program: &Path, own: Option<&Path>) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let mut ldd = Command::new(LDD);
    ldd.arg(program).env_clear().envs(own.map(|directory| ("LD_LIBRARY_PATH", directory)));
    let listing = String::from_utf8_lossy(&ldd.output()?.stdout).into_owned();

    Ok(place_libraries(&listing))
}

/// Puts each library of ldd's `listing` beside the C library. The image has no `ld.so.cache`, so
/// its loader would not search a directory such as `/usr/local/lib`.
fn place_libraries(listing: &str) -> Vec<(PathBuf, PathBuf)> {
    // A line is `NAME => PATH (ADDRESS)`, or the loader's `PATH (ADDRESS)`. A path may have spaces.
    let entries = listing.lines().filter_map(|line| {
        let path = Path::new(line.get(line.find('/')?..line.rfind(" (0x")?)?);
        Some((path, line.contains(" => ")))
    });
    let c_library = entries.clone().map(|(path, _)| path).find(|path| path.ends_with(C_LIBRARY));

    let place = |(path, is_library): (&Path, bool)| match (c_library, path.file_name()) {
        (Some(c_library), Some(name)) if is_library => {
            (c_library.with_file_name(name), path.into())
        }
        _ => (path.into(), path.into()),
    };
    entries.map(place).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_go_where_the_loader_always_looks() {
        let listing = "linux-vdso.so.1 (0x1)
            libgcc_s.so.1 => /opt/gcc 16/libgcc_s.so.1 (0x2)
            libc.so.6 => /lib/gnu/libc.so.6 (0x3)
            /lib64/ld.so.2 (0x4)";

        let (targets, _): (Vec<_>, Vec<_>) = place_libraries(listing).into_iter().unzip();

        let expected = ["/lib/gnu/libgcc_s.so.1", "/lib/gnu/libc.so.6", "/lib64/ld.so.2"];
        assert_eq!(targets, expected.map(PathBuf::from));
    }
}
