//! Unattended frameworks, which run without a scheduler, such as those of `mezzo run --detach`.
//!
//! The master acknowledges the updates of their tasks in the scheduler's place, and removes the
//! framework when its last task has ended.

use mezzo_proto::v1::scheduler::call;
use mezzo_types::{FrameworkId, Now, UNATTENDED};

use crate::frameworks::Framework;
use crate::master::Master;

impl Framework {
    pub(crate) fn is_unattended(&self) -> bool {
        let mut labels = self.info().labels.iter().flat_map(|labels| &labels.labels);
        self.stream().is_none() && labels.any(|label| label.key == UNATTENDED)
    }
}

impl Master {
    /// For an unattended framework, acknowledges the pending status updates, and removes the
    /// framework once its last task has ended. Does nothing for other frameworks.
    pub(crate) fn manage_unattended(&mut self, now: Now, id: &FrameworkId) {
        let Some(framework) = self.frameworks.get(id).filter(|framework| framework.is_unattended())
        else {
            return;
        };

        let acknowledgements = framework.tasks().unacknowledged().filter_map(|task| {
            Some(call::Acknowledge {
                agent_id: (&task.agent).into(),
                task_id: (&task.id).into(),
                uuid: task.unacknowledged()?.uuid.clone()?,
            })
        });
        for acknowledge in Vec::from_iter(acknowledgements) {
            self.acknowledge(id, &acknowledge);
        }

        let is_finished = |framework: &Framework| {
            framework.tasks().is_empty() && framework.executors().is_empty()
        };
        if self.frameworks.get(id).is_some_and(is_finished) {
            self.remove_framework(now, id);
        }
    }
}
