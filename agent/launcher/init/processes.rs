//! Other processes of the container, as `/proc` lists them.

use core::mem::MaybeUninit;

use crate::{command, syscall};

/// Size of the directory buffer, in units of eight bytes.
const LIST_SIZE: usize = 256;
/// Offsets of the length of an entry, and of its name, in `struct linux_dirent64`.
const LENGTH_OFFSET: usize = 16;
const NAME_OFFSET: usize = 19;
/// Size of the buffer for the list of this process's children. Children whose pids do not fit are
/// killed after the list has been read again.
const CHILDREN_SIZE: usize = 1024;

pub const SIGKILL: i32 = 9;

/// Returns the most recently allocated pid.
pub fn last_pid() -> Option<i32> {
    let mut averages = MaybeUninit::<[u8; 128]>::uninit();
    let text = syscall::read_file(c"/proc/loadavg", &mut averages)?;
    parse_pid(text.trim_ascii_end().rsplit(|&byte| byte == b' ').next()?)
}

/// Returns whether the command, which is process 2 of init's pid namespace, currently runs a shell.
pub fn command_is_shell() -> bool {
    let mut name = MaybeUninit::<[u8; 16]>::uninit();
    matches!(
        syscall::read_file(c"/proc/2/comm", &mut name),
        Some(b"sh\n" | b"ash\n" | b"bash\n" | b"dash\n")
    )
}

/// Returns whether the command's executable is a shell, whatever the name of the process.
/// `/proc/2/cmdline` would tell the programs of BusyBox apart, but reading it waits for the
/// command's memory, so a task could block init.
pub fn command_is_script() -> bool {
    let mut buffer = MaybeUninit::<[u8; 128]>::uninit();
    let Some(path) = syscall::read_link(c"/proc/2/exe", &mut buffer) else { return false };
    matches!(
        path.rsplit(|&byte| byte == b'/').next(),
        Some(b"sh" | b"ash" | b"bash" | b"dash" | b"busybox")
    )
}

/// Returns whether the command has a handler for `signal`.
// Inlining would add the buffer to the stack of every idle init.
#[inline(never)]
pub fn command_catches(signal: i32) -> bool {
    let mut buffer = MaybeUninit::<[u8; 2048]>::uninit();
    let Some(status) = syscall::read_file(c"/proc/2/status", &mut buffer) else { return false };
    for line in status.split(|&byte| byte == b'\n') {
        if let [b'S', b'i', b'g', b'C', b'g', b't', b':', mask @ ..] = line {
            let digits = mask.iter().filter_map(|&digit| char::from(digit).to_digit(16));
            return digits.fold(0u64, |set, digit| set << 4 | u64::from(digit)) >> (signal - 1) & 1
                == 1;
        }
    }
    false
}

/// Sends `signal` to the processes in this pid namespace, except for init. Skips the members of the
/// process group `group` whose pid is at most `last`. The caller has already signalled that group,
/// and `last` was the newest pid at that time, so those members have received the signal.
pub fn signal_others(group: i32, last: i32, signal: i32) {
    let directory = syscall::open(c"/proc");
    if directory < 0 {
        return;
    }

    // The buffer stays uninitialized, because zeroing it would need `memset`, and this program has
    // no libc.
    let mut list = MaybeUninit::<[u64; LIST_SIZE]>::uninit();
    let start = list.as_mut_ptr().cast::<u8>();
    loop {
        // SAFETY: `list` has `8 * LIST_SIZE` bytes.
        let length = unsafe { syscall::read_directory(directory, start, 8 * LIST_SIZE) };
        if length == 0 {
            break;
        }

        let mut offset = 0;
        while offset < length {
            // SAFETY: the kernel has written whole directory entries up to `length`. Each entry is
            // aligned to eight bytes, and its name is a C string.
            let (size, name) = unsafe {
                let entry = start.add(offset);
                (
                    entry.add(LENGTH_OFFSET).cast::<u16>().read(),
                    command::bytes(entry.add(NAME_OFFSET)),
                )
            };
            offset += size as usize;

            if let Some(pid) = parse_pid(name)
                && (pid > last || syscall::group_of(pid) != group)
            {
                syscall::kill(pid, signal);
            }
        }
    }

    syscall::close(directory);
}

/// Parses a decimal pid. Returns `None` for other text, and for 0 and 1, so that callers never
/// signal their own process group or init.
pub fn parse_pid(text: &[u8]) -> Option<i32> {
    let mut value = 0i32;
    for &digit in text {
        if !digit.is_ascii_digit() {
            return None;
        }
        value = value.checked_mul(10)?.checked_add(i32::from(digit - b'0'))?;
    }
    (value > 1).then_some(value)
}

/// Kills all descendants of this subreaper. Works down the process tree one generation at a time,
/// so that no surviving parent can replace a killed child.
#[inline(never)]
pub fn kill_descendants(command: i32) {
    loop {
        // The buffer stays uninitialized, because zeroing it would need `memset`, and this program
        // has no libc.
        let mut list = MaybeUninit::<[u8; CHILDREN_SIZE]>::uninit();
        let Some(list) = syscall::read_file(c"/proc/thread-self/children", &mut list) else {
            // The list of children is unavailable if the kernel was built without
            // CONFIG_PROC_CHILDREN. Fall back to killing the command's process group.
            syscall::signal_group(command, SIGKILL);
            return;
        };

        let mut found = false;
        // Ignore the text after the last space: a full buffer may have cut off the last pid. The
        // next iteration of the loop reads the list again.
        let complete = list.rsplitn(2, |&byte| byte == b' ').nth(1).unwrap_or_default();
        for text in complete.split(|&byte| byte == b' ') {
            if let Some(pid) = parse_pid(text) {
                found = true;
                syscall::kill(pid, SIGKILL);
            }
        }

        if !found || !syscall::wait_for_child() {
            return;
        }
        while syscall::reap().is_some() {}
    }
}
