//! A client connection with a bounded send queue.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use mezzo_agent_sys::send_packet;

/// Maximum bytes queued for a client. A slower client is disconnected; it catches up by
/// reconnecting and listing the containers.
const MAX_QUEUED_BYTES: usize = 4 * 1024 * 1024;

/// The connection must be closed: the client reads too slowly, or has disconnected.
#[derive(Debug)]
pub(crate) struct ConnectionLost(pub String);

#[derive(Debug)]
pub(crate) struct Connection {
    socket: OwnedFd,
    queue: VecDeque<Vec<u8>>,
    queued_bytes: usize,
    has_sent_request: bool,
}

impl Connection {
    pub fn new(socket: OwnedFd) -> Connection {
        Connection { socket, queue: VecDeque::new(), queued_bytes: 0, has_sent_request: false }
    }

    /// Restores a connection and its queue after an upgrade.
    pub fn restore(socket: OwnedFd, queue: Vec<Vec<u8>>) -> Connection {
        let queued_bytes = queue.iter().map(Vec::len).sum();
        // The saved state does not say whether the client has sent a request, so assume that it
        // has.
        Connection { socket, queue: queue.into(), queued_bytes, has_sent_request: true }
    }

    /// Records that the client has sent a request.
    pub fn mark_request_received(&mut self) {
        self.has_sent_request = true;
    }

    /// Returns whether the client has sent any request.
    pub fn has_sent_request(&self) -> bool {
        self.has_sent_request
    }

    /// Returns the queued packets, oldest first.
    pub fn queued_packets(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.queue.iter()
    }

    /// Returns whether any packets are queued.
    pub fn has_queued_packets(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Sends the packet, or queues it if the socket is full or other packets are queued.
    pub fn send(&mut self, packet: Vec<u8>) -> Result<(), ConnectionLost> {
        if self.queue.is_empty() {
            match send_packet(self.socket.as_fd(), &packet, &[], false) {
                Ok(()) => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(ConnectionLost(error.to_string())),
            }
        }

        self.queued_bytes += packet.len();
        if self.queued_bytes > MAX_QUEUED_BYTES {
            return Err(ConnectionLost(format!(
                "the client reads too slowly: more than {MAX_QUEUED_BYTES} bytes are queued for it"
            )));
        }
        self.queue.push_back(packet);
        Ok(())
    }

    /// Sends queued packets until the queue is empty or the socket's send buffer is full.
    pub fn flush(&mut self) -> Result<(), ConnectionLost> {
        while let Some(packet) = self.queue.front() {
            match send_packet(self.socket.as_fd(), packet, &[], false) {
                Ok(()) => {
                    self.queued_bytes -= packet.len();
                    self.queue.pop_front();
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
        while connection.queue.len() < 20 {
            connection.send(packet(sent)).expect("queued");
            sent += 1;
        }
        assert!(connection.has_queued_packets());

        let mut buffer = vec![0; 20_000];
        for number in 0..sent {
            let received = receive_packet(right.as_fd(), &mut buffer, false).expect("receive");
            assert_eq!(received.length, 10_004);
            assert_eq!(buffer[..4], number.to_le_bytes());
            connection.flush().expect("flush");
        }
        assert!(!connection.has_queued_packets());
        assert_eq!(connection.queued_bytes, 0);

        let ConnectionLost(reason) =
            (0..).find_map(|n| connection.send(packet(n)).err()).expect("lost");
        assert!(reason.contains("reads too slowly"), "{reason}");
    }
}
