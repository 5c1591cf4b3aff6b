//! Asks the master about the launches and operations that may have been lost.

use std::time::Duration;

use mezzo_toolkit::calls;
use mezzo_types::AgentId;

use super::Service;
use crate::context::Context;
use crate::ids::{OperationId, VolumeOperation};
use crate::node::Volume;

/// Time after which the master is asked about an outstanding effect.
const AUDIT_INTERVAL: Duration = Duration::from_secs(15);

impl Service {
    /// Asks about the effects that are outstanding. A service whose nodes all run sets no timer.
    pub(super) fn audit(&mut self, cx: &mut Context) {
        let is_settled = !self.needs_offers()
            && self.unsettled_tasks().is_empty()
            && self.unsettled_volumes().is_empty();
        if is_settled {
            self.session.audit_at_ns = None;
            return;
        }

        if self.session.audit_at_ns.take_if(|deadline| cx.now.reached(*deadline)).is_some() {
            self.ask_master(cx);
        }
        cx.wake_at(*self.session.audit_at_ns.get_or_insert(cx.now.plus(AUDIT_INTERVAL)));
    }

    fn ask_master(&self, cx: &mut Context) {
        if self.needs_offers() {
            cx.engine.demands.revive(&self.role());
        }
        for (task, agent) in self.unsettled_tasks() {
            cx.engine.reconcile(cx.now, task.into(), agent.clone());
        }

        for volume in self.unsettled_volumes() {
            let operation = VolumeOperation::Create;
            let id = OperationId { service: self.name(), operation, volume: volume.id };
            cx.call(calls::reconcile_operation(id.to_proto(), &volume.agent.id));
        }
        // An abandoned task may still hold a doomed volume.
        if !self.doomed.is_empty() {
            cx.engine.search.start_soon(cx.now);
        }
    }

    fn unsettled_tasks(&self) -> Vec<(&str, &AgentId)> {
        let mut tasks = Vec::new();
        for node in self.nodes.values() {
            let Some(agent) = node.agent() else { continue };
            for (id, task) in node.tasks() {
                if !task.is_confirmed || !task.is_running() {
                    tasks.push((id.as_str(), agent));
                }
            }
        }
        tasks
    }

    /// Returns the volumes without a task. Only a question reveals that their agents are gone.
    fn unsettled_volumes(&self) -> Vec<&Volume> {
        let mut volumes = Vec::new();
        for node in self.nodes.values() {
            volumes.extend(&node.replacement);
            if node.pod.is_none() && !self.is_deleted() {
                volumes.extend(&node.volume);
            }
        }

        volumes.extend(&self.doomed);
        volumes.retain(|volume| !volume.is_lost);
        volumes
    }
}
