//! The report of the machine's problems to the master.

use mezzo_proto::internal::v1::{ProblemReport, agent_to_master};
use mezzo_proto::v1;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{AgentProblems, ProblemKind};

use crate::core::Core;
use crate::tasks::Failure;

/// The machine's problems. They are not checkpointed, because the shell finds them again after a
/// restart.
#[derive(Debug, Default)]
pub(crate) struct Problems {
    current: AgentProblems,
    /// The problems in the latest `Register` or `ProblemReport`.
    reported: AgentProblems,
}

impl Problems {
    /// Refuses a launch that a problem forbids.
    pub(crate) fn check_launch(&self, has_volumes: bool) -> Result<(), Failure> {
        match self.current.refusal(has_volumes) {
            Some((_, message)) => Err(Failure::dropped(Reason::ContainerLaunchFailed, message)),
            None => Ok(()),
        }
    }

    /// Returns the message for refused operations while the store's disk is full.
    pub(crate) fn full_disk(&self) -> Option<&str> {
        self.current.get(&ProblemKind::FullDisk)
    }

    /// Returns the current problems for a message to the master.
    pub(crate) fn report(&mut self) -> Vec<v1::AgentProblem> {
        self.reported.clone_from(&self.current);
        self.current.to_proto()
    }
}

/// Returns whether `resources` include a persistent volume.
pub(crate) fn has_volume<'a>(resources: impl IntoIterator<Item = &'a v1::Resource>) -> bool {
    let mut disks = resources.into_iter().filter_map(|resource| resource.disk.as_ref());
    disks.any(|disk| disk.persistence.is_some())
}

impl Core {
    pub(crate) fn set_problems(&mut self, problems: AgentProblems) {
        self.problems.current = problems;
        self.report_changed_problems();
    }

    pub(crate) fn report_changed_problems(&mut self) {
        if self.problems.current != self.problems.reported
            && let Some(link) = self.link.registered_id()
        {
            let report = ProblemReport { problems: self.problems.report() };
            self.output.send(link, agent_to_master::Message::ProblemReport(report));
        }
    }
}
