//! Sandboxes: the working directories of tasks, which also hold their output. Each container has
//! one sandbox, which Mesos calls a *run* of an executor.
//!
//! The path is
//! `<work_dir>/slaves/<agent>/frameworks/<framework>/executors/<executor>/runs/<container>`, as in
//! Mesos, and `runs/latest` is a symbolic link to the newest run. The sandbox and its contents
//! belong to the task's user, and the directories above it to the agent. Symbolic links that a task
//! creates never lead the agent out of the sandbox.
//!
//! The sandbox of a nested container is `runs/<parent>.<child>`. Mesos puts it inside the parent's
//! sandbox, where the parent could replace it.
//!
//! - `log`, `rotation`: output is rotated by size while the task writes it.
//! - `times`, `search`: output is read in order of time, and filtered.
//! - `dropped`: output that could not be written is counted.
//! - `collector`, `removal`: sandboxes of ended runs are removed by age and free disk space.
//! - `beneath`, `changes`: safely reading and following files that a hostile task controls.
//! - `sandboxes`: the facade for the containerizer.

pub mod beneath;
pub mod changes;
mod collector;
pub(crate) mod dropped;
pub mod log;
mod removal;
mod retention;
mod rotation;
mod sandboxes;
pub mod search;
pub(crate) mod termination_message;
pub mod times;

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, fchown, symlink};
use std::path::{Path, PathBuf};

use mezzo_types::{AgentId, ContainerId, ExecutorId, FrameworkId};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat};
use nix::sys::stat::{Mode, fchmod};

use crate::host::open_directory::{create_traversable, make_traversable};

pub(crate) use collector::{REMOVING, SANDBOXES};
pub use dropped::DroppedOutput;
pub use log::LogLimits;
pub use log::PIECES_MAX;
pub use removal::RemovalError;
pub(crate) use removal::remove_tree;
pub use retention::{Collection, Retention};
pub use rotation::OUTPUTS;
pub use sandboxes::SandboxOptions;
pub use sandboxes::Sandboxes;

/// Longest name of a directory on Linux's file systems, in bytes.
const NAME_MAX: usize = 255;

/// The ids that identify a sandbox.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SandboxId {
    pub agent: AgentId,
    pub framework: FrameworkId,
    pub executor: ExecutorId,
    pub container: ContainerId,
}

/// The user that the task runs as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileOwner {
    pub uid: u32,
    pub gid: u32,
}

/// A sandbox with its files open, ready for a launch.
#[derive(Debug)]
pub struct Sandbox {
    pub path: PathBuf,
    pub directory: OwnedFd,
    pub stdout: OwnedFd,
    pub stderr: OwnedFd,
}

#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
    #[error(
        "{id_kind} id '{id}' cannot name a directory: it must be 1 to {NAME_MAX} bytes without '/' and control characters, and not '.' or '..'"
    )]
    BadComponent { id_kind: &'static str, id: String },
    #[error("could not create directory {path}")]
    Create {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not open {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not change the owner of {path} to user {uid}, group {gid}")]
    Chown {
        path: PathBuf,
        uid: u32,
        gid: u32,
        #[source]
        source: io::Error,
    },
    #[error("could not point the symbolic link {path} to the newest sandbox")]
    Link {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Returns the path of a sandbox, which need not exist.
pub fn sandbox_path(work_dir: &Path, ids: &SandboxId) -> Result<PathBuf, SandboxError> {
    let mut path = work_dir.to_owned();
    for (group, id_kind, id) in [
        ("slaves", "agent", ids.agent.as_str()),
        ("frameworks", "framework", ids.framework.as_str()),
        ("executors", "executor", ids.executor.as_str()),
        ("runs", "container", ids.container.as_str()),
    ] {
        path.push(group);
        path.push(component(id_kind, id)?);
    }
    Ok(path)
}

impl SandboxId {
    /// Parses a sandbox path. Returns `None` if `path` is not a sandbox under `work_dir`.
    pub(crate) fn from_path(work_dir: &Path, path: &Path) -> Option<SandboxId> {
        let parts: Vec<&str> = path
            .strip_prefix(work_dir)
            .ok()?
            .iter()
            .map(|part| part.to_str())
            .collect::<Option<_>>()?;
        match parts.as_slice() {
            [
                "slaves",
                agent,
                "frameworks",
                framework,
                "executors",
                executor,
                "runs",
                container,
            ] => Some(SandboxId {
                agent: (*agent).into(),
                framework: (*framework).into(),
                executor: (*executor).into(),
                container: (*container).into(),
            }),
            _ => None,
        }
    }
}

fn component<'a>(id_kind: &'static str, id: &'a str) -> Result<&'a str, SandboxError> {
    if id.is_empty()
        || id.len() > NAME_MAX
        || matches!(id, "." | "..")
        || id.chars().any(|c| c == '/' || c.is_control())
    {
        return Err(SandboxError::BadComponent { id_kind, id: id.to_owned() });
    }
    // A container named "latest" would collide with the link `runs/latest`.
    if id_kind == "container" && id == "latest" {
        return Err(SandboxError::BadComponent { id_kind, id: id.to_owned() });
    }
    Ok(id)
}

impl Sandbox {
    /// Makes the sandbox of a new run, with empty `stdout` and `stderr`, owned by `owner` (by the
    /// agent's user if `None`).
    pub fn create(
        work_dir: &Path,
        ids: &SandboxId,
        owner: Option<FileOwner>,
    ) -> Result<Self, SandboxError> {
        let path = sandbox_path(work_dir, ids)?;
        let runs = path.parent().unwrap_or(work_dir);
        create_traversable(runs)
            .map_err(|source| SandboxError::Create { path: runs.to_owned(), source })?;

        // A crash between creating a directory and setting its mode leaves the umask in effect.
        // Only `runs` and the top directory can be closed on purpose.
        let top = work_dir.join(SANDBOXES);
        for parent in runs.ancestors().skip(1).take_while(|parent| *parent != top.as_path()) {
            make_traversable(parent)
                .map_err(|source| SandboxError::Create { path: parent.to_owned(), source })?;
        }

        // Create the sandbox non-recursively, so that an existing directory is an error. The mode
        // gives the group no access, because other users may be in the same group as the task's
        // user.
        DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .map_err(|source| SandboxError::Create { path: path.clone(), source })?;
        let flags = OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let directory = open(&path, flags | OFlag::O_RDONLY, Mode::empty())
            .map_err(|errno| SandboxError::Open { path: path.clone(), source: errno.into() })?;
        set_owner(&directory, &path, owner)?;

        let stdout = create_output_file(&directory, &path, "stdout", owner)?;
        let stderr = create_output_file(&directory, &path, "stderr", owner)?;
        if ids.container.parent().is_none() {
            update_latest_link(runs, ids.container.as_str())?;
        }

        Ok(Sandbox { path, directory, stdout, stderr })
    }

    /// Makes the sandbox readable for every user inside a container with an image, because many
    /// entrypoints start as root and then switch to another user. The parent directory gets mode
    /// 0700, which keeps the host's users out. The container is not affected by that mode, because
    /// it reaches the sandbox through a mount.
    pub(crate) fn open_to_container(&self) -> Result<(), SandboxError> {
        let runs = self.path.parent().unwrap_or(&self.path);
        fs::set_permissions(runs, Permissions::from_mode(0o700))
            .and_then(|()| Ok(fchmod(&self.directory, Mode::from_bits_truncate(0o755))?))
            .map_err(|source| SandboxError::Create { path: self.path.clone(), source })
    }
}

/// Creates a file that the task's output is appended to.
fn create_output_file(
    directory: &OwnedFd,
    sandbox: &Path,
    name: &str,
    owner: Option<FileOwner>,
) -> Result<OwnedFd, SandboxError> {
    let flags = OFlag::O_WRONLY
        | OFlag::O_CREAT
        | OFlag::O_EXCL
        | OFlag::O_APPEND
        | OFlag::O_NOFOLLOW
        | OFlag::O_CLOEXEC;
    let path = || sandbox.join(name);
    let file = openat(directory, name, flags, Mode::from_bits_truncate(0o644))
        .map_err(|errno: Errno| SandboxError::Open { path: path(), source: errno.into() })?;
    set_owner(&file, &path(), owner)?;
    Ok(file)
}

fn set_owner(file: impl AsFd, path: &Path, owner: Option<FileOwner>) -> Result<(), SandboxError> {
    let Some(FileOwner { uid, gid }) = owner else { return Ok(()) };
    fchown(file, Some(uid), Some(gid)).map_err(|source| SandboxError::Chown {
        path: path.to_owned(),
        uid,
        gid,
        source,
    })
}

/// Points `runs/latest` to the newest run atomically, so that the link is never missing.
fn update_latest_link(runs: &Path, container: &str) -> Result<(), SandboxError> {
    let path = runs.join("latest");
    let link_error = |source| SandboxError::Link { path: path.clone(), source };
    // Most executors have only one run, and so no link to replace.
    match symlink(container, &path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        result => return result.map_err(link_error),
    }
    let temporary = runs.join(format!(".latest.{container}"));
    symlink(container, &temporary).map_err(link_error)?;
    fs::rename(&temporary, &path).map_err(link_error)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Write;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn sandbox_id(container: &str) -> SandboxId {
        SandboxId {
            agent: "a-1".into(),
            framework: "f-1".into(),
            executor: "my task".into(),
            container: container.into(),
        }
    }

    #[test]
    fn creates_sandbox_with_mesos_layout_and_owner() {
        let work = tempfile::tempdir().expect("tempdir");
        let owner = FileOwner { uid: 65534, gid: 65534 };
        let first = Sandbox::create(work.path(), &sandbox_id("c1"), Some(owner)).expect("create");
        assert_eq!(
            first.path,
            work.path().join("slaves/a-1/frameworks/f-1/executors/my task/runs/c1")
        );

        for path in [first.path.clone(), first.path.join("stdout"), first.path.join("stderr")] {
            let meta = fs::symlink_metadata(&path).expect("metadata");
            assert_eq!((meta.uid(), meta.gid()), (65534, 65534), "{path:?}");
        }
        let mode = fs::metadata(&first.path).expect("metadata").mode();
        assert_eq!(mode & 0o777, 0o700, "only the owner should have access");

        assert_eq!(SandboxId::from_path(work.path(), &first.path), Some(sandbox_id("c1")));
        assert_eq!(SandboxId::from_path(work.path(), &first.path.join("stdout")), None);
        let runs = first.path.parent().expect("parent");
        assert_eq!(fs::metadata(runs).expect("metadata").uid(), 0);
        assert_eq!(fs::read_link(runs.join("latest")).expect("link"), Path::new("c1"));

        let second = Sandbox::create(work.path(), &sandbox_id("c2"), Some(owner)).expect("create");
        assert_eq!(fs::read_link(runs.join("latest")).expect("link"), Path::new("c2"));
        File::from(second.stdout).write_all(b"out").expect("write");
        assert_eq!(fs::read(runs.join("latest/stdout")).expect("read"), b"out");

        let error = Sandbox::create(work.path(), &sandbox_id("c1"), None).expect_err("must be new");
        assert!(matches!(error, SandboxError::Create { .. }), "{error}");
    }

    #[test]
    fn repairs_directories_that_a_umask_closed() {
        let work = tempfile::tempdir().expect("tempdir");
        let path = sandbox_path(work.path(), &sandbox_id("c1")).expect("a path");
        let runs = path.parent().expect("parent");
        DirBuilder::new().recursive(true).mode(0o700).create(runs).expect("create");
        Sandbox::create(work.path(), &sandbox_id("c1"), None).expect("create");
        let mode = |path: &Path| fs::metadata(path).expect("metadata").mode() & 0o777;
        let modes: Vec<u32> = runs.ancestors().take(7).map(mode).collect();
        assert_eq!(modes, [0o700, 0o711, 0o711, 0o711, 0o711, 0o711, 0o700]);
    }

    #[test]
    fn rejects_ids_that_are_unsafe_in_paths() {
        let work = Path::new("/work");
        for bad in ["", ".", "..", "a/b", "a\0b", "latest", &"x".repeat(256)] {
            let error = sandbox_path(work, &sandbox_id(bad)).expect_err("must be refused");
            assert!(matches!(error, SandboxError::BadComponent { id_kind: "container", .. }));
        }
        sandbox_path(work, &sandbox_id("fine.id_1-2")).expect("a path");
    }
}
