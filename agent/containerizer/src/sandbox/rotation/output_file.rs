//! An output file that rotation opens by its path, and its recovery after a restart.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;
use parking_lot::Mutex;

use crate::sandbox::log::{Log, LogLocks, Method};

/// An output file. It is not kept open, because there may be thousands.
pub(super) struct OutputFile {
    sandbox: PathBuf,
    name: &'static str,
    locks: LogLocks,
    /// For a file of the agent's previous run, empty until the file is first opened.
    inode: OnceLock<u64>,
    needs_recovery: AtomicBool,
    /// Held during the recovery, so that no rewrite overlaps it.
    recovering: Mutex<()>,
}

impl OutputFile {
    /// `inode` is `None` for a file of the agent's previous run. Does no I/O.
    pub(super) fn new(
        sandbox: &Path,
        name: &'static str,
        inode: Option<u64>,
        locks: LogLocks,
    ) -> Self {
        Self {
            sandbox: sandbox.to_owned(),
            name,
            locks,
            inode: inode.map(OnceLock::from).unwrap_or_default(),
            needs_recovery: AtomicBool::new(inode.is_none()),
            recovering: Mutex::new(()),
        }
    }

    pub(super) fn name(&self) -> &'static str {
        self.name
    }

    /// Returns whether the agent's previous run may have left a rotation unfinished. Does no I/O.
    pub(super) fn needs_recovery(&self) -> bool {
        self.needs_recovery.load(Ordering::Acquire)
    }

    /// Returns a descriptor that is only good for watching and measuring the file.
    pub(super) fn locate(&self) -> io::Result<File> {
        let Some(&inode) = self.inode.get() else { return self.open()?.file().try_clone() };

        let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let file = File::from(open(&self.sandbox.join(self.name), flags, Mode::empty())?);
        if file.metadata()?.ino() != inode {
            return Err(io::Error::other(format!("the log file '{}' was replaced", self.name)));
        }
        Ok(file)
    }

    pub(super) fn open(&self) -> io::Result<Log> {
        let known_inode = self.inode.get().copied();
        let directory = File::open(&self.sandbox)?.into();
        let log = Log::open(directory, self.name, known_inode, self.locks.clone())?;

        if known_inode.is_none() {
            let inode = log.file().metadata()?.ino();
            self.inode.get_or_init(|| inode);
            if !log.has_begun_rotation()? {
                self.needs_recovery.store(false, Ordering::Release);
            }
        }
        Ok(log)
    }

    /// Opens the file for a rotation or a trim. Completes an interrupted rotation first, because
    /// both delete its draft, which may be the only copy of some output.
    pub(super) fn open_recovered(&self, method: Method) -> io::Result<Log> {
        let _turn = self.recovering.lock();
        let log = self.open()?;
        if self.needs_recovery() {
            log.recover(method)?;
            self.needs_recovery.store(false, Ordering::Release);
        }
        Ok(log)
    }
}
