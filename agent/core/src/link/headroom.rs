//! [`Headroom`]: the resources that a launch may take ahead of the deferred messages.
//!
//! The master offers the result of an operation, such as UNRESERVE, before the agent has applied
//! the operation. A crash or a lost connection can drop the messages that still wait in the queue.
//! A launch that overtakes the queue must therefore fit the agent's resources both now and after
//! each queued message. Otherwise its task could run on resources that remain reserved.

use mezzo_types::Resources;

use super::dependencies::ResourceUse;

/// Tracks how deferred messages change and use the plain resources (see [`ResourceUse`]). Tracking
/// starts anew when a message enters the empty queue.
#[derive(Debug, Default)]
pub(super) struct Headroom {
    /// The resources that the agent has at every point: before, between and after the deferred
    /// operations.
    floor: Resources,
    /// The resources that the agent has in addition to `floor` after the last operation.
    released: Resources,
    /// The resources of the deferred launches.
    deferred: Resources,
    /// Upper bound of the resources of live tasks and executors. It is cached until the next
    /// deferred message is handled, because computing it visits every task.
    used: Option<Resources>,
}

impl Headroom {
    pub(super) fn new(total: &Resources) -> Self {
        Headroom { floor: total.clone(), ..Headroom::default() }
    }

    /// Accounts for a message that is deferred.
    pub(super) fn add(&mut self, usage: &ResourceUse) {
        match usage {
            ResourceUse::None => {}
            ResourceUse::Launch(resources) => self.deferred += resources,
            ResourceUse::Operation { consumed, converted } => {
                self.floor = self.floor.without(&consumed.without(&self.released));
                self.released = self.released.without(consumed);
                self.released += converted;
            }
        }
    }

    /// Accounts for a deferred message that has been handled.
    pub(super) fn remove(&mut self, usage: &ResourceUse) {
        self.used = None;
        if let ResourceUse::Launch(resources) = usage {
            self.deferred = self.deferred.without(resources);
        }
    }

    /// Accounts for a launch that overtakes the deferred messages. Returns `false`, and does not
    /// count the launch, if it needs resources that an operation releases. `used` returns the
    /// resources of live tasks and executors.
    pub(super) fn try_take(
        &mut self,
        wanted: &Resources,
        used: impl FnOnce() -> Resources,
    ) -> bool {
        // The master has checked that the launch fits after the last deferred operation. A kind of
        // resource that the operations do not release is at least as plentiful before that point,
        // so check only the released kinds.
        let uncertain =
            wanted.filter(|kind| self.released.iter().any(|released| released.is_alike(kind)));
        if !uncertain.is_empty() {
            let used = self.used.get_or_insert_with(used);
            if !self.floor.without(used).without(&self.deferred).contains(&uncertain) {
                return false;
            }
        }

        if let Some(used) = &mut self.used {
            *used += wanted;
        }
        true
    }
}
