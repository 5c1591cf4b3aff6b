//! The packets that carry the input and output of interactive commands.

use std::os::fd::BorrowedFd;

use crate::protocol::{KIND_STDERR, KIND_STDOUT, OUTPUT_PACKET_SIZE, input};

/// Settings of an interactive command that enters a container.
#[derive(Clone, Copy, Debug)]
pub struct SessionOptions<'a> {
    pub terminal: bool,
    /// A static program to execute instead of a file of the container.
    pub executable: Option<BorrowedFd<'a>>,
}

/// A message to the supervisor of a command. A `Resize` must be queued before the supervisor
/// starts.
#[derive(Clone, Copy, Debug)]
pub enum InputPacket<'a> {
    /// At most [`InputPacket::DATA_MAX`] bytes for the command.
    Data(&'a [u8]),
    /// The end of the command's input. A terminal gets Ctrl-D.
    End,
    Resize {
        rows: u16,
        columns: u16,
    },
    /// A signal for the command's process group.
    Signal(u8),
}

impl InputPacket<'_> {
    /// Maximum number of bytes in `Data`.
    pub const DATA_MAX: usize = input::PACKET_SIZE - 1;

    /// Returns the bytes to send with a single write.
    pub fn encode(self) -> Vec<u8> {
        match self {
            InputPacket::Data(bytes) => [&[input::DATA], bytes].concat(),
            InputPacket::End => vec![input::END],
            InputPacket::Resize { rows, columns } => {
                [&[input::RESIZE][..], &rows.to_le_bytes(), &columns.to_le_bytes()].concat()
            }
            InputPacket::Signal(signal) => vec![input::SIGNAL, signal],
        }
    }
}

/// Output of a command. It arrives between the command's [`CheckReport`](crate::CheckReport)s.
#[derive(Clone, Copy, Debug)]
pub enum OutputPacket<'a> {
    Stdout(&'a [u8]),
    Stderr(&'a [u8]),
}

impl<'a> OutputPacket<'a> {
    /// Maximum size of a packet in bytes.
    pub const SIZE_MAX: usize = OUTPUT_PACKET_SIZE;

    /// Parses a packet. Returns `None` if it is not output.
    pub fn parse(packet: &'a [u8]) -> Option<Self> {
        match packet {
            [KIND_STDOUT, bytes @ ..] => Some(OutputPacket::Stdout(bytes)),
            [KIND_STDERR, bytes @ ..] => Some(OutputPacket::Stderr(bytes)),
            _ => None,
        }
    }
}
