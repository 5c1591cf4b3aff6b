//! Limits the memory that the images of each owner take.
//!
//! The configuration and the users of an image stay in memory, up to 768 KiB. Garbage collection cannot remove an image that is in
//! use, so without a limit the tasks of one owner could fill the agent's memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::image::{Image, ImageKey};
use crate::pull::PullError;
use crate::sync::WeakMap;

/// Memory for the images that one owner uses. A typical image takes a few KiB.
const OWNER_BYTES_MAX: usize = 32 << 20;

#[derive(Default)]
pub(crate) struct Budgets(WeakMap<String, Budget>);

#[derive(Default)]
struct Budget {
    bytes: AtomicUsize,
    /// All uses of an image by one owner share a charge.
    charges: WeakMap<ImageKey, Charge>,
}

/// The part of a budget that one image takes. Dropping it frees that part.
pub(crate) struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Budgets {
    /// Charges `owner` for `image` as long as the returned value or a clone exists. Fails if the owner's budget is used up.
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
