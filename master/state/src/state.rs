//! [`State`], and the dispatch of calls to its parts.

use std::collections::BTreeMap;
use std::net::IpAddr;

use mezzo_master_core::{Refusal, TaskLocation, ViewChange};
use mezzo_proto::internal::v1::{Instance, LookupRequest};
use mezzo_proto::storage::v1::{Counters, StateRecord};
use mezzo_proto::v1::state::call::Call as Kind;
use mezzo_proto::v1::state::{Call, Entry, Fence, Response};
use mezzo_types::{FrameworkId, Now, Principal, TaskId};

use crate::entries;
use crate::error::StateError;
use crate::keys::Namespace;
use crate::leases::{self, Leases};
use crate::names::{self, Zones};
use crate::records::{Effect, Records, delete};

/// The keys, leases and DNS names of all frameworks. The default is the empty state of a follower.
#[derive(Debug, Default)]
pub struct State {
    records: Records,
    leases: Leases,
    zones: Zones,
}

impl State {
    /// Creates an empty state in which each zone of `zone_owners`, a DNS label, belongs only to the
    /// given principal.
    pub fn new(zone_owners: BTreeMap<String, Principal>) -> State {
        State { zones: Zones::new(zone_owners), ..State::default() }
    }

    /// Applies a stored or committed record on a follower, and returns the record that it replaces.
    pub fn apply(&mut self, record: &StateRecord) -> Option<StateRecord> {
        self.records.apply(record)
    }

    /// Follows the core's frameworks and tasks, on followers and on the leader.
    pub fn observe(&mut self, change: &ViewChange) {
        self.zones.observe(&mut self.records, change);
    }

    /// Prepares a follower's state to answer calls. `counters` are those of the registry.
    pub fn lead(&mut self, now: Now, counters: &Counters) {
        self.records.restored_revision = counters.restored_revision;
        self.leases = Leases::starting_at(now);
        self.records.is_leader = true;

        self.zones.remove_orphans(&mut self.records);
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
        let Self { records, leases, zones } = self;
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
            response.network = records.network_settings().cloned();
        }

        match kind {
            // Fence a caller that needs or claims a lease, but lacks the current epoch.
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
                records.commit(namespace.principal, vec![delete(namespace.lease())])?;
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

    /// Returns the instances behind a name in a framework's zone.
    ///
    /// `locate` is [`Master::locate_task`](mezzo_master_core::Master::locate_task).
    /// `is_out_of_reach` returns true if the asking agent cannot reach a task's address on the
    /// cluster network.
    pub fn lookup<'a>(
        &self,
        request: LookupRequest,
        locate: impl Fn(&FrameworkId, &TaskId) -> Option<TaskLocation<'a>>,
        is_out_of_reach: impl Fn(&(FrameworkId, TaskId), IpAddr) -> bool,
    ) -> Vec<Instance> {
        names::lookup(&self.records, &self.zones, request, &locate, &is_out_of_reach)
    }

    /// Returns the records, in which the cluster network keeps its own state.
    pub fn records_mut(&mut self) -> &mut Records {
        &mut self.records
    }

    /// Like [`records_mut`](Self::records_mut), and also returns the zones.
    pub fn records_and_zones(&mut self) -> (&mut Records, &Zones) {
        (&mut self.records, &self.zones)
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
