//! Passes the agent's input packets to the command's standard input or terminal.
//!
//! This process holds the pipe or the terminal, so the command notices no restart of the agent.
//! Writes never block, because a command may wait for its output to be read before it reads further
//! input.

use crate::protocol::input::{DATA, END, PACKET_SIZE, RESIZE, SIGNAL};
use crate::syscall::{self, EAGAIN, PollFd};

/// Ctrl-D, which a terminal turns into an end of file. After an incomplete line, the first Ctrl-D
/// only submits that line.
const END_OF_TRANSMISSION: &[u8] = b"\x04\x04";

static mut PACKET: [u8; PACKET_SIZE] = [0; PACKET_SIZE];

/// The command's input. Descriptors that are unused or closed are negative.
pub struct Input {
    /// Source of the packets.
    agent: i32,
    /// The command's end of the pipe; unused with a terminal.
    reader: i32,
    writer: i32,
    is_terminal: bool,
    command: Option<i32>,
    /// The bytes of the last packet that the command has not taken yet. No packet is read
    /// meanwhile.
    pending: &'static [u8],
}

impl Input {
    /// Input of a command that inherits the standard input of this process.
    pub const NONE: Input = Input {
        agent: -1,
        reader: -1,
        writer: -1,
        is_terminal: false,
        command: None,
        pending: &[],
    };

    /// Writes to the master side of `terminal`, or else to a new pipe. Returns the errno on
    /// failure.
    pub fn open(terminal: Option<i32>) -> Result<Input, i32> {
        let (reader, writer) = match terminal {
            Some(master) => (-1, syscall::copy_descriptor(master)?),
            None => syscall::pipe()?,
        };
        syscall::set_nonblocking(writer);
        let mut input =
            Input { agent: 0, reader, writer, is_terminal: terminal.is_some(), ..Input::NONE };
        // Set the window size before the command can ask for it.
        input.receive();
        Ok(input)
    }

    /// Redirects stdin to the pipe. Called in the child that executes the command.
    pub fn redirect(&self) {
        if self.reader >= 0 {
            syscall::duplicate(self.reader, 0);
        }
    }

    /// Closes this process's copy of the standard input that `command` has got.
    pub fn hand_over(&mut self, command: i32) {
        self.command = Some(command);
        syscall::close(if self.agent < 0 { 0 } else { self.reader });
    }

    /// Returns the event that `advance` needs.
    pub fn interest(&self) -> PollFd {
        if self.pending.is_empty() {
            PollFd::new(self.agent)
        } else {
            PollFd::writable(self.writer)
        }
    }

    /// Handles the polled result of `interest`.
    pub fn advance(&mut self, polled: &PollFd) {
        if !polled.is_ready() {
            return;
        }
        if self.pending.is_empty() {
            self.receive();
            return;
        }

        match syscall::write_once(self.writer, self.pending) {
            EAGAIN if !polled.is_hung_up() => {}
            written @ 1.. => {
                self.pending = self.pending.get(written as usize..).unwrap_or_default()
            }
            // The command has closed its input. Forwarding the SIGPIPE would kill the command.
            _ => {
                self.pending = &[];
                syscall::discard_signal(crate::SIGPIPE);
            }
        }
    }

    fn receive(&mut self) {
        let buffer = (&raw mut PACKET).cast::<u8>();
        // SAFETY: there is one thread, and `pending`, the only other reference to the buffer, is
        // empty.
        let packet = unsafe {
            let length = syscall::read(self.agent, buffer, PACKET_SIZE);
            core::slice::from_raw_parts(buffer, length.max(0) as usize)
        };

        match (packet, self.command) {
            ([], _) => self.agent = -1,
            ([DATA, bytes @ ..], _) if self.writer >= 0 => self.pending = bytes,
            ([END], _) if self.is_terminal => self.pending = END_OF_TRANSMISSION,
            ([END], _) => syscall::close(core::mem::replace(&mut self.writer, -1)),
            (&[RESIZE, a, b, c, d], _) if self.is_terminal => {
                syscall::resize_terminal(
                    self.writer,
                    u16::from_le_bytes([a, b]),
                    u16::from_le_bytes([c, d]),
                );
            }
            (&[SIGNAL, signal], Some(command)) => syscall::signal_group(command, signal.into()),
            _ => {}
        }
    }
}
