//! The format of the file with the times of a task's output. Compiled into `mezzo-init` and into
//! the launcher's library.

/// Name of the file in the sandbox. It is an array of [`Mark`]s, oldest first.
pub const TIMES_FILE: &core::ffi::CStr = c".log-times";

/// Maximum number of marks in the file: 4 MiB. At the limit, the times of older output become
/// coarser.
pub const MARKS_MAX: usize = (4 << 20) / size_of::<Mark>();

/// The time of the output up to the next mark. Within that output, stdout precedes stderr. Stored
/// in native byte order.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(C)]
pub struct Mark {
    pub unix_ms: u64,
    /// Number of earlier bytes of stdout and of stderr, regardless of rotation.
    pub positions: [u64; 2],
}
