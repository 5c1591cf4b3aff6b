//! `mezzo-helper`, the container's side of `mezzo cp` and `mezzo port-forward`.
//!
//! The agent runs the helper like any command of `mezzo exec`: with the task's user, namespaces,
//! limits and confinement. So root never opens a path or a connection on a caller's behalf, and a
//! task that tampers with the helper gains nothing. The helper is linked statically and runs from
//! memory, so it needs nothing from the task's image.
//!
//! | Arguments | Effect |
//! |---|---|
//! | `download PATH` | Writes a tar archive to stdout |
//! | `upload PATH` | Unpacks a tar archive from stdin |
//! | `connect PORT` | Connects stdin and stdout to a TCP port on loopback |
//!
//! On failure the helper writes one line to stderr and exits with 1. After a success, its stderr
//! holds warnings.

// The agent's file API checks its copies in the same way as the program.
#[path = "../program/fingerprint.rs"]
mod fingerprint;

pub use fingerprint::Fingerprint;

/// The executable file.
pub static PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/mezzo-helper"));
