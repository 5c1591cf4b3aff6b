//! Runs the command of a `RUN` with its mounts.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use mezzo_builds::{BuildFailure, BuildRequest};
use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::buildah::{Buildah, mount_tmpfs};
use crate::cache::Cache;
use crate::diagnosis::{diagnose_command, io_failure, step_failure};
use crate::digest::Digest;
use crate::files::{Ownership, Root, Selection, Writer};
use crate::plan::{Mount, MountKind, Run};
use crate::{offline, output};

/// A tmpfs with a file or a directory for each mount. Removing it removes all mounts and secrets.
const MOUNTS_DIR: &str = "/run/mounts";
/// A chroot gets the task's own /dev, so each command needs a new tmpfs here.
const SHARED_MEMORY_DIR: &str = "/dev/shm";
const SCRIPT: Ownership = Ownership { uid: 0, gid: 0, mode: 0o755 };
/// The name of the machine in each `RUN`, as in BuildKit.
const HOSTNAME: &str = "buildkitsandbox";
/// The files that Buildah mounts for each command.
const NETWORK_FILES: [&str; 2] = ["/etc/hosts", "/etc/resolv.conf"];
/// The arguments that each `RUN` gets without an `ARG`. They are in no key of the cache.
const PROXY_ARGUMENTS: [&str; 5] =
    ["ALL_PROXY", "FTP_PROXY", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];

pub struct Runner<'a> {
    pub buildah: &'a Buildah,
    pub cache: &'a Cache,
    pub request: &'a BuildRequest,
    pub workspace: &'a Path,
}

impl Runner<'_> {
    /// Runs `run` in `container`, whose files are in `root`. `inputs` has the files of each mount.
    pub fn run(
        &self,
        run: &Run,
        inputs: &[Vec<Selection>],
        container: &str,
        root: &Root,
    ) -> Result<(), BuildFailure> {
        let _locks = self.lock_caches(&run.mounts).map_err(io_failure("lock a cache mount"))?;
        let volumes = self.prepare_mounts(run, inputs, root).map_err(step_failure)?;
        let stubs = missing_link_targets(root).map_err(step_failure)?;

        let mut command = self.buildah.command("run");
        // A mount at /etc/hostname would swallow the command's changes of that file.
        command.args(["--no-hostname", "--hostname", HOSTNAME]).args(volumes);
        self.set_variables(run, &mut command);
        command.arg(format!("--user={}", run.user)).arg(format!("--workingdir={}", run.directory));
        command.args(["--", container]).args(&run.command);

        let relay = || output::relay(command, io::stdout());
        let relayed = if run.has_network { relay() } else { offline::run(relay) };
        let (status, tail) = relayed.map_err(io_failure("run Buildah"))?;
        if !status.success() {
            return Err(diagnose_command(status, &tail));
        }

        remove_if_empty(root, &stubs).map_err(step_failure)?;
        for directory in [MOUNTS_DIR, SHARED_MEMORY_DIR] {
            umount2(directory, MntFlags::MNT_DETACH).map_err(|error| step_failure(error.into()))?;
        }
        Ok(())
    }

    fn set_variables(&self, run: &Run, command: &mut Command) {
        // Of two options with the same name, the later one wins.
        for (name, value) in &self.request.arguments {
            if PROXY_ARGUMENTS.contains(&name.to_uppercase().as_str()) {
                let names = [name.to_uppercase(), name.to_lowercase()];
                command.args(names.map(|name| format!("--env={name}={value}")));
            }
        }
        command.args(run.variables.iter().map(|(name, value)| format!("--env={name}={value}")));

        // All users of the machine can read a command line.
        for Mount { kind, .. } in &run.mounts {
            if let MountKind::Secret { id, variable: Some(name), .. } = kind {
                command.env(name, OsStr::from_bytes(&self.request.secrets[id].0));
                command.arg(format!("--env={name}"));
            }
        }
    }

    /// Locks in the order of the paths, so that two builds never wait for each other.
    fn lock_caches(&self, mounts: &[Mount]) -> io::Result<Vec<File>> {
        let mut paths = BTreeSet::new();
        for Mount { kind, .. } in mounts {
            if let MountKind::Cache { id, ownership, is_locked: true, .. } = kind {
                paths.insert(self.cache_path(id, *ownership).with_extension("lock"));
            }
        }

        let lock = |path: PathBuf| {
            let file = File::create(path)?;
            file.lock()?;
            Ok(file)
        };
        paths.into_iter().map(lock).collect()
    }

    /// Returns Buildah's options for the mounts.
    fn prepare_mounts(
        &self,
        run: &Run,
        inputs: &[Vec<Selection>],
        root: &Root,
    ) -> io::Result<Vec<String>> {
        mount_tmpfs(Path::new(MOUNTS_DIR), "mode=0755")?;
        mount_tmpfs(Path::new(SHARED_MEMORY_DIR), "mode=1777")?;
        if let Some((path, text)) = &run.script {
            // A chroot gets only the task's own /dev, in which nothing is executable.
            let path = Path::new(path);
            mount_tmpfs(path.parent().unwrap_or(path), "mode=0755")?;
            fs::write(path, text)?;
            SCRIPT.apply(path)?;
        }

        let mut options = Vec::new();
        for (index, (mount, files)) in run.mounts.iter().zip(inputs).enumerate() {
            let Some(target) = &mount.target else { continue };
            let path = Path::new(MOUNTS_DIR).join(index.to_string());
            self.prepare_mount(mount, files.first(), &path)?;

            let access = if mount.is_read_only { "ro" } else { "rw" };
            let target = root.canonical(target)?;
            options.push(format!("--volume={}:{}:{access}", path.display(), target.display()));
        }
        Ok(options)
    }

    /// Makes the content of a mount appear at `path`.
    fn prepare_mount(
        &self,
        mount: &Mount,
        files: Option<&Selection>,
        path: &Path,
    ) -> io::Result<()> {
        match (&mount.kind, files) {
            (MountKind::Bind(_), Some(files)) if mount.is_read_only => bind(&files.path, path),
            (MountKind::Bind(_), files) => {
                let copy = tempfile::tempdir_in(self.workspace)?.keep();
                bind(&fill(&copy, files)?, path)
            }
            (MountKind::Cache { id, ownership, .. }, seed) => {
                bind(&self.open_cache(id, *ownership, seed)?, path)
            }
            (MountKind::Tmpfs { bytes }, _) => {
                mount_tmpfs(path, &bytes.map(|bytes| format!("size={bytes}")).unwrap_or_default())
            }
            (MountKind::Secret { id, ownership, .. }, _) => {
                fs::write(path, &self.request.secrets[id].0)?;
                ownership.apply(path)
            }
        }
    }

    /// Returns the directory of a cache mount, which appears whole or not at all.
    fn open_cache(
        &self,
        id: &str,
        ownership: Ownership,
        seed: Option<&Selection>,
    ) -> io::Result<PathBuf> {
        let path = self.cache_path(id, ownership);
        if !path.exists() {
            let staging = tempfile::tempdir_in(self.workspace)?;
            let content = fill(staging.path(), seed)?;
            ownership.apply(&content)?;

            // Another build may have been faster.
            if let Err(error) = fs::rename(content, &path)
                && !path.exists()
            {
                return Err(error);
            }
        }
        Ok(path)
    }

    fn cache_path(&self, id: &str, ownership: Ownership) -> PathBuf {
        self.cache.mounts_dir().join(Digest::of(format!("{id} {ownership:?}").as_bytes()).hex())
    }
}

/// Returns the paths that Buildah will create for those [`NETWORK_FILES`] that are dangling links,
/// each before its directory. Buildah would leave them in the image.
fn missing_link_targets(root: &Root) -> io::Result<Vec<PathBuf>> {
    let mut missing = Vec::new();
    for name in NETWORK_FILES {
        if !root.resolve_parent(Path::new(name))?.is_symlink() {
            continue;
        }
        for path in root.canonical(name)?.ancestors() {
            if !root.resolve(path)?.exists() {
                missing.push(path.to_owned());
            }
        }
    }
    Ok(missing)
}

fn remove_if_empty(root: &Root, paths: &[PathBuf]) -> io::Result<()> {
    for path in paths {
        let path = root.resolve_parent(path)?;
        match path.symlink_metadata() {
            Ok(file) if file.is_file() && file.len() == 0 => fs::remove_file(path)?,
            // Only an empty directory can be removed.
            _ => drop(fs::remove_dir(path)),
        }
    }
    Ok(())
}

/// Creates a copy of `files`, or else an empty directory, in `parent`. Returns its path.
fn fill(parent: &Path, files: Option<&Selection>) -> io::Result<PathBuf> {
    const NAME: &str = "/content";
    let root = Root::new(parent.to_owned());
    let writer = Writer::new(&root);

    let Some(files) = files else { return writer.create_directory(NAME) };
    writer.copy(files, NAME)?;
    let copy = root.resolve(NAME)?;
    files.ownership().apply(&copy)?;
    Ok(copy)
}

fn bind(source: &Path, target: &Path) -> io::Result<()> {
    if source.is_dir() {
        fs::create_dir(target)?;
    } else {
        File::create(target)?;
    }
    Ok(mount(Some(source), target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
}
