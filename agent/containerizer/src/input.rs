//! [`Input`]: the standard input or the terminal of a command.
//!
//! The agent never touches the command's own pipe or terminal, whose kernel locks the task can
//! hold. It sends packets to the command's supervisor instead. A container's init holds both ends
//! of its packet pipe, and the agent opens that pipe through `/proc`, also after a restart.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;

use mezzo_agent_launcher::InputPacket;
use mezzo_proto::v1::tty_info::WindowSize;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::signal::Signal;
use nix::unistd::{pipe2, write};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::Process;
use crate::cgroups::watch_descriptor;
use crate::checks::ReportSocket;

const DEFAULT_SIZE: WindowSize = WindowSize { rows: 24, columns: 80 };

/// The input of a command. Cheap to clone. All methods wait while the command does not read, and
/// fail once it has ended.
#[derive(Clone, Debug)]
pub struct Input {
    channel: Channel,
    is_terminal: bool,
}

#[derive(Clone, Debug)]
enum Channel {
    Init(Arc<AsyncFd<File>>),
    Exec(Arc<AsyncFd<ReportSocket>>),
}

impl Input {
    pub(crate) fn of_init(init: Process, is_terminal: bool) -> io::Result<Input> {
        let pipe = init.open_proc_file(
            "fd/0",
            File::options().write(true).custom_flags(OFlag::O_NONBLOCK.bits()),
        )?;
        // `O_DIRECT` makes each write a packet. open(2) refuses the flag for a pipe.
        fcntl(&pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK | OFlag::O_DIRECT))?;
        let channel = Channel::Init(Arc::new(watch_descriptor(pipe, Interest::WRITABLE)?));
        Ok(Input { channel, is_terminal })
    }

    pub(crate) fn of_exec(socket: Arc<AsyncFd<ReportSocket>>, is_terminal: bool) -> Input {
        Input { channel: Channel::Exec(socket), is_terminal }
    }

    pub fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    pub async fn write(&self, bytes: &[u8]) -> io::Result<()> {
        for part in bytes.chunks(InputPacket::DATA_MAX) {
            self.send(InputPacket::Data(part)).await?;
        }
        Ok(())
    }

    /// Closes the command's standard input for good, or types Ctrl-D on its terminal.
    pub async fn close(&self) -> io::Result<()> {
        self.send(InputPacket::End).await
    }

    /// Sets the size of the terminal, if the command has a terminal.
    pub async fn resize(&self, size: WindowSize) -> io::Result<()> {
        self.send(resize_packet(Some(size))).await
    }

    /// Signals the command's process group. For an [`Exec`](crate::Exec), SIGKILL overtakes the
    /// queued input.
    pub async fn signal(&self, signal: Signal) -> io::Result<()> {
        match (&self.channel, signal) {
            (Channel::Exec(socket), Signal::SIGKILL) => socket.get_ref().hang_up(),
            _ => self.send(InputPacket::Signal(signal as u8)).await,
        }
    }

    async fn send(&self, packet: InputPacket<'_>) -> io::Result<()> {
        let bytes = packet.encode();
        let sent = match &self.channel {
            Channel::Init(pipe) => {
                pipe.async_io(Interest::WRITABLE, |mut pipe| pipe.write(&bytes)).await
            }
            Channel::Exec(socket) => {
                socket.async_io(Interest::WRITABLE, |socket| socket.send(&bytes)).await
            }
        };
        sent.map(drop)
    }
}

/// Creates the packet pipe of a container's init. The descriptor is writable too, so that the pipe
/// never reports an end.
pub(crate) fn create_pipe(size: Option<WindowSize>) -> io::Result<OwnedFd> {
    let (reader, writer) = pipe2(OFlag::O_CLOEXEC | OFlag::O_DIRECT)?;
    write(writer, &resize_packet(size).encode())?;
    let path = format!("/proc/self/fd/{}", reader.as_raw_fd());
    Ok(File::options().read(true).write(true).open(path)?.into())
}

pub(crate) fn resize_packet(size: Option<WindowSize>) -> InputPacket<'static> {
    let WindowSize { rows, columns } = size.unwrap_or(DEFAULT_SIZE);
    let [rows, columns] = [rows, columns].map(|count| u16::try_from(count).unwrap_or(u16::MAX));
    InputPacket::Resize { rows, columns }
}
