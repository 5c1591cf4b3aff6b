//! Prepares this machine for a command, and finds its programs.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::Result;

use crate::packages::{BUILD, EXAMPLES, FASTER_BUILD, IMAGES, Package, TESTS};
use crate::{apt, environment};

/// Installs the packages of the build and of `groups`, and writes the environment variables that
/// all builds use.
///
/// # Errors
/// When a missing package cannot be installed. The error shows the command to run by hand.
pub fn prepare(groups: &[&[Package]]) -> Result<()> {
    apt::install(&[BUILD, &groups.concat()].concat(), FASTER_BUILD)?;
    environment::prepare()
}

/// Like [`prepare`], for a command that can do without the packages in `optional`.
///
/// # Errors
/// As [`prepare`].
pub fn prepare_with_optional(optional: &[Package]) -> Result<()> {
    apt::install(BUILD, &[FASTER_BUILD, optional].concat())?;
    environment::prepare()
}

/// Like [`prepare`], and also installs the packages of the end-to-end tests.
///
/// # Errors
/// As [`prepare`].
pub fn prepare_to_test(groups: &[&[Package]]) -> Result<()> {
    prepare(&[EXAMPLES, IMAGES, TESTS, &groups.concat()])
}

/// Returns `PATH` with the directories of system programs, which Debian omits for ordinary users
/// and after `su`.
pub fn search_path() -> OsString {
    let mut path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    if !std::env::split_paths(&path).any(|directory| directory.as_os_str() == "/usr/sbin") {
        path.push(":/usr/sbin:/sbin");
    }
    path
}

/// Returns whether the [`search_path`] has the program.
pub fn on_path(program: &str) -> bool {
    find(program).is_some()
}

/// Returns the path of a program on the [`search_path`].
pub fn find(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&search_path())
        .map(|directory| directory.join(program))
        .find(|path| path.is_file())
}

/// Runs a program without output, and returns whether it succeeded.
pub fn succeeds(program: &str, arguments: &[&str]) -> bool {
    let mut command = Command::new(program);
    command.args(arguments).env("PATH", search_path());
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}
