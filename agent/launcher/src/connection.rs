//! A client connection with a bounded send queue.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use mezzo_agent_sys::send_packet;

/// Maximum bytes queued for a client. A slower client is disconnected; it catches up by reconnecting and listing the
/// containers.
const MAX_WAITING: usize = 4 * 1024 * 1024;

/// The connection must be closed: the client reads too slowly, or has disconnected.
#[derive(Debug)]
pub(crate) struct ConnectionLost(pub String);

#[derive(Debug)]
pub(crate) struct Connection {
    socket: OwnedFd,
    waiting: VecDeque<Vec<u8>>,
    waiting_bytes: usize,
    has_asked: bool,
}

impl Connection {
    pub fn new(socket: OwnedFd) -> Connection {
        Connection { socket, waiting: VecDeque::new(), waiting_bytes: 0, has_asked: false }
    }

    /// Restores a connection and its queue after an upgrade.
    pub fn restore(socket: OwnedFd, waiting: Vec<Vec<u8>>) -> Connection {
        let waiting_bytes = waiting.iter().map(Vec::len).sum();
        // The saved state does not say whether the client has sent a request, so assume that it has.
        Connection { socket, waiting: waiting.into(), waiting_bytes, has_asked: true }
    }

    /// Records that the client has sent a request.
    pub fn mark_request_received(&mut self) {
        self.has_asked = true;
    }

    /// Returns whether the client has sent any request.
    pub fn has_sent_request(&self) -> bool {
        self.has_asked
    }

    /// Returns the queued packets, oldest first.
    pub fn waiting(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.waiting.iter()
    }

    /// Returns whether any packets are queued.
    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Sends the packet, or queues it if the socket is full or other packets are queued.
    pub fn send(&mut self, packet: Vec<u8>) -> Result<(), ConnectionLost> {
        if self.waiting.is_empty() {
            match send_packet(self.socket.as_fd(), &packet, &[], false) {
                Ok(()) => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(ConnectionLost(error.to_string())),
            }
        }
        self.waiting_bytes += packet.len();
        if self.waiting_bytes > MAX_WAITING {
            return Err(ConnectionLost(format!(
                "the client reads too slowly: more than {MAX_WAITING} bytes are queued for it"
            )));
        }
        self.waiting.push_back(packet);
        Ok(())
    }

    /// Sends queued packets until the queue is empty or the socket's send buffer is full.
    pub fn flush(&mut self) -> Result<(), ConnectionLost> {
        while let Some(packet) = self.waiting.front() {
            match send_packet(self.socket.as_fd(), packet, &[], false) {
                Ok(()) => {
                    self.waiting_bytes -= packet.len();
                    self.waiting.pop_front();
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(ConnectionLost(error.to_string())),
            }
        }
        Ok(())
    }
}

impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use mezzo_agent_sys::receive_packet;
    use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};

    use super::*;

    #[test]
    fn queues_in_order_until_limit_is_exceeded() {
        let (left, right) =
            socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)
                .expect("socketpair");
        let mut connection = Connection::new(left);
        let packet = |number: u32| [number.to_le_bytes().to_vec(), vec![0; 10_000]].concat();
        let mut sent = 0;
        while connection.waiting.len() < 20 {
            connection.send(packet(sent)).expect("queued");
            sent += 1;
        }
        assert!(connection.is_waiting());
        let mut buffer = vec![0; 20_000];
        for number in 0..sent {
            let received = receive_packet(right.as_fd(), &mut buffer, false).expect("receive");
            assert_eq!(received.length, 10_004);
            assert_eq!(buffer[..4], number.to_le_bytes());
            connection.flush().expect("flush");
        }
        assert!(!connection.is_waiting());
        assert_eq!(connection.waiting_bytes, 0);
        let ConnectionLost(reason) =
            (0..).find_map(|n| connection.send(packet(n)).err()).expect("lost");
        assert!(reason.contains("reads too slowly"), "{reason}");
    }
}
