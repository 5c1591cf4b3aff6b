//! Limits the memory that each tenant's images take. A tenant is identified by
//! `PullRequest::owner`.
//!
//! An image's configuration, `/etc/passwd` and `/etc/group` stay in memory, up to 768 KiB in total.
//! Garbage collection cannot remove an image that is in use, so without a limit the tasks of one
//! tenant could fill the agent's memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::image::{Image, ImageKey};
use crate::pull::PullError;
use crate::sync::WeakMap;

/// Maximum memory of all images that one tenant uses. A typical image takes a few KiB. Beyond the
/// limit, the task fails.
const OWNER_BYTES_MAX: usize = 32 << 20;
/// Maximum memory of the images that one top-level role of a tenant uses. The rest is left for the
/// other roles.
const ROLE_BYTES_MAX: usize = 24 << 20;

#[derive(Default)]
pub(crate) struct Budgets {
    owners: WeakMap<String, Budget>,
    /// Budgets by owner and top-level role.
    roles: WeakMap<(String, String), Budget>,
}

#[derive(Default)]
struct Budget {
    bytes: AtomicUsize,
    /// The memory reserved for each image that the tenant uses. An image counts once, however many
    /// tasks use it.
    charges: WeakMap<ImageKey, Charge>,
}

/// A reservation of one image's memory in a tenant's budget. Dropping this value releases the
/// reservation.
pub(crate) struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Budgets {
    /// Counts the memory of `image` against the budgets of `owner` and of its top-level role
    /// `role`, until the returned image and its clones are dropped. Fails if a budget would be
    /// exceeded.
    pub(crate) fn charge(&self, owner: &str, role: &str, image: Image) -> Result<Image, PullError> {
        let charges = self.reserve(owner, role, &image.content.key, image.content.memory_bytes)?;
        Ok(Image { _charge: Some(charges), ..image })
    }

    fn reserve(
        &self,
        owner: &str,
        role: &str,
        image: &ImageKey,
        bytes: usize,
    ) -> Result<[Arc<Charge>; 2], PullError> {
        let exceeded = |holder, limit_bytes| PullError::TooManyImages { holder, limit_bytes };
        let of_role =
            self.roles.share((owner.to_owned(), role.to_owned()), |_| true, Budget::default);
        let of_owner = self.owners.share(owner.to_owned(), |_| true, Budget::default);
        Ok([
            of_role
                .reserve(image, bytes, ROLE_BYTES_MAX)
                .ok_or(exceeded("role", ROLE_BYTES_MAX))?,
            of_owner
                .reserve(image, bytes, OWNER_BYTES_MAX)
                .ok_or(exceeded("principal", OWNER_BYTES_MAX))?,
        ])
    }
}

impl Budget {
    /// Returns `None` if the image is not counted yet and does not fit into `limit_bytes`.
    fn reserve(
        self: Arc<Self>,
        image: &ImageKey,
        bytes: usize,
        limit_bytes: usize,
    ) -> Option<Arc<Charge>> {
        let mut is_exceeded = false;
        let create = || {
            is_exceeded = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > limit_bytes;
            Charge { budget: Arc::clone(&self), bytes }
        };
        let charge = self.charges.share(image.clone(), |_| true, create);
        (!is_exceeded).then_some(charge)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.budget.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::digest::Digest;

    #[test]
    fn role_leaves_memory_for_other_roles_within_the_limit_of_the_owner() {
        let budgets = Budgets::default();
        let reserve = |role: &str, number: usize| {
            let key = ImageKey { location: format!("{role}/{number}"), digest: Digest::MIN };
            budgets.reserve("marathon", role, &key, 1 << 20).ok()
        };
        let fill = |role| Vec::from_iter((0..100).map_while(|number| reserve(role, number)));
        let held = ["shop", "bank", "more"].map(fill);
        assert_eq!(held.each_ref().map(Vec::len), [24, 8, 0]);
    }
}
