//! The memory budget shared by large requests. Each large body reserves its memory in the budget;
//! that reservation is called a *charge*. Small bodies are not charged.
//!
//! Do not charge a response: its client could keep the memory reserved by not reading. The module
//! `unread_responses` limits the memory of responses.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::limits::FREE_BYTES;
use crate::memory::stalled_bodies::{Loan, Loans};

/// Number of bytes that one semaphore permit stands for. A semaphore acquires at most `u32::MAX`
/// permits at once, too few to use a permit per byte.
const PAGE: usize = 4096;

/// Maximum time to wait for memory, and the interval between attempts. During the wait, other
/// bodies may finish, or stall for long enough to be aborted.
const MAX_WAIT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// A memory budget for all large requests, shared by its clones.
#[derive(Debug, Clone)]
pub struct Budget {
    pages: Arc<Semaphore>,
    bytes: usize,
    loans: Loans,
}

/// A reservation of memory in a [`Budget`]. Dropping the charge returns the memory to the budget.
#[derive(Debug, Default)]
pub struct Charge {
    bytes: usize,
    pages: Option<OwnedSemaphorePermit>,
}

/// The error for a reservation that does not fit in the budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the server is busy: requests in progress have reached the limit of {limit} bytes of memory; \
     try again"
)]
pub struct BudgetExhausted {
    limit: usize,
}

impl From<BudgetExhausted> for Status {
    fn from(error: BudgetExhausted) -> Self {
        Status::resource_exhausted(error.to_string())
    }
}

impl Budget {
    pub fn new(bytes: usize) -> Budget {
        Budget { pages: Arc::new(Semaphore::new(bytes / PAGE)), bytes, loans: Loans::default() }
    }

    /// Reserves `bytes` without waiting. Aborts stalled bodies if that frees enough memory.
    ///
    /// # Errors
    /// The budget is exhausted.
    pub fn charge(&self, bytes: usize) -> Result<Charge, BudgetExhausted> {
        if bytes <= FREE_BYTES {
            return Ok(Charge { bytes, pages: None });
        }
        let exhausted = BudgetExhausted { limit: self.bytes };
        let pages = u32::try_from(bytes.div_ceil(PAGE)).map_err(|_| exhausted)?;
        let take = || Arc::clone(&self.pages).try_acquire_many_owned(pages);
        let missing = || (pages as usize).saturating_sub(self.pages.available_permits()) * PAGE;
        let permit =
            take().or_else(|error| if self.loans.reclaim(missing()) { take() } else { Err(error) });
        Ok(Charge { bytes, pages: Some(permit.map_err(|_| exhausted)?) })
    }

    /// Lets other requests reclaim the memory of a body that has been waiting for data since
    /// `since`. Wakes `reader` if a request takes the memory.
    pub(crate) fn lend(&self, charge: Charge, since: Instant, reader: &Waker) -> Loan {
        self.loans.lend(charge, since, reader)
    }
}

impl Charge {
    /// Returns the requested size in bytes if it was small enough to be exempt from the budget.
    /// Otherwise returns 0.
    pub fn uncounted(&self) -> usize {
        if self.pages.is_none() { self.bytes } else { 0 }
    }

    /// Returns the number of bytes that this charge reserves.
    pub(crate) fn reserved_bytes(&self) -> usize {
        self.pages.as_ref().map_or(0, |pages| pages.num_permits() * PAGE)
    }

    /// Grows the charge to at least `bytes`. Waits briefly if the budget is exhausted.
    ///
    /// # Errors
    /// The budget stays exhausted. The charge is unchanged.
    pub(crate) async fn grow(
        &mut self,
        budget: &Budget,
        bytes: usize,
    ) -> Result<(), BudgetExhausted> {
        if bytes > self.bytes {
            // Double the charge, so that a body with many small chunks is charged only a few times.
            let new_bytes = bytes.max(2 * self.bytes);
            let deadline = Instant::now() + MAX_WAIT;
            *self = loop {
                let may_wait = new_bytes <= budget.bytes && Instant::now() < deadline;
                match budget.charge(new_bytes) {
                    Err(_) if may_wait => sleep(RETRY_INTERVAL).await,
                    charge => break charge?,
                }
            };
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn large_charge_is_held_until_dropped() {
        let budget = Budget::new(1024 * 1024);
        let first = budget.charge(700_000).expect("room");
        let error = budget.charge(700_000).expect_err("the charge should exceed the budget");
        assert!(error.to_string().contains("1048576 bytes"), "{error}");

        let mut small_charge = budget.charge(FREE_BYTES).expect("free");
        small_charge.grow(&budget, FREE_BYTES + 1).await.expect("a small charge fits");
        small_charge.grow(&budget, 1_000_000).await.expect_err("a large charge should not fit");

        drop(first);
        small_charge.grow(&budget, 500_000).await.expect("room");

        drop(small_charge);
        budget.charge(1024 * 1024).expect("the whole budget is free");
        budget.charge(usize::MAX).expect_err("the charge should exceed the whole budget");
    }
}
