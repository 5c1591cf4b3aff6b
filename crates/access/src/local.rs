//! The local users that own a socket, a file or a directory.
//!
//! | Module | Contents |
//! |---|---|
//! | `local_address` | the IP addresses of this machine |
//! | `listen_advice` | the remedy for an address or port that a daemon cannot use |
//! | `local_server` | protection against programs that have taken a server's port |
//! | `owners` | the users of `mezzo dev`, as opposed to its tasks and to other users |
//! | `socket_diagnostics` | the user and the cgroup of one TCP socket |
//! | `socket_owner` | the local user at the other end of a connection |
//! | `socket_table` | the kernel's tables of TCP sockets |
//! | `secret_file` | reading private files with credentials, tokens or keys |
//! | `protected_directory` | checks that other users cannot control a daemon's directory |

pub(crate) mod listen_advice;
#[cfg(target_os = "linux")]
pub(crate) mod local_address;
#[cfg_attr(not(target_os = "linux"), path = "local/local_server_unchecked.rs")]
pub(crate) mod local_server;
#[cfg(feature = "server")]
pub(crate) mod owners;
#[cfg(feature = "server")]
pub(crate) mod protected_directory;
pub(crate) mod secret_file;
#[cfg(feature = "server")]
mod socket_diagnostics;
#[cfg(target_os = "linux")]
pub(crate) mod socket_owner;
#[cfg(target_os = "linux")]
mod socket_table;
