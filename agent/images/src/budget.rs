//! Limits the memory that each tenant's images take. A tenant is identified by `PullRequest::owner`.
//!
//! An image's configuration, `/etc/passwd` and `/etc/group` stay in memory, up to 768 KiB in total. Garbage collection
//! cannot remove an image that is in use, so without a limit the tasks of one tenant could fill the agent's memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::image::{Image, ImageKey};
use crate::pull::PullError;
use crate::sync::WeakMap;

/// Maximum memory of all images that one tenant uses. A typical image takes a few KiB.
const OWNER_BYTES_MAX: usize = 32 << 20;

#[derive(Default)]
pub(crate) struct Budgets(WeakMap<String, Budget>);

#[derive(Default)]
struct Budget {
    bytes: AtomicUsize,
    /// The memory reserved for each image that the tenant uses. An image counts once, however many tasks use it.
    charges: WeakMap<ImageKey, Charge>,
}

/// A reservation of one image's memory in a tenant's budget. Dropping this value releases the reservation.
pub(crate) struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Budgets {
    /// Counts the memory of `image` against the budget of the tenant `owner`, until the returned image and its clones
    /// are dropped. Fails if the tenant's budget would be exceeded.
    pub(crate) fn charge(&self, owner: String, image: Image) -> Result<Image, PullError> {
        let budget = self.0.share(owner, |_| true, Budget::default);
        let mut is_exceeded = false;
        let create = || {
            let bytes = image.content.memory_bytes;
            is_exceeded =
                budget.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > OWNER_BYTES_MAX;
            Charge { budget: Arc::clone(&budget), bytes }
        };
        let charge = budget.charges.share(image.content.key.clone(), |_| true, create);
        if is_exceeded {
            return Err(PullError::TooManyImages { limit_bytes: OWNER_BYTES_MAX });
        }
        Ok(Image { _charge: Some(charge), ..image })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.budget.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
