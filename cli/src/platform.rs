//! The differences between Unix and Windows. Both modules export the same names.

#[cfg(unix)]
mod unix;
#[cfg(any(windows, test))]
mod utf8_decoder;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub(crate) use self::unix::*;
#[cfg(windows)]
pub(crate) use self::windows::*;
