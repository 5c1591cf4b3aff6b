//! Starts the command with vfork and searches `PATH`.

use crate::input::Input;
use crate::options::Options;
use crate::output::Output;
use crate::protocol::{CAP_KILL, EXIT_FD, PROC_FD};
use crate::syscall;

const ENOENT: i32 = 2;
const ENOEXEC: i32 = 8;
const EACCES: i32 = 13;
const ENODEV: i32 = 19;
const ENOTDIR: i32 = 20;
const ENAMETOOLONG: i32 = 36;
const ETIMEDOUT: i32 = 110;
const ESTALE: i32 = 116;
const ECANCELED: i32 = 125;

/// Number of the socket `PROC_FD` after `move_proc_socket`: the first number above the output pipes
/// and the signalfd.
const MOVED_PROC_FD: i32 = 9;

/// Search path if the environment has no `PATH`, as in execvp(3).
const DEFAULT_PATH: &[u8] = b"/bin:/usr/bin";

/// Maximum path length, including the terminating NUL byte.
const PATH_MAX: usize = 4096;

/// Size of the child's stack between vfork and exec. Only the pages that the child touches cost
/// memory.
const STACK_SIZE: usize = 18 * 1024;

/// The stack grows down and the candidate path grows up from the middle of one page, so the child
/// touches only that page.
#[repr(C, align(4096))]
struct ChildMemory {
    stack: [u8; STACK_SIZE],
    candidate: [u8; PATH_MAX],
}

static mut CHILD_MEMORY: ChildMemory =
    ChildMemory { stack: [0; STACK_SIZE], candidate: [0; PATH_MAX] };

/// Arguments and result of the vfork child. Both processes share this memory.
pub struct Command<'o> {
    input: &'o Input,
    output: &'o Output,
    options: Options,
    argv: *mut *const u8,
    environment: *const *const u8,
    errno: i32,
}

impl<'o> Command<'o> {
    /// Runs the program `argv[1]` with the arguments `argv[2..]` in a new session, and redirects
    /// its output to `output`. Returns the child's pid once the exec has succeeded, or the errno if
    /// vfork or exec failed.
    ///
    /// # Safety
    /// Both arrays hold C strings and end with a null pointer; `argv` has at least three elements
    /// and may be overwritten. Call this function only once.
    pub unsafe fn spawn(
        input: &'o Input,
        output: &'o Output,
        options: Options,
        argv: *mut *const u8,
        environment: *const *const u8,
    ) -> Result<i32, i32> {
        let mut command = Command { input, output, options, argv, environment, errno: 0 };
        let shared: *mut Command<'_> = &raw mut command;
        // SAFETY: the child has its own stack and shares all other memory. This thread is suspended
        // until the child calls exec or exits, so the two never access the memory at the same time.
        let pid = unsafe {
            let top = (&raw mut CHILD_MEMORY.stack).cast::<u8>().add(STACK_SIZE);
            syscall::vfork(top, Self::child, shared.cast())
        };
        if pid < 0 {
            return Err(-pid);
        }

        // SAFETY: the child no longer uses this memory. The read goes through the same pointer as
        // the child's write.
        match unsafe { (&raw const (*shared).errno).read_volatile() } {
            0 => Ok(pid),
            errno => Err(errno),
        }
    }

    unsafe extern "C" fn child(shared: *mut u8) -> ! {
        let command = shared.cast::<Command<'_>>();
        syscall::new_session();
        syscall::unblock_all_signals();

        // SAFETY: `shared` points to the `Command` that `spawn` created. The parent is suspended in
        // `spawn` until this child calls exec or exits. The caller of `spawn` guarantees that
        // `argv` and `environment` are valid.
        unsafe {
            (*command).input.redirect();
            (*command).output.redirect();
            let errno = match prepare((*command).options) {
                Ok(()) if (*command).options.executable => {
                    syscall::fexecve(EXIT_FD, (*command).argv.add(2), (*command).environment)
                }
                Ok(()) => execute((*command).argv, (*command).environment),
                Err(errno) => errno,
            };
            (&raw mut (*command).errno).write_volatile(errno);
        }
        syscall::exit(crate::EXIT_NOT_EXECUTED)
    }
}

/// Frees the number `PROC_FD`, so that the output pipes get the same descriptor numbers in every
/// container.
pub fn move_proc_socket() {
    syscall::duplicate(PROC_FD, MOVED_PROC_FD);
    syscall::set_close_on_exec(MOVED_PROC_FD);
    syscall::close(PROC_FD);
}

/// Applies the options in the child. Returns the errno if the command must not run.
fn prepare(options: Options) -> Result<(), i32> {
    if options.nested_namespace {
        syscall::write(MOVED_PROC_FD, &[0]);
        let mut byte = 0;
        // SAFETY: `byte` has room for one byte.
        let mut read = || unsafe { syscall::read(MOVED_PROC_FD, &raw mut byte, 1) };
        // Wait for the end of the stream too, so that the privileged peer is gone before the
        // command runs.
        if (read(), read()) != (1, 0) {
            return Err(ECANCELED);
        }
    }
    if options.drop_kill { syscall::drop_capabilities(CAP_KILL as u32) } else { Ok(()) }
}

/// Works like execvpe(3). Returns only on failure, with the most relevant errno.
unsafe fn execute(argv: *mut *const u8, environment: *const *const u8) -> i32 {
    // SAFETY: the caller's arrays meet the requirements of `Command::spawn`.
    unsafe {
        let program = bytes(*argv.add(1));
        if program.is_empty() {
            return ENOENT;
        }
        if program.contains(&b'/') {
            return execute_at(*argv.add(1), argv, environment);
        }

        let path = variable(environment, b"PATH=").unwrap_or(DEFAULT_PATH);
        let mut denied = false;
        let mut errno = ENOENT;
        for directory in path.split(|&byte| byte == b':') {
            // An empty element of `PATH` means the working directory.
            let directory: &[u8] = if directory.is_empty() { b"." } else { directory };
            if directory.len() + program.len() + 2 > PATH_MAX {
                errno = ENAMETOOLONG;
                continue;
            }

            let candidate = (&raw mut CHILD_MEMORY.candidate).cast::<u8>();
            let mut end = candidate;
            for &byte in directory.iter().chain(b"/").chain(program).chain(b"\0") {
                end.write_volatile(byte);
                end = end.add(1);
            }

            errno = execute_at(candidate, argv, environment);
            match errno {
                EACCES => denied = true,
                ENOENT | ENOTDIR | ENODEV | ESTALE | ETIMEDOUT => {}
                _ => return errno,
            }
        }
        if denied { EACCES } else { errno }
    }
}

/// Executes the file at `path`. As in execvp(3), a text file without `#!` is run by the shell.
unsafe fn execute_at(path: *const u8, argv: *mut *const u8, environment: *const *const u8) -> i32 {
    // SAFETY: the arrays are as `Command::spawn` requires. For a script, the shell and the script's
    // path overwrite `argv[1]` and `argv[2]`, which both exist.
    unsafe {
        let errno = syscall::execve(path, argv.add(2).cast_const(), environment);
        if errno != ENOEXEC {
            return errno;
        }

        let shell = c"/bin/sh".as_ptr().cast::<u8>();
        *argv.add(1) = shell;
        *argv.add(2) = path;
        syscall::execve(shell, argv.add(1).cast_const(), environment)
    }
}

unsafe fn variable(environment: *const *const u8, name: &[u8]) -> Option<&'static [u8]> {
    let mut entry = environment;
    // SAFETY: `environment` is a null-terminated array of C strings.
    unsafe {
        while !(*entry).is_null() {
            if let Some(value) = bytes(*entry).strip_prefix(name) {
                return Some(value);
            }
            entry = entry.add(1);
        }
    }
    None
}

/// # Safety
/// `text` must point to a C string that stays valid and unchanged while the returned slice is in
/// use.
pub unsafe fn bytes(text: *const u8) -> &'static [u8] {
    let mut length = 0;
    // SAFETY: the caller guarantees that `text` is a valid C string. The loop stops at its NUL
    // byte.
    unsafe {
        while text.add(length).read_volatile() != 0 {
            length += 1;
        }
        core::slice::from_raw_parts(text, length)
    }
}
