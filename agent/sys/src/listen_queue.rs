//! The kernel's counters for a listening TCP socket.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use nix::errno::Errno;

/// Position of `tcpi_unacked` in `struct tcp_info`, in 32-bit words. For a listener, it is the
/// length of the queue.
const TCPI_UNACKED: usize = 6;

/// The state of a socket's queue of connections that wait for `accept`.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListenQueue {
    /// Number of connections in the queue.
    pub waiting: u32,
    /// Number of packets that the socket has dropped, for example because the queue was full. The
    /// counter wraps.
    pub dropped: u32,
}

/// Returns the state of the queue of a listening TCP socket.
pub fn listen_queue(listener: BorrowedFd<'_>) -> io::Result<ListenQueue> {
    let [.., waiting] =
        read_option_words::<{ TCPI_UNACKED + 1 }>(listener, libc::IPPROTO_TCP, libc::TCP_INFO)?;
    let [.., dropped] = read_option_words::<{ libc::SK_MEMINFO_DROPS as usize + 1 }>(
        listener,
        libc::SOL_SOCKET,
        libc::SO_MEMINFO,
    )?;
    Ok(ListenQueue { waiting, dropped })
}

/// Reads the first `N` words of a socket option.
fn read_option_words<const N: usize>(
    socket: BorrowedFd<'_>,
    level: libc::c_int,
    option: libc::c_int,
) -> io::Result<[u32; N]> {
    let mut words = [0_u32; N];
    let mut bytes = size_of_val(&words) as libc::socklen_t;
    // SAFETY: both pointers are valid during the call, and the kernel writes at most `bytes` bytes
    // to `words`.
    Errno::result(unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            level,
            option,
            words.as_mut_ptr().cast(),
            &raw mut bytes,
        )
    })?;
    Ok(words)
}
