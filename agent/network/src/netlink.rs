//! Blocking requests on a netlink socket.

use std::io;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkBuffer, NetlinkDeserializable, NetlinkHeader,
    NetlinkMessage, NetlinkPayload, NetlinkSerializable,
};
use netlink_sys::Socket;
use nix::sys::socket::{setsockopt, sockopt};

/// The kernel puts at most 32 KiB into one datagram of a dump.
const DATAGRAM_BYTES: usize = 32 << 10;

/// A netlink socket. It belongs to the network namespace of the thread that opened it.
pub(crate) struct Netlink {
    socket: Socket,
    /// Number of the latest request. A failed request can leave further replies in the socket.
    sequence: u32,
}

impl Netlink {
    pub(crate) fn open(protocol: isize) -> io::Result<Self> {
        Ok(Self { socket: Socket::new(protocol)?, sequence: 0 })
    }

    /// Sends one message with additional `NLM_F_*` flags, and returns the replies.
    pub(crate) fn request<M>(&mut self, message: M, flags: u16) -> io::Result<Vec<M>>
    where
        M: NetlinkSerializable + NetlinkDeserializable,
    {
        self.exchange([(message, flags | NLM_F_ACK)])
    }

    /// Returns all objects that match `message`.
    pub(crate) fn dump<M>(&mut self, message: M) -> io::Result<Vec<M>>
    where
        M: NetlinkSerializable + NetlinkDeserializable,
    {
        self.exchange([(message, NLM_F_DUMP)])
    }

    /// Like [`dump`](Self::dump), but keeps only the results of `select` in memory.
    pub(crate) fn dump_selected<M, T>(
        &mut self,
        message: M,
        select: impl Fn(M) -> Option<T>,
    ) -> io::Result<Vec<T>>
    where
        M: NetlinkSerializable + NetlinkDeserializable,
    {
        self.send([(message, NLM_F_DUMP)])?;
        self.receive(select).inspect_err(|_| drain(&self.socket))
    }

    /// Sends messages with their flags in one datagram. Returns the replies up to the first
    /// acknowledgement, or up to the end of a dump.
    pub(crate) fn exchange<M>(
        &mut self,
        messages: impl IntoIterator<Item = (M, u16)>,
    ) -> io::Result<Vec<M>>
    where
        M: NetlinkSerializable + NetlinkDeserializable,
    {
        self.send(messages)?;
        self.receive(Some).inspect_err(|_| drain(&self.socket))
    }

    fn send<M: NetlinkSerializable>(
        &mut self,
        messages: impl IntoIterator<Item = (M, u16)>,
    ) -> io::Result<()> {
        self.sequence = self.sequence.wrapping_add(1);

        let mut datagram = Vec::new();
        for (message, flags) in messages {
            let mut header = NetlinkHeader::default();
            header.flags = NLM_F_REQUEST | flags;
            header.sequence_number = self.sequence;
            let mut message = NetlinkMessage::new(header, NetlinkPayload::InnerMessage(message));
            message.finalize();

            let start = datagram.len();
            datagram.resize(start + message.buffer_len(), 0);
            message.serialize(&mut datagram[start..]);
        }

        if datagram.len() > DATAGRAM_BYTES {
            // A transaction must fit into the send buffer.
            setsockopt(&self.socket, sockopt::SndBufForce, &datagram.len())?;
        }
        self.socket.send(&datagram, 0).map(drop)
    }

    fn receive<M: NetlinkDeserializable, T>(
        &self,
        select: impl Fn(M) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        let mut replies = Vec::new();
        let mut datagram = Vec::with_capacity(DATAGRAM_BYTES);
        loop {
            datagram.clear();
            // The kernel answers during `send` and `recv`, so waiting could only hang.
            self.socket.recv(&mut datagram, libc::MSG_DONTWAIT)?;

            for reply in
                decode(&datagram).filter(|reply| reply.header.sequence_number == self.sequence)
            {
                match reply.payload {
                    NetlinkPayload::InnerMessage(message) => replies.extend(select(message)),
                    NetlinkPayload::Error(error) if error.code.is_some() => {
                        return Err(error.to_io());
                    }
                    NetlinkPayload::Done(done) if done.code < 0 => {
                        return Err(io::Error::from_raw_os_error(-done.code));
                    }
                    _ => return Ok(replies),
                }
            }
        }
    }
}

/// Discards the queued messages. After an overflow, the kernel keeps dropping messages until the
/// socket is empty.
pub(crate) fn drain(socket: &Socket) {
    let discard = || socket.recv(&mut [0_u8].as_mut_slice(), libc::MSG_DONTWAIT);
    while optional(libc::ENOBUFS, discard()).is_ok() {}
}

/// Returns the messages in a datagram. Skips undecodable messages, so that an exotic link or rule
/// of another program does not fail a whole dump.
fn decode<M: NetlinkDeserializable>(
    mut datagram: &[u8],
) -> impl Iterator<Item = NetlinkMessage<M>> {
    std::iter::from_fn(move || {
        let length = NetlinkBuffer::new_checked(datagram).ok()?.length() as usize;
        let message = NetlinkMessage::deserialize(datagram.get(..length)?).ok();
        datagram = datagram.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
    .flatten()
}

/// Turns the error `errno`, which says that an object does not exist, into `None`.
pub(crate) fn optional<T>(errno: i32, result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.raw_os_error() == Some(errno) => Ok(None),
        result => result.map(Some),
    }
}
