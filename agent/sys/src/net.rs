//! Work in other network namespaces, and settings of interfaces.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

use nix::errno::Errno;
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};

/// The network namespace to which the thread returns when it drops this value, also in a panic.
struct HomeNamespace(File);

impl HomeNamespace {
    fn open() -> io::Result<Self> {
        let namespace = File::open("/proc/thread-self/ns/net")?;
        // In a user namespace, a thread may have the right to leave, but not to return.
        setns(&namespace, CloneFlags::CLONE_NEWNET)?;
        Ok(Self(namespace))
    }
}

impl Drop for HomeNamespace {
    fn drop(&mut self) {
        // Only a lack of kernel memory can prevent the return. The thread must then not go on,
        // because it would open the agent's sockets in a task's network. Tasks survive the abort.
        if setns(&self.0, CloneFlags::CLONE_NEWNET).is_err() {
            std::process::abort();
        }
    }
}

/// Runs `work` on the calling thread in a network namespace, given as its descriptor or as the
/// pidfd of a member. Sockets that `work` opens stay there. So would threads, so `work` must not
/// start any.
pub fn in_network_namespace<T>(
    namespace: BorrowedFd<'_>,
    work: impl FnOnce() -> io::Result<T>,
) -> io::Result<T> {
    let _home = HomeNamespace::open()?;
    setns(namespace, CloneFlags::CLONE_NEWNET)?;
    work()
}

/// Like [`in_network_namespace`], but creates the namespace.
pub fn in_new_network_namespace<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let _home = HomeNamespace::open()?;
    unshare(CloneFlags::CLONE_NEWNET)?;
    work()
}

/// Creates a TCP socket in the network namespace of the process `pidfd`. The socket stays in that
/// namespace when used from any thread. Blocks briefly.
pub fn tcp_socket_in_namespace(pidfd: BorrowedFd<'_>, ipv6: bool) -> io::Result<OwnedFd> {
    let family = if ipv6 { AddressFamily::Inet6 } else { AddressFamily::Inet };
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    in_network_namespace(pidfd, || Ok(socket(family, SockType::Stream, flags, None)?))
}

/// Returns the number by which eBPF programs know a network namespace. Needs Linux 5.14.
pub fn network_namespace_cookie(namespace: BorrowedFd<'_>) -> io::Result<u64> {
    const SO_NETNS_COOKIE: libc::c_int = 71;

    let socket = tcp_socket_in_namespace(namespace, false)?;
    let mut cookie = 0_u64;
    let mut length = size_of_val(&cookie) as libc::socklen_t;
    // SAFETY: both pointers are valid, and `length` is the size of `cookie`.
    Errno::result(unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            SO_NETNS_COOKIE,
            (&raw mut cookie).cast(),
            &raw mut length,
        )
    })?;
    Ok(cookie)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thread_returns_to_its_namespace_even_after_a_panic() {
        let current = || std::fs::read_link("/proc/thread-self/ns/net");
        let home = current().unwrap();
        assert_ne!(in_new_network_namespace(current).unwrap(), home);
        assert_eq!(current().unwrap(), home);

        std::panic::catch_unwind(|| in_new_network_namespace::<()>(|| panic!())).unwrap_err();
        assert_eq!(current().unwrap(), home);
    }
}
