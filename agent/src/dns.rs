//! Connects the DNS server (`mezzo-agent-dns`) to the host and to the leading master.

use std::fs;
use std::net::{AddrParseError, IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use mezzo_access::AuthChannel;
use mezzo_agent_dns::{Directory, Dns, HostSockets, PORT};
use mezzo_proto::internal::v1::names_client::NamesClient;
use mezzo_proto::internal::v1::{LookupRequest, LookupResponse};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::flags::Flags;

/// File in the runtime directory with the address for the host. A restarted agent takes the same address, because running
/// tasks still have it in their `resolv.conf`.
const ADDRESS_FILE: &str = "dns-address";

/// The agent's DNS server.
#[derive(Debug, Default)]
pub(crate) struct AgentDns {
    /// `None` with `--no-dns`.
    pub(crate) server: Option<Dns>,
    /// The address for the host's network; `None` if port 53 is taken.
    pub(crate) host_address: Option<IpAddr>,
    /// Serves the host until it is dropped.
    host_task: JoinSet<()>,
}

impl AgentDns {
    pub(crate) async fn start(flags: &Flags, runtime_dir: &Path, master: MasterDirectory) -> Self {
        if flags.no_dns {
            return Self::default();
        }
        let server = Dns::new(Arc::new(master), flags.dns_resolvers.clone());
        let mut dns = Self { server: Some(server.clone()), ..Self::default() };
        let file = runtime_dir.join(ADDRESS_FILE);
        let previous = fs::read_to_string(&file).ok().and_then(|text| text.trim().parse().ok());
        match HostSockets::bind(previous).await {
            Ok(HostSockets { address, udp, tcp }) => {
                if previous != Some(address)
                    && let Err(error) = fs::write(&file, format!("{address}\n"))
                {
                    tracing::warn!(%error, "could not record the DNS address, so a restart may change it");
                }
                tracing::info!(nameserver = %address, "answering DNS queries");
                dns.host_address = Some(address);
                dns.host_task.spawn(server.serve(udp, tcp));
            }
            Err(error) => tracing::warn!(
                %error,
                "could not listen on port 53, so tasks on the host's network cannot resolve names \
                 below .mesos; bind other DNS servers to specific addresses, and restart the agent"
            ),
        }
        dns
    }
}

/// Looks names up over the agent's connection to the leading master.
#[derive(Debug, Clone, Default)]
pub(crate) struct MasterDirectory {
    /// The connection and the agent's id, while the agent is registered.
    registration: watch::Sender<Option<(AuthChannel, String)>>,
}

impl MasterDirectory {
    pub(crate) fn connect(&self, channel: AuthChannel, agent_id: String) {
        self.registration.send_replace(Some((channel, agent_id)));
    }

    pub(crate) fn disconnect(&self) {
        self.registration.send_replace(None);
    }
}

impl Directory for MasterDirectory {
    fn lookup(&self, request: LookupRequest) -> BoxFuture<'_, Option<LookupResponse>> {
        let registration = self.registration.borrow().clone();
        Box::pin(async move {
            let (channel, agent_id) = registration?;
            let response =
                NamesClient::new(channel).lookup(LookupRequest { agent_id, ..request }).await;
            let log =
                |status: &tonic::Status| tracing::debug!(%status, "could not look up a DNS name");
            response.inspect_err(log).ok().map(tonic::Response::into_inner)
        })
    }
}

/// Parses `IP` or `IP:PORT`.
pub(crate) fn parse_resolver(text: &str) -> Result<SocketAddr, AddrParseError> {
    text.parse().or_else(|_| text.parse().map(|address| SocketAddr::new(address, PORT)))
}
