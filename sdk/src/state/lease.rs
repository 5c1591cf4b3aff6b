//! A held lease, and its renewal.

use std::ops::Deref;
use std::time::Duration;

use tokio::sync::watch;

use super::namespace::CALL_TIMEOUT;
use super::{Entry, Namespace, StateError};
use crate::v1::master::NetworkSettings;
use crate::v1::state::call::Call as Kind;
use crate::v1::state::{Fence, Release, Renew, Response};

/// Number of renewals per lifetime. Each also times out after this fraction, which leaves time to
/// find another master.
pub(super) const RENEWALS_PER_TTL: u32 = 4;

/// The lease of a namespace. It renews itself until its last clone is dropped.
///
/// The lease has the methods of [`Namespace`]. They wait while no master leads or the master's disk
/// is full, apply each write exactly once, and fail with [`StateError::Fenced`] once the lease has
/// ended.
#[derive(Debug, Clone)]
pub struct Lease {
    namespace: Namespace,
    /// Gets the response to each renewal. Closes when the renewals end.
    renewals: watch::Receiver<Response>,
    restored_version: u64,
}

impl Lease {
    pub(super) fn new(
        namespace: Namespace,
        ttl: Duration,
        restored_version: u64,
        acquisition: Response,
    ) -> Self {
        let (holders, renewals) = watch::channel(acquisition);
        let renewing =
            renew_until_refused(namespace.clone(), ttl / RENEWALS_PER_TTL, holders.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = renewing => {}
                () = holders.closed() => {}
            }
        });
        Self { namespace, renewals, restored_version }
    }

    /// Returns the epoch, which is higher than the epochs of all earlier holders.
    pub fn epoch(&self) -> u64 {
        self.namespace.fence.epoch
    }

    /// Returns whether `entry` was last written before the masters were restored from a backup.
    /// Later values of the entry may then be lost.
    pub fn predates_restore(&self, entry: &Entry) -> bool {
        entry.version <= self.restored_version
    }

    /// Waits until the masters refuse a renewal. A holder that reaches no master cannot know
    /// whether it still leads, and keeps waiting; fencing makes that safe. Cancel-safe.
    pub async fn lost(&self) {
        self.renewals.clone().wait_for(|_| false).await.ok();
    }

    /// Waits for a renewal that this clone has not reported yet; for ever if the lease is lost.
    /// Cancel-safe.
    pub async fn renewed(&mut self) {
        if self.renewals.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns the leading master's description of its full disk, as of the latest renewal.
    pub fn disk_shortage(&self) -> Option<String> {
        self.renewals.borrow().disk_shortage.clone()
    }

    /// Returns the settings of the cluster network as of the latest renewal, or `None` if the
    /// network is off.
    pub fn cluster_network(&self) -> Option<NetworkSettings> {
        self.renewals.borrow().network.clone()
    }

    /// Frees the lease, so that a standby takes over at once.
    ///
    /// # Errors
    /// No master leads. The lease then expires after its last clone is dropped.
    pub async fn release(&self) -> Result<(), StateError> {
        match self.namespace.call_once(Kind::Release(Release {}), CALL_TIMEOUT).await {
            Ok(_) | Err(StateError::Fenced { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn fence(&self) -> Fence {
        self.namespace.fence.clone()
    }
}

impl Deref for Lease {
    type Target = Namespace;

    fn deref(&self) -> &Namespace {
        &self.namespace
    }
}

async fn renew_until_refused(
    namespace: Namespace,
    interval: Duration,
    holders: watch::Sender<Response>,
) {
    loop {
        tokio::time::sleep(interval).await;
        let renewal = namespace.call_until_answered(Kind::Renew(Renew {}), interval).await;
        let Ok(renewal) = renewal else { return };
        holders.send_replace(renewal);
    }
}
