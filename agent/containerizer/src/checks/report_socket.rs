//! [`ReportSocket`]: the agent's end of the socket on which `mezzo-check` reports a command's
//! result.
//!
//! The other end is not trusted: a task with `SYS_ADMIN` in its user namespace can replace
//! `mezzo-check` through binfmt_misc. The task can then send file descriptors, and the agent would
//! close them by receiving the packet or by closing the socket. Such a close can block for days,
//! for example on a TCP socket with `SO_LINGER`.

use std::io::{self, IoSliceMut};
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use nix::sys::socket::{MsgFlags, Shutdown, recv, recvmsg, send, shutdown};
use tokio::sync::OwnedSemaphorePermit;

use crate::blocking::spawn_detached;

/// The permits of a check's role and principal.
pub(crate) type Permits = [OwnedSemaphorePermit; 2];

/// A socket that never closes a passed descriptor on the calling thread. Dropping it kills the
/// check's command.
#[derive(Debug)]
pub(crate) struct ReportSocket {
    /// `None` only during the drop. The permits are kept until the socket is closed, so that
    /// blocked closes take a bounded number of threads, and delay only the checks of the same
    /// principal.
    open: Option<(OwnedFd, Permits)>,
    fd: RawFd,
}

impl ReportSocket {
    pub(crate) fn new(socket: OwnedFd, permits: Permits) -> Self {
        ReportSocket { fd: socket.as_raw_fd(), open: Some((socket, permits)) }
    }

    /// Receives one packet without waiting, and returns its length.
    ///
    /// # Errors
    /// `InvalidData` if the packet carries descriptors. The packet then stays in the socket.
    pub(crate) fn receive(&self, packet: &mut [u8]) -> io::Result<usize> {
        let flags = MsgFlags::MSG_DONTWAIT;
        let mut parts = [IoSliceMut::new(packet)];
        let peeked_flags =
            recvmsg::<()>(self.fd, &mut parts, None, flags | MsgFlags::MSG_PEEK)?.flags;
        if peeked_flags.contains(MsgFlags::MSG_CTRUNC) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        Ok(recv(self.fd, packet, flags)?)
    }

    /// Sends one packet without waiting.
    pub(crate) fn send(&self, packet: &[u8]) -> io::Result<usize> {
        Ok(send(self.fd, packet, MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL)?)
    }

    /// Stops further packets, which kills the command and its descendants.
    pub(crate) fn hang_up(&self) -> io::Result<()> {
        Ok(shutdown(self.fd, Shutdown::Both)?)
    }

    /// Stops further packets, and returns whether the socket is known to hold no descriptors.
    fn can_close_at_once(&self) -> bool {
        self.hang_up().is_ok()
            && std::fs::read_to_string(format!("/proc/self/fdinfo/{}", self.fd))
                .is_ok_and(|info| info.lines().any(|line| line == "scm_fds: 0"))
    }
}

impl AsRawFd for ReportSocket {
    fn as_raw_fd(&self) -> RawFd {
        self.fd
    }
}

impl Drop for ReportSocket {
    fn drop(&mut self) {
        if self.can_close_at_once() {
            return;
        }
        // If no thread starts, leak the socket instead of closing it here.
        let open = ManuallyDrop::new(self.open.take());
        let close = move || drop(ManuallyDrop::into_inner(open));
        if let Err(error) = spawn_detached("check-close", close) {
            tracing::warn!(%error, "could not start a thread to close the socket of a check");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;
    use std::sync::Arc;

    use mezzo_agent_launcher::check_socket;
    use mezzo_agent_sys::send_packet;
    use nix::libc::linger;
    use nix::sys::socket::{setsockopt, sockopt};
    use tokio::sync::Semaphore;

    use super::*;

    /// Returns a report socket that holds both permits of the semaphore, and the end of
    /// `mezzo-check`.
    fn connect() -> (ReportSocket, OwnedFd, Arc<Semaphore>) {
        let semaphore = Arc::new(Semaphore::new(2));
        let permits = [(); 2].map(|()| Arc::clone(&semaphore).try_acquire_owned().unwrap());
        let (socket, peer) = check_socket().unwrap();
        (ReportSocket::new(socket, permits), peer, semaphore)
    }

    /// Returns a TCP socket whose close blocks for a minute, or until the second socket is closed.
    fn lingering_socket() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (receiver, _) = listener.accept().unwrap();
        sender.set_nonblocking(true).unwrap();
        while sender.write(&[0; 65536]).is_ok() {}
        setsockopt(&sender, sockopt::Linger, &linger { l_onoff: 1, l_linger: 60 }).unwrap();
        (sender, receiver)
    }

    #[test]
    fn closes_at_once_without_descriptors() {
        let (socket, peer, semaphore) = connect();
        for _ in 0..2 {
            send_packet(peer.as_fd(), b"report", &[], true).unwrap();
        }
        assert_eq!(socket.receive(&mut [0; 8]).unwrap(), 6);
        drop(socket);
        assert_eq!(semaphore.available_permits(), 2);
    }

    /// The attack: a program that replaces `mezzo-check` sends a socket whose close blocks.
    #[tokio::test]
    async fn passed_socket_blocks_neither_receive_nor_drop() {
        let (socket, peer, semaphore) = connect();
        let (lingering, receiver) = lingering_socket();
        send_packet(peer.as_fd(), b"x", &[lingering.as_fd()], true).unwrap();
        drop(lingering);

        let error = socket.receive(&mut [0; 8]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        drop(socket);
        assert_eq!(semaphore.available_permits(), 0, "another thread is closing the socket");
        drop(receiver);
        let _released = semaphore.acquire_many(2).await.unwrap();
    }
}
