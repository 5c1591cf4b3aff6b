//! Runs Buildah, which pulls and stores base images, and downloads files.

use std::ffi::OsStr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io};

use mezzo_builds::{BuildFailure, BuilderSettings, FailureKind};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

use crate::cache::ImageRemover;
use crate::diagnosis::{diagnose, io_failure};
use crate::digest::Digest;
use crate::files::Root;
use crate::registries;
use crate::storage::Storage;

/// A tmpfs for the secrets, the logins, and the mount points of this build.
pub const RUN_DIR: &str = "/run";

const CONFIG_DIR: &str = "/etc/containers";
/// Buildah refuses to start without this program, although it never runs it here.
const NETAVARK: &str = "/bin/netavark";
const FILES: [(&str, &str); 3] = [
    ("/etc/passwd", "root:x:0:0::/run:/bin/false\n"),
    ("/etc/containers/containers.conf", "[engine]\nhelper_binaries_dir = [\"/bin\"]\n"),
    // Like the agent, Buildah checks digests but no signatures.
    ("/etc/containers/policy.json", r#"{"default": [{"type": "insecureAcceptAnything"}]}"#),
];

/// Buildah with the storage of a cache.
pub struct Buildah {
    storage: Storage,
    temporary_dir: PathBuf,
}

impl Buildah {
    /// Enters a mount namespace, and writes the files that Buildah needs. The process must have
    /// only one thread.
    pub fn prepare(settings: &BuilderSettings, storage: Storage) -> io::Result<Buildah> {
        // The task's own mount namespace belongs to the machine's root, and allows no mounts.
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount(
            None::<&str>,
            "/",
            None::<&str>,
            MsFlags::MS_REC | MsFlags::MS_PRIVATE,
            None::<&str>,
        )?;
        mount_tmpfs(Path::new(RUN_DIR), "mode=0755")?;

        fs::create_dir_all(CONFIG_DIR)?;
        for (path, content) in FILES {
            fs::write(path, content)?;
        }
        symlink(BuilderSettings::BUILDAH, NETAVARK)?;

        registries::write_settings(settings, Path::new(CONFIG_DIR))?;
        Ok(Buildah { storage, temporary_dir: RUN_DIR.into() })
    }

    /// Moves Buildah's temporary files, such as downloads, from memory to `directory`.
    pub fn use_temporary_dir(&mut self, directory: &Path) {
        self.temporary_dir = directory.to_owned();
    }

    fn command(&self, subcommand: &str) -> Command {
        let mut command = Command::new(BuilderSettings::BUILDAH);
        command.env_clear().env("HOME", RUN_DIR).env("TMPDIR", &self.temporary_dir);
        // With any other isolation, Buildah looks for a container runtime.
        command.env("BUILDAH_ISOLATION", "chroot");
        command.arg("--root").arg(self.storage.directory());
        // Builds share images and layers, but each build has its containers to itself.
        command.args(["--runroot=/run/storage", "--transient-store", "--storage-driver=overlay"]);
        command.arg(subcommand).stdin(Stdio::null());
        command
    }

    /// Runs a subcommand, and returns the last line of its standard output.
    fn call(
        &self,
        subcommand: &str,
        arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
    ) -> Result<String, BuildFailure> {
        let output = self.command(subcommand).args(arguments).output();
        let output = output.map_err(io_failure("run Buildah"))?;
        if !output.status.success() {
            return Err(diagnose(output.status, &String::from_utf8_lossy(&output.stderr)));
        }
        Ok(String::from_utf8_lossy(&output.stdout).lines().last().unwrap_or_default().to_owned())
    }

    /// Runs `buildah pull` with `arguments`, and returns the id of the image.
    pub fn pull(&self, arguments: &[&str]) -> Result<Digest, BuildFailure> {
        let id = self.call("pull", arguments)?;
        id.parse().map_err(|_| FailureKind::Other.because("Buildah reported no image"))
    }

    /// Returns a directory with the content of `url` in the file `name`. The directory lasts until
    /// [`remove_downloads`](Self::remove_downloads).
    pub fn download(
        &self,
        url: &str,
        name: &str,
        checksum: Option<&str>,
    ) -> Result<Root, BuildFailure> {
        let container = self.call("from", ["--quiet", "scratch"])?;
        let mut arguments = vec!["--quiet".to_owned(), "--retry=1".to_owned()];
        arguments.extend(checksum.map(|checksum| format!("--checksum={checksum}")));
        arguments.extend([container.clone(), url.to_owned(), format!("/{name}")]);

        self.call("add", arguments).map_err(|failure| match failure.kind {
            FailureKind::Other => FailureKind::Dockerfile.because(failure.reason),
            _ => failure,
        })?;
        Ok(Root::new(self.call("mount", [container])?.into()))
    }

    /// The next build removes the files that remain.
    pub fn remove_downloads(&self) {
        let _ = self.call("rm", ["--all"]);
    }
}

impl ImageRemover for Buildah {
    /// Ignores the exit code, because Buildah also removes the unnamed parents of each image, and
    /// then misses those that come later in the list.
    fn remove_images(&self, ids: &[Digest]) -> io::Result<()> {
        self.command("rmi").arg("--force").args(ids.iter().map(|id| id.hex())).output().map(drop)
    }
}

/// Creates a directory, and mounts an empty file system in memory there.
pub fn mount_tmpfs(path: &Path, options: &str) -> io::Result<()> {
    fs::create_dir_all(path)?;
    Ok(mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::empty(), Some(options))?)
}
