//! Leases, with which the copies of a scheduler elect their leader.
//!
//! Safety does not depend on clocks: an epoch is valid until a record in the log ends it. Time only
//! decides when another candidate may write that record. Renewals are therefore not replicated, and
//! a new leading master restarts all timers.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use mezzo_proto::storage::v1::LeaseRecord;
use mezzo_proto::storage::v1::state_record::Value;
use mezzo_proto::v1::state::{Acquire, Lease};
use mezzo_types::Now;

use crate::error::{StateError, at_most, require};
use crate::keys::Namespace;
use crate::records::{Records, put};

/// Valid lifetimes. A shorter lease would expire during ordinary pauses of its holder.
const TTL_MS: RangeInclusive<u64> = 1000..=3_600_000;
/// Maximum length of a holder's id and of its address; enough for a URL with the longest host name.
const TEXT_BYTES_MAX: usize = 512;

/// The timers of the leases.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    /// Monotonic time at which this master became the leader.
    elected_ns: u64,
    /// Monotonic time of the last renewal since then, by epoch.
    renewed_ns: BTreeMap<u64, u64>,
}

/// Returns a namespace's lease, even if it has expired.
///
/// A restore voids all leases, because their holders remember writes that the backup lacks.
pub(crate) fn stored<'a>(records: &'a Records, namespace: &Namespace) -> Option<&'a LeaseRecord> {
    match records.value(&namespace.lease())? {
        Value::Lease(lease) if lease.epoch > records.restored_revision => Some(lease),
        _ => None,
    }
}

impl Leases {
    pub(crate) fn starting_at(now: Now) -> Self {
        Self { elected_ns: now.mono_ns, renewed_ns: BTreeMap::new() }
    }

    /// Returns a namespace's lease, unless it has expired.
    pub(crate) fn held(&self, now: Now, records: &Records, namespace: &Namespace) -> Option<Lease> {
        let LeaseRecord { epoch, holder, address, ttl_ms, .. } =
            stored(records, namespace)?.clone();
        let ms_since = |time_ns: u64| now.mono_ns.saturating_sub(time_ns) / 1_000_000;
        let silent_ms = self.renewed_ns.get(&epoch).copied().map(ms_since);
        let remaining_ms = ttl_ms.saturating_sub(silent_ms.unwrap_or(ms_since(self.elected_ns)));
        let restored_version = records.restored_revision;
        let lease = Lease { epoch, holder, address, remaining_ms, restored_version, silent_ms };
        (remaining_ms > 0).then_some(lease)
    }

    /// Gives the lease to a candidate, unless another candidate holds it. A repeated call renews
    /// the lease.
    pub(crate) fn acquire(
        &mut self,
        now: Now,
        records: &mut Records,
        namespace: &Namespace,
        Acquire { holder, address, ttl_ms }: Acquire,
    ) -> Result<(), StateError> {
        require(TTL_MS.contains(&ttl_ms), "ttl_ms", "must be between 1000 and 3600000")?;
        require(!holder.is_empty(), "holder", "must be unique, such as a random UUID")?;
        at_most(TEXT_BYTES_MAX, "bytes in the holder", holder.len())?;
        at_most(TEXT_BYTES_MAX, "bytes in the address", address.len())?;

        match self.held(now, records, namespace) {
            Some(lease) if lease.holder == holder => self.renew(now, lease.epoch),
            Some(_) => {}
            None => {
                let (epoch, revision) = records.next_revision();
                let lease =
                    LeaseRecord { epoch, holder, address, ttl_ms, ..LeaseRecord::default() };
                let lease = put(namespace.lease(), namespace.principal, Value::Lease(lease));
                records.commit(namespace.principal, vec![lease, revision])?;
                self.renew(now, epoch);
            }
        }
        Ok(())
    }

    pub(crate) fn renew(&mut self, now: Now, epoch: u64) {
        self.renewed_ns.insert(epoch, now.mono_ns);
    }

    pub(crate) fn forget(&mut self, epoch: u64) {
        self.renewed_ns.remove(&epoch);
    }
}
