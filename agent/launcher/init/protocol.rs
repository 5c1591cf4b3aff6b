//! Protocol between the launcher and `mezzo-init`. Compiled into both, so it uses neither `std` nor
//! dependencies.
//!
//! Besides the standard streams, `mezzo-init` inherits `EXIT_FD`, the exit file open for reading
//! and writing, and `STATUS_FD`, the write end of a pipe. One record on that pipe reports the
//! outcome of the launch.
//!
//! Arguments: `argv[0]` is `INIT_NAME`, `argv[1]` holds the options, `argv[2]` is the program to
//! run, and `argv[3..]` is the command's own argument vector. A program name without a slash is
//! looked up in `PATH`.
//!
//! The exit file receives the command's raw status of wait(2), as decimal text and a line feed, in
//! its first `EXIT_RECORD_SIZE` bytes. The file is filled with spaces in advance, so that the
//! status can be written on a full disk. If the line feed is missing, no status was recorded.
//! `mezzo-init` maps the file and closes the descriptor, so that a compromised init cannot grow the
//! file.

/// The `argv[0]` of a container's init, and its name in process lists.
pub const INIT_NAME: &core::ffi::CStr = c"mezzo-init";

/// Letters in `argv[1]`. They follow the decimal number of the signal that the command gets in
/// place of SIGTERM.
pub mod option {
    /// Gives the command a pseudo-terminal.
    pub const TERMINAL: u8 = b't';
    /// Forwards signals to the command instead of its process group.
    pub const SIGNAL_COMMAND_ONLY: u8 = b'c';
    /// The command will be in another pid namespace than init, and `PROC_FD` is open.
    pub const NESTED_NAMESPACE: u8 = b'n';
    /// Init has `CAP_KILL`, but the command must not inherit it.
    pub const DROP_KILL: u8 = b'k';
    /// Standard input delivers the packets of the module `input`. The first packet, a window size,
    /// is already queued.
    pub const INPUT: u8 = b'i';
    /// Output is sent in packets that begin with `KIND_STDOUT` or `KIND_STDERR`.
    pub const OUTPUT_PACKETS: u8 = b'o';
    /// `EXIT_FD` is the program to execute. Only for `CHECK_NAME`.
    pub const EXECUTABLE: u8 = b'x';
    /// The container has neither a cgroup nor a pid namespace, so init must kill its processes.
    pub const ROOTLESS: u8 = b'r';
    /// The container has an image, so its sandbox is at `SANDBOX_IN_IMAGE`.
    pub const IMAGE: u8 = b'm';
}

/// The constant of `mezzo-agent-container`, on which init cannot depend.
pub const SANDBOX_IN_IMAGE: &core::ffi::CStr = c"/mnt/mesos/sandbox";

/// Maximum output that one run of a check stores. A run empties a file that has reached this size.
pub const CHECK_OUTPUT_BYTES_MAX: usize = 16 << 10;

/// The signal that makes the init of a rootless container kill the container: SIGPWR. SIGKILL would
/// end only init.
pub const KILL_REQUEST: i32 = 30;

/// Packets that the agent sends to the standard input of init. The first byte is the kind.
pub mod input {
    /// Maximum size of a packet: `PIPE_BUF`, above which a pipe would split it.
    pub const PACKET_SIZE: usize = 4096;
    /// Followed by bytes for the command.
    pub const DATA: u8 = 1;
    /// Ends the command's input.
    pub const END: u8 = 2;
    /// Followed by the terminal's rows and columns, each as two bytes in little-endian order.
    pub const RESIZE: u8 = 3;
    /// Followed by the number of a signal for the command's process group.
    pub const SIGNAL: u8 = 4;
}

/// The bit of `CAP_KILL` in a capability set.
pub const CAP_KILL: u64 = 1 << 5;

/// The `argv[0]` that makes `mezzo-init` supervise a check, such as a health check; also its
/// process name then. In this mode there is no exit file. `STATUS_FD` is a socket that also carries
/// the command's wait status, and the agent kills the command by closing its end of that socket.
pub const CHECK_NAME: &core::ffi::CStr = c"mezzo-check";

/// Descriptor number of the exit file, to which init writes the command's wait status.
pub const EXIT_FD: i32 = 3;

/// Size of the record in the exit file, which is written atomically.
pub const EXIT_RECORD_SIZE: usize = size_of::<u64>();

/// Offset of two `u64` counters in the exit file: the bytes of stdout and of stderr that init could
/// not write.
pub const DROPPED_OFFSET: usize = 2 * EXIT_RECORD_SIZE;

/// Size of the exit file.
pub const EXIT_FILE_SIZE: usize = DROPPED_OFFSET + size_of::<[u64; 2]>();

/// Descriptor number of the pipe on which init reports the outcome of the launch.
pub const STATUS_FD: i32 = 4;

/// Descriptor number of a socket on which process 1 of a nested pid namespace sends a byte to ask
/// for its `/proc`. The peer replies with a byte if the mount has succeeded, and exits.
pub const PROC_FD: i32 = 5;

/// Size of a report on `STATUS_FD` (see `record`): the bytes `[kind, step, index, 0]`, then the
/// errno in little-endian order.
pub const RECORD_SIZE: usize = 8;

/// Kind of status record: the command has started, which means that its exec succeeded.
pub const KIND_STARTED: u8 = 1;

/// Kind of status record: a step of the launch failed.
pub const KIND_FAILED: u8 = 2;

/// Kind of status record: the command of a check, such as a health check, has ended. The record's
/// errno field holds the raw status of wait(2).
pub const KIND_ENDED: u8 = 3;

/// First byte of a packet with the command's standard output.
pub const KIND_STDOUT: u8 = 4;

/// First byte of a packet with the command's standard error.
pub const KIND_STDERR: u8 = 5;

/// Maximum size of an output packet.
pub const OUTPUT_PACKET_SIZE: usize = 16 * 1024 + 1;

/// Value of a failure record's `step` field if `mezzo-init` cannot set itself up, for example map
/// the exit file.
pub const STEP_INIT: u8 = 12;

/// Value of a failure record's `step` field if `mezzo-init` cannot execute the command.
pub const STEP_EXEC: u8 = 14;

/// Encodes a report for `STATUS_FD`. `kind` is a `KIND_*` constant. For a failure, `step` names the
/// launch step that failed, and `index` the item within that step, such as a cgroup.
pub const fn record(kind: u8, step: u8, index: u8, errno: i32) -> [u8; RECORD_SIZE] {
    let errno = errno.to_le_bytes();
    [kind, step, index, 0, errno[0], errno[1], errno[2], errno[3]]
}
