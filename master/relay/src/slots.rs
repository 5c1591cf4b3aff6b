//! Limits the number of open requests, each of which holds a connection and its buffers.

use std::sync::Arc;

use mezzo_limits::Budget;
use parking_lot::Mutex;

use crate::RelayError;

/// Maximum number of open relayed requests. A further request gets 503, and `mezzo` then tries the
/// agent's own port.
const REQUESTS_MAX: usize = 2048;
/// Maximum number of the open relayed requests of one principal. A follower counts per IP address.
const REQUESTS_PER_CALLER_MAX: usize = 512;

/// The number of open requests of each caller.
#[derive(Debug, Clone)]
pub struct Slots(Arc<Mutex<Budget<String>>>);

/// Counts one request until it is dropped.
#[derive(Debug)]
pub struct Slot {
    slots: Slots,
    caller: String,
}

impl Slots {
    pub(crate) fn new() -> Self {
        Self::with_limits(REQUESTS_MAX, REQUESTS_PER_CALLER_MAX)
    }

    /// Creates slots with the limits of [`Budget::shared`].
    pub fn with_limits(max: usize, max_per_caller: usize) -> Self {
        Self(Arc::new(Mutex::new(Budget::shared(max, max_per_caller))))
    }

    /// Fails instead of waiting, because a stream can keep its slot for days.
    ///
    /// # Errors
    /// The caller has too many open requests.
    pub fn take(&self, caller: Option<String>) -> Result<Slot, RelayError> {
        let caller = caller.unwrap_or_default();
        if !self.0.lock().try_take(&caller, 1) {
            return Err(RelayError::TooManyRequests);
        }
        Ok(Slot { slots: self.clone(), caller })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.slots.0.lock().release(&self.caller, 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caller_at_its_limit_leaves_slots_for_other_callers() {
        let slots = Slots::new();
        let mut taken = Vec::from_iter(std::iter::from_fn(|| slots.take(None).ok()));
        assert_eq!(taken.len(), REQUESTS_PER_CALLER_MAX);
        assert!(slots.take(Some("ops".to_owned())).is_ok());
        taken.pop();
        assert!(slots.take(None).is_ok());
    }
}
