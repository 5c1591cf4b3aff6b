//! Unclaimed frameworks: an agent reported them, and no scheduler has subscribed with their id yet.
//!
//! Agents report such frameworks after a restore from a backup. A compromised agent can also invent
//! them, with any failover timeout. The master therefore keeps an unclaimed framework only while it
//! has tasks, executors or pending operations.

use mezzo_proto::storage::v1::RemoveFramework;
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_types::{FrameworkId, Now};

use super::Framework;
use crate::effect::ViewChange;
use crate::master::Master;
use crate::timers::Timer;

/// Registration time of an unclaimed framework, in memory and in the registry.
pub(super) const NEVER_SUBSCRIBED: i64 = 0;

impl Framework {
    pub(super) fn is_unclaimed(&self) -> bool {
        self.registered_unix_ns == NEVER_SUBSCRIBED
    }
}

impl Master {
    /// Forgets the unclaimed frameworks that have no tasks, executors or pending operations left.
    pub(crate) fn prune_unclaimed_frameworks(&mut self, now: Now) {
        let is_idle = |framework: &&Framework| {
            framework.tasks().is_empty() && self.is_framework_idle(framework)
        };
        let idle = self.frameworks.unclaimed().filter(is_idle);
        for id in Vec::from_iter(idle.map(|framework| framework.id.clone())) {
            self.forget_framework(now, id);
        }
    }

    /// Removes an idle, unclaimed framework without banning its id. The framework may be genuine,
    /// so its scheduler may still subscribe, and another agent may still report its tasks.
    fn forget_framework(&mut self, now: Now, id: FrameworkId) {
        let Some(framework) = self.frameworks.remove(&id) else { return };
        self.frameworks.unban(&id);
        if let Some(due) = framework.failover_due_ns {
            self.timers.cancel(due, Timer::Failover(id.clone()));
        }

        let remove = RemoveFramework { framework_id: id.to_string() };
        self.output.persist(CommandKind::RemoveFramework(remove));
        let operations: Vec<_> = framework.operations.iter().copied().collect();
        self.release_operations(&id, &operations);

        self.allocator.remove_framework(&id);
        self.statistics.forget_framework(&id);
        self.output.view(ViewChange::FrameworkCompleted { id, unix_ns: now.unix_ns });
    }
}
