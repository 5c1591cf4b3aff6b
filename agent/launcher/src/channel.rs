//! Messages as packets of a SOCK_SEQPACKET socket.
//!
//! The first byte of a packet is 0 if the message follows inline, or 1 if the message is in a memfd
//! that is passed as the first descriptor. The memfd is needed because a command with its
//! environment may not fit into one packet.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileExt;

use mezzo_agent_sys::{receive_packet, sealed_memfd, send_packet};
use nix::fcntl::{FcntlArg, SealFlag, fcntl};
use prost::Message;

/// Maximum size of a message. It leaves room for the 6 MiB of arguments and variables that the
/// kernel accepts.
pub const MAX_MESSAGE: usize = 16 << 20;

/// Maximum size of a message that is sent in the packet itself instead of a memfd; well below any
/// socket buffer size.
const MAX_INLINE: usize = 32 * 1024;

/// Buffer that holds any valid packet.
pub const PACKET_BUFFER: usize = MAX_INLINE + 1;

const INLINE: u8 = 0;
const IN_MEMFD: u8 = 1;

/// Failure to receive or decode a packet. The connection must be closed afterwards.
#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    #[error("could not receive a packet on the launcher's socket")]
    Socket(#[source] io::Error),
    #[error(
        "a packet on the launcher's socket has more than {PACKET_BUFFER} bytes or too many file \
         descriptors"
    )]
    Truncated,
    #[error("a packet on the launcher's socket has the unknown type {0}")]
    UnknownPacketType(u8),
    #[error("a large launcher message was passed in a file that is not a sealed memfd")]
    Unsealed,
    #[error("could not read a launcher message from its memfd")]
    Memfd(#[source] io::Error),
    #[error("a launcher message has {0} bytes, but the limit is {MAX_MESSAGE}")]
    TooLarge(u64),
    #[error("could not decode a launcher message")]
    Decode(#[source] prost::DecodeError),
}

/// A message with its descriptors, or `None` if the peer closed the connection.
pub type ReceivedMessage<M> = Option<(M, Vec<OwnedFd>)>;

/// Sends a message that may be large, and waits until the socket takes it.
pub fn send_message(
    socket: BorrowedFd<'_>,
    message: &impl Message,
    descriptors: &[BorrowedFd<'_>],
) -> io::Result<()> {
    let length = message.encoded_len();
    if length > MAX_MESSAGE {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("a launcher message has {length} bytes, but the limit is {MAX_MESSAGE}"),
        ));
    }

    if length <= MAX_INLINE {
        return send_packet(socket, &inline_packet(message), descriptors, true);
    }

    let memfd = sealed_memfd(c"mezzo-launcher-message", &message.encode_to_vec())?;
    let mut all_descriptors = vec![memfd.as_fd()];
    all_descriptors.extend_from_slice(descriptors);
    send_packet(socket, &[IN_MEMFD], &all_descriptors, true)
}

/// Encodes a small message as an inline packet.
pub fn inline_packet(message: &impl Message) -> Vec<u8> {
    let mut packet = Vec::with_capacity(1 + message.encoded_len());
    packet.push(INLINE);
    packet.extend(message.encode_to_vec());
    packet
}

/// Returns whether the packet contains its message, without a memfd.
pub fn is_inline(packet: &[u8]) -> bool {
    packet.first() == Some(&INLINE)
}

/// Receives one message. Without `wait`, fails with `WouldBlock` if no message is queued.
pub fn receive_message<M: Message + Default>(
    socket: BorrowedFd<'_>,
    buffer: &mut [u8],
    wait: bool,
) -> Result<ReceivedMessage<M>, ReceiveError> {
    let (packet, descriptors) = receive_raw_packet(socket, buffer, wait)?;
    parse_packet(packet, descriptors)
}

/// Receives one raw packet. The packet is empty if the peer closed the connection.
pub fn receive_raw_packet<'a>(
    socket: BorrowedFd<'_>,
    buffer: &'a mut [u8],
    wait: bool,
) -> Result<(&'a [u8], Vec<OwnedFd>), ReceiveError> {
    let packet = receive_packet(socket, buffer, wait).map_err(ReceiveError::Socket)?;
    if packet.truncated {
        return Err(ReceiveError::Truncated);
    }
    Ok((buffer.get(..packet.length).unwrap_or_default(), packet.descriptors))
}

/// Decodes a packet into its message and descriptors. Returns `None` for an empty packet.
pub fn parse_packet<M: Message + Default>(
    packet: &[u8],
    mut descriptors: Vec<OwnedFd>,
) -> Result<ReceivedMessage<M>, ReceiveError> {
    match packet {
        [] => Ok(None),
        [INLINE, body @ ..] => {
            let message = M::decode(body).map_err(ReceiveError::Decode)?;
            Ok(Some((message, descriptors)))
        }
        [IN_MEMFD] if !descriptors.is_empty() => {
            let body = read_memfd(File::from(descriptors.remove(0)))?;
            let message = M::decode(body.as_slice()).map_err(ReceiveError::Decode)?;
            Ok(Some((message, descriptors)))
        }
        [packet_type, ..] => Err(ReceiveError::UnknownPacketType(*packet_type)),
    }
}

fn read_memfd(file: File) -> Result<Vec<u8>, ReceiveError> {
    // Accept only a sealed memfd. Any other file could change during the read, or block like a file
    // on a network file system.
    let seals = fcntl(&file, FcntlArg::F_GET_SEALS).map(SealFlag::from_bits_retain);
    let needed = SealFlag::F_SEAL_SHRINK | SealFlag::F_SEAL_WRITE;
    if !seals.is_ok_and(|seals| seals.contains(needed)) {
        return Err(ReceiveError::Unsealed);
    }

    let length = file.metadata().map_err(ReceiveError::Memfd)?.len();
    let size = usize::try_from(length).ok().filter(|size| *size <= MAX_MESSAGE);
    let mut body = vec![0; size.ok_or(ReceiveError::TooLarge(length))?];
    file.read_exact_at(&mut body, 0).map_err(ReceiveError::Memfd)?;
    Ok(body)
}

#[cfg(test)]
mod tests {
    use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};

    use mezzo_agent_container::ProcessSpec;

    use super::*;
    use crate::wire::{Call, ContainerCall, Request};

    fn pair() -> (OwnedFd, OwnedFd) {
        socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)
            .expect("socketpair")
    }

    fn receive(socket: &OwnedFd) -> Result<ReceivedMessage<Request>, ReceiveError> {
        receive_message(socket.as_fd(), &mut [0; PACKET_BUFFER], true)
    }

    #[test]
    fn small_and_large_messages_arrive_with_their_descriptors() {
        let (left, right) = pair();
        for size in [0, 100, MAX_INLINE, 600_000] {
            let spec = ProcessSpec { arguments: vec![vec![b'x'; size]], ..ProcessSpec::default() };
            let request = Request { sequence: 4, call: Some(Call::Launch(spec)) };
            send_message(left.as_fd(), &request, &[left.as_fd(), right.as_fd()]).expect("send");
            let (received, descriptors) = receive(&right).expect("receive").expect("a message");
            assert_eq!(received, request);
            assert_eq!(descriptors.len(), 2);
        }

        let spec = ProcessSpec { program: vec![0; MAX_MESSAGE], ..ProcessSpec::default() };
        let request = Request { sequence: 4, call: Some(Call::Launch(spec)) };
        let error = send_message(left.as_fd(), &request, &[]).expect_err("too large");
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
    }

    #[test]
    fn distinguishes_malformed_packets_from_closed_connection() {
        let (left, right) = pair();
        for bytes in [&[9u8, 1][..], &[IN_MEMFD], &[INLINE, 0xff, 0xff], &[7; PACKET_BUFFER + 1]] {
            send_packet(left.as_fd(), bytes, &[], true).expect("send");
            receive(&right).expect_err("nonsense");
        }

        // The body is in a regular file instead of a memfd.
        let file = tempfile::tempfile().expect("file");
        send_packet(left.as_fd(), &[IN_MEMFD], &[file.as_fd()], true).expect("send");
        let error = receive(&right).expect_err("unsealed");
        assert!(matches!(error, ReceiveError::Unsealed), "{error}");

        let call = Call::Kill(ContainerCall { container: "a".into(), signal: 0 });
        let request = Request { sequence: 1, call: Some(call) };
        send_message(left.as_fd(), &request, &[]).expect("send");
        assert_eq!(receive(&right).expect("receive").expect("message").0, request);

        drop(left);
        assert!(receive(&right).expect("receive").is_none());
    }
}
