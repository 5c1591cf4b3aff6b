//! The replicated records in memory, and the limits on their size.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use mezzo_limits::Budget;
use mezzo_master_core::{COMMAND_BYTES_MAX, Refusal};
use mezzo_proto::storage::v1::state_record::Value;
use mezzo_proto::storage::v1::{NameRecord, PutState, StateRecord};
use mezzo_proto::v1::master::NetworkSettings;
use mezzo_proto::v1::state::ClusterName;
use mezzo_types::Principal;
use prost::Message;

use crate::cluster_names::claim_bytes;
use crate::error::{StateError, at_most};
use crate::keys;

/// Maximum size of one principal's records: 26 KiB for each of 10,000 apps.
const PRINCIPAL_BYTES_MAX: usize = 256 << 20;
/// Maximum size of the records of all principals. Beyond a limit on size, a write that adds data
/// gets 413. Cluster names have limits of the same sizes, and count separately: about 1.5 KiB for
/// each instance of an app.
const TOTAL_BYTES_MAX: usize = 512 << 20;
/// Part of the total that only principals with at most [`SMALL_PRINCIPAL_BYTES`] may use, so that
/// two large principals cannot stop all other schedulers.
const RESERVE_BYTES: usize = 128 << 20;
const SMALL_PRINCIPAL_BYTES: usize = 32 << 20;
/// Estimated memory of a record beyond its encoding and the second copy of its key.
const RECORD_OVERHEAD_BYTES: usize = 256;
/// Maximum number of one principal's leases. Leases have a limit of their own, because a scheduler
/// whose store is full needs its lease to delete keys.
const LEASES_MAX: usize = 1024;
/// Maximum size of an atomic change. The rest of a command is for its framing.
const COMMIT_BYTES_MAX: usize = COMMAND_BYTES_MAX - 64;
/// Size of each [`Allowance`] of one principal for writes while the master's disk is full. Further
/// writes get 503, because the store keeps only a little space in reserve.
const FULL_DISK_BYTES_MAX: usize = 256 << 10;
/// Size at which a page of a list ends, so that one call cannot delay other calls for long.
const PAGE_BYTES: usize = 1 << 20;

/// An action for the master's shell.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// Append the command to the replicated log.
    Persist(PutState),
    /// End the subscriptions that the lease with this epoch fences, and wake the candidates that
    /// wait for it.
    LeaseEnded { epoch: u64 },
}

/// A kind of change that is stored even while the disk is full. Each kind has its own budget, so
/// that changing names cannot prevent an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Allowance {
    /// Leases, deletions and essential writes.
    Essential,
    Names,
}

#[derive(Debug)]
struct FullDisk {
    refusal: Refusal,
    /// The bytes written since the disk became full.
    written: Budget<(Option<Principal>, Allowance)>,
}

/// The replicated records by key. A write takes effect in memory at once, and queues an [`Effect`].
#[derive(Debug, Default)]
pub struct Records {
    by_key: BTreeMap<String, StateRecord>,
    bytes: Budget<Option<Principal>>,
    /// Cluster names have their own budget, so that they never keep a scheduler from storing its
    /// keys.
    cluster_name_bytes: Budget<Option<Principal>>,
    leases: Budget<Option<Principal>>,
    full_disk: Option<FullDisk>,
    effects: VecDeque<Effect>,
    /// The keys of the published names that this leader has written since the network last read
    /// them.
    changed_names: BTreeSet<String>,
    /// See `Counters.restored_revision`.
    pub(crate) restored_revision: u64,
    pub(crate) is_leader: bool,
}

/// Returns the record that sets `key`. `principal` is empty for the master's own records.
pub fn put(key: String, principal: &str, value: Value) -> StateRecord {
    StateRecord { key, principal: principal.to_owned(), value: Some(value) }
}

/// Returns the record that deletes `key`.
pub fn delete(key: String) -> StateRecord {
    StateRecord { key, ..StateRecord::default() }
}

impl Records {
    pub(crate) fn get(&self, key: &str) -> Option<&StateRecord> {
        self.by_key.get(key)
    }

    /// Returns the value under `key`.
    pub fn value(&self, key: &str) -> Option<&Value> {
        self.get(key)?.value.as_ref()
    }

    /// Returns the records whose keys start with `prefix` and are greater than `after`, in order.
    pub fn scan<'a>(
        &'a self,
        prefix: &'a str,
        after: &str,
    ) -> impl Iterator<Item = &'a StateRecord> + use<'a> {
        let start = if after < prefix { Bound::Included(prefix) } else { Bound::Excluded(after) };
        let records = self.by_key.range::<str, _>((start, Bound::Unbounded));
        records.map(|(_, record)| record).take_while(move |record| record.key.starts_with(prefix))
    }

    /// Returns the values of the records whose keys start with `prefix`.
    pub fn copy_values(&self, prefix: &str) -> Vec<Value> {
        self.scan(prefix, "").filter_map(|record| record.value.clone()).collect()
    }

    /// Returns the keys of the published names that have changed since the last call.
    pub fn take_changed_names(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.changed_names)
    }

    /// Returns the settings of the cluster network, or `None` while the network is off.
    pub fn network_settings(&self) -> Option<&NetworkSettings> {
        match self.value(keys::NETWORK)? {
            Value::Network(settings) => Some(settings),
            _ => None,
        }
    }

    /// Returns whether this master may write records.
    pub fn is_leader(&self) -> bool {
        self.is_leader
    }

    /// Returns `Counters.restored_revision`, which is 0 unless the masters were restored.
    pub fn restored_revision(&self) -> u64 {
        self.restored_revision
    }

    /// Returns the first page of [`scan`](Self::scan), and whether more records follow.
    pub(crate) fn page<'a>(&'a self, prefix: &'a str, after: &str) -> (Vec<&'a StateRecord>, bool) {
        let mut page = Vec::new();
        let mut bytes = 0;
        for record in self.scan(prefix, after) {
            if bytes >= PAGE_BYTES {
                return (page, true);
            }
            bytes += charged_bytes(record) + cluster_name_bytes(record);
            page.push(record);
        }
        (page, false)
    }

    /// Returns an unused version or epoch, and the record that marks it as used.
    pub(crate) fn next_revision(&self) -> (u64, StateRecord) {
        let last = match self.value(keys::REVISION) {
            Some(Value::Revision(last)) => *last,
            _ => 0,
        };
        let next = last.max(self.restored_revision) + 1;
        (next, put(keys::REVISION.to_owned(), "", Value::Revision(next)))
    }

    pub(crate) fn total_bytes(&self) -> usize {
        self.bytes.total()
    }

    pub(crate) fn set_shortage(&mut self, shortage: Option<Refusal>) {
        let written = self.full_disk.take().map(|full_disk| full_disk.written);
        let written = written.unwrap_or_else(|| Budget::per_holder(FULL_DISK_BYTES_MAX));
        self.full_disk = shortage.map(|refusal| FullDisk { refusal, written });
    }

    pub(crate) fn shortage(&self) -> Option<String> {
        self.full_disk.as_ref().map(|full_disk| full_disk.refusal.to_string())
    }

    /// Writes the records of a call atomically, if they are within the limits. Their keys must
    /// differ.
    pub(crate) fn commit(
        &mut self,
        principal: &str,
        records: Vec<StateRecord>,
    ) -> Result<(), StateError> {
        let adds_data = records.iter().any(|record| charged_bytes(record) > 0);
        self.commit_with((!adds_data).then_some(Allowance::Essential), principal, records)
    }

    /// Like [`commit`](Self::commit), but charges `allowance` while the disk is full.
    pub(crate) fn commit_with(
        &mut self,
        allowance: Option<Allowance>,
        principal: &str,
        records: Vec<StateRecord>,
    ) -> Result<(), StateError> {
        let principal = Principal::non_empty(principal);
        let command = PutState { records };
        let bytes = command.encoded_len();

        check_commit_size(bytes)?;
        self.check_growth(&principal, &command.records)?;
        if let Some(FullDisk { refusal, written }) = &mut self.full_disk
            && !allowance.is_some_and(|allowance| written.try_take(&(principal, allowance), bytes))
        {
            return Err(StateError::DiskFull(refusal.clone()));
        }

        self.write(command);
        Ok(())
    }

    /// Writes a setting that an operator has changed.
    ///
    /// # Errors
    /// The disk is full, or the record is too large.
    pub fn commit_setting(&mut self, record: StateRecord) -> Result<(), StateError> {
        self.commit_with(None, "", vec![record])
    }

    /// Writes a record on the master's own behalf, regardless of the limits. Does nothing on a
    /// follower.
    pub fn maintain(&mut self, record: StateRecord) {
        if self.is_leader {
            self.write(PutState { records: vec![record] });
        }
    }

    fn check_growth(
        &self,
        principal: &Option<Principal>,
        records: &[StateRecord],
    ) -> Result<(), StateError> {
        let growth = |measure: fn(&StateRecord) -> usize| {
            let replaced = records.iter().filter_map(|record| self.get(&record.key));
            records.iter().map(measure).sum::<usize>().saturating_sub(replaced.map(measure).sum())
        };
        if self.leases.usage(principal) + growth(lease_count) > LEASES_MAX {
            return Err(StateError::TooManyLeases(LEASES_MAX));
        }
        check_room(&self.bytes, principal, growth(charged_bytes))?;
        check_room(&self.cluster_name_bytes, principal, growth(cluster_name_bytes))
    }

    fn write(&mut self, command: PutState) {
        for record in &command.records {
            if record.key.starts_with(keys::NAMES) {
                self.changed_names.insert(record.key.clone());
            }
            if let Some(epoch) = self.apply(record).as_ref().and_then(epoch_of)
                && epoch_of(record) != Some(epoch)
            {
                self.effects.push_back(Effect::LeaseEnded { epoch });
            }
        }
        self.effects.push_back(Effect::Persist(command));
    }

    /// Changes a record in memory, and returns its predecessor.
    pub(crate) fn apply(&mut self, record: &StateRecord) -> Option<StateRecord> {
        let owner = Principal::non_empty(&record.principal);
        self.bytes.take(&owner, charged_bytes(record));
        self.cluster_name_bytes.take(&owner, cluster_name_bytes(record));
        self.leases.take(&owner, lease_count(record));

        let old = match record.value {
            Some(_) => self.by_key.insert(record.key.clone(), record.clone()),
            None => self.by_key.remove(&record.key),
        }?;

        let owner = Principal::non_empty(&old.principal);
        self.bytes.release(&owner, charged_bytes(&old));
        self.cluster_name_bytes.release(&owner, cluster_name_bytes(&old));
        self.leases.release(&owner, lease_count(&old));
        Some(old)
    }

    pub(crate) fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }
}

fn check_room(
    bytes: &Budget<Option<Principal>>,
    principal: &Option<Principal>,
    added: usize,
) -> Result<(), StateError> {
    let is_small = bytes.usage(principal) + added <= SMALL_PRINCIPAL_BYTES;
    let reserve = if is_small { 0 } else { RESERVE_BYTES };
    for (owner, used, max_bytes) in [
        ("this principal", bytes.usage(principal), PRINCIPAL_BYTES_MAX),
        ("all principals", bytes.total(), TOTAL_BYTES_MAX - reserve),
    ] {
        if added > 0 && used + added > max_bytes {
            return Err(StateError::Full { owner, max_bytes });
        }
    }
    Ok(())
}

pub(crate) fn check_commit_size(bytes: usize) -> Result<(), StateError> {
    at_most(COMMIT_BYTES_MAX, "bytes in one write", bytes)
}

/// Returns the size that a record counts against its principal's limit.
fn charged_bytes(record: &StateRecord) -> usize {
    let lists = match &record.value {
        Some(Value::Entry(_)) => 0,
        Some(Value::Name(name)) => name.name.as_ref().map_or(0, |name| {
            size_of_val(&name.task_ids[..])
                + size_of_val(&name.addresses[..])
                + size_of_val(&name.ports[..])
        }),
        _ => return 0,
    };
    let charged_separately: usize = cluster_names(record).iter().map(Message::encoded_len).sum();
    RECORD_OVERHEAD_BYTES + record.key.len() + record.encoded_len() + lists - charged_separately
}

fn cluster_name_bytes(record: &StateRecord) -> usize {
    cluster_names(record).iter().map(claim_bytes).sum()
}

fn cluster_names(record: &StateRecord) -> &[ClusterName] {
    match &record.value {
        Some(Value::Name(NameRecord { name: Some(name), .. })) => &name.cluster_names,
        _ => &[],
    }
}

fn epoch_of(record: &StateRecord) -> Option<u64> {
    match &record.value {
        Some(Value::Lease(lease)) => Some(lease.epoch),
        _ => None,
    }
}

fn lease_count(record: &StateRecord) -> usize {
    usize::from(epoch_of(record).is_some())
}
