//! Sockets in the network namespace of another process, and settings of interfaces.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

use crate::descriptor::owned_fd;

/// Creates a TCP socket in the network namespace of the process `pidfd`. The socket stays in that
/// namespace when used from any thread.
///
/// A temporary thread enters the namespace, so other threads are unaffected. Blocks briefly.
pub fn tcp_socket_in_namespace(pidfd: BorrowedFd<'_>, ipv6: bool) -> io::Result<OwnedFd> {
    std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().name("enters-netns".to_owned());
        let thread = builder.spawn_scoped(scope, || {
            // SAFETY: takes no pointers; changes this thread only.
            if unsafe { libc::setns(pidfd.as_raw_fd(), libc::CLONE_NEWNET) } != 0 {
                return Err(io::Error::last_os_error());
            }

            let family = if ipv6 { libc::AF_INET6 } else { libc::AF_INET };
            let kind = libc::SOCK_STREAM | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
            // SAFETY: takes no pointers.
            let number = unsafe { libc::socket(family, kind, 0) };
            // SAFETY: `socket` has just created this descriptor, so it has no other owner.
            unsafe { owned_fd(number.into()) }
        })?;

        thread.join().unwrap_or_else(|_| {
            Err(io::Error::other(
                "the thread that entered the container's network namespace panicked",
            ))
        })
    })
}

/// Makes the kernel compute the checksums of the packets that `interface` sends, like
/// `ethtool -K INTERFACE tx off`.
pub fn disable_checksum_offload(interface: &str) -> io::Result<()> {
    const ETHTOOL_STXCSUM: u32 = 0x17;

    let socket = std::os::unix::net::UnixDatagram::unbound()?;
    let mut command_and_value = [ETHTOOL_STXCSUM, 0];
    let ifru_data = command_and_value.as_mut_ptr().cast();
    let mut request =
        libc::ifreq { ifr_name: [0; _], ifr_ifru: libc::__c_anonymous_ifr_ifru { ifru_data } };
    for (target, byte) in request.ifr_name[..libc::IFNAMSIZ - 1].iter_mut().zip(interface.bytes()) {
        *target = byte as libc::c_char;
    }

    // SAFETY: this request accesses one `ifreq`, whose name ends with a zero byte, and the two
    // numbers that it points to.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCETHTOOL, &raw mut request) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
