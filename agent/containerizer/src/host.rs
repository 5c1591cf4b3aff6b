//! The host's memory, mounts, device nodes and directories.

pub(crate) mod device_node;
pub(crate) mod directory_lock;
pub mod memory;
pub(crate) mod mount_table;
pub mod open_directory;
pub(crate) mod path_lookup;
pub(crate) mod proc_mounts;
pub(crate) mod real_path;
pub(crate) mod user_namespace;
pub(crate) mod xattr;
