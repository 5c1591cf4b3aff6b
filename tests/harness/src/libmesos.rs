//! Mesos 1.11.0 itself, as shipped in its package for Python 2.

use std::path::Path;
use std::process::Command;

/// Path of the script that installs Mesos into the directory that it gets as its argument.
pub const LIBMESOS_INSTALLER: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/src/libmesos_install.sh");

/// Returns a Python interpreter that can import `mesos.scheduler` from the installation in
/// `prefix`.
pub fn python_with_libmesos(prefix: &Path) -> Command {
    let mut python = Command::new(prefix.join("bin/python"));
    python.env("LD_LIBRARY_PATH", prefix.join("lib")).env("LIBPROCESS_IP", "127.0.0.1");
    python
}
