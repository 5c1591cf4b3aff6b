//! Raw system calls; this process has no libc.

use core::ffi::CStr;
use core::mem::MaybeUninit;

#[cfg(target_arch = "x86_64")]
#[path = "x86_64.rs"]
mod machine;

#[cfg(target_arch = "aarch64")]
#[path = "aarch64.rs"]
mod machine;

use machine::number;

use crate::mark::Mark;
use crate::protocol::EXIT_FILE_SIZE;

const EINTR: isize = -4;
pub const EAGAIN: isize = -11;
const EFAULT: isize = -14;
const EFBIG: isize = -27;
const F_SETFD: usize = 2;
const F_SETFL: usize = 4;
const F_DUPFD_CLOEXEC: usize = 1030;
const FD_CLOEXEC: usize = 1;
const PROT_READ: usize = 1;
const PROT_WRITE: usize = 2;
const MAP_SHARED: usize = 1;
const MADV_POPULATE_WRITE: usize = 23;
const PR_SET_DUMPABLE: usize = 4;
const PR_SET_NAME: usize = 15;
const PR_SET_CHILD_SUBREAPER: usize = 36;
const SIG_SETMASK: usize = 2;
const SIGCHLD: usize = 17;
const SIGXFSZ: i32 = 25;
const WNOHANG: usize = 1;
const WEXITED: usize = 4;
const WNOWAIT: usize = 0x100_0000;
/// Makes waitid(2) wait for any child.
const P_ALL: usize = 0;
/// Includes children whose exit signal is not SIGCHLD.
const WALL: usize = 0x4000_0000;
const AT_FDCWD: isize = -100;
const O_CLOEXEC: usize = 0x8_0000;
const O_RDWR: usize = 2;
const O_CREAT: usize = 0x40;
const O_EXCL: usize = 0x80;
const O_NOCTTY: usize = 0x100;
const O_NONBLOCK: usize = 0x800;
const AT_EMPTY_PATH: usize = 0x1000;
const SEEK_END: usize = 2;
const CLOCK_REALTIME: usize = 0;
const TIOCSWINSZ: usize = 0x5414;
const TIOCSCTTY: usize = 0x540e;
const TIOCSPTLCK: usize = 0x4004_5431;
const TIOCGPTPEER: usize = 0x5441;
const POLLIN: i16 = 1;
const POLLOUT: i16 = 4;
const POLLHUP: i16 = 0x10;
const POLLRDHUP: i16 = 0x2000;
const CLONE_VM: usize = 0x100;
const CLONE_VFORK: usize = 0x4000;
const CAPABILITY_VERSION_3: u32 = 0x2008_0522;
/// The kernel's signal set: 64 bits.
const SIGNAL_SET_SIZE: usize = 8;

/// # Safety
/// The arguments must be valid for the system call.
unsafe fn call(number: usize, [a, b, c, d]: [usize; 4]) -> isize {
    // SAFETY: guaranteed by the caller.
    unsafe { machine::call(number, [a, b, c, d, 0, 0]) }
}

pub fn exit(code: i32) -> ! {
    loop {
        // SAFETY: ends the process.
        unsafe { call(number::EXIT_GROUP, [code as usize, 0, 0, 0]) };
    }
}

pub fn own_pid() -> i32 {
    // SAFETY: getpid(2) takes no arguments and has no side effects.
    (unsafe { call(number::GETPID, [0; 4]) }) as i32
}

pub fn close(fd: i32) {
    // SAFETY: this program has no `OwnedFd` or similar type that relies on the descriptor staying
    // open.
    unsafe { call(number::CLOSE, [fd as usize, 0, 0, 0]) };
}

pub fn set_close_on_exec(fd: i32) {
    // SAFETY: no pointer arguments.
    unsafe { call(number::FCNTL, [fd as usize, F_SETFD, FD_CLOEXEC, 0]) };
}

pub fn set_nonblocking(fd: i32) {
    // SAFETY: no pointer arguments.
    unsafe { call(number::FCNTL, [fd as usize, F_SETFL, O_NONBLOCK, 0]) };
}

/// Returns a copy of `fd` that closes on exec, or the errno.
pub fn copy_descriptor(fd: i32) -> Result<i32, i32> {
    // SAFETY: no pointer arguments.
    let copy = unsafe { call(number::FCNTL, [fd as usize, F_DUPFD_CLOEXEC, 0, 0]) } as i32;
    if copy < 0 { Err(-copy) } else { Ok(copy) }
}

/// Writes `bytes` to `fd`. Returns the number of bytes that an error, such as a full disk, left
/// unwritten. A closed pipe also raises SIGPIPE, which stays pending because this process blocks
/// all signals.
pub fn write(fd: i32, mut bytes: &[u8]) -> usize {
    while !bytes.is_empty() {
        let written = write_once(fd, bytes);
        match written {
            EINTR => {}
            1.. => bytes = bytes.get(written as usize..).unwrap_or_default(),
            _ => break,
        }
    }
    bytes.len()
}

/// Writes once. Returns the number of bytes, or a negative errno.
pub fn write_once(fd: i32, bytes: &[u8]) -> isize {
    // SAFETY: the kernel reads `bytes`.
    unsafe { call(number::WRITE, [fd as usize, bytes.as_ptr() as usize, bytes.len(), 0]) }
}

/// Reads once. Returns the number of bytes, 0 at the end, or a negative errno.
///
/// # Safety
/// `buffer` has room for `size` bytes.
pub unsafe fn read(fd: i32, buffer: *mut u8, size: usize) -> isize {
    // SAFETY: guaranteed by the caller.
    unsafe { call(number::READ, [fd as usize, buffer as usize, size, 0]) }
}

/// Creates a file that must not exist, not even as a link. Returns the descriptor, or a negative
/// errno.
pub fn create(path: &CStr) -> i32 {
    let flags = O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC;
    let arguments = [AT_FDCWD as usize, path.as_ptr() as usize, flags, 0o644];
    // SAFETY: the kernel reads a C string.
    (unsafe { call(number::OPENAT, arguments) }) as i32
}

/// Seeks to the end of a file, and returns its length.
pub fn length(fd: i32) -> Option<u64> {
    // SAFETY: no pointer arguments.
    unsafe { call(number::LSEEK, [fd as usize, 0, SEEK_END, 0]) }.try_into().ok()
}

pub fn truncate(fd: i32, length: usize) {
    // SAFETY: no pointer arguments.
    unsafe { call(number::FTRUNCATE, [fd as usize, length, 0, 0]) };
}

/// Reads up to N marks, from the mark with the number `index`.
pub fn read_marks<const N: usize>(
    fd: i32,
    index: usize,
    buffer: &mut MaybeUninit<[Mark; N]>,
) -> &mut [Mark] {
    let start = buffer.as_mut_ptr().cast::<Mark>();
    let size = size_of::<Mark>();
    // SAFETY: the buffer has N marks, of which the kernel initialises `bytes`. All bit patterns are
    // valid.
    unsafe {
        let bytes = call(number::PREAD64, [fd as usize, start as usize, N * size, index * size]);
        core::slice::from_raw_parts_mut(start, bytes.max(0) as usize / size)
    }
}

/// Writes `marks` from the number `index` on. Returns the number of marks that were written whole.
pub fn write_marks(fd: i32, index: usize, marks: &[Mark]) -> usize {
    let size = size_of::<Mark>();
    let arguments = [fd as usize, marks.as_ptr() as usize, size_of_val(marks), index * size];
    // SAFETY: the kernel reads `marks`, which have no padding.
    let bytes = unsafe { call(number::PWRITE64, arguments) };
    if bytes == EFBIG {
        // Forwarding the signal would kill the command.
        discard_signal(SIGXFSZ);
    }
    bytes.max(0) as usize / size
}

/// Returns the milliseconds since 1970.
pub fn unix_ms() -> u64 {
    let mut time = [0u64; 2];
    // SAFETY: the kernel writes a `struct timespec`, which has two 64-bit fields.
    unsafe { call(number::CLOCK_GETTIME, [CLOCK_REALTIME, &raw mut time as usize, 0, 0]) };
    time[0] * 1000 + time[1] / 1_000_000
}

/// Creates a pipe with mode 0666, so that any user can reopen it through a path such as
/// `/dev/stdout`. Returns the read end and the write end, or the errno.
pub fn pipe() -> Result<(i32, i32), i32> {
    let mut ends = [0i32; 2];
    let out = &raw mut ends;
    // SAFETY: the kernel writes two descriptors to `ends`. pipe2(2) takes the same `O_CLOEXEC` flag
    // as open(2).
    let result = unsafe { call(number::PIPE2, [out as usize, O_CLOEXEC, 0, 0]) };
    if result < 0 {
        return Err(-result as i32);
    }
    // SAFETY: no pointer arguments.
    unsafe { call(number::FCHMOD, [ends[1] as usize, 0o666, 0, 0]) };
    Ok((ends[0], ends[1]))
}

/// Creates a pseudo-terminal. Returns its master and its slave, or the errno.
pub fn pseudo_terminal() -> Result<(i32, i32), i32> {
    let checked =
        |result: isize| if result < 0 { Err(-result as i32) } else { Ok(result as usize) };
    let flags = O_RDWR | O_NOCTTY | O_CLOEXEC;
    let unlocked = 0_i32;
    // SAFETY: the kernel reads a C string and one integer.
    unsafe {
        let master = checked(call(
            number::OPENAT,
            [AT_FDCWD as usize, c"/dev/ptmx".as_ptr() as usize, flags, 0],
        ))?;
        checked(call(number::IOCTL, [master, TIOCSPTLCK, &raw const unlocked as usize, 0]))?;
        let slave = checked(call(number::IOCTL, [master, TIOCGPTPEER, flags, 0]))?;
        Ok((master as i32, slave as i32))
    }
}

/// Makes `terminal` the controlling terminal of this process, which must lead a new session.
pub fn set_controlling_terminal(terminal: i32) {
    // SAFETY: no pointer arguments.
    unsafe { call(number::IOCTL, [terminal as usize, TIOCSCTTY, 0, 0]) };
}

pub fn resize_terminal(terminal: i32, rows: u16, columns: u16) {
    let size = [rows, columns, 0, 0];
    // SAFETY: the kernel reads a `struct winsize`, which has four 16-bit fields.
    unsafe { call(number::IOCTL, [terminal as usize, TIOCSWINSZ, size.as_ptr() as usize, 0]) };
}

/// Makes `number` a copy of `fd` that survives exec.
pub fn duplicate(fd: i32, number: i32) {
    // SAFETY: this program has no `OwnedFd` or similar type that relies on the replaced descriptor
    // staying open.
    unsafe { call(number::DUP3, [fd as usize, number as usize, 0, 0]) };
}

/// Maps the first `EXIT_FILE_SIZE` bytes of the exit file, where init will write the command's wait
/// status. `fd` must be open for reading and writing, and may be closed afterwards. Returns the
/// errno on failure.
pub fn map_record(fd: i32) -> Result<*mut u64, i32> {
    let protection = PROT_READ | PROT_WRITE;
    let arguments = [0, EXIT_FILE_SIZE, protection, MAP_SHARED, fd as usize, 0];
    // SAFETY: the kernel chooses an address where nothing is mapped.
    match unsafe { machine::call(number::MMAP, arguments) } {
        errno @ -4095..0 => Err(-errno as i32),
        address => Ok(address as *mut u64),
    }
}

/// Returns false if a write to the mapped exit file would raise SIGBUS, as on a full copy-on-write
/// file system. Before Linux 5.14, the kernel cannot tell, and the result is true.
pub fn is_record_writable(record: *mut u64) -> bool {
    // SAFETY: this advice changes the content of no page.
    unsafe {
        call(number::MADVISE, [record as usize, EXIT_FILE_SIZE, MADV_POPULATE_WRITE, 0]) != EFAULT
    }
}

pub fn change_directory(path: &CStr) {
    // SAFETY: the kernel reads a C string.
    unsafe { call(number::CHDIR, [path.as_ptr() as usize, 0, 0, 0]) };
}

/// Sets whether other processes of the same user can trace this process, read its memory and take
/// its descriptors.
pub fn set_dumpable(is_dumpable: bool) {
    // SAFETY: no pointer arguments.
    unsafe { call(number::PRCTL, [PR_SET_DUMPABLE, is_dumpable.into(), 0, 0]) };
}

/// Removes capabilities from the effective, permitted and inheritable sets, and thereby from the
/// ambient set. Bit N of `dropped` stands for capability N. Returns the errno on failure.
pub fn drop_capabilities(dropped: u32) -> Result<(), i32> {
    let transfer = |number, halves: &mut [[u32; 3]; 2]| {
        let mut header = [CAPABILITY_VERSION_3, 0];
        // SAFETY: the kernel accesses the header, and the lower and upper halves of the three sets.
        match unsafe {
            call(number, [&raw mut header as usize, halves.as_mut_ptr() as usize, 0, 0])
        } {
            0 => Ok(()),
            errno => Err(-errno as i32),
        }
    };

    let mut halves = [[0; 3]; 2];
    transfer(number::CAPGET, &mut halves)?;
    halves[0] = halves[0].map(|set| set & !dropped);
    transfer(number::CAPSET, &mut halves)
}

pub fn set_name(name: &CStr) {
    // SAFETY: the kernel reads a C string.
    unsafe { call(number::PRCTL, [PR_SET_NAME, name.as_ptr() as usize, 0, 0]) };
}

pub fn become_subreaper() {
    // SAFETY: no pointer arguments.
    unsafe { call(number::PRCTL, [PR_SET_CHILD_SUBREAPER, 1, 0, 0]) };
}

pub fn new_session() {
    // SAFETY: no arguments.
    unsafe { call(number::SETSID, [0; 4]) };
}

pub fn block_all_signals() {
    set_mask(u64::MAX);
}

pub fn unblock_all_signals() {
    set_mask(0);
}

fn set_mask(mask: u64) {
    let mask = &raw const mask;
    // SAFETY: the kernel reads eight bytes.
    unsafe { call(number::RT_SIGPROCMASK, [SIG_SETMASK, mask as usize, 0, SIGNAL_SET_SIZE]) };
}

/// Dequeues one pending signal and returns its number. Returns a negative errno if no signal is
/// pending.
pub fn pending_signal() -> i32 {
    let all = u64::MAX;
    let all = &raw const all;
    let zero_timeout = [0u64; 2];
    let zero_timeout = &raw const zero_timeout;
    // SAFETY: the kernel reads the 8-byte signal set and the 16-byte timeout, which is zero. The
    // `siginfo` pointer is null.
    let signal = unsafe {
        call(number::RT_SIGTIMEDWAIT, [all as usize, 0, zero_timeout as usize, SIGNAL_SET_SIZE])
    };
    signal as i32
}

/// Returns a signalfd for all signals, or a negative errno.
pub fn signal_descriptor() -> i32 {
    let all = u64::MAX;
    let all = &raw const all;
    let new_fd = -1isize as usize;
    // SAFETY: the kernel reads the 8-byte signal set. `SFD_CLOEXEC` has the same value as
    // `O_CLOEXEC`.
    let fd = unsafe { call(number::SIGNALFD4, [new_fd, all as usize, SIGNAL_SET_SIZE, O_CLOEXEC]) };
    fd as i32
}

/// Descriptor to wait for; a negative number is ignored.
#[repr(C)]
pub struct PollFd {
    fd: i32,
    events: i16,
    revents: i16,
}

impl PollFd {
    /// Creates an entry that makes `poll` wait for input or end of file on `fd`.
    pub fn new(fd: i32) -> PollFd {
        PollFd { fd, events: POLLIN, revents: 0 }
    }

    pub fn writable(fd: i32) -> PollFd {
        PollFd { fd, events: POLLOUT, revents: 0 }
    }

    /// Creates an entry that makes `poll` wait until the peer of the socket `fd` closes.
    pub fn closed(fd: i32) -> PollFd {
        PollFd { fd, events: POLLRDHUP, revents: 0 }
    }

    pub fn is_hung_up(&self) -> bool {
        self.revents & POLLHUP != 0
    }

    pub fn is_ready(&self) -> bool {
        self.revents != 0
    }
}

/// Polls the descriptors. With `waits`, blocks until a descriptor is ready.
pub fn poll(files: &mut [PollFd], waits: bool) {
    let zero_timeout = [0u64; 2];
    let timeout = if waits { core::ptr::null() } else { &raw const zero_timeout };
    // SAFETY: the kernel reads and writes `files`, and reads the 16-byte timeout unless its pointer
    // is null.
    unsafe { call(number::PPOLL, [files.as_mut_ptr() as usize, files.len(), timeout as usize, 0]) };
}

/// Opens a file or directory for reading. Returns the descriptor, or a negative errno.
pub fn open(path: &CStr) -> i32 {
    let dir_fd = AT_FDCWD as usize;
    // SAFETY: the kernel reads a C string.
    (unsafe { call(number::OPENAT, [dir_fd, path.as_ptr() as usize, O_CLOEXEC, 0]) }) as i32
}

/// Reads the next entries of a directory, as `struct linux_dirent64`. Returns their length in
/// bytes; 0 at the end.
///
/// # Safety
/// `buffer` has room for `size` bytes.
pub unsafe fn read_directory(fd: i32, buffer: *mut u8, size: usize) -> usize {
    // SAFETY: guaranteed by the caller.
    let length = unsafe { call(number::GETDENTS64, [fd as usize, buffer as usize, size, 0]) };
    length.max(0) as usize
}

/// Reads the start of a file with a single read. Returns `None` on failure.
pub fn read_file<'b, const N: usize>(
    path: &CStr,
    buffer: &'b mut MaybeUninit<[u8; N]>,
) -> Option<&'b [u8]> {
    let fd = open(path);
    if fd < 0 {
        return None;
    }
    let start = buffer.as_mut_ptr().cast::<u8>();
    // SAFETY: the buffer has N bytes.
    let bytes_read = unsafe { read(fd, start, N) };
    close(fd);
    let length = usize::try_from(bytes_read).ok()?;
    // SAFETY: the kernel has initialised `length` bytes, at most N.
    Some(unsafe { core::slice::from_raw_parts(start, length) })
}

/// Returns the first N bytes of the target of a symbolic link.
pub fn read_link<'b, const N: usize>(
    path: &CStr,
    buffer: &'b mut MaybeUninit<[u8; N]>,
) -> Option<&'b [u8]> {
    let start = buffer.as_mut_ptr().cast::<u8>();
    // SAFETY: the kernel reads a C string, and the buffer has N bytes.
    let length = unsafe {
        call(number::READLINKAT, [AT_FDCWD as usize, path.as_ptr() as usize, start as usize, N])
    };
    let length = usize::try_from(length).ok()?;
    // SAFETY: the kernel has initialised `length` bytes, at most N.
    Some(unsafe { core::slice::from_raw_parts(start, length) })
}

/// Discards a pending signal.
pub fn discard_signal(signal: i32) {
    let signal_set = 1u64 << (signal - 1);
    let signal_set = &raw const signal_set;
    let zero_timeout = [0u64; 2];
    let zero_timeout = &raw const zero_timeout;
    // SAFETY: the kernel reads the 8-byte signal set and the 16-byte timeout, which is zero. The
    // `siginfo` pointer is null.
    unsafe {
        call(
            number::RT_SIGTIMEDWAIT,
            [signal_set as usize, 0, zero_timeout as usize, SIGNAL_SET_SIZE],
        );
    }
}

/// Sends a signal to the process group of `leader`, if the group still exists.
pub fn signal_group(leader: i32, signal: i32) {
    // SAFETY: no pointer arguments.
    unsafe { call(number::KILL, [-(leader as isize) as usize, signal as usize, 0, 0]) };
}

pub fn kill(pid: i32, signal: i32) {
    // SAFETY: no pointer arguments.
    unsafe { call(number::KILL, [pid as usize, signal as usize, 0, 0]) };
}

/// Waits for a child to exit and reaps it. Returns `false` if there are no children.
pub fn wait_for_child() -> bool {
    loop {
        // SAFETY: both output pointers are null.
        match unsafe { call(number::WAIT4, [usize::MAX, 0, WALL, 0]) } {
            EINTR => {}
            pid => return pid > 0,
        }
    }
}

/// Returns the process group of a process, or a negative errno.
pub fn group_of(pid: i32) -> i32 {
    // SAFETY: no pointer arguments.
    (unsafe { call(number::GETPGID, [pid as usize, 0, 0, 0]) }) as i32
}

/// Returns whether there are children, ended or not.
pub fn has_children() -> bool {
    // SAFETY: both output pointers are null.
    let result = unsafe {
        machine::call(number::WAITID, [P_ALL, 0, 0, WEXITED | WNOHANG | WNOWAIT | WALL, 0, 0])
    };
    result == 0
}

/// Reaps one exited child without blocking. Returns its pid and raw wait status.
pub fn reap() -> Option<(i32, i32)> {
    let mut status = 0i32;
    let out = &raw mut status;
    // SAFETY: the kernel writes one int.
    let pid = unsafe { call(number::WAIT4, [usize::MAX, out as usize, WNOHANG | WALL, 0]) };
    (pid > 0).then_some((pid as i32, status))
}

/// Replaces this process with the program at `path`. Returns only on failure, with the errno.
///
/// # Safety
/// `path` is a C string; the arrays hold C strings and end with a null pointer.
pub unsafe fn execve(
    path: *const u8,
    argv: *const *const u8,
    environment: *const *const u8,
) -> i32 {
    // SAFETY: guaranteed by the caller.
    let result =
        unsafe { call(number::EXECVE, [path as usize, argv as usize, environment as usize, 0]) };
    -result as i32
}

/// Like `execve`, but for the open file `fd`.
///
/// # Safety
/// The arrays hold C strings and end with a null pointer.
pub unsafe fn fexecve(fd: i32, argv: *const *const u8, environment: *const *const u8) -> i32 {
    let arguments =
        [fd as usize, c"".as_ptr() as usize, argv as usize, environment as usize, AT_EMPTY_PATH, 0];
    // SAFETY: guaranteed by the caller.
    -(unsafe { machine::call(number::EXECVEAT, arguments) }) as i32
}

/// Runs `function(argument)` in a child that has its own stack and shares this memory. Returns the
/// child's pid once the child has called exec or exited, or a negative errno.
///
/// # Safety
/// `top` is the aligned upper end of a stack used for nothing else.
pub unsafe fn vfork(
    top: *mut u8,
    function: unsafe extern "C" fn(*mut u8) -> !,
    argument: *mut u8,
) -> i32 {
    // SAFETY: guaranteed by the caller; CLONE_VFORK keeps this thread asleep meanwhile.
    (unsafe { machine::clone(CLONE_VM | CLONE_VFORK | SIGCHLD, top, function, argument) }) as i32
}
