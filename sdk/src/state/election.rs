//! The election of one leader among the copies of a scheduler.

use std::time::Duration;

use uuid::Uuid;

use super::lease::RENEWALS_PER_TTL;
use super::namespace::CALL_TIMEOUT;
use super::{Lease, Namespace, StateError};
use crate::v1::state::call::Call as Kind;
use crate::v1::state::{Acquire, GetLease};

/// Time by which a renewal must be late before the master probes the holder's machine.
const RENEWAL_GRACE_MS: u64 = 250;

/// A candidate for a namespace's lease. [`Namespace::election`] creates it.
#[derive(Debug)]
pub struct Election {
    namespace: Namespace,
    candidate: Acquire,
    /// Epoch of the lease that [`next`](Self::next) reported last, or 0.
    known_epoch: u64,
    /// Silence of the holder after which the master probes its machine; 0 for never.
    probe_after_ms: u64,
}

/// The outcome of an election.
#[derive(Debug)]
pub enum Role {
    /// This candidate leads.
    Leader(Lease),
    /// Another candidate leads.
    Standby {
        /// The leader's address.
        leader: String,
    },
}

impl Election {
    pub(super) fn new(namespace: Namespace, address: String, ttl: Duration) -> Self {
        let ttl_ms = ttl.as_millis().try_into().unwrap_or(u64::MAX);
        let candidate = Acquire { holder: Uuid::new_v4().to_string(), address, ttl_ms };
        Self { namespace, candidate, known_epoch: 0, probe_after_ms: 0 }
    }

    /// Takes over before the lease expires if the holder's machine is lost. This works if the
    /// holder's address is a `host:port` with the host of a master. A holder that is only slow
    /// keeps its lease for the full time.
    pub fn probe_holder(mut self) -> Self {
        self.probe_after_ms =
            self.candidate.ttl_ms / u64::from(RENEWALS_PER_TTL) + RENEWAL_GRACE_MS;
        self
    }

    /// Takes the lease if it is free, and returns this candidate's role. Later calls first wait
    /// until the lease is released, expires or has a new holder. Also waits while no master leads.
    /// Cancel-safe.
    ///
    /// # Errors
    /// The masters refuse the candidate, for example because it lacks the permission `store_state`.
    pub async fn next(&mut self) -> Result<Role, StateError> {
        let ttl = Duration::from_millis(self.candidate.ttl_ms);
        loop {
            let acquire = Kind::Acquire(self.candidate.clone());
            let mut response = self.namespace.call_until_answered(acquire, CALL_TIMEOUT).await?;
            if let Some(lease) =
                response.lease.take().filter(|lease| lease.epoch != self.known_epoch)
            {
                self.known_epoch = lease.epoch;
                if lease.holder != self.candidate.holder {
                    return Ok(Role::Standby { leader: lease.address });
                }

                // Continue under a new id, so that the next call does not renew a lease that the
                // application has dropped.
                self.candidate.holder = Uuid::new_v4().to_string();
                let namespace = self.namespace.with_epoch(lease.epoch);
                return Ok(Role::Leader(Lease::new(
                    namespace,
                    ttl,
                    lease.restored_version,
                    response,
                )));
            }

            // The master answers as soon as the lease changes. The limit on the wait only detects a
            // hung master.
            let wait = GetLease {
                known_epoch: self.known_epoch,
                wait_ms: self.candidate.ttl_ms,
                probe_after_ms: self.probe_after_ms,
            };
            match self.namespace.call_once(Kind::GetLease(wait), ttl + CALL_TIMEOUT).await {
                Err(error) if !error.is_temporary() => return Err(error),
                // After a failover, the next `Acquire` finds the new leader.
                Ok(_) | Err(_) => {}
            }
        }
    }
}
