//! The simplest baseline for launches: vfork, exec and wait, without isolation.

use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, ensure};

use super::{PROGRAM, Round};

/// Runs one child without isolation. For such a simple command the standard library uses
/// `posix_spawn`, which is vfork and exec.
pub(super) fn round() -> Result<Round> {
    let mut command = Command::new(PROGRAM);
    command.stdin(Stdio::null());
    let begin = Instant::now();
    // With vfork, `spawn` returns when the child calls exec.
    let mut child = command.spawn().context("cannot start the child process")?;
    let exec = begin.elapsed();
    let status = child.wait().context("cannot wait for a child")?;
    let lifetime = begin.elapsed();
    ensure!(status.success(), "{PROGRAM} ended with {status}");
    Ok(Round { exec, lifetime })
}
