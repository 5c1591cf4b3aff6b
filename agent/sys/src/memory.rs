//! Makes a dying process close its sockets before its memory is freed.

use std::io;
use std::mem::MaybeUninit;
use std::ptr;

/// Stack size of the `mezzo-memory` child (the keeper), in units of 16 bytes. The child needs only
/// a few frames.
const STACK_UNITS: usize = 1024;

/// Delays freeing this process's memory at exit, so that connected peers notice its death
/// immediately.
///
/// The kernel frees a killed process's memory before it closes the process's sockets. Freeing takes
/// 10 ms per GB with huge pages, and 150 ms per GB with small pages. This function starts a child
/// named `mezzo-memory` (the keeper), which shares this process's memory but not its descriptors.
/// The memory is then freed only when the child exits, which is after this process's descriptors
/// are closed. Call this function once, before the process allocates much memory.
pub fn free_memory_last() -> io::Result<()> {
    let mut ends = [0; 2];
    // SAFETY: the kernel writes two ints.
    if unsafe { libc::pipe2(ends.as_mut_ptr(), libc::O_CLOEXEC) } == -1 {
        return Err(io::Error::last_os_error());
    }
    // The `mezzo-memory` child blocks reading this pipe, to which nothing is ever written. The
    // write end closes when this process exits, and the child then reads end of file.
    let [read_fd, _write] = ends;

    // Leak the child's stack, because the child uses it as long as the address space exists.
    let stack = Box::leak(vec![0_u128; STACK_UNITS].into_boxed_slice());
    let top = stack.as_mut_ptr_range().end.cast();

    let mut signals = MaybeUninit::uninit();
    let mut old_mask = MaybeUninit::uninit();
    // JUSTIFICATION: no library creates a process that shares memory but not files.
    //
    // SAFETY: the signal sets are written before they are read. The child runs `run_keeper` on its
    // own stack, and its argument is an integer, not a real pointer. The child shares this thread's
    // `errno`, so it makes only system calls that do not fail. It starts with all signals blocked;
    // otherwise a signal sent to both processes would run its handler twice on the shared memory.
    unsafe {
        libc::sigfillset(signals.as_mut_ptr());
        libc::pthread_sigmask(libc::SIG_SETMASK, signals.as_ptr(), old_mask.as_mut_ptr());
        let keeper = libc::clone(
            run_keeper,
            top,
            libc::CLONE_VM,
            ptr::without_provenance_mut(read_fd as usize),
        );
        let error = io::Error::last_os_error();
        libc::pthread_sigmask(libc::SIG_SETMASK, old_mask.as_ptr(), ptr::null_mut());
        libc::close(read_fd);
        if keeper == -1 { Err(error) } else { Ok(()) }
    }
}

/// Runs in the `mezzo-memory` child: closes all descriptors except the pipe, and waits for end of
/// file.
extern "C" fn run_keeper(read_fd: *mut libc::c_void) -> libc::c_int {
    let mut byte = 0_u8;
    // SAFETY: the system calls get only integers, a static C string, and a byte on this stack.
    // Closing descriptors here does not affect the Rust values that own them, because those belong
    // to the parent, which has its own descriptor table.
    unsafe {
        libc::syscall(libc::SYS_prctl, libc::PR_SET_NAME, c"mezzo-memory".as_ptr());
        if libc::syscall(libc::SYS_dup3, read_fd.addr(), 0, 0) != 0
            || libc::syscall(libc::SYS_close_range, 1, libc::c_uint::MAX, 0) != 0
        {
            return 1;
        }
        while libc::syscall(libc::SYS_read, 0, &raw mut byte, 1) > 0 {}
    }
    0
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn keeper_shares_memory_but_not_files() {
        free_memory_last().expect("a keeper");

        let own_pid = std::process::id().to_string();
        let is_keeper = |stat: &str| {
            let (name, rest) = stat.rsplit_once(')')?;
            let parent = rest.split_ascii_whitespace().nth(1)?;
            (name.ends_with("(mezzo-memory") && parent == own_pid).then_some(())
        };
        let keeper = || {
            let processes = fs::read_dir("/proc").expect("/proc").flatten();
            processes.map(|entry| entry.path()).find(|process| {
                let stat = fs::read_to_string(process.join("stat")).unwrap_or_default();
                is_keeper(&stat).is_some()
            })
        };

        // Wait until the `mezzo-memory` child has only one descriptor left. Finding it by name is
        // not enough, because it sets its name before it closes its descriptors.
        let files = |keeper: &std::path::Path| {
            fs::read_dir(keeper.join("fd")).map_or(usize::MAX, |files| files.count())
        };
        let keeper = loop {
            match keeper() {
                Some(keeper) if files(&keeper) == 1 => break keeper,
                _ => std::thread::yield_now(),
            }
        };

        let size = |process: &str| {
            let status = fs::read_to_string(format!("{process}/statm")).expect("a process");
            status.split(' ').next().map(str::to_owned)
        };
        let keeper = keeper.display().to_string();
        // Retry, because concurrent tests change the size of the address space between the two
        // reads.
        while size(&keeper) != size("/proc/self") {}
    }
}
