//! [`DnsStandIn`]: answers the DNS queries of tasks while their agent is stopped.
//!
//! The process `mezzo-dns` answers the names of stable addresses, cached names and outside names.
//! Other lookups fail, and all reverse lookups go to the resolvers.
//!
//! There is no such process after a crash, without stable addresses, or without the eBPF feature
//! `addresses`. Queries then wait for the agent. After 5 s, glibc asks the host's resolver, which
//! denies that the cluster's names exist. After 15 s without a server, port 53 is freed, and glibc
//! turns to that resolver without a delay.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use mezzo_agent_containerizer::{LAUNCHER_SOCKET, SocketLoan};
use mezzo_agent_dns::Dns;
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

use super::{MasterDirectory, cache_file, names_file, scopes_file};

/// Time for which queries wait for the next agent, which can also look up new names.
const RESTART_PATIENCE: Duration = Duration::from_secs(1);

/// A server for a process that outlives the agent. It answers like an agent without a master: from
/// the saved names, and through the host's resolvers.
#[derive(Debug)]
pub struct DnsStandIn {
    dns: Dns,
    loan: SocketLoan,
    sockets: Vec<(UdpSocket, TcpListener)>,
}

impl DnsStandIn {
    /// Returns whether a stopped agent has left a launcher and names of stable addresses.
    pub fn is_needed(runtime_dir: &Path) -> bool {
        let names = fs::metadata(runtime_dir.join(names_file::FILE));
        names.is_ok_and(|file| file.len() > 0) && runtime_dir.join(LAUNCHER_SOCKET).exists()
    }

    /// Takes over the sockets and the names of a stopped agent.
    ///
    /// # Errors
    /// The launcher does not lend the sockets, the runtime cannot watch them, or the agent has not
    /// saved the scopes of its tasks.
    pub fn take_over(runtime_dir: &Path, resolvers: Vec<SocketAddr>) -> io::Result<Self> {
        let (loan, pairs) =
            SocketLoan::begin(&runtime_dir.join(LAUNCHER_SOCKET)).map_err(io::Error::other)?;
        let mut sockets = Vec::new();
        for [udp, tcp] in pairs {
            sockets.push((UdpSocket::from_std(udp.into())?, TcpListener::from_std(tcp.into())?));
        }

        let dns = Dns::new(Arc::new(MasterDirectory::default()), resolvers);
        names_file::load(runtime_dir, dns.stable_names());
        cache_file::load(runtime_dir, &dns);
        // Without the scopes, the server would forward the queries of internal tasks.
        scopes_file::load(runtime_dir, dns.task_scopes())?;
        Ok(Self { dns, loan, sockets })
    }

    /// Serves until an agent is back, or no task is left.
    pub async fn serve(self) {
        let Self { dns, loan, sockets } = self;
        if sockets.is_empty() {
            return;
        }

        let mut end = spawn_blocking(move || loan.wait_for_end());
        if timeout(RESTART_PATIENCE, &mut end).await.is_ok() {
            return;
        }

        let mut servers = JoinSet::new();
        for (udp, tcp) in sockets {
            servers.spawn(dns.clone().serve(udp, tcp));
        }
        end.await.ok();
        dns.stop().await;
    }
}
