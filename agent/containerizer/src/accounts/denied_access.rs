//! Ports and devices that the kernel denied to a container.

use std::time::{Duration, SystemTime};

use mezzo_agent_accounting::{Event, EventKind};

/// An attempt to use a port or device that the container was not granted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeniedAccess {
    pub time: SystemTime,
    /// Process id in the host's PID namespace.
    pub process: u32,
    /// Command name of the process, at most 15 bytes.
    pub command: String,
    /// [`EventKind::PortDenied`] or [`EventKind::DeviceDenied`].
    pub kind: EventKind,
}

impl DeniedAccess {
    /// Returns `None` if the event is not a denial.
    pub(super) fn from_event(event: &Event) -> Option<Self> {
        let is_denial =
            matches!(event.kind, EventKind::PortDenied { .. } | EventKind::DeviceDenied(_));
        if !is_denial {
            return None;
        }

        Some(DeniedAccess {
            time: time_of(event),
            process: event.process,
            command: event.command.clone(),
            kind: event.kind,
        })
    }
}

/// Converts the event's monotonic timestamp to wall-clock time.
fn time_of(event: &Event) -> SystemTime {
    let age = mezzo_agent_sys::monotonic().saturating_sub(Duration::from_nanos(event.time_ns));
    SystemTime::now().checked_sub(age).unwrap_or(SystemTime::UNIX_EPOCH)
}
