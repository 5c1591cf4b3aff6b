//! [`Orphans`]: containers that the restarted agent found on the host, but that have no valid
//! checkpoint record.

use std::collections::BTreeSet;

use mezzo_types::ContainerId;

use crate::effect::{Change, Effect};
use crate::output::Output;

/// The orphans (containers without a valid checkpoint record) that are still being destroyed.
#[derive(Debug, Default)]
pub(crate) struct Orphans(BTreeSet<ContainerId>);

impl Orphans {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn destroy(&mut self, id: &ContainerId, output: &mut Output) {
        self.0.insert(id.clone());
        output.when_durable(|after| Effect::Destroy { container: id.clone(), after });
    }

    /// Forgets an orphan (a container without a valid checkpoint record) after it was destroyed.
    /// Also emits `DeleteContainer`, because that change makes the containerizer drop its own state
    /// of the container.
    pub(super) fn remove(&mut self, id: &ContainerId, output: &mut Output) {
        self.0.remove(id);
        output.persist(vec![Change::DeleteContainer(id.clone())]);
    }
}
