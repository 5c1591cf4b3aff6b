//! Finds the victim of an out-of-memory kill, which the kernel names only in its log.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;

use nix::libc;

/// The process that the kernel's out-of-memory killer killed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OomVictim {
    /// Process id in the host's PID namespace.
    pub pid: i32,
    /// Command name, which the kernel truncates to 15 characters.
    pub name: String,
}

/// Maximum size of a `/dev/kmsg` record.
const RECORD_BYTES: usize = 8192;

/// Returns the process that the out-of-memory killer killed most recently in the cgroup `name`.
/// `None` does not rule out a kill: the kernel log is limited in size and rate, and may be
/// unreadable.
pub(super) fn victim_in(name: &str) -> Option<OomVictim> {
    let mut log =
        fs::OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open("/dev/kmsg").ok()?;

    let mut record = vec![0; RECORD_BYTES];
    let mut newest = None;
    loop {
        match log.read(&mut record) {
            Ok(0) => return newest,
            Ok(length) => {
                let line = String::from_utf8_lossy(&record[..length]);
                newest = parse(&line, name).or(newest);
            }
            // The kernel overwrote unread records. The next read continues with the oldest
            // remaining record.
            Err(e) if e.raw_os_error() == Some(libc::EPIPE) => {}
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return newest,
        }
    }
}

/// Parses a kernel log record such as
/// `6,1,2,-;oom-kill:constraint=CONSTRAINT_MEMCG,…,task_memcg=/root/name,task=python3,pid=12,uid=0`.
pub(super) fn parse(record: &str, name: &str) -> Option<OomVictim> {
    let (_, summary) = record.split_once(";oom-kill:")?;
    let summary = summary.lines().next()?;
    let (_, memcg_and_task) = summary.split_once("task_memcg=")?;
    let (path, task) = memcg_and_task.split_once(",task=")?;
    if !path.split('/').any(|component| component == name) {
        return None;
    }
    // The command name may contain commas, so the fields after it are parsed from the end.
    let (task, _uid) = task.rsplit_once(",uid=")?;
    let (task, pid) = task.rsplit_once(",pid=")?;
    Some(OomVictim { pid: pid.parse().ok()?, name: task.to_owned() })
}
