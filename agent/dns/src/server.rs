//! Serves DNS over UDP and TCP.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use hickory_proto::op::ResponseCode;
use mezzo_proto::internal::v1::{Instance, LookupRequest};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::cache::{Cache, Directory, Key};
use crate::clients::{Client, Clients, Pool, Slot, Transport};
use crate::forwarder::Forwarder;
use crate::query::{Query, Selection, Subject};
use crate::stable_names::StableNames;
use crate::task_ranges::TaskRanges;
use crate::task_scopes::TaskScopes;
use crate::{answer, cluster_names};

/// Maximum size of a query, and of a forwarded UDP response: the largest EDNS buffer in common use.
pub(crate) const DATAGRAM_BYTES_MAX: usize = 4096;
/// Time in which a TCP client must send its next query and read the response.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after a failed `accept`, which would otherwise fail in a busy loop while no file
/// descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Time for which a stopping server waits for open queries. Cached names need less.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// A DNS server. Clones share the cache and the limits.
#[derive(Debug, Clone)]
pub struct Dns {
    cache: Arc<Cache>,
    stable_names: StableNames,
    task_ranges: TaskRanges,
    task_scopes: TaskScopes,
    forwarder: Arc<Forwarder>,
    clients: Arc<Clients>,
    /// Each pair of sockets has a receiver while it is served.
    is_stopping: watch::Sender<bool>,
}

impl Dns {
    /// Creates a server that forwards other names to `resolvers`, or to those in `/etc/resolv.conf`
    /// if the list is empty.
    pub fn new(directory: Arc<dyn Directory>, resolvers: Vec<SocketAddr>) -> Self {
        Self {
            cache: Cache::new(directory),
            stable_names: StableNames::default(),
            task_ranges: TaskRanges::default(),
            task_scopes: TaskScopes::default(),
            forwarder: Arc::new(Forwarder::new(resolvers)),
            clients: Clients::new(),
            is_stopping: watch::Sender::new(false),
        }
    }

    /// Returns the table of stable addresses, which the agent fills.
    pub fn stable_names(&self) -> &StableNames {
        &self.stable_names
    }

    /// Returns the table of the built-in networks' ranges, which the agent fills.
    pub fn task_ranges(&self) -> &TaskRanges {
        &self.task_ranges
    }

    /// Returns the table of the tasks on the cluster network, which the agent fills.
    pub fn task_scopes(&self) -> &TaskScopes {
        &self.task_scopes
    }

    /// Returns the cached names, each with its instances in `cached`.
    pub fn export_cache(&self) -> impl Iterator<Item = LookupRequest> {
        self.cache.export()
    }

    /// Adds a name from [`export_cache`](Self::export_cache). The server uses it only while no
    /// master answers.
    pub fn import_name(&self, name: LookupRequest) {
        self.cache.import(name);
    }

    /// Asks the master for the addresses behind a cluster name. Returns `None` if no master
    /// answers, or if the name lists a task that has no address yet.
    pub async fn look_up_peers(&self, name: &str) -> Option<Vec<Ipv4Addr>> {
        let response = self.cache.get_uncached(&Key::Cluster(name.to_owned())).await?;
        let addresses = response.instances.iter().flat_map(|instance| &instance.addresses);
        let addresses = addresses.filter_map(|address| address.parse().ok());
        (!response.awaits_tasks).then(|| addresses.collect())
    }

    /// Drops the cached answers of the cluster names that differ from `name` at most in their first
    /// label.
    pub fn forget_siblings(&self, name: &str) {
        if let Some((_, domain)) = name.split_once('.') {
            self.cache.forget_below(domain);
        }
    }

    /// Waits until the cache has changed since the previous call.
    pub async fn cache_changed(&self) {
        self.cache.changed.notified().await;
    }

    /// Answers the UDP queries that were read, and leaves later queries in the sockets for the next
    /// server.
    pub async fn stop(&self) {
        self.is_stopping.send_replace(true);
        timeout(STOP_TIMEOUT, self.is_stopping.closed()).await.ok();
    }

    /// Serves both sockets until the server stops. Sockets on loopback answer only loopback
    /// addresses; the caller must keep other machines away from all other sockets.
    pub async fn serve(self, udp: UdpSocket, tcp: TcpListener) {
        let listener = fastrand::u64(..);
        let gateway = udp.local_addr().ok().map(|local| local.ip()).filter(|ip| !ip.is_loopback());
        let admit = |peer: SocketAddr, transport| {
            let address = Some(peer.ip()).filter(|address| !address.is_loopback());
            // With the sysctl `route_localnet`, which other software may set, neighbours can send
            // packets to loopback.
            if gateway.is_none() && address.is_some() {
                return None;
            }
            self.clients.admit(Client { listener, address, gateway, transport }, Pool::Prompt)
        };

        let mut queries = FuturesUnordered::new();
        let mut connections = FuturesUnordered::new();
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        let mut is_stopping = self.is_stopping.subscribe();
        while !*is_stopping.borrow() {
            // All arms are cancel-safe.
            tokio::select! {
                _ = is_stopping.changed() => {}
                Some(_) = queries.next() => {}
                Some(()) = connections.next() => {}
                received = udp.recv_from(&mut buffer) => {
                    if let Ok((length, peer)) = received
                        && let Some(slot) = admit(peer, Transport::Udp)
                    {
                        queries.push(self.serve_datagram(
                            &udp,
                            peer,
                            buffer[..length].to_vec(),
                            slot,
                        ));
                    }
                }
                accepted = tcp.accept() => match accepted {
                    Ok((stream, peer)) => {
                        if let Some(slot) = admit(peer, Transport::Tcp) {
                            connections.push(self.serve_connection(stream, slot));
                        }
                    }
                    Err(error) => {
                        tracing::debug!(%error, "could not accept a DNS connection");
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
            }
        }

        while queries.next().await.is_some() {}
    }

    async fn serve_datagram(
        &self,
        udp: &UdpSocket,
        peer: SocketAddr,
        query: Vec<u8>,
        mut slot: Slot,
    ) -> Option<usize> {
        udp.send_to(&self.respond(&query, &mut slot).await?, peer).await.ok()
    }

    async fn serve_connection(&self, mut stream: TcpStream, mut slot: Slot) {
        while let Ok(Some(())) =
            timeout(EXCHANGE_TIMEOUT, self.exchange(&mut stream, &mut slot)).await
        {}
    }

    async fn exchange(&self, stream: &mut TcpStream, slot: &mut Slot) -> Option<()> {
        let query = read_message(stream, DATAGRAM_BYTES_MAX).await.ok()?;
        write_message(stream, &self.respond(&query, slot).await?).await.ok()
    }

    async fn respond(&self, packet: &[u8], slot: &mut Slot) -> Option<Vec<u8>> {
        let mut query = Query::parse(packet)?;
        query.apply_ranges(&self.task_ranges);
        if let Some(address) = slot.client.address
            && let Some(scope) = self.task_scopes.get(address)
        {
            query.apply_scope(address, &scope, &self.stable_names);
        }

        let Query { message, subject } = query;
        let transport = slot.client.transport;
        let pool = match &subject {
            Subject::Foreign => Pool::Forwarded,
            Subject::Instances(keys, _) if !keys.iter().all(|key| self.is_known(key)) => {
                Pool::Uncached
            }
            _ => Pool::Prompt,
        };
        slot.move_to(pool)?;

        let response = match subject {
            Subject::Error(code) => answer::empty(&message, code),
            Subject::Foreign => match self.forwarder.forward(packet, transport).await {
                Some(response) => return Some(response),
                None => answer::empty(&message, ResponseCode::ServFail),
            },
            // Names would let any task list the apps of other roles, by trying all addresses.
            Subject::ReverseName => answer::of_instances(&message, &[], &Selection::default()),
            Subject::Address(address) => {
                let instance = answer::instance_at(address);
                answer::of_instances(&message, &[instance], &Selection::default())
            }
            Subject::Instances(keys, selection) => match self.resolve_all(&keys, slot).await {
                Some(mut instances) => {
                    if let Some(gateway) = slot.client.gateway {
                        let seen = |instance| answer::seen_from_bridge(instance, gateway);
                        instances = instances.iter().map(seen).collect();
                    }
                    answer::of_instances(&message, &instances, &selection)
                }
                None => answer::empty(&message, ResponseCode::ServFail),
            },
        };
        answer::encode(&message, response, transport)
    }

    /// Returns whether the server can answer without the master.
    fn is_known(&self, key: &Key) -> bool {
        matches!(key, Key::Cluster(name) if self.stable_names.address_of(name).is_some())
            || self.cache.contains(key)
    }

    /// Returns the instances of all names, or `None` if only an unknown name may have any.
    async fn resolve_all(&self, keys: &[Key], slot: &Slot) -> Option<Vec<Instance>> {
        let answers = join_all(keys.iter().map(|key| self.resolve(key, slot))).await;
        let instances = Vec::from_iter(answers.iter().flatten().flat_map(|it| it.iter().cloned()));
        (!instances.is_empty() || answers.iter().all(Option::is_some)).then_some(instances)
    }

    async fn resolve(&self, key: &Key, slot: &Slot) -> Option<Arc<[Instance]>> {
        let may_look_up = || slot.may_look_up();
        match key {
            Key::Mesos { .. } => self.cache.get(key, may_look_up).await,
            Key::Cluster(name) => {
                cluster_names::resolve(name, &self.stable_names, &self.cache, may_look_up).await
            }
        }
    }
}

/// Reads a message with its length prefix (RFC 1035, 4.2.2).
pub(crate) async fn read_message(stream: &mut TcpStream, bytes_max: usize) -> io::Result<Vec<u8>> {
    let length = usize::from(stream.read_u16().await?);
    if length > bytes_max {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut message = vec![0; length];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

pub(crate) async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}
