//! The master's lists of agents and quotas, for the trials of plans and the choice of volumes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use mezzo_apps_core::Listing;
use mezzo_sdk::{Master, OperatorError};
use tokio::sync::Mutex;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::{Instant, timeout};

use crate::leader::quotas::{self, QuotaError};

/// Maximum time for which a request waits for the lists. A dry run then accepts the apps with a
/// warning.
const LISTING_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub(crate) enum ListingError {
    #[error("the master did not answer within {} s", LISTING_TIMEOUT.as_secs())]
    Timeout,
    #[error(transparent)]
    Agents(#[from] OperatorError),
    #[error(transparent)]
    Quotas(#[from] QuotaError),
    #[error(transparent)]
    Interrupted(#[from] JoinError),
}

/// Asks the master for one listing at a time, because a large cluster has megabytes of agents.
#[derive(Default)]
pub(crate) struct Listings {
    /// The last listing while a request uses it, and the time of its question.
    last: Mutex<Option<(Instant, Weak<Listing>)>>,
}

impl Listings {
    /// Returns a listing that is newer than this call. Requests that wait together share it.
    pub(crate) async fn get(&self, master: &Master) -> Result<Arc<Listing>, ListingError> {
        timeout(LISTING_TIMEOUT, self.share(master)).await.map_err(|_| ListingError::Timeout)?
    }

    async fn share(&self, master: &Master) -> Result<Arc<Listing>, ListingError> {
        let called_at = Instant::now();
        let mut last = self.last.lock().await;
        if let Some((asked_at, listing)) = &*last
            && *asked_at >= called_at
            && let Some(listing) = listing.upgrade()
        {
            return Ok(listing);
        }

        let asked_at = Instant::now();
        let agents = master.agents().await?;
        let quotas = quotas::read(master).await?;
        let listing = Arc::new(spawn_blocking(move || Listing::new(agents, quotas)).await?);

        *last = Some((asked_at, Arc::downgrade(&listing)));
        Ok(listing)
    }
}
