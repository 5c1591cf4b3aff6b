//! The clock from which the kernel takes the times of files.

use std::time::{Duration, SystemTime};

/// Returns the earliest time that a file gets if it changes now. That time lags behind
/// [`SystemTime::now`] by up to a tick of the kernel.
pub fn file_time() -> SystemTime {
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `now` is a valid `timespec`, and outlives the call.
    unsafe { libc::clock_gettime(libc::CLOCK_REALTIME_COARSE, &raw mut now) };
    let seconds = now.tv_sec.try_into().unwrap_or(0);
    SystemTime::UNIX_EPOCH + Duration::new(seconds, now.tv_nsec.try_into().unwrap_or(0))
}
