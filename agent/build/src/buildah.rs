//! Runs Buildah, which pulls and stores images, and runs commands in them.

use std::ffi::OsStr;
use std::fs::Permissions;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io};

use mezzo_builds::{BuildFailure, BuilderSettings, FailureKind};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

use crate::cache::{ImageRemover, remove_tree};
use crate::diagnosis::{diagnose, io_failure};
use crate::digest::Digest;
use crate::files::Root;
use crate::registries;
use crate::storage::Storage;

/// A tmpfs for the secrets, the logins, and the state of this build's containers.
const RUN_DIR: &str = "/run";

const CONFIG_DIR: &str = "/etc/containers";
/// Buildah refuses to start without this program, although isolation by chroot never runs it.
const NETAVARK: &str = "/bin/netavark";
const FILES: [(&str, &str); 3] = [
    ("/etc/passwd", "root:x:0:0::/run:/bin/false\n"),
    ("/etc/containers/containers.conf", "[engine]\nhelper_binaries_dir = [\"/bin\"]\n"),
    // Like the agent, Buildah checks digests but no signatures.
    ("/etc/containers/policy.json", r#"{"default": [{"type": "insecureAcceptAnything"}]}"#),
];

/// A container's lists of the directories above its mount points. `commit` would leave them out of
/// the layer even if files below them have changed, and they would then belong to root.
const OMITTED_PARENTS: &str = "userdata/commit-pulled-up";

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

    pub fn command(&self, subcommand: &str) -> Command {
        let mut command = Command::new(BuilderSettings::BUILDAH);
        // For `run`, Buildah writes all variables into a temporary file, also those with secrets.
        let temporary_dir =
            if subcommand == "run" { Path::new(RUN_DIR) } else { &self.temporary_dir };
        command.env_clear().env("HOME", RUN_DIR).env("TMPDIR", temporary_dir);
        // The task is the boundary of the build, and cannot create cgroups for a runtime.
        command.env("BUILDAH_ISOLATION", "chroot");
        command.arg("--root").arg(self.storage.directory());
        // Builds share images and layers, but each build has its containers to itself.
        command.args(["--runroot=/run/storage", "--transient-store", "--storage-driver=overlay"]);
        command.arg(subcommand).stdin(Stdio::null());
        command
    }

    /// Runs a subcommand, and returns the last line of its standard output.
    pub fn call(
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

    /// Like [`call`](Self::call), for a subcommand that prints the id of an image.
    pub fn call_for_image(
        &self,
        subcommand: &str,
        arguments: &[&str],
    ) -> Result<Digest, BuildFailure> {
        let id = self.call(subcommand, arguments)?;
        id.parse().map_err(|_| FailureKind::Other.because("Buildah reported no image"))
    }

    /// Creates a container with the files of `image`, or else without files. Returns its name.
    pub fn create(&self, image: Option<Digest>) -> Result<String, BuildFailure> {
        let image = image.map_or_else(|| "scratch".to_owned(), Digest::hex);
        self.call("from", ["--pull=never", "--quiet", &image])
    }

    pub fn mount(&self, container: &str) -> Result<Root, BuildFailure> {
        let directory = PathBuf::from(self.call("mount", [container])?);
        // Buildah's root directory has the mode 0555, which a command could copy.
        fs::set_permissions(&directory, Permissions::from_mode(0o755))
            .map_err(io_failure("mount a container"))?;
        Ok(Root::new(directory))
    }

    /// Turns a container into an image with this `name`, and returns its id.
    pub fn commit(&self, container: &str, name: &str) -> Result<Digest, BuildFailure> {
        for entry in fs::read_dir(self.storage.containers_dir()).into_iter().flatten().flatten() {
            remove_tree(&entry.path().join(OMITTED_PARENTS))
                .map_err(io_failure("commit a step"))?;
        }
        self.call_for_image("commit", &["--quiet", "--rm", container, name])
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
