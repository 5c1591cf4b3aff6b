//! [`State`], and the dispatch of calls to its parts.

use std::collections::BTreeMap;

use mezzo_master_core::{Refusal, TaskLocation, ViewChange};
use mezzo_proto::internal::v1::{Instance, LookupRequest, WatchRequest};
use mezzo_proto::storage::v1::{Counters, StateRecord};
use mezzo_proto::v1::master::{
    GetNetworkRequest, GetNetworkResponse, NetworkSettings, UpdateNetworkRequest,
};
use mezzo_proto::v1::state::call::Call as Kind;
use mezzo_proto::v1::state::{Call, Entry, Fence, Response};
use mezzo_types::{FrameworkId, Now, Principal, TaskId};

use crate::entries;
use crate::error::StateError;
use crate::keys::Namespace;
use crate::leases::{self, Leases};
use crate::names::{self, Zones};
use crate::network::{Cluster, Network, NetworkChange, NetworkError, Settings, Watcher};
use crate::records::{Effect, Records, delete};

/// The keys, leases and DNS names of all frameworks. The default is the empty state of a follower.
#[derive(Debug, Default)]
pub struct State {
    records: Records,
    leases: Leases,
    zones: Zones,
    network: Network,
}

impl State {
    /// Creates an empty state in which each zone of `zone_owners`, a DNS label, belongs only to the
    /// given principal.
    pub fn new(zone_owners: BTreeMap<String, Principal>) -> State {
        State { zones: Zones::new(zone_owners), ..State::default() }
    }

    /// Sets the cluster network that this master creates if it leads a cluster without one.
    pub fn with_initial_network(mut self, settings: Option<Settings>) -> State {
        self.network.initial = settings;
        self
    }

    /// Applies a stored or committed record on a follower.
    pub fn apply(&mut self, record: &StateRecord) {
        self.records.apply(record);
    }

    /// Follows the core's frameworks and tasks, on followers and on the leader.
    pub fn observe(&mut self, change: &ViewChange) {
        self.zones.observe(&mut self.records, change);
        self.network.observe(change);
    }

    /// Prepares a follower's state to answer calls. `counters` are those of the registry.
    pub fn lead(&mut self, now: Now, counters: &Counters) {
        self.records.restored_revision = counters.restored_revision;
        self.leases = Leases::starting_at(now);
        self.records.is_leader = true;

        self.zones.remove_orphans(&mut self.records);
        self.network.lead(&mut self.records);
    }

    /// Sets the error with which new data is refused while the disk is full.
    pub fn set_shortage(&mut self, shortage: Option<Refusal>) {
        self.records.set_shortage(shortage);
    }

    /// Executes a call of the authenticated `principal`. It never waits, even if a `GetLease` asks
    /// for that.
    ///
    /// # Errors
    /// The call is invalid or exceeds a limit. A lost lease and a version conflict are regular
    /// responses.
    pub fn call(
        &mut self,
        now: Now,
        principal: Option<&str>,
        call: Call,
    ) -> Result<Response, StateError> {
        let Self { records, leases, zones, network } = self;
        let namespace = Namespace::new(principal, &call.namespace)?;
        let rule = "set a field such as 'get', 'write' or 'acquire'";
        let kind = call.call.ok_or(StateError::Invalid { field: "call", rule })?;
        let lease =
            leases::stored(records, &namespace).filter(|lease| lease.epoch == call.epoch).cloned();
        let needs_lease = match kind {
            Kind::Renew(_) | Kind::Release(_) => true,
            Kind::Write(_) => leases.held(now, records, &namespace).is_some(),
            _ => false,
        };
        let mut response = Response::default();
        if matches!(kind, Kind::Acquire(_) | Kind::Renew(_)) {
            response.disk_shortage = records.shortage();
            response.network = network.settings();
        }
        match kind {
            _ if lease.is_none() && (needs_lease || call.epoch != 0) => response.fenced = true,
            Kind::Get(get) => response.entries.extend(entries::get(records, &namespace, &get.key)),
            Kind::List(list) => response = entries::list(records, &namespace, &list),
            Kind::Write(write) => response = entries::write(records, &namespace, lease, write)?,
            Kind::Acquire(acquire) => {
                leases.acquire(now, records, &namespace, acquire)?;
                response.lease = leases.held(now, records, &namespace);
            }
            Kind::Renew(_) => leases.renew(now, call.epoch),
            Kind::Release(_) => {
                records.commit(namespace.principal, vec![delete(namespace.lease())])?
            }
            Kind::GetLease(_) => response.lease = leases.held(now, records, &namespace),
            Kind::Publish(publish) => names::publish(records, zones, principal, publish)?,
            Kind::ListNames(list) => response = names::list(records, zones, principal, list)?,
        }
        Ok(response)
    }

    /// Returns all entries of a namespace, for a part of the master that keeps its own records
    /// there.
    pub fn entries(&self, principal: &str, namespace: &str) -> Vec<Entry> {
        let Ok(namespace) = Namespace::new(Some(principal), namespace) else { return Vec::new() };
        entries::all(&self.records, &namespace)
    }

    /// Returns whether `fence` names the current lease of one of `principal`'s namespaces.
    pub fn admits(&self, principal: Option<&str>, fence: &Fence) -> bool {
        let Ok(namespace) = Namespace::new(principal, &fence.namespace) else { return false };
        leases::stored(&self.records, &namespace).is_some_and(|lease| lease.epoch == fence.epoch)
    }

    /// Returns the instances behind a DNS name. `locate` is
    /// [`Master::locate_task`](mezzo_master_core::Master::locate_task).
    pub fn lookup<'a>(
        &self,
        request: LookupRequest,
        locate: impl Fn(&FrameworkId, &TaskId) -> Option<TaskLocation<'a>>,
    ) -> Vec<Instance> {
        match request.cluster_name.as_str() {
            "" => names::lookup(&self.records, &self.zones, &self.network, request, &locate),
            name => self.network.lookup(name),
        }
    }

    /// Describes the cluster network as of the last [`refresh_network`](Self::refresh_network).
    pub fn describe_network(
        &self,
        cluster: &dyn Cluster,
        request: &GetNetworkRequest,
    ) -> GetNetworkResponse {
        self.network.describe(cluster, request)
    }

    /// Enables the cluster network or changes its settings.
    ///
    /// # Errors
    /// A setting is invalid, overlaps an agent's routes, or cannot change now.
    pub fn update_network(
        &mut self,
        cluster: &dyn Cluster,
        request: &UpdateNetworkRequest,
    ) -> Result<NetworkSettings, NetworkError> {
        self.network.update(&mut self.records, cluster, request)
    }

    /// Takes an agent's description of its machine. The next refresh returns the agent's
    /// membership.
    ///
    /// # Errors
    /// The caller is not that agent, or the request exceeds a limit.
    pub fn report_machine(
        &mut self,
        cluster: &dyn Cluster,
        watcher: &Watcher,
        request: &WatchRequest,
    ) -> Result<(), NetworkError> {
        self.network.report(cluster, watcher, request)
    }

    /// Updates the cluster network after calls and observed changes. Agents may see the returned
    /// changes once the resulting effects are committed.
    pub fn refresh_network(&mut self, cluster: &dyn Cluster) -> Vec<NetworkChange> {
        self.network.refresh(&mut self.records, &self.zones, cluster)
    }

    /// Returns the size of all keys and published names, as the limits count it.
    pub fn bytes(&self) -> usize {
        self.records.total_bytes()
    }

    /// Takes the next effect.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        let effect = self.records.poll_effect()?;
        if let Effect::LeaseEnded { epoch } = effect {
            self.leases.forget(epoch);
        }
        Some(effect)
    }
}
