//! Fails a step whose task has killed a node, so that the task is not repeated on the next node.

use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{TaskState, TaskStatus};
use mezzo_types::Now;

use super::Service;
use crate::plan::Origin;
use crate::pod::{Task, TaskRole};

impl Service {
    /// Examines the end of a task of the node `name`. The node still has the task.
    pub(super) fn blame_step(
        &mut self,
        name: &str,
        task: &Task,
        status: &TaskStatus,
        cause: &str,
        now: Now,
    ) {
        let Some(node) = self.nodes.get(name) else { return };
        // The agent ends all tasks of a pod whose volume is overfull, in any order, and even while
        // they are being killed.
        let is_overfull = status.reason() == Reason::ContainerLimitationDisk;
        let has_crashed = task.role != TaskRole::Hook
            && !task.is_killed
            && status.state() == TaskState::TaskFailed;

        for plan in &mut self.plans {
            // Servers may restart by themselves during a recovery, or during the hooks of an
            // operation.
            let origin = plan.header.origin;
            let expects_servers = origin.is_package() && origin != Origin::Recovery;
            // The agent measures volumes at intervals, so the task that filled the volume may have
            // ended.
            let was_here = expects_servers && node.latest_plan == Some(plan.header.id);

            let culprit = plan.steps_mut().filter(|step| step.is_open()).find(|step| {
                let is_here = node.tasks().any(|(id, _)| step.attempt.as_ref() == Some(id));
                // The end of the step's task can be reported before the end of the server.
                let has_just_ended = step
                    .blame
                    .as_ref()
                    .is_some_and(|(host, end_ns)| host == name && !now.reached(*end_ns));
                ((is_here || has_just_ended) && has_crashed && expects_servers)
                    || (is_overfull && (is_here || was_here))
            });
            if let Some(step) = culprit {
                step.attempt = None;
                step.has_killed_node = expects_servers;
                step.fail(format!("{name} ended after the start of the task: {cause}"));
            }
        }
    }
}
