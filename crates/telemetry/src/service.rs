//! Notifies the service manager, using the protocol of sd_notify(3).
//!
//! The manager passes a datagram socket in `NOTIFY_SOCKET`, and optionally a watchdog timeout in
//! `WATCHDOG_USEC`.

use std::ffi::OsString;
use std::io::{self, IoSlice};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::{ControlMessage, MsgFlags, sendmsg};
use tokio::time::{Interval, MissedTickBehavior, interval};

/// Time for which a change of the descriptor store waits for room in the service manager's queue.
const STORE_TIMEOUT: Duration = Duration::from_millis(250);

/// Failure to set up notifications from the environment.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    #[error("could not use the socket {0:?} given in NOTIFY_SOCKET")]
    Socket(OsString, #[source] io::Error),
    #[error("invalid environment variable {name}={value:?}: must be a non-negative integer")]
    Number { name: &'static str, value: OsString },
}

/// Sends notifications to the service manager. Does nothing if `NOTIFY_SOCKET` is not set.
#[derive(Clone, Debug, Default)]
pub struct ServiceManager {
    peer: Option<Arc<Peer>>,
    watchdog: Option<Duration>,
}

#[derive(Debug)]
struct Peer {
    socket: UnixDatagram,
    address: SocketAddr,
}

impl ServiceManager {
    /// Reads the configuration from this process's environment.
    ///
    /// # Errors
    /// `NOTIFY_SOCKET` or a watchdog variable is invalid. This is an error because the service
    /// manager would otherwise wait for notifications that never come.
    pub fn from_environment() -> Result<Self, ServiceError> {
        Self::from_variables(std::env::var_os, std::process::id())
    }

    fn from_variables(
        variable: impl Fn(&'static str) -> Option<OsString>,
        own_pid: u32,
    ) -> Result<Self, ServiceError> {
        let Some(name) = variable("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else {
            return Ok(Self::default());
        };
        let peer = Peer::new(&name).map_err(|error| ServiceError::Socket(name, error))?;

        let number = |name: &'static str| {
            let Some(value) = variable(name) else { return Ok(None) };
            let parsed = value.to_str().and_then(|value| value.parse::<u64>().ok());
            parsed.map(Some).ok_or(ServiceError::Number { name, value })
        };
        // The watchdog may be meant for another process, such as a wrapper shell.
        let is_for_this_process =
            number("WATCHDOG_PID")?.is_none_or(|pid| pid == u64::from(own_pid));
        let watchdog = number("WATCHDOG_USEC")?.filter(|limit| is_for_this_process && *limit > 0);

        Ok(Self { peer: Some(Arc::new(peer)), watchdog: watchdog.map(Duration::from_micros) })
    }

    /// Reports that the daemon is ready. `status` is a human-readable line.
    pub fn ready(&self, status: &str) {
        self.notify(&format!("READY=1\nSTATUS={status}"));
    }

    /// Reports that the daemon is shutting down.
    pub fn stopping(&self) {
        self.notify("STOPPING=1\nSTATUS=ending");
    }

    /// Asks the service manager to keep `descriptor` open, and to pass it to the next process of
    /// this service.
    ///
    /// # Errors
    /// The service manager does not read its socket.
    pub fn store_descriptor(&self, name: &str, descriptor: BorrowedFd<'_>) -> io::Result<()> {
        let message = format!("FDSTORE=1\nFDNAME={name}");
        self.change_store(&message, &[ControlMessage::ScmRights(&[descriptor.as_raw_fd()])])
    }

    /// Asks the service manager to close the stored descriptors that have this name.
    ///
    /// # Errors
    /// The service manager does not read its socket.
    pub fn remove_descriptor(&self, name: &str) -> io::Result<()> {
        self.change_store(&format!("FDSTOREREMOVE=1\nFDNAME={name}"), &[])
    }

    /// Uses a blocking socket, because such changes come in bursts, and are not repeated.
    fn change_store(&self, message: &str, control: &[ControlMessage<'_>]) -> io::Result<()> {
        let Some(peer) = &self.peer else { return Ok(()) };
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(Some(STORE_TIMEOUT))?;
        socket.connect_addr(&peer.address)?;
        let data = [IoSlice::new(message.as_bytes())];
        sendmsg::<()>(socket.as_raw_fd(), &data, control, MsgFlags::empty(), None)?;
        Ok(())
    }

    /// Returns the watchdog heartbeat for the daemon's main loop.
    pub fn heartbeat(&self) -> Heartbeat {
        match (&self.peer, self.watchdog) {
            (Some(peer), Some(limit)) => {
                // Send two heartbeats per watchdog timeout, as sd_watchdog_enabled(3) advises.
                let mut ticks = interval((limit / 2).max(Duration::from_millis(1)));
                ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
                Heartbeat(Some((ticks, Arc::clone(peer))))
            }
            _ => Heartbeat::default(),
        }
    }

    fn notify(&self, message: &str) {
        if let Some(peer) = &self.peer {
            peer.notify(message);
        }
    }
}

impl Peer {
    fn new(name: &OsString) -> io::Result<Self> {
        let address = match name.as_bytes() {
            [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
            _ => SocketAddr::from_pathname(name)?,
        };
        let socket = UnixDatagram::unbound()?;
        // A service manager that does not read its socket must not block the daemon.
        socket.set_nonblocking(true)?;
        Ok(Self { socket, address })
    }

    fn notify(&self, message: &str) {
        if let Err(error) = self.socket.send_to_addr(message.as_bytes(), &self.address) {
            tracing::debug!(
                %error,
                "could not send a notification to the service manager (systemd)"
            );
        }
    }
}

/// The watchdog heartbeat. The main loop itself sends it, so the manager restarts a daemon whose
/// loop hangs.
#[derive(Debug, Default)]
pub struct Heartbeat(Option<(Interval, Arc<Peer>)>);

impl Heartbeat {
    /// Waits until the next heartbeat is due and sends it. If no watchdog is configured, waits
    /// forever. Poll this in each iteration of the main loop. Cancel-safe.
    pub async fn due(&mut self) {
        match &mut self.0 {
            Some((ticks, peer)) => {
                ticks.tick().await;
                peer.notify("WATCHDOG=1");
            }
            None => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Manager {
        socket: UnixDatagram,
        _directory: tempfile::TempDir,
        path: OsString,
    }

    impl Manager {
        fn new() -> Self {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("notify");
            let socket = UnixDatagram::bind(&path).unwrap();
            socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
            Self { socket, _directory: directory, path: path.into() }
        }

        fn service(
            &self,
            watchdog: &[(&'static str, &str)],
        ) -> Result<ServiceManager, ServiceError> {
            let variable = |name| match name {
                "NOTIFY_SOCKET" => Some(self.path.clone()),
                _ => watchdog.iter().find(|(key, _)| *key == name).map(|(_, value)| value.into()),
            };
            ServiceManager::from_variables(variable, 42)
        }

        fn receive(&self) -> String {
            let mut buffer = [0; 256];
            let length = self.socket.recv(&mut buffer).unwrap();
            String::from_utf8_lossy(&buffer[..length]).into_owned()
        }
    }

    #[test]
    fn notifies_readiness_and_shutdown() {
        let manager = Manager::new();
        let service = manager.service(&[]).unwrap();
        service.ready("serving at 127.0.0.1:1");
        assert_eq!(manager.receive(), "READY=1\nSTATUS=serving at 127.0.0.1:1");
        service.stopping();
        assert_eq!(manager.receive(), "STOPPING=1\nSTATUS=ending");
        drop(manager);
        service.stopping();
        ServiceManager::default().ready("nobody listens");
    }

    #[test]
    fn supports_abstract_socket_names() {
        let name = format!("mezzo-telemetry-{}", std::process::id());
        let address = SocketAddr::from_abstract_name(&name).unwrap();
        let socket = UnixDatagram::bind_addr(&address).unwrap();
        Peer::new(&format!("@{name}").into()).unwrap().notify("x");
        assert_eq!(socket.recv(&mut [0; 8]).unwrap(), 1);
    }

    #[tokio::test]
    async fn sends_heartbeats_only_if_watchdog_is_enabled() {
        let manager = Manager::new();
        let watched = manager.service(&[("WATCHDOG_USEC", "2000"), ("WATCHDOG_PID", "42")]);
        let mut heartbeat = watched.unwrap().heartbeat();
        for _ in 0..3 {
            heartbeat.due().await;
            assert_eq!(manager.receive(), "WATCHDOG=1");
        }

        for unwatched in [
            &[("WATCHDOG_USEC", "2000"), ("WATCHDOG_PID", "41")][..],
            &[("WATCHDOG_USEC", "0")],
            &[],
        ] {
            assert!(manager.service(unwatched).unwrap().heartbeat().0.is_none());
        }

        let error = manager.service(&[("WATCHDOG_USEC", "soon")]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "invalid environment variable WATCHDOG_USEC=\"soon\": must be a non-negative integer"
        );
    }
}
