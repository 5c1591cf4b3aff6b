//! Paths of a container's sandbox, cgroup and exit file.

use std::path::PathBuf;

/// Paths of a container's sandbox, cgroup and exit file, as stored in its record. They are derived
/// from the ids alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerPaths {
    /// Absolute path of the sandbox.
    pub sandbox: PathBuf,
    /// Path of the cgroup below each hierarchy's mount point, with a leading '/'.
    pub cgroup: String,
    /// Name of the file in which the container's init records the exit status. The file is below
    /// the agent's runtime directory.
    pub exit_file: String,
}
