//! The connection to the leading master that many agents share. Follows leader changes.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use mezzo_access::{AuthChannel, Identity, ServerKind};
use mezzo_discovery::{Address, Detector, LEADER_METADATA, LeaderSearch, Pauses};
use mezzo_proto::internal::v1::agent_link_client::AgentLinkClient;
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::fleet::FleetCounters;

/// Backoff between attempts to find the leading master; the same as in real agents.
const PAUSES: Pauses = Pauses { first: Duration::from_millis(5), longest: Duration::from_secs(2) };
/// If an agent was registered for at least this long before it lost its connection, it reconnects
/// without backoff.
pub(crate) const STABLE_LINK_DURATION: Duration = Duration::from_millis(500);
/// Maximum size of a message from the master.
const MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const KEEPALIVE: Duration = Duration::from_secs(10);

type Client = AgentLinkClient<AuthChannel>;
type LeaderFuture = Pin<Box<dyn Future<Output = (LeaderSearch, Client)> + Send>>;

/// A shared connection to the leader.
pub(crate) struct Route {
    identity: Identity,
    counters: Arc<FleetCounters>,
    /// Generation number of the connection, used to ignore reports about earlier connections.
    generation: u64,
    state: State,
}

enum State {
    Finding(LeaderFuture),
    Found {
        leader_search: LeaderSearch,
        client: Client,
        /// Time at which this master first accepted a stream. Only the leader accepts streams.
        leader_since: Option<Instant>,
    },
    /// Placeholder during a state transition.
    Transitioning,
}

impl Route {
    pub(crate) fn new(
        masters: &Detector,
        identity: &Identity,
        counters: Arc<FleetCounters>,
    ) -> Route {
        let identity = identity.clone();
        let finding =
            find_leader(masters.leader_search(PAUSES), identity.clone(), Arc::clone(&counters));
        Route { identity, counters, generation: 0, state: State::Finding(finding) }
    }

    /// Returns the current connection's generation number and client.
    pub(crate) fn client(&self) -> Option<(u64, Client)> {
        match &self.state {
            State::Found { client, .. } => Some((self.generation, client.clone())),
            State::Finding(_) | State::Transitioning => None,
        }
    }

    /// Resolves when a new connection is established; stays pending while connected. Cancel-safe.
    pub(crate) async fn wait_for_connection(&mut self) {
        let State::Finding(finding) = &mut self.state else { return std::future::pending().await };
        let (leader_search, client) = finding.await;
        self.generation += 1;
        self.state = State::Found { leader_search, client, leader_since: None };
    }

    /// Records that the master accepted an agent's stream, which shows that this master is the
    /// leader. Does nothing if `generation` belongs to an earlier connection.
    pub(crate) fn on_stream_opened(&mut self, generation: u64) {
        if generation == self.generation
            && let State::Found { leader_search, leader_since, .. } = &mut self.state
            && leader_since.is_none()
        {
            leader_search.established();
            *leader_since = Some(Instant::now());
        }
    }

    /// Records that opening an agent's stream failed on the connection `generation`. If the master
    /// was unavailable, starts searching for the leader again. Returns true in that case, and also
    /// if the connection has already been replaced. The agent may then retry on the new connection
    /// without backoff.
    pub(crate) fn on_stream_failed(&mut self, generation: u64, status: &Status) -> bool {
        self.counters.log_unreachable(status.message());
        if generation != self.generation {
            return true;
        }
        if status.code() != Code::Unavailable {
            return false;
        }

        match std::mem::replace(&mut self.state, State::Transitioning) {
            State::Found { mut leader_search, leader_since, .. } => {
                if let Some(since) = leader_since {
                    leader_search.lost(since.elapsed() >= STABLE_LINK_DURATION);
                }
                let leader = status.metadata().get(LEADER_METADATA);
                leader_search.refused(leader.and_then(|leader| leader.to_str().ok()));
                self.state = State::Finding(find_leader(
                    leader_search,
                    self.identity.clone(),
                    Arc::clone(&self.counters),
                ));
            }
            other => self.state = other,
        }
        true
    }
}

fn find_leader(
    mut leader_search: LeaderSearch,
    identity: Identity,
    counters: Arc<FleetCounters>,
) -> LeaderFuture {
    Box::pin(async move {
        loop {
            let failure = match leader_search.next().await {
                Ok(address) => match connect(&identity, &address).await {
                    Ok(client) => return (leader_search, client),
                    Err(error) => mezzo_telemetry::chain(&error).to_string(),
                },
                Err(error) => mezzo_telemetry::chain(&error).to_string(),
            };
            counters.log_unreachable(&failure);
        }
    })
}

async fn connect(
    identity: &Identity,
    address: &Address,
) -> Result<Client, tonic::transport::Error> {
    let channel = identity
        .endpoint(ServerKind::Master, address)?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE)
        .keep_alive_while_idle(true)
        .connect()
        .await?;
    Ok(AgentLinkClient::new(identity.wrap(channel))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(usize::MAX))
}
