//! The master's API, on one port: HTTP/1.1 for Mesos clients and gRPC for new clients. Handlers
//! only translate; the core implements the calls for both transports.

mod agent_link;
mod allocation_service;
mod backups;
mod encoded_message;
mod endpoints;
pub(crate) mod enrollment;
mod event_records;
mod files;
mod form;
mod framework_state;
mod heartbeats;
mod holder_probes;
pub(crate) mod idle;
mod images;
mod legacy_operator;
mod masters_service;
mod metrics;
mod names_service;
mod network_service;
mod network_watch;
pub(crate) mod next_leader;
mod operator;
mod operator_grpc;
mod operator_service;
mod readers;
mod reads;
mod refusal;
mod reservations;
mod routes;
mod scheduler_grpc;
mod scheduler_http;
mod scheduler_service;
mod scrape_targets;
pub(crate) mod secrets;
pub(crate) mod stale;
pub(crate) mod stream_names;
mod unary;
pub(crate) mod v0;
pub(crate) mod web;

use std::sync::Arc;

use bytes::Bytes;
use mezzo_access::CurrentAcls;
use mezzo_http_server::{Budget, BudgetExhausted, Charge, Limits, parse_body};
use mezzo_master_authority::Authority;
use mezzo_master_relay::Relay;
use mezzo_master_secrets::Secrets;
use mezzo_master_web::Feeds;
use mezzo_plugins::Monitor;
use mezzo_proto::v1::scheduler::Call;
use mezzo_proto::{Required, memory_of, v1};
use mezzo_store::{Shortage, Store};
use mezzo_telemetry::Metrics;

use crate::access::agent_keys::AgentKeys;
use crate::cluster::addresses::Masters;
use crate::cluster::membership_requests::MembershipRequests;
use crate::leader::handle::Handle;
use crate::leader::settings::OperatorSettings;
use crate::view::MasterFacts;

pub(crate) use framework_state::{STATE_GRPC_PATH, STATE_PATH};
pub(crate) use holder_probes::HolderProbes;
pub(crate) use images::ImageAgents;
pub(crate) use operator::MESOS_VERSION;
#[cfg(test)]
pub(crate) use operator::parse_command;
pub(crate) use readers::{Readers, accepts_gzip};
#[cfg(test)]
pub(crate) use reservations::operation_of;
pub(crate) use routes::{GUARDED_ENDPOINTS, endpoint, is_under, router, static_routes};
pub(crate) use scheduler_http::Encoding;

/// Maximum size of a request body or gRPC message in bytes; enough for an ACCEPT with tens of
/// thousands of tasks. A larger request gets 413, or gRPC's `OUT_OF_RANGE`.
pub(crate) const MAX_MESSAGE_BYTES: usize = 64 * 1024 * 1024;

/// State shared by all handlers.
#[derive(Debug, Clone)]
pub(crate) struct Context {
    pub(crate) handle: Handle,
    pub(crate) readers: Readers,
    /// Weights, quotas and maintenance.
    pub(crate) settings: OperatorSettings,
    pub(crate) metrics: Arc<Metrics>,
    /// The known masters.
    pub(crate) masters: Masters,
    pub(crate) membership: MembershipRequests,
    pub(crate) agent_keys: AgentKeys,
    pub(crate) holder_probes: HolderProbes,
    pub(crate) image_agents: ImageAgents,
    pub(crate) relay: Relay,
    /// `None` unless `mezzo cluster init` has created the cluster.
    pub(crate) authority: Option<Arc<Authority>>,
    pub(crate) secrets: Secrets,
    pub(crate) drivers: v0::Drivers,
    /// The open queries of the web interface.
    pub(crate) feeds: Arc<Feeds>,
    pub(crate) acls: CurrentAcls,
    pub(crate) plugins: Monitor,
    /// The master's store, which handlers use to check the free disk space and to take backups.
    pub(crate) store: Store,
    pub(crate) limits: Limits,
    /// The memory budget that all large requests share.
    pub(crate) budget: Budget,
    pub(crate) master_info: Arc<v1::MasterInfo>,
    /// Information about this master for `/state`.
    pub(crate) master_facts: Arc<MasterFacts>,
    /// Times of the process start and of the election, in seconds since 1970.
    pub(crate) start_time: f64,
    pub(crate) elected_time: f64,
    /// Name and value of every flag that is set.
    pub(crate) flags: Arc<Vec<v1::Flag>>,
}

impl Context {
    /// Reserves the memory of a decoded request in the budget. Returns the handle with which to
    /// send that request to the leader loop.
    fn handle_for(&self, request: &impl Required) -> Result<Handle, BudgetExhausted> {
        Ok(self.handle.charged(self.budget.charge(memory_of(request))?))
    }
}

/// Rejects a new framework while the disk is full, because the framework would have to be
/// persisted.
fn may_subscribe(store: &Store, call: &Call) -> Result<(), Shortage> {
    let info = call.subscribe.as_ref().map(|subscribe| &subscribe.framework_info);
    if info.is_none_or(|info| info.id.is_none()) { store.check_disk_space() } else { Ok(()) }
}

/// Parses a gRPC message. Large messages are parsed on blocking threads, a few at a time, like HTTP
/// bodies.
///
/// `charge` is the reservation for `bytes` in the request memory budget. Pass an empty `charge` for
/// a message from a gRPC stream, because the stream itself holds the reservation for its latest
/// message.
async fn parse_message<T: Send + 'static>(
    bytes: Bytes,
    charge: Charge,
    parse: impl FnOnce(Bytes) -> T + Send + 'static,
) -> T {
    parse_body(bytes, charge, parse).await
}
