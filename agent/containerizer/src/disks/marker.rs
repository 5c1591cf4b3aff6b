//! An extended attribute of a sandbox, from which a restarted agent learns how to limit the
//! container.
//!
//! A container without a marker was started by a release without disk isolation, and is never ended
//! for its usage.
//!
//! The same holds for a container that has survived a restart of the agent on a file system without
//! extended attributes, such as NFS.

use std::fs::File;
use std::io;
use std::path::Path;

use mezzo_agent_sys::{get_xattr, set_xattr};

use super::logs::Logs;
use crate::host::xattr::xattr_name;
use crate::sandbox::LogLimits;

/// Only root can change the attribute. Its value is a list of numbers, to which later releases may
/// append.
const ATTRIBUTE: &str = "disk";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Marker {
    /// The container's highest allocation so far. The limit of an executor does not shrink when one
    /// of its tasks ends, because that task's files stay in the sandbox.
    pub(super) limit_bytes: u64,
    pub(super) logs: Logs,
}

impl Marker {
    pub(super) fn read(sandbox: &Path) -> Option<Marker> {
        let value = get_xattr(File::open(sandbox).ok()?, &xattr_name(ATTRIBUTE)).ok()??;
        let mut numbers = str::from_utf8(&value).ok()?.split(' ');
        let mut next = || numbers.next()?.parse::<u64>().ok();
        let limit_bytes = next()?;
        let inodes = [next()?, next()?];
        let limits = LogLimits { max_bytes: next()?, pieces: next()?.try_into().ok()? };
        Some(Marker { limit_bytes, logs: Logs { inodes, limits } })
    }

    /// Stores the marker, unless the file system lacks extended attributes.
    pub(super) fn write(&self, sandbox: &Path) -> io::Result<()> {
        let Logs { inodes: [stdout, stderr], limits: LogLimits { max_bytes, pieces } } = self.logs;
        let value = format!("{} {stdout} {stderr} {max_bytes} {pieces}", self.limit_bytes);
        match set_xattr(File::open(sandbox)?, &xattr_name(ATTRIBUTE), value.as_bytes()) {
            Err(error) if error.raw_os_error() == Some(nix::libc::EOPNOTSUPP) => Ok(()),
            result => result,
        }
    }
}
