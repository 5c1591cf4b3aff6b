//! Keeps the router's listening sockets open between its runs, like systemd's file descriptor store
//! (sd_notify(3)).

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::path::PathBuf;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use rustix::io::{FdFlags, fcntl_dupfd_cloexec, fcntl_setfd};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use tokio::io::Interest;
use tokio::net::UnixDatagram;
use tokio::process::Command;

/// Same value as `FileDescriptorStoreMax` in the router's unit.
const CAPACITY: usize = 4096;
const MESSAGE_BYTES: usize = 4096;

pub(super) struct SocketStore {
    path: PathBuf,
    notifications: UnixDatagram,
    sockets: BTreeMap<String, OwnedFd>,
}

impl SocketStore {
    /// Listens for notifications at `path`. The umask lets only the file's owner send them.
    pub(super) fn bind(path: PathBuf) -> io::Result<Self> {
        let (_, hard_limit) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit)?;
        if path.exists() {
            fs::remove_file(&path)?;
        }
        Ok(Self { notifications: UnixDatagram::bind(&path)?, path, sockets: BTreeMap::new() })
    }

    /// Waits for a notification, and applies it. Cancel-safe.
    pub(super) async fn receive(&mut self) -> io::Result<()> {
        let read = || read_message(&self.notifications);
        let (text, socket) = self.notifications.async_io(Interest::READABLE, read).await?;
        self.apply(&text, socket);
        Ok(())
    }

    /// Passes the sockets to `command`. Every new child inherits the returned descriptors until
    /// they are dropped.
    pub(super) fn lend_to(&mut self, command: &mut Command) -> io::Result<Vec<OwnedFd>> {
        // An unread socket of the last run would keep its port busy.
        for _ in 0..CAPACITY {
            let Ok((text, socket)) = read_message(&self.notifications) else { break };
            self.apply(&text, socket);
        }

        let copies = self.consecutive_copies()?;
        for copy in &copies {
            fcntl_setfd(copy, FdFlags::empty())?;
        }

        command.env("NOTIFY_SOCKET", &self.path).env_remove("LISTEN_PID");
        command.env("LISTEN_FDS", copies.len().to_string());
        if let Some(first) = copies.first() {
            command.env("LISTEN_FDS_FIRST_FD", first.as_raw_fd().to_string());
        }
        Ok(copies)
    }

    fn apply(&mut self, text: &str, socket: Option<OwnedFd>) {
        let Some(name) = text.lines().find_map(|line| line.strip_prefix("FDNAME=")) else { return };
        if text.lines().any(|line| line == "FDSTOREREMOVE=1") {
            self.sockets.remove(name);
        } else if let Some(socket) = socket
            && self.sockets.len() < CAPACITY
        {
            self.sockets.insert(name.to_owned(), socket);
        }
    }

    /// Duplicates the sockets into the first gap of the descriptor table that has room for all
    /// sockets.
    fn consecutive_copies(&self) -> io::Result<Vec<OwnedFd>> {
        let sockets = Vec::from_iter(self.sockets.values());
        let mut copies = Vec::new();
        let mut next: RawFd = 0;
        while let Some(socket) = sockets.get(copies.len()) {
            let copy = fcntl_dupfd_cloexec(socket, next)?;
            if copy.as_raw_fd() == next {
                copies.push(copy);
                next += 1;
            } else {
                copies.clear();
                next = copy.as_raw_fd();
            }
        }
        Ok(copies)
    }
}

impl Drop for SocketStore {
    fn drop(&mut self) {
        // The next start replaces a file that stays behind.
        let _ = fs::remove_file(&self.path);
    }
}

/// Reads a notification and its descriptor, without waiting.
fn read_message(notifications: &UnixDatagram) -> io::Result<(String, Option<OwnedFd>)> {
    let mut text = [0; MESSAGE_BYTES];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let parts = &mut [IoSliceMut::new(&mut text)];
    let length = recvmsg(notifications, parts, &mut control, RecvFlags::CMSG_CLOEXEC)?.bytes;
    let socket = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    });
    Ok((String::from_utf8_lossy(&text[..length]).into_owned(), socket))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn copies_remaining_sockets_to_consecutive_descriptors() {
        let directory = tempfile::tempdir().unwrap();
        let mut store = SocketStore::bind(directory.path().join("notify")).unwrap();
        for name in ["a", "b", "c"] {
            let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            store.apply(&format!("FDSTORE=1\nFDNAME={name}"), Some(socket.into()));
        }
        // The removal leaves a gap that is too small.
        store.apply("FDSTOREREMOVE=1\nFDNAME=b", None);
        let copies = store.consecutive_copies().unwrap();
        assert_eq!(copies.len(), 2);
        assert_eq!(copies[1].as_raw_fd(), copies[0].as_raw_fd() + 1);
    }
}
