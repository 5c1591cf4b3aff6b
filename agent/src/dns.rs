//! Connects the DNS server (`mezzo-agent-dns`) to the host and to the leading master.

pub(crate) mod cache_file;
pub(crate) mod names_file;
pub(crate) mod scopes_file;
pub(crate) mod stand_in;

use std::fs;
use std::net::{self, IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use mezzo_access::AuthChannel;
use mezzo_agent_containerizer::{LAUNCHER_SOCKET, SocketStore};
use mezzo_agent_dns::{Directory, Dns, HostSockets, StableNames, TaskRanges, TaskScopes};
use mezzo_proto::internal::v1::names_client::NamesClient;
use mezzo_proto::internal::v1::{LookupRequest, LookupResponse};
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::cache_file::CacheFile;
use crate::flags::Flags;

/// File in the runtime directory with the address for the host. A restarted agent takes the same
/// address, because running tasks still have it in their `resolv.conf`.
const ADDRESS_FILE: &str = "dns-address";

/// Name of the host's sockets in the [`SocketStore`].
const HOST_SOCKETS: &str = "host";

/// Receive buffer of a UDP socket: room for about 2,500 queries during a restart, ten times the
/// kernel's default.
const RECEIVE_BUFFER_BYTES: usize = 1 << 20;

/// The agent's DNS server.
#[derive(Debug, Default)]
pub(crate) struct AgentDns {
    /// `None` with `--no-dns`.
    pub(crate) server: Option<DnsServer>,
    pub(crate) sockets: Arc<SocketStore>,
    /// The address for the host's network; `None` if port 53 is taken.
    pub(crate) host_address: Option<IpAddr>,
    pub(crate) stable_names: StableNames,
    /// An address of the host that tasks on the built-in networks reach, once the server listens on
    /// such a network.
    pub(crate) gateway: watch::Sender<Option<Ipv4Addr>>,
    /// Serves the host until it is dropped.
    host_task: JoinSet<()>,
    cache_file: Option<CacheFile>,
}

impl AgentDns {
    pub(crate) async fn start(flags: &Flags, runtime_dir: &Path, master: MasterDirectory) -> Self {
        let sockets = Arc::new(SocketStore::inherit(&runtime_dir.join(LAUNCHER_SOCKET)));
        let mut dns = Self { sockets: Arc::clone(&sockets), ..Self::default() };
        if flags.no_dns {
            return dns;
        }

        let server = DnsServer {
            dns: Dns::new(Arc::new(master), flags.dns_resolvers.clone()),
            sockets,
            gateway: dns.gateway.clone(),
        };
        dns.stable_names = server.dns.stable_names().clone();
        names_file::load(runtime_dir, &dns.stable_names);
        dns.cache_file = Some(CacheFile::open(runtime_dir, server.dns.clone()));

        // Running tasks still use the previous address, so try to keep that address.
        let file = runtime_dir.join(ADDRESS_FILE);
        let previous = fs::read_to_string(&file).ok().and_then(|text| text.trim().parse().ok());
        let host_sockets = match server.inherit(HOST_SOCKETS) {
            Some((udp, tcp)) => HostSockets::from_std(udp, tcp),
            None => HostSockets::bind(previous).await,
        };
        match host_sockets {
            Ok(HostSockets { address, udp, tcp }) => {
                if let Some(previous) = previous.filter(|previous| *previous != address) {
                    tracing::warn!(
                        %previous,
                        "another program has taken the agent's DNS address; restart the tasks on \
                         the host's network, so that they can resolve the cluster's names again"
                    );
                }
                if previous != Some(address)
                    && let Err(error) = fs::write(&file, format!("{address}\n"))
                {
                    tracing::warn!(%error, "could not record the DNS address, so a restart may change it");
                }

                tracing::info!(nameserver = %address, "answering DNS queries");
                dns.host_address = Some(address);
                dns.host_task.spawn(server.serve(HOST_SOCKETS, udp, tcp));
            }
            Err(error) => tracing::warn!(
                %error,
                "could not listen on port 53, so tasks on the host's network cannot resolve names \
                 below .mesos; bind other DNS servers to specific addresses, and restart the agent"
            ),
        }

        dns.server = Some(server);
        dns
    }

    /// Answers the open queries, and saves the server's state. Later queries wait for the next
    /// server.
    pub(crate) async fn stop(self, runtime_dir: &Path) {
        if let Some((server, cache_file)) = self.server.zip(self.cache_file) {
            server.dns.stop().await;
            cache_file.close().await;
            if let Err(error) = scopes_file::save(runtime_dir, server.task_scopes()) {
                tracing::warn!(%error, "could not save the DNS scopes, so queries wait for the agent");
            }
        }
    }
}

/// Serves named sockets, which stay open in the launcher while the agent restarts.
#[derive(Debug, Clone)]
pub(crate) struct DnsServer {
    dns: Dns,
    sockets: Arc<SocketStore>,
    gateway: watch::Sender<Option<Ipv4Addr>>,
}

impl DnsServer {
    pub(crate) fn task_ranges(&self) -> &TaskRanges {
        self.dns.task_ranges()
    }

    pub(crate) fn task_scopes(&self) -> &TaskScopes {
        self.dns.task_scopes()
    }

    pub(crate) async fn look_up_peers(&self, name: &str) -> Option<Vec<Ipv4Addr>> {
        self.dns.look_up_peers(name).await
    }

    pub(crate) fn forget_siblings(&self, name: &str) {
        self.dns.forget_siblings(name);
    }

    pub(crate) fn inherit(&self, name: &str) -> Option<(net::UdpSocket, net::TcpListener)> {
        let [udp, tcp] = self.sockets.take_inherited(name)?;
        Some((udp.into(), tcp.into()))
    }

    pub(crate) fn serve(
        &self,
        name: &str,
        udp: UdpSocket,
        tcp: TcpListener,
    ) -> BoxFuture<'static, ()> {
        // An agent without root keeps the default size.
        setsockopt(&udp, sockopt::RcvBufForce, &RECEIVE_BUFFER_BYTES).ok();
        if let Err(error) = self.sockets.insert(name, udp.as_fd(), tcp.as_fd()) {
            tracing::warn!(%error, name, "could not copy DNS sockets, so a restart will close them");
        }
        if let Ok(SocketAddr::V4(local)) = udp.local_addr()
            && !local.ip().is_loopback()
        {
            self.gateway.send_replace(Some(*local.ip()));
        }
        Box::pin(self.dns.clone().serve(udp, tcp))
    }

    pub(crate) fn close(&self, name: &str) {
        self.sockets.remove(name);
        self.task_ranges().remove(name);
    }
}

/// The connection to the leading master and the agent's id, while the agent is registered.
pub(crate) type Registration = Option<(AuthChannel, String)>;

/// Looks names up over the agent's connection to the leading master.
#[derive(Debug, Clone, Default)]
pub(crate) struct MasterDirectory {
    registration: watch::Sender<Registration>,
}

impl MasterDirectory {
    pub(crate) fn connect(&self, channel: AuthChannel, agent_id: String) {
        self.registration.send_replace(Some((channel, agent_id)));
    }

    pub(crate) fn registrations(&self) -> watch::Receiver<Registration> {
        self.registration.subscribe()
    }

    pub(crate) fn disconnect(&self) {
        self.registration.send_replace(None);
    }
}

impl Directory for MasterDirectory {
    fn lookup(&self, request: LookupRequest) -> BoxFuture<'_, Option<LookupResponse>> {
        let mut registrations = self.registration.subscribe();
        Box::pin(async move {
            let (channel, agent_id) = registrations.borrow_and_update().clone()?;
            tokio::select! {
                response = look_up(channel, LookupRequest { agent_id, ..request.clone() }) => {
                    return response
                }
                // A leader that has lost power never answers, so ask its successor.
                _ = registrations.changed() => {}
            }
            let (channel, agent_id) =
                registrations.wait_for(Option::is_some).await.ok()?.clone()?;
            look_up(channel, LookupRequest { agent_id, ..request }).await
        })
    }

    fn is_connected(&self) -> bool {
        self.registration.borrow().is_some()
    }

    fn connected(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.registration.subscribe().wait_for(Option::is_some).await.ok();
        })
    }
}

async fn look_up(channel: AuthChannel, request: LookupRequest) -> Option<LookupResponse> {
    let response = NamesClient::new(channel).lookup(request).await;
    let log = |status: &tonic::Status| tracing::debug!(%status, "could not look up a DNS name");
    response.inspect_err(log).ok().map(tonic::Response::into_inner)
}
