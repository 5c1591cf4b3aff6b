//! Makes jemalloc return free memory to the kernel.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::{io, ptr};

// A dependency on jemalloc's crate would also replace the allocator of the launcher.
unsafe extern "C" {
    fn mallctl(
        name: *const c_char,
        old: *mut c_void,
        old_size: *mut usize,
        new: *const c_void,
        new_size: usize,
    ) -> c_int;
}

/// Returns the heap's free pages to the kernel, and starts a thread that keeps doing so. Without
/// that thread, jemalloc releases pages only while the program allocates, so an idle daemon stays
/// at its peak size.
///
/// The calling program must link jemalloc. The function is inline, so that other programs do not
/// refer to `mallctl`.
#[inline]
pub fn release_free_memory() -> io::Result<()> {
    // SAFETY: jemalloc(3) gives these controls the types `size_t`, `bool`, `void` and `void`.
    unsafe {
        control(c"max_background_threads", Some(&1_usize))?;
        control(c"background_thread", Some(&true))?;
        control::<()>(c"thread.tcache.flush", None)?;
        // 4096 is `MALLCTL_ARENAS_ALL`.
        control::<()>(c"arena.4096.purge", None)
    }
}

/// # Safety
/// `T` must be the type of the control `name`.
unsafe fn control<T>(name: &CStr, value: Option<&T>) -> io::Result<()> {
    let new = value.map_or(ptr::null(), ptr::from_ref).cast();
    // SAFETY: `name` is a C string, and `new` is null or points to a `T`, which jemalloc only
    // reads.
    match unsafe { mallctl(name.as_ptr(), ptr::null_mut(), ptr::null_mut(), new, size_of::<T>()) } {
        0 => Ok(()),
        errno => Err(io::Error::from_raw_os_error(errno)),
    }
}
