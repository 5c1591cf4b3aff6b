//! What differs when `mezzo dev` runs without root.

use std::fs::DirBuilder;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::{env, io};

/// Turns off the parts of the agent that need root.
pub(super) const AGENT_FLAGS: [&str; 3] = ["--isolation=", "--ebpf=off", "--no-dns"];

pub(super) const WARNING: &str = "without root, tasks are not isolated: they run as you, can use all your files, \
    processes and devices, and have no limits on CPU, memory, processes or ports. Images, pods, networks, DNS names, \
    mounted volumes, stateful services and usage figures need `sudo mezzo dev`. Only you can use this cluster";

/// Returns the default data directory, following the XDG Base Directory Specification.
pub(super) fn data_directory() -> Option<PathBuf> {
    let state = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    Some(state.or_else(|| Some(env::home_dir()?.join(".local/state")))?.join("mezzo/dev"))
}

/// Creates a directory that other users cannot enter, or checks an existing directory.
pub(super) fn create_private(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    match path.metadata()?.permissions().mode() & 0o011 {
        0 => Ok(()),
        _ => Err(io::Error::other(
            "other users can enter it and read the files of tasks; run `chmod 700` on it",
        )),
    }
}
