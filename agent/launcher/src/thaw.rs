//! Thaws the cgroups that an agent has frozen, even if that agent dies or hangs.
//!
//! The agent stores a [`FreezeList`] and starts a [`ThawGuard`] before it freezes anything. The
//! guard is a separate process, so it does not depend on the version of the running launcher.

use std::ffi::OsStr;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::libc::ENODEV;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::prctl::set_name;
use nix::sys::signal::SigSet;
use nix::unistd::setsid;

/// A file that lists the `cgroup.freeze` files of cgroups that may be frozen.
#[derive(Debug)]
pub struct FreezeList {
    path: PathBuf,
    freeze_files: Vec<PathBuf>,
}

impl FreezeList {
    /// Stores the list at `path`. It need not survive a reboot.
    pub fn create(path: PathBuf, freeze_files: Vec<PathBuf>) -> io::Result<Self> {
        let names = Vec::from_iter(freeze_files.iter().map(|file| file.as_os_str().as_bytes()));
        fs::write(&path, names.join(&b'\0'))?;
        Ok(FreezeList { path, freeze_files })
    }

    pub fn read(path: PathBuf) -> io::Result<Self> {
        let bytes = fs::read(&path)?;
        let names = bytes.split(|byte| *byte == 0).filter(|name| !name.is_empty());
        let freeze_files = names.map(|name| PathBuf::from(OsStr::from_bytes(name))).collect();
        Ok(FreezeList { path, freeze_files })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Thaws all listed cgroups that still exist, and then removes the list.
    ///
    /// # Errors
    /// Returns the first failure, after it has tried all cgroups. The list then stays.
    pub fn thaw(&self) -> io::Result<()> {
        let mut result = Ok(());
        for file in &self.freeze_files {
            result = result.and(unless_removed(write_zero(file)));
        }
        result?;

        unless_removed(fs::remove_file(&self.path))
    }
}

/// A process that thaws a [`FreezeList`] when its standard input closes, or when its time is over.
#[derive(Clone, Debug)]
pub struct ThawGuard {
    /// Path of the [`FreezeList`].
    pub list: PathBuf,
    pub timeout: Duration,
    /// The `cgroup.procs` files of the cgroups that the guard joins, so that a kill of the agent's
    /// service spares it.
    pub cgroup_procs: Vec<PathBuf>,
}

impl ThawGuard {
    /// Returns the command that runs the guard in `launcher`. The guard writes one byte to its
    /// standard output when it is ready.
    pub fn command(&self, launcher: &Path) -> Command {
        let mut command = Command::new(launcher);
        command.arg("--thaw").arg(&self.list);
        command.arg("--timeout-ms").arg(self.timeout.as_micros().div_ceil(1000).to_string());
        for procs in &self.cgroup_procs {
            command.arg("--cgroup-procs").arg(procs);
        }

        command.env_clear().stdin(Stdio::piped()).stdout(Stdio::piped());
        command
    }

    /// Runs the guard in the calling process, which must have a single thread.
    pub fn run(self) -> io::Result<()> {
        // Ignore the signals that are meant for the agent and reach its children too.
        SigSet::all().thread_block()?;
        setsid()?;
        set_name(c"mezzo-thaw")?;
        for procs in &self.cgroup_procs {
            write_zero(procs)?;
        }

        let list = FreezeList::read(self.list)?;
        let mut stdout = io::stdout();
        stdout.write_all(b"\n")?;
        stdout.flush()?;

        let stdin = io::stdin();
        let timeout = PollTimeout::try_from(self.timeout).unwrap_or(PollTimeout::MAX);
        let waited = poll(&mut [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)], timeout);

        list.thaw()?;
        waited?;
        Ok(())
    }
}

fn write_zero(control_file: &Path) -> io::Result<()> {
    OpenOptions::new().write(true).open(control_file)?.write_all(b"0")
}

/// Ignores the errors of a file or cgroup that was removed before or during the call.
fn unless_removed(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) if error.raw_os_error() == Some(ENODEV) => Ok(()),
        result => result,
    }
}
