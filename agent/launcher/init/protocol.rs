//! Protocol between the launcher and `mezzo-init`. Compiled into both, so it uses neither `std` nor dependencies.
//!
//! Besides the standard streams, `mezzo-init` inherits `EXIT_FD`, the exit file open for reading and writing, and
//! `STATUS_FD`, the write end of a pipe. One record on that pipe reports the outcome of the launch.
//!
//! Arguments: `argv[0]` is `INIT_NAME`, `argv[1]` the program to run (looked up in the `PATH` of
//! the environment where it has no slash), `argv[2..]` the command's own argument vector.
//!
//! Exit file: the raw status of wait(2) as decimal text and a line feed, in the first `EXIT_RECORD_SIZE` bytes. The
//! file is filled with blanks in advance, so that the status can be written on a full disk. Bytes without a line feed
//! mean that no status was recorded. `mezzo-init` maps these bytes and closes the descriptor, so that a compromised
//! init cannot grow the file.

/// The `argv[0]` of a container's init, and its name in process lists.
pub const INIT_NAME: &core::ffi::CStr = c"mezzo-init";

/// First argument of an init that gives its command a pseudo-terminal. Its process name is still `INIT_NAME`.
pub const TERMINAL_NAME: &core::ffi::CStr = c"mezzo-init-tty";

/// First argument and process name of a check's supervisor. A check has no exit file. Its status pipe is a socket that
/// also carries the exit status; closing the socket kills the command.
pub const CHECK_NAME: &core::ffi::CStr = c"mezzo-check";

/// Descriptor number of the exit file, to which init writes the command's wait status.
pub const EXIT_FD: i32 = 3;

/// Size of the record in the exit file, which is written atomically.
pub const EXIT_RECORD_SIZE: usize = size_of::<u64>();

/// Descriptor number of the pipe on which init reports the outcome of the launch.
pub const STATUS_FD: i32 = 4;

/// Size of a [`Record`] on the pipe: `[kind, step, index, 0]`, then the errno, little endian.
pub const RECORD_SIZE: usize = 8;

/// The command has started: its exec succeeded.
pub const KIND_STARTED: u8 = 1;

/// A launch step failed.
pub const KIND_FAILED: u8 = 2;

/// The command of a check ended; the raw status of wait(2) is in the place of the errno.
pub const KIND_ENDED: u8 = 3;

/// Step reported by `mezzo-init` if it cannot map the exit file.
pub const STEP_INIT: u8 = 12;

/// Step reported by `mezzo-init` if it cannot execute the command.
pub const STEP_EXEC: u8 = 14;

/// Encodes a status record.
pub const fn record(kind: u8, step: u8, index: u8, errno: i32) -> [u8; RECORD_SIZE] {
    let errno = errno.to_le_bytes();
    [kind, step, index, 0, errno[0], errno[1], errno[2], errno[3]]
}
