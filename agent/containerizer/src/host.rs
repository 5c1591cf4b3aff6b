//! The host's clock, memory, device nodes and directories.

pub mod clock;
pub(crate) mod device_node;
pub(crate) mod directory_lock;
pub mod memory;
pub mod open_directory;
pub(crate) mod path_lookup;
pub(crate) mod real_path;
