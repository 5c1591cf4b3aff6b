//! Asks the kernel about one TCP socket, through `sock_diag(7)`. Unlike `/proc/net/tcp`, the answer
//! names the socket's cgroup.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;

use nix::libc;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket,
};

// The numbers and offsets of `linux/netlink.h`, `linux/sock_diag.h` and `linux/inet_diag.h`.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const INET_DIAG_CGROUP_ID: u16 = 21;
const REQUEST_BYTES: u32 = 72;
const TYPE_OFFSET: usize = 4;
const ERROR_OFFSET: usize = 16;
const REMOTE_PORT_OFFSET: usize = 22;
const USER_OFFSET: usize = 80;
const INODE_OFFSET: usize = 84;
const ATTRIBUTES_OFFSET: usize = 88;
const ATTRIBUTE_HEADER_BYTES: usize = 4;

/// Size of the buffer for an answer, which has about 130 bytes.
const ANSWER_BYTES_MAX: usize = 1024;

/// One end of a TCP connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Socket {
    pub(crate) user: u32,
    /// Zero if no process owns the socket.
    pub(crate) inode: u32,
    /// The inode of the directory of the cgroup v2 in which the socket was created. `None` before
    /// Linux 5.8.
    pub(crate) cgroup: Option<u64>,
}

/// Finds the connected socket with these addresses. The kernel answers at once.
pub(crate) fn find(local: SocketAddr, remote: SocketAddr) -> io::Result<Option<Socket>> {
    let kernel = socket(
        AddressFamily::Netlink,
        SockType::Datagram,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::NetlinkSockDiag,
    )?;
    send(kernel.as_raw_fd(), &request(local, remote), MsgFlags::empty())?;
    let mut buffer = [0; ANSWER_BYTES_MAX];
    let length = recv(kernel.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT)?;
    let answer = &buffer[..length];

    if u16::from_ne_bytes(field(answer, TYPE_OFFSET)?) != SOCK_DIAG_BY_FAMILY {
        return match -i32::from_ne_bytes(field(answer, ERROR_OFFSET)?) {
            libc::ENOENT => Ok(None),
            code => Err(io::Error::from_raw_os_error(code)),
        };
    }
    // Without such a connection, the kernel describes the socket that listens at `local`.
    if u16::from_be_bytes(field(answer, REMOTE_PORT_OFFSET)?) != remote.port() {
        return Ok(None);
    }

    Ok(Some(Socket {
        user: u32::from_ne_bytes(field(answer, USER_OFFSET)?),
        inode: u32::from_ne_bytes(field(answer, INODE_OFFSET)?),
        cgroup: cgroup_of(answer),
    }))
}

/// Returns a `nlmsghdr`, followed by an `inet_diag_req_v2`.
fn request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let family = if local.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    let sequence_and_sender = [0; 8];
    let any_state = [0xff; 4];
    let any_interface = [0; 4];
    let no_cookie = [0xff; 8];

    let parts: [&[u8]; 12] = [
        &REQUEST_BYTES.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &sequence_and_sender,
        &[family as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &any_state,
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &padded(local.ip()),
        &padded(remote.ip()),
        &any_interface,
        &no_cookie,
    ];
    parts.concat()
}

fn padded(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(address) => address.octets(),
    }
}

fn cgroup_of(answer: &[u8]) -> Option<u64> {
    let mut offset = ATTRIBUTES_OFFSET;
    loop {
        let length = usize::from(u16::from_ne_bytes(field(answer, offset).ok()?));
        if u16::from_ne_bytes(field(answer, offset + 2).ok()?) == INET_DIAG_CGROUP_ID {
            return field(answer, offset + ATTRIBUTE_HEADER_BYTES).ok().map(u64::from_ne_bytes);
        }
        offset += length.max(ATTRIBUTE_HEADER_BYTES).next_multiple_of(ATTRIBUTE_HEADER_BYTES);
    }
}

fn field<const BYTES: usize>(answer: &[u8], offset: usize) -> io::Result<[u8; BYTES]> {
    let bytes = answer.get(offset..).and_then(<[u8]>::first_chunk);
    bytes.copied().ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}
