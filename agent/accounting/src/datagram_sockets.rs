//! [`DatagramSockets`]: moves connected UDP sockets away from backends that have ended.
//!
//! No hook runs when a connected socket sends. So the agent borrows the socket, and connects it to
//! its stable address again. The `connect` hook then keeps the backend, unless that has left the
//! list. The socket keeps its port and its queued datagrams.
//!
//! Translating each packet instead would need a filter on every link, and would miss the tasks on
//! the host's network. A socket remembers its backend for its last 8 stable addresses and ports.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::os::unix::fs::DirEntryExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io, thread};

use mezzo_agent_ebpf_common::AddressFilter;
use mezzo_agent_sys::PidFd;
use nix::libc;
use nix::sys::socket::{SockType, getsockopt, sockopt};
use parking_lot::Mutex;
use zerocopy::FromBytes;

use crate::host::TaskId;
use crate::maps::NamedMap;

/// Pause between two searches in one task, which bounds the cost of frequent changes.
const SEARCH_PAUSE: Duration = Duration::from_millis(200);
/// The state of a connected socket in `/proc/net/udp`.
const ESTABLISHED: &str = "01";

/// The addresses whose change each task's thread has yet to handle.
type Pending = Mutex<HashMap<TaskId, BTreeSet<Ipv4Addr>>>;

/// The tasks that have connected UDP sockets to stable addresses.
///
/// A task decides how long the search of its descriptors takes, so each search has its own thread.
#[derive(Debug)]
pub(crate) struct DatagramSockets {
    clients: NamedMap,
    /// The cgroups whose children are the tasks.
    roots: Vec<PathBuf>,
    /// Has an entry for each task whose thread runs.
    pending: Arc<Pending>,
}

impl DatagramSockets {
    pub fn new(clients: NamedMap, roots: Vec<PathBuf>) -> Self {
        Self { clients, roots, pending: Arc::default() }
    }

    /// Starts to connect the sockets of these stable addresses again.
    pub fn reconnect(&self, addresses: &BTreeSet<Ipv4Addr>) -> io::Result<()> {
        let mut affected = self.clients_of(addresses)?;
        if affected.is_empty() {
            return Ok(());
        }

        for root in &self.roots {
            for cgroup in fs::read_dir(root)?.flatten() {
                let task = TaskId(cgroup.ino());
                if let Some(addresses) = affected.remove(&task) {
                    self.search(task, cgroup.path(), addresses)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the tasks that may have connected to some of `addresses`, with those addresses.
    fn clients_of(
        &self,
        addresses: &BTreeSet<Ipv4Addr>,
    ) -> io::Result<HashMap<TaskId, BTreeSet<Ipv4Addr>>> {
        let mut clients = HashMap::new();
        self.clients.map.visit_entries(|key, value| {
            if let Ok(task) = u64::read_from_bytes(key)
                && let Ok(filter) = AddressFilter::read_from_bytes(value)
            {
                let is_used = |address: &&Ipv4Addr| filter.may_contain(address.to_bits().to_be());
                let used = BTreeSet::from_iter(addresses.iter().filter(is_used).copied());
                if !used.is_empty() {
                    clients.insert(TaskId(task), used);
                }
            }
        })?;
        Ok(clients)
    }

    fn search(
        &self,
        task: TaskId,
        cgroup: PathBuf,
        addresses: BTreeSet<Ipv4Addr>,
    ) -> io::Result<()> {
        let mut pending = self.pending.lock();
        if let Some(waiting) = pending.get_mut(&task) {
            waiting.extend(addresses);
            return Ok(());
        }

        let shared = Arc::clone(&self.pending);
        thread::Builder::new().name("reconnect".to_owned()).spawn(move || {
            while let Some(addresses) = take_pending(&shared, task) {
                reconnect_task(&cgroup, &addresses);
                thread::sleep(SEARCH_PAUSE);
            }
        })?;
        pending.insert(task, addresses);
        Ok(())
    }
}

/// Returns `None` if the task's thread must end.
fn take_pending(pending: &Pending, task: TaskId) -> Option<BTreeSet<Ipv4Addr>> {
    let mut pending = pending.lock();
    let addresses = std::mem::take(pending.get_mut(&task)?);
    if addresses.is_empty() {
        pending.remove(&task);
        return None;
    }
    Some(addresses)
}

fn reconnect_task(cgroup: &Path, addresses: &BTreeSet<Ipv4Addr>) {
    let mut sockets_by_namespace = HashMap::new();
    for pid in processes(cgroup) {
        let directory = PathBuf::from(format!("/proc/{pid}"));
        let Ok(namespace) = fs::read_link(directory.join("ns/net")) else { continue };
        let sockets =
            sockets_by_namespace.entry(namespace).or_insert_with(|| connected_sockets(&directory));
        if sockets.is_empty() {
            continue;
        }

        // All other errors mean that the process or the descriptor has gone.
        if let Err(error) = reconnect_process(pid, sockets, addresses)
            && error.raw_os_error() == Some(libc::EPERM)
        {
            tracing::warn!(pid, %error, "could not move the UDP sockets of a task to new backends");
        }
    }
}

/// Returns the processes in a cgroup and its descendants.
fn processes(cgroup: &Path) -> Vec<i32> {
    let mut pids = Vec::new();
    let mut cgroups = vec![cgroup.to_owned()];
    while let Some(cgroup) = cgroups.pop() {
        let members = fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
        pids.extend(members.lines().filter_map(|line| line.parse::<i32>().ok()));

        let entries = fs::read_dir(&cgroup).into_iter().flatten().flatten();
        let children = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        cgroups.extend(children.map(|child| child.path()));
    }
    pids
}

/// Returns the connected UDP sockets in the network namespace of a process, as the targets of links
/// in `/proc/PID/fd`.
fn connected_sockets(process: &Path) -> HashSet<PathBuf> {
    let mut sockets = HashSet::new();
    for table in ["net/udp", "net/udp6"] {
        for line in fs::read_to_string(process.join(table)).unwrap_or_default().lines() {
            let columns = Vec::from_iter(line.split_whitespace());
            if let [_, _, _, ESTABLISHED, _, _, _, _, _, inode, ..] = columns[..] {
                sockets.insert(format!("socket:[{inode}]").into());
            }
        }
    }
    sockets
}

fn reconnect_process(
    pid: i32,
    sockets: &HashSet<PathBuf>,
    addresses: &BTreeSet<Ipv4Addr>,
) -> io::Result<()> {
    let process = PidFd::open(pid)?;
    for entry in fs::read_dir(format!("/proc/{pid}/fd"))?.flatten() {
        if fs::read_link(entry.path()).is_ok_and(|target| sockets.contains(&target))
            && let Ok(number) = entry.file_name().to_string_lossy().parse()
        {
            match process.copy_descriptor(number) {
                Ok(socket) => reconnect_socket(&socket.into(), addresses),
                Err(error) if error.raw_os_error() == Some(libc::EBADF) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

fn reconnect_socket(socket: &UdpSocket, addresses: &BTreeSet<Ipv4Addr>) {
    // The task may have used the descriptor for another file meanwhile. The peer is the stable
    // address, because the hooks belong to the socket, whichever process calls.
    if getsockopt(socket, sockopt::SockType) == Ok(SockType::Datagram)
        && let Ok(peer) = socket.peer_addr()
        && let IpAddr::V4(address) = peer.ip().to_canonical()
        && addresses.contains(&address)
        && let Err(error) = socket.connect(peer)
    {
        tracing::debug!(%peer, %error, "could not move a UDP socket to another backend");
    }
}
