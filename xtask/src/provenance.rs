//! The commit, time and kernel that a recorded result names.

use anyhow::{Context, Result};

use crate::cargo;

/// Returns the abbreviated commit of the working tree. A `+` follows if any file except the
/// `records` has uncommitted changes.
///
/// # Errors
/// When the sources are not in a Git repository.
pub fn commit(records: &[&str]) -> Result<String> {
    let mut head = cargo::in_workspace("git");
    head.args(["rev-parse", "--short=8", "HEAD"]);
    let mut status = cargo::in_workspace("git");
    status.args(["status", "--porcelain", "--"]);
    status.args(records.iter().map(|path| format!(":!{path}")));

    let mark = if cargo::read(status)?.is_empty() { "" } else { "+" };
    Ok(format!("{}{mark}", cargo::read(head)?.trim()))
}

/// Returns the current time in a `format` of the program `date`.
///
/// # Errors
/// When `date` fails.
pub fn utc_now(format: &str) -> Result<String> {
    let mut date = cargo::in_workspace("date");
    date.args(["--utc", &format!("+{format}")]);
    Ok(cargo::read(date)?.trim().to_owned())
}

/// Returns the version of the running kernel without its local suffix, such as `6.1.0`.
///
/// # Errors
/// When `/proc` cannot be read.
pub fn kernel() -> Result<String> {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease");
    let release = release.context("cannot read the kernel's version")?;
    Ok(release.trim().split('-').next().unwrap_or_default().to_owned())
}
