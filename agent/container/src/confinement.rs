//! Restrictions of a container that shares the host's file system.

use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// Capabilities and files that a container may use; part of a [`ProcessSpec`](crate::ProcessSpec).
/// All paths are absolute.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Confinement {
    /// Capability bounding set: bit N for capability N.
    #[prost(uint64, tag = "1")]
    pub capabilities: u64,
    /// Mounts that become read-only, recursively. Missing paths are skipped.
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub read_only: Vec<Vec<u8>>,
    /// Files and directories that appear empty.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub hidden: Vec<Vec<u8>>,
    /// Directory of all sandboxes. Only `sandbox` is visible in it.
    #[prost(bytes = "vec", tag = "4")]
    pub sandboxes: Vec<u8>,
    /// The container's working directory, below `sandboxes`.
    #[prost(bytes = "vec", tag = "5")]
    pub sandbox: Vec<u8>,
    /// The container's persistent volumes: directories at or below a `hidden` path that stay
    /// visible.
    #[prost(bytes = "vec", repeated, tag = "6")]
    pub volumes: Vec<Vec<u8>>,
    /// Disables set-uid bits and file capabilities (`PR_SET_NO_NEW_PRIVS`).
    #[prost(bool, tag = "7")]
    pub no_new_privileges: bool,
}

/// Converts a path for a field of [`Confinement`]. Paths need not be UTF-8.
pub fn path_bytes(path: impl Into<PathBuf>) -> Vec<u8> {
    path.into().into_os_string().into_vec()
}
