//! The limit on unfinished calls.

use std::collections::HashMap;
use std::sync::Arc;

use mezzo_limits::Shares;
use mezzo_types::top_level_role;
use parking_lot::Mutex;

use super::error::PrepareError;

/// Maximum number of unfinished calls of one principal. It is half of a connection's HTTP/2
/// streams, so slow downloads cannot keep a scheduler from renewing its lease. The roles get shares
/// of this number, and further calls get `UNAVAILABLE`.
const CALLS_MAX: usize = 512;

/// The shares of the top-level roles, for each principal with unfinished calls.
#[derive(Debug, Clone, Default)]
pub(super) struct Slots(Arc<Mutex<HashMap<String, Shares<String>>>>);

/// Counts one call until it is dropped.
pub(super) struct Slot {
    slots: Slots,
    principal: String,
    role: String,
}

impl Slots {
    pub(super) fn take(&self, principal: &str, role: &str) -> Result<Slot, PrepareError> {
        let role = top_level_role(role).to_owned();
        let mut principals = self.0.lock();
        let shares =
            principals.entry(principal.to_owned()).or_insert_with(|| Shares::new(CALLS_MAX));

        if !shares.try_take(&role, 1) {
            return Err(PrepareError::Busy { count: shares.usage(&role), role });
        }
        Ok(Slot { slots: self.clone(), principal: principal.to_owned(), role })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut principals = self.slots.0.lock();
        let Some(shares) = principals.get_mut(&self.principal) else { return };
        shares.release(&self.role, 1);
        if shares.total() == 0 {
            principals.remove(&self.principal);
        }
    }
}
