//! Events that the eBPF programs report through ring buffers.
//!
//! Each task may report a burst of 64 denials, and then 100 denials per second. Further denials are
//! only counted. Denials have their own buffer, so a flood cannot hide an exit or an out-of-memory
//! kill.

use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use aya::maps::{Map, MapData, RingBuf};
use mezzo_agent_ebpf_common as record;
use mezzo_agent_ebpf_common::{denial, kind};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use zerocopy::FromBytes;

use crate::error::{OpenError, ReadError};
use crate::grant::{Access, Device, DeviceKind};
use crate::host::TaskId;
use crate::pins::Pins;

/// Transport protocol of a denied socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Tcp,
    Udp,
    /// IANA's protocol number.
    Other(u64),
}

/// The way in which a task tried to use a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    Bind,
    /// `bind` to port 0. The event has the port that the kernel chose.
    BindEphemeral,
    /// `listen` without a prior `bind`. The eBPF program runs before the kernel chooses a port, so
    /// the event has no port. The call succeeds, but incoming connections are dropped.
    Listen,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    PortDenied {
        denial: Denial,
        transport: Transport,
        ipv6: bool,
        /// The denied port; 0 for [`Denial::Listen`].
        port: u16,
        /// True if the attempt was blocked, false if it was only observed.
        enforced: bool,
    },
    /// A denied device, with the requested access.
    DeviceDenied(Device),
    /// An out-of-memory kill, with the victim's memory in pages.
    OomKill { anonymous: u64, file: u64, shared: u64, total: u64 },
    /// The container's first process exited with this wait status.
    FirstExit { status: i32 },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub task: TaskId,
    /// `CLOCK_MONOTONIC`, in nanoseconds.
    pub time_ns: u64,
    /// Id of the affected process, in the host's PID namespace.
    pub process: u32,
    /// Command name of the process, at most 15 bytes.
    pub command: String,
    pub kind: EventKind,
}

/// Number of events dropped because a ring buffer was full, since the maps were created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LostEvents {
    pub denials: u64,
    /// Number of dropped events about out-of-memory kills and exits of containers' first processes.
    pub endings: u64,
}

/// The stream of eBPF events; supports one reader at a time. Pending exits and out-of-memory kills
/// are returned before pending denials of ports and devices. Within each of these two groups,
/// events keep their order. The stream includes the events that were buffered while no agent ran.
pub struct Events {
    endings: RingBuf<MapData>,
    denials: RingBuf<MapData>,
}

impl Events {
    pub(crate) fn open(pins: &Pins) -> Result<Self, OpenError> {
        let open = |name: &'static str| {
            let open_error = |error: aya::maps::MapError| OpenError::Object(error.into());
            let data = MapData::from_pin(pins.map(name)).map_err(open_error)?;
            RingBuf::try_from(Map::RingBuf(data)).map_err(open_error)
        };
        Ok(Events { endings: open("ENDINGS")?, denials: open("DENIALS")? })
    }

    /// Returns the two descriptors to poll. The first signals exits and out-of-memory kills; the
    /// second signals denials.
    pub fn descriptors(&self) -> [BorrowedFd<'_>; 2] {
        [self.endings.as_fd(), self.denials.as_fd()]
    }

    /// Returns the next pending event, without waiting.
    pub fn take(&mut self) -> Option<Event> {
        loop {
            let item = match self.endings.next() {
                Some(item) => item,
                None => self.denials.next()?,
            };
            // Skip malformed records.
            if let Ok((record, _)) = record::Event::read_from_prefix(&item)
                && let Some(event) = decode(&record)
            {
                return Some(event);
            }
        }
    }

    /// Waits up to `timeout`, and returns whether events may be pending.
    ///
    /// # Errors
    /// Fails if `poll` fails.
    pub fn wait(&self, timeout: Duration) -> Result<bool, ReadError> {
        let mut poll_fds = self.descriptors().map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        let timeout = PollTimeout::try_from(timeout).unwrap_or(PollTimeout::MAX);
        match poll(&mut poll_fds, timeout) {
            Ok(ready) => Ok(ready > 0),
            // Interrupted by a signal; the caller will retry.
            Err(Errno::EINTR) => Ok(false),
            Err(errno) => Err(ReadError { map: "DENIALS", source: errno.into() }),
        }
    }
}

fn decode(record: &record::Event) -> Option<Event> {
    let [first, second, third, fourth] = record.values;
    let event_kind = match record.kind {
        kind::PORT_DENIED => EventKind::PortDenied {
            denial: match first {
                denial::BIND => Denial::Bind,
                denial::BIND_EPHEMERAL => Denial::BindEphemeral,
                denial::LISTEN => Denial::Listen,
                _ => return None,
            },
            transport: match second {
                6 => Transport::Tcp,
                17 => Transport::Udp,
                other => Transport::Other(other),
            },
            port: u16::try_from(third).ok()?,
            ipv6: fourth == nix::libc::AF_INET6 as u64,
            enforced: record.enforced == 1,
        },
        kind::DEVICE_DENIED => EventKind::DeviceDenied(Device {
            kind: match u32::try_from(first).ok()? {
                record::device_kind::BLOCK => DeviceKind::Block,
                record::device_kind::CHARACTER => DeviceKind::Character,
                _ => return None,
            },
            major: u32::try_from(second).ok()?,
            minor: Some(u32::try_from(third).ok()?),
            access: Access {
                read: fourth & u64::from(record::access::READ) != 0,
                write: fourth & u64::from(record::access::WRITE) != 0,
                mknod: fourth & u64::from(record::access::MKNOD) != 0,
            },
        }),
        kind::OOM_KILL => {
            EventKind::OomKill { anonymous: first, file: second, shared: third, total: fourth }
        }
        kind::FIRST_EXIT => EventKind::FirstExit { status: i32::try_from(first).ok()? },
        _ => return None,
    };

    let name = record.command.split(|byte| *byte == 0).next().unwrap_or_default();
    Some(Event {
        task: TaskId(record.task),
        time_ns: record.time_ns,
        process: record.process,
        command: String::from_utf8_lossy(name).into_owned(),
        kind: event_kind,
    })
}
