//! Signal dispositions.

/// The highest signal number of Linux on the supported machines.
const LAST_SIGNAL: libc::c_int = 64;

/// A zeroed buffer that is large enough for the kernel's `struct sigaction` on every supported
/// architecture. All zeros mean the default disposition, no flags and an empty mask.
const DEFAULT_ACTION: [u64; 8] = [0; 8];

/// Size of the kernel's signal set.
const SIGNAL_SET_SIZE: usize = 8;

/// Resets every signal to its default disposition. An ignored signal would stay ignored across
/// exec, and Rust programs ignore SIGPIPE.
pub fn default_signals() {
    for signal in 1..=LAST_SIGNAL {
        // JUSTIFICATION: libc's wrapper refuses to change the two signals that libc uses itself.
        // They must be reset too, because a parent may have set them to be ignored.
        // SAFETY: the default disposition runs no code of this program, and the kernel only reads
        // the struct. The calls for SIGKILL and SIGSTOP fail harmlessly, because those signals
        // cannot be changed.
        unsafe {
            libc::syscall(
                libc::SYS_rt_sigaction,
                signal,
                DEFAULT_ACTION.as_ptr(),
                std::ptr::null::<u64>(),
                SIGNAL_SET_SIZE,
            )
        };
    }
}
