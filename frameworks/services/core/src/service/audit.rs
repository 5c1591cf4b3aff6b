//! Repeats the calls that may have been lost.

use std::time::Duration;

use mezzo_proto::v1::scheduler::Call;
use mezzo_toolkit::calls;

use super::Service;
use crate::context::Context;
use crate::ids::{OperationId, VolumeOperation};
use crate::node::Volume;

/// Time after which an unanswered call is repeated.
const AUDIT_INTERVAL: Duration = Duration::from_secs(15);

impl Service {
    /// Repeats the calls whose effects are outstanding. A service whose nodes all run sets no
    /// timer.
    pub(super) fn audit(&mut self, cx: &mut Context) {
        let calls = self.outstanding_calls();
        if calls.is_empty() {
            self.session.audit_at_ns = None;
            return;
        }
        if self.session.audit_at_ns.take_if(|deadline| cx.now.reached(*deadline)).is_some() {
            for call in calls {
                cx.call(call);
            }
        }
        cx.wake_at(*self.session.audit_at_ns.get_or_insert(cx.now.plus(AUDIT_INTERVAL)));
    }

    fn outstanding_calls(&self) -> Vec<Call> {
        let mut calls = Vec::new();
        if self.needs_offers() {
            calls.push(calls::revive(vec![self.role()]));
        }

        for node in self.nodes.values() {
            let Some(volume) = &node.volume else { continue };
            for (id, task) in node.tasks() {
                if !task.is_confirmed || !task.is_running() {
                    calls.push(calls::reconcile(&[(id.as_str().into(), volume.agent.id.clone())]));
                }
                if task.is_killed && !self.is_held() {
                    calls.push(calls::kill(&id.as_str().into()));
                }
            }

            if let Some(replacement) = &node.replacement {
                calls.extend(self.reconcile_volume(replacement));
            }
            // Without a task, only this question reveals that a volume's agent is gone.
            if node.pod.is_none() && !self.is_deleted() {
                calls.extend(self.reconcile_volume(volume));
            }
        }

        for volume in &self.doomed {
            calls.extend(self.reconcile_volume(volume));
        }
        // An abandoned task may still hold a doomed volume.
        if !self.doomed.is_empty() {
            calls.push(calls::reconcile(&[]));
        }
        calls
    }

    fn reconcile_volume(&self, volume: &Volume) -> Option<Call> {
        if volume.is_lost {
            return None;
        }
        let operation = VolumeOperation::Create;
        let id = OperationId { service: self.name(), operation, volume: volume.id };
        Some(calls::reconcile_operation(id.to_proto(), &volume.agent.id))
    }
}
