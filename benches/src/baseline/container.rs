//! A minimal hand-written container that makes only the system calls needed for isolation.
//!
//! It creates cgroups with limits, the pid, mount, uts, ipc and cgroup namespaces, a new root and
//! `/proc`. It then runs the program and removes the cgroups. There is no sandbox, checkpoint or
//! status update, so it measures the kernel's cost alone.

use std::fs;
use std::io::Read;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use mezzo_agent_sys::{KeptFds, Parent, fork};
use nix::fcntl::OFlag;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{Pid, chdir, execve, pipe2, pivot_root, read, sethostname, write};
use tempfile::TempDir;

use super::{PROGRAM, Round};

const MOUNT_POINT: &str = "/sys/fs/cgroup";
/// The cgroup hierarchies of a machine with cgroup v1 or a hybrid setup.
const HIERARCHIES: [&str; 6] = ["cpu", "cpuacct", "memory", "pids", "blkio", "unified"];
/// Limit files of cgroup v1 and v2. Each is written where it exists.
const LIMITS: [(&str, &str); 5] = [
    ("memory.limit_in_bytes", "67108864"),
    ("memory.max", "67108864"),
    ("cpu.shares", "512"),
    ("cpu.weight", "50"),
    ("pids.max", "64"),
];

pub(super) struct MinimalContainer {
    /// Mount point for the container's root.
    root: TempDir,
    /// The parent cgroup in each hierarchy.
    parents: Vec<PathBuf>,
    count: u64,
}

impl MinimalContainer {
    pub(super) fn new() -> Result<MinimalContainer> {
        let root = tempfile::Builder::new().prefix("mezzo-baseline-").tempdir();
        let base = Path::new(MOUNT_POINT);
        let mut parents: Vec<PathBuf> = if base.join("cgroup.controllers").exists() {
            vec![base.to_owned()]
        } else {
            HIERARCHIES.map(|name| base.join(name)).into_iter().filter(|dir| dir.is_dir()).collect()
        };
        ensure!(!parents.is_empty(), "there are no control groups in {MOUNT_POINT}");

        for parent in &mut parents {
            parent.push(format!("mezzo-baseline-{}", std::process::id()));
            fs::create_dir(&parent)
                .with_context(|| format!("cannot create {}", parent.display()))?;
            // On cgroup v2, enable the controllers for child groups. v1 has no such file.
            let control = parent.join("cgroup.subtree_control");
            let _ = fs::write(control, "+cpu +memory +pids");
        }

        Ok(MinimalContainer {
            root: root.context("cannot create a temporary directory")?,
            parents,
            count: 0,
        })
    }

    pub(super) fn round(&mut self) -> Result<Round> {
        self.count += 1;
        let name = self.count.to_string();
        let groups = Vec::from_iter(self.parents.iter().map(|parent| parent.join(&name)));
        let (start_writer, start_reader) = pipe()?;
        let (error_writer, error_reader) = pipe()?;

        let begin = Instant::now();
        for group in &groups {
            fs::create_dir(group).with_context(|| format!("cannot create {}", group.display()))?;
        }
        for (file, value) in LIMITS {
            for group in &groups {
                // Each limit file exists in at most one hierarchy, so ignore errors.
                let _ = write_existing(&group.join(file), value);
            }
        }

        let root = self.root.path();
        let child = || match enter_container(root, &start_reader) {
            Ok(never) => match never {},
            Err(step) => {
                let _ = write(&error_writer, step.as_bytes());
                1
            }
        };
        let namespaces = CloneFlags::CLONE_NEWPID
            | CloneFlags::CLONE_NEWNS
            | CloneFlags::CLONE_NEWIPC
            | CloneFlags::CLONE_NEWUTS;
        let pid = fork(Parent::Caller, namespaces, KeptFds::all(), child)
            .context("cannot fork the container process")?;

        for group in &groups {
            write_existing(&group.join("cgroup.procs"), &pid.to_string()).with_context(|| {
                format!("cannot move the child into the cgroup {}", group.display())
            })?;
        }
        write(&start_writer, b"x").context("cannot signal the child to continue")?;
        drop(error_writer);

        // Read the error pipe until the child's end closes: on exec, or when the child exits after
        // reporting an error.
        let mut message = String::new();
        fs::File::from(error_reader)
            .read_to_string(&mut message)
            .context("cannot read from the child's error pipe")?;
        let exec = begin.elapsed();

        let status = waitpid(Pid::from_raw(pid), None).context("cannot wait for the child")?;
        for group in &groups {
            fs::remove_dir(group).with_context(|| format!("cannot remove {}", group.display()))?;
        }
        let lifetime = begin.elapsed();

        match status {
            WaitStatus::Exited(_, 0) => Ok(Round { exec, lifetime }),
            status => bail!("the hand-written container failed: {message} ({status:?})"),
        }
    }
}

impl Drop for MinimalContainer {
    fn drop(&mut self) {
        for parent in &self.parents {
            let _ = fs::remove_dir(parent);
        }
    }
}

/// Runs in the child between fork and exec. The error names the step that failed.
fn enter_container(
    root: &Path,
    start_reader: &OwnedFd,
) -> Result<std::convert::Infallible, String> {
    let step_error = |step: &'static str| move |errno: nix::Error| format!("{step}: {errno}");
    let none = None::<&str>;

    read(start_reader.as_fd(), &mut [0]).map_err(step_error("wait"))?;
    unshare(CloneFlags::CLONE_NEWCGROUP).map_err(step_error("cgroup namespace"))?;

    let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
    mount(none, "/", none, private, none).map_err(step_error("private mounts"))?;
    mount(Some("/"), root, none, MsFlags::MS_BIND, none).map_err(step_error("bind"))?;
    chdir(root).map_err(step_error("chdir"))?;
    pivot_root(".", ".").map_err(step_error("pivot_root"))?;
    umount2(".", MntFlags::MNT_DETACH).map_err(step_error("umount"))?;
    chdir("/").map_err(step_error("chdir"))?;

    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("proc"), "/proc", Some("proc"), flags, none).map_err(step_error("proc"))?;
    sethostname("baseline").map_err(step_error("hostname"))?;

    let program = std::ffi::CString::new(PROGRAM).map_err(|error| error.to_string())?;
    execve(&program, &[&program], &[] as &[&std::ffi::CStr]).map_err(step_error("exec"))
}

/// Returns the write end and the read end of a new pipe.
fn pipe() -> Result<(OwnedFd, OwnedFd)> {
    let (reader, writer) = pipe2(OFlag::O_CLOEXEC).context("cannot create a pipe")?;
    Ok((writer, reader))
}

fn write_existing(file: &Path, value: &str) -> std::io::Result<()> {
    std::io::Write::write_all(&mut fs::File::options().write(true).open(file)?, value.as_bytes())
}
