//! Tells the owners of a one-machine cluster from the machine's other users, and from the cluster's
//! tasks. A task may run as an owner, so only its cgroup gives it away.

use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::DirEntryExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use crate::local::socket_diagnostics;
use crate::local::socket_owner::{SocketAddresses, SocketOwner, TrustedUsers};

/// The users to whom a daemon without authentication belongs.
#[derive(Debug, Clone)]
pub struct Owners {
    users: TrustedUsers,
    /// The directories of cgroup v2 below which the tasks run. Empty if the tasks count as owners.
    task_cgroups: Arc<[PathBuf]>,
}

/// The process at the other end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalCaller {
    Owner,
    Task,
    /// Another user, another machine, or a process that has closed the connection.
    Stranger,
}

impl Owners {
    /// Returns root and the user of this process, with all their processes.
    pub fn of_process() -> Self {
        Self { users: TrustedUsers::new(None), task_cgroups: Arc::default() }
    }

    /// Returns root, the user of this process and `user`, without their processes in or below
    /// `task_cgroups`.
    ///
    /// # Errors
    /// The kernel does not name the cgroups of sockets.
    pub fn without_tasks(user: Option<u32>, task_cgroups: Vec<PathBuf>) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let probe = TcpStream::connect(listener.local_addr()?)?;
        let socket = socket_diagnostics::find(probe.local_addr()?, probe.peer_addr()?)?;
        if socket.and_then(|socket| socket.cgroup).is_none() {
            let cause = "the kernel does not name the cgroups of sockets, as Linux 5.8 does";
            return Err(io::Error::new(io::ErrorKind::Unsupported, cause));
        }

        Ok(Self { users: TrustedUsers::new(user), task_cgroups: task_cgroups.into() })
    }

    /// Finds out who has opened a connection to this process.
    ///
    /// # Errors
    /// The kernel's sockets or cgroups cannot be read.
    pub async fn identify(&self, addresses: SocketAddresses) -> io::Result<LocalCaller> {
        if self.task_cgroups.is_empty() {
            return Ok(match addresses.client_owner().await? {
                SocketOwner::User(user) => self.by_user(user),
                SocketOwner::Remote | SocketOwner::Unowned => LocalCaller::Stranger,
            });
        }

        let Some(client) = addresses.client_socket()? else { return Ok(LocalCaller::Stranger) };
        let Some(cgroup) = client.cgroup else { return Ok(LocalCaller::Stranger) };
        let roots = Arc::clone(&self.task_cgroups);
        let search = tokio::task::spawn_blocking(move || has_cgroup(roots.to_vec(), cgroup));
        Ok(if search.await?? { LocalCaller::Task } else { self.by_user(client.user) })
    }

    fn by_user(&self, user: u32) -> LocalCaller {
        if self.users.contains(user) { LocalCaller::Owner } else { LocalCaller::Stranger }
    }
}

/// Returns whether a cgroup below one of the `pending` directories has this id.
fn has_cgroup(mut pending: Vec<PathBuf>, id: u64) -> io::Result<bool> {
    while let Some(directory) = pending.pop() {
        for child in children(&directory)? {
            if child.ino() == id {
                return Ok(true);
            }
            pending.push(child.path());
        }
    }
    Ok(false)
}

/// Lists the cgroups in `directory`, which may have been removed.
fn children(directory: &Path) -> io::Result<Vec<fs::DirEntry>> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let mut entries = match entries {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        entries => entries?,
    };

    entries.retain(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn client_is_an_owner_only_while_its_connection_is_open() {
        let owners = Owners::without_tasks(None, vec!["/nonexistent".into()]).unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (server, peer) = listener.accept().await.unwrap();
        let addresses = SocketAddresses::of(&server).unwrap();
        assert_eq!(owners.identify(addresses).await.unwrap(), LocalCaller::Owner);

        socket2::SockRef::from(&client).set_linger(Some(std::time::Duration::ZERO)).unwrap();
        drop(client);
        let _listener_on_its_port = TcpListener::bind(peer);
        assert_eq!(owners.identify(addresses).await.unwrap(), LocalCaller::Stranger);
    }
}
