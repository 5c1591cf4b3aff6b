//! Runs the command of a `RUN` with its mounts.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{fchown, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use mezzo_builds::{BuildFailure, BuildRequest};

use crate::buildah::RUN_DIR;
use crate::cache::Cache;
use crate::container::{self, Container, Content, HOSTNAME};
use crate::diagnosis::{diagnose_command, io_failure, step_failure};
use crate::digest::Digest;
use crate::files::{Account, Ownership, Root, Selection, Writer};
use crate::output;
use crate::plan::{Mount, MountKind, Run};

const KERNEL_DIRS: [&str; 3] = [DEVICES_DIR, "/proc", "/sys"];
const DEVICES_DIR: &str = "/dev";
/// The paths that a command shares with the task.
const SHARED_PATHS: [&str; 9] = [
    "/dev/full",
    "/dev/null",
    "/dev/pts",
    "/dev/random",
    "/dev/tty",
    "/dev/urandom",
    "/dev/zero",
    "/proc",
    "/sys",
];
/// The links in [`DEVICES_DIR`], and their targets.
const DEVICE_LINKS: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("ptmx", "pts/ptmx"),
    ("stderr", "/proc/self/fd/2"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
];
const SHARED_MEMORY_DIR: &str = "/dev/shm";
const HOSTS_FILE: &str = "/etc/hosts";
const RESOLVER_FILE: &str = "/etc/resolv.conf";
const SCRIPT: Ownership = Ownership { uid: 0, gid: 0, mode: 0o755 };
const SETTINGS: Ownership = Ownership { uid: 0, gid: 0, mode: 0o644 };
/// The arguments that each `RUN` gets without an `ARG`. They are in no key of the cache.
const PROXY_ARGUMENTS: [&str; 5] =
    ["ALL_PROXY", "FTP_PROXY", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];

pub struct Runner<'a> {
    pub cache: &'a Cache,
    pub request: &'a BuildRequest,
    pub workspace: &'a Path,
}

impl Runner<'_> {
    /// Runs `run` in `root`. `inputs` has the files of each mount.
    pub fn run(
        &self,
        run: &Run,
        inputs: &[Vec<Selection>],
        root: &Root,
    ) -> Result<(), BuildFailure> {
        let _locks = self.lock_caches(&run.mounts).map_err(io_failure("lock a cache mount"))?;
        // Secrets must not reach the disk.
        let memory = tempfile::tempdir_in(RUN_DIR).map_err(io_failure("prepare the mounts"))?;
        let mounts = self.prepare_mounts(run, inputs, memory.path()).map_err(step_failure)?;
        let stubs = missing_mount_points(root, &mounts).map_err(step_failure)?;

        let account = Account::find(root, &run.user).map_err(step_failure)?;
        let (reader, writer) = io::pipe().map_err(step_failure)?;
        let command = self.command(run, &account, writer).map_err(step_failure)?;
        let container = Container {
            root,
            mounts: &mounts,
            account: &account,
            directory: &run.directory,
            has_network: run.has_network,
        };

        let relayed = output::relay(|| container.start(command), reader, io::stdout());
        let (status, tail) = relayed.map_err(step_failure)?;
        if !status.success() {
            return Err(diagnose_command(status, &tail));
        }
        remove_if_empty(root, &stubs).map_err(step_failure)
    }

    fn command(&self, run: &Run, account: &Account, output: io::PipeWriter) -> io::Result<Command> {
        // Only the owner of a pipe can open it again as /dev/stdout. An invalid user fails later.
        let _ = fchown(&output, Some(account.uid), None);
        let mut command = Command::new(&run.command[0]);
        // A signal to the command's group must not reach the builder.
        command.args(&run.command[1..]).process_group(0);
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);

        // Of two variables with the same name, the later one wins.
        command.env_clear();
        for (name, value) in &self.request.arguments {
            if PROXY_ARGUMENTS.contains(&name.to_uppercase().as_str()) {
                command.env(name.to_uppercase(), value).env(name.to_lowercase(), value);
            }
        }
        command.envs(&run.variables);
        if run.variables.get("HOME").is_none_or(String::is_empty) {
            command.env("HOME", &account.home);
        }
        for Mount { kind, .. } in &run.mounts {
            if let MountKind::Secret { id, variable: Some(name), .. } = kind {
                command.env(name, OsStr::from_bytes(&self.request.secrets[id].0));
            }
        }
        Ok(command)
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

    /// Returns all mounts, each after those that contain it. `memory` gets their new files.
    fn prepare_mounts(
        &self,
        run: &Run,
        inputs: &[Vec<Selection>],
        memory: &Path,
    ) -> io::Result<Vec<container::Mount>> {
        let writable = |target: &str, content: Content| container::Mount {
            target: target.to_owned(),
            content,
            is_read_only: false,
        };
        let hosts =
            format!("127.0.0.1\tlocalhost {HOSTNAME}\n::1\tlocalhost ip6-localhost ip6-loopback\n");
        let resolver = fs::read(RESOLVER_FILE).unwrap_or_default();

        let devices = tempfile::tempdir_in(memory)?.keep();
        for (name, target) in DEVICE_LINKS {
            symlink(target, devices.join(name))?;
        }

        let mut mounts = vec![
            writable(DEVICES_DIR, Content::Path(devices)),
            writable(SHARED_MEMORY_DIR, Content::Memory("mode=1777".to_owned())),
            writable(HOSTS_FILE, store(memory, hosts.as_bytes(), SETTINGS)?),
            writable(RESOLVER_FILE, store(memory, &resolver, SETTINGS)?),
        ];
        mounts.extend(SHARED_PATHS.map(|path| writable(path, Content::Path(path.into()))));
        if let Some((path, text)) = &run.script {
            mounts.push(writable(path, store(memory, text.as_bytes(), SCRIPT)?));
        }

        for (mount, files) in run.mounts.iter().zip(inputs) {
            let Some(target) = mount.target.clone() else { continue };
            let content = self.content(mount, files.first(), memory)?;
            mounts.push(container::Mount { target, content, is_read_only: mount.is_read_only });
        }
        mounts.sort_by(|first, second| first.target.cmp(&second.target));
        Ok(mounts)
    }

    fn content(
        &self,
        mount: &Mount,
        files: Option<&Selection>,
        memory: &Path,
    ) -> io::Result<Content> {
        Ok(match (&mount.kind, files) {
            (MountKind::Bind(_), Some(files)) if mount.is_read_only => {
                Content::Path(files.path.clone())
            }
            (MountKind::Bind(_), files) => {
                Content::Path(fill(&tempfile::tempdir_in(self.workspace)?.keep(), files)?)
            }
            (MountKind::Cache { id, ownership, .. }, seed) => {
                Content::Path(self.open_cache(id, *ownership, seed)?)
            }
            (MountKind::Tmpfs { bytes }, _) => {
                Content::Memory(bytes.map(|bytes| format!("size={bytes}")).unwrap_or_default())
            }
            (MountKind::Secret { id, ownership, .. }, _) => {
                store(memory, &self.request.secrets[id].0, *ownership)?
            }
        })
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

/// Writes a new file into `directory`.
fn store(directory: &Path, content: &[u8], ownership: Ownership) -> io::Result<Content> {
    let path = tempfile::tempdir_in(directory)?.keep().join("file");
    fs::write(&path, content)?;
    ownership.apply(&path)?;
    Ok(Content::Path(path))
}

/// Returns the paths in `root` that the mounts will create, each before its directory. As in
/// BuildKit, the [`KERNEL_DIRS`] stay in the image.
fn missing_mount_points(root: &Root, mounts: &[container::Mount]) -> io::Result<Vec<PathBuf>> {
    let mut missing = BTreeSet::new();
    for mount in mounts {
        let target = root.resolve(&mount.target)?;
        let created = target.ancestors().take_while(|path| !path.exists());
        missing.extend(
            created.filter_map(|path| path.strip_prefix(root.path()).ok().map(PathBuf::from)),
        );
    }

    missing.retain(|path| {
        !KERNEL_DIRS.iter().any(|kept| Path::new("/").join(path) == Path::new(kept))
    });
    Ok(missing.into_iter().rev().collect())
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
