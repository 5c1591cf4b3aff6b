//! The data that a stream socket has not delivered yet.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use nix::errno::Errno;

/// Returns the number of written bytes that the peer of a TCP socket has not acknowledged. For a
/// Unix socket, returns the memory of the data that the peer has not read, which is larger than
/// that data.
pub fn send_queue_bytes(socket: BorrowedFd<'_>) -> io::Result<u64> {
    let mut bytes: libc::c_uint = 0;
    // SAFETY: the request, which is called SIOCOUTQ for sockets, writes one integer to the valid
    // pointer.
    Errno::result(unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) })?;
    Ok(bytes.into())
}
