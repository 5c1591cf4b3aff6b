//! Instances that already run on an agent with a problem.
//!
//! An instance that is bound to its agent has no other place to go, so it starts again whenever the
//! agent accepts the launch: on a broken network, and with volumes also on a full disk.
//!
//! An update that stops an instance first counts on that instance's room for the replacement. If
//! the problem keeps the replacement away, the update leaves the instance running. Otherwise even
//! the rollback could not start.

use mezzo_toolkit::Mismatch;
use mezzo_types::NetworkMode;

use super::Workload;
use super::slots::Slots;
use super::target::{Kind, Mark, active};
use crate::Instance;
use crate::context::Context;

/// Returns the problem for which an instance, or its replacement, cannot start on the instance's
/// agent.
pub(super) fn restart_obstacle(
    slots: &Slots,
    instance: &Instance,
    cx: &Context,
) -> Option<Mismatch> {
    let agent = &instance.agent.id;
    let target = slots.target();
    // An instance that leaves its agent does not count on that agent's room.
    if instance.is_resident()
        || instance.evacuating
        || cx.engine.conditions().get(agent).problems.is_empty()
    {
        return None;
    }
    let network = if target.is_pinned() { NetworkMode::None } else { target.app.task_network() };
    cx.engine.conditions().check(agent, &network)
}

impl Workload {
    /// Describes the first instance whose update waits for the repair of its agent, unless other
    /// instances are starting.
    pub fn postponed_update_phrase(&self, cx: &Context) -> Option<String> {
        if self.instances.count(Mark::Current) > self.instances.count(Mark::Done) {
            return None;
        }

        let slots = [Mark::Replaceable, Mark::Recovering].map(|mark| self.instances.marked(mark));
        let mut outdated =
            slots.into_iter().flatten().flat_map(|key| active(self.instances.slot(key)));
        let (instance, problem) = outdated.find_map(|instance| {
            Some((instance, restart_obstacle(&self.instances, instance, cx)?))
        })?;

        let index = instance.index;
        let host = &instance.agent.hostname;
        let mut phrase = format!(
            "instance {index} keeps running, because it could not start again on {host}: {problem}"
        );
        if self.kind() == Kind::Movable {
            // A pod's instance has several tasks.
            let command = if instance.app.is_pod() {
                format!("mezzo drain {}", instance.agent.id)
            } else {
                format!("mezzo kill {}", instance.task_id())
            };
            phrase += &format!("; if another agent has room, move the instance with `{command}`");
        }
        Some(phrase)
    }
}
