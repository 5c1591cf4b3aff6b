//! The differences between Unix and Windows.
//!
//! | module | purpose |
//! |---|---|
//! | `unix`, `windows` | the same functions for each system |
//! | `utf8_decoder` | decoding of output for the Windows console |
//! | `interrupt` | Ctrl-C and other requests to stop |

pub(crate) mod interrupt;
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
