//! Tells the owners of a one-machine cluster from the machine's other users, and from the cluster's
//! tasks. A task may run as an owner, so only its cgroup gives it away.
//!
//! The check needs Linux 5.8 and a mounted cgroup v2. A task reaches only the agent's executor API.

use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use parking_lot::Mutex;

use crate::local::socket_diagnostics;
use crate::local::socket_owner::{SocketAddresses, SocketOwner, TrustedUsers};

/// The users to whom a daemon without authentication belongs.
#[derive(Debug, Clone)]
pub struct Owners {
    users: TrustedUsers,
    /// `None` if the tasks count as owners.
    cgroups: Option<Arc<Cgroups>>,
}

/// The hierarchy of cgroup v2.
#[derive(Debug)]
struct Cgroups {
    mount_point: PathBuf,
    /// The directories below which the tasks run.
    task_roots: Vec<PathBuf>,
    /// The cgroup of the latest caller, which saves most searches.
    latest: Mutex<PathBuf>,
}

/// The process at the other end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalCaller {
    Owner,
    Task,
    /// Another user, another machine, a closed connection, or a socket whose cgroup is gone.
    Stranger,
}

impl Owners {
    /// Returns root and the user of this process, with all their processes.
    pub fn of_process() -> Self {
        Self { users: TrustedUsers::new(None), cgroups: None }
    }

    /// Returns root, the user of this process and `user`, without their processes below
    /// `task_roots`, which are directories in the hierarchy of cgroup v2 at `mount_point`.
    ///
    /// # Errors
    /// The kernel does not name the cgroups of sockets.
    pub fn without_tasks(
        user: Option<u32>,
        mount_point: PathBuf,
        task_roots: Vec<PathBuf>,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let probe = TcpStream::connect(listener.local_addr()?)?;
        let socket = socket_diagnostics::find(probe.local_addr()?, probe.peer_addr()?)?;
        if socket.and_then(|socket| socket.cgroup).is_none() {
            let cause = "the kernel does not name the cgroups of sockets, as Linux 5.8 does";
            return Err(io::Error::new(io::ErrorKind::Unsupported, cause));
        }

        let latest = Mutex::new(mount_point.clone());
        let cgroups = Some(Arc::new(Cgroups { mount_point, task_roots, latest }));
        Ok(Self { users: TrustedUsers::new(user), cgroups })
    }

    /// Finds out who has opened a connection to this process.
    ///
    /// # Errors
    /// The kernel's sockets or cgroups cannot be read.
    pub async fn identify(&self, addresses: SocketAddresses) -> io::Result<LocalCaller> {
        let Some(cgroups) = self.cgroups.clone() else {
            return Ok(match addresses.client_owner().await? {
                SocketOwner::User(user) => self.by_user(user),
                SocketOwner::Remote | SocketOwner::Unowned => LocalCaller::Stranger,
            });
        };

        let Some(client) = addresses.client_socket()? else { return Ok(LocalCaller::Stranger) };
        let Some(id) = client.cgroup else { return Ok(LocalCaller::Stranger) };
        Ok(match tokio::task::spawn_blocking(move || cgroups.is_of_task(id)).await?? {
            Some(true) => LocalCaller::Task,
            Some(false) => self.by_user(client.user),
            // A task can pass its socket on, which then outlives the task's cgroup.
            None => LocalCaller::Stranger,
        })
    }

    fn by_user(&self, user: u32) -> LocalCaller {
        if self.users.contains(user) { LocalCaller::Owner } else { LocalCaller::Stranger }
    }
}

impl Cgroups {
    /// Returns whether the cgroup with this id is a task's, or `None` if it no longer exists.
    fn is_of_task(&self, id: u64) -> io::Result<Option<bool>> {
        let Some(path) = self.find(id)? else { return Ok(None) };
        let is_of_task = path.ancestors().skip(1).any(|outer| self.is_task_root(outer));

        *self.latest.lock() = path;
        Ok(Some(is_of_task))
    }

    fn is_task_root(&self, path: &Path) -> bool {
        self.task_roots.iter().any(|root| root == path)
    }

    fn find(&self, id: u64) -> io::Result<Option<PathBuf>> {
        let likely = [self.latest.lock().clone(), self.mount_point.clone()];
        let has_id = |path: &PathBuf| fs::metadata(path).is_ok_and(|found| found.ino() == id);
        if let Some(path) = likely.into_iter().find(has_id) {
            return Ok(Some(path));
        }

        let mut pending = vec![self.mount_point.clone()];
        while let Some(directory) = pending.pop() {
            for child in children(&directory)? {
                if child.ino() == id {
                    return Ok(Some(child.path()));
                }
                pending.push(child.path());
            }
        }
        Ok(None)
    }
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

    fn mount_point() -> PathBuf {
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
        let line = mounts.lines().find(|line| line.contains(" cgroup2 ")).unwrap();
        line.split(' ').nth(1).unwrap().into()
    }

    #[tokio::test]
    async fn socket_that_outlives_the_cgroup_of_its_task_gets_no_rights() {
        let root = tempfile::tempdir_in(mount_point()).expect("this test needs root").keep();
        let task = root.join("task");
        fs::create_dir(&task).unwrap();
        let owners = Owners::without_tasks(None, mount_point(), vec![root.clone()]).unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();

        let script = "echo $$ >$0/cgroup.procs; exec 3<>/dev/tcp/127.0.0.1/$1; read -r";
        let mut client = std::process::Command::new("bash")
            .args(["-c", script, task.to_str().unwrap()])
            .arg(listener.local_addr().unwrap().port().to_string())
            .stdin(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        let (server, _) = listener.accept().await.unwrap();
        let addresses = SocketAddresses::of(&server).unwrap();
        let within = owners.identify(addresses).await.unwrap();

        fs::write(root.join("cgroup.procs"), client.id().to_string()).unwrap();
        fs::remove_dir(&task).unwrap();
        let afterwards = owners.identify(addresses).await.unwrap();

        client.wait().unwrap();
        fs::remove_dir(&root).unwrap();
        assert_eq!((within, afterwards), (LocalCaller::Task, LocalCaller::Stranger));
    }

    #[tokio::test]
    async fn client_is_an_owner_only_while_its_connection_is_open() {
        let owners = Owners::without_tasks(None, mount_point(), Vec::new()).unwrap();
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
