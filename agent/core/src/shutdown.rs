//! The shutdown or reboot of the machine.
//!
//! The agent announces the shutdown to the master, so that frameworks with the capability
//! `AGENT_CONDITIONS` move or stop their tasks. If they do not, for example because the whole
//! cluster powers off, the agent kills these tasks as in a drain, with their full grace periods.
//! The tasks of other frameworks end with the machine, as in Mesos.
//!
//! The shutdown is not checkpointed, because it ends with the boot. The shell repeats the input
//! after a restart.

use std::time::Duration;

use mezzo_proto::internal::v1::{MachineShutdown, agent_to_master};
use mezzo_proto::v1;
use mezzo_proto::v1::framework_info::capability;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::Now;

use crate::core::Core;
use crate::tasks::{Failure, KillCause, Task, TaskKey};

/// Time that frameworks have to move their tasks. The app scheduler stops its last instances after
/// 20 s.
const MOVE_TIMEOUT: Duration = Duration::from_secs(25);
/// Time without a master after which the agent stops waiting for frameworks. It outlasts a change
/// of leader.
const MASTER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that frameworks have to acknowledge the ends of their tasks. The agent resends the rest
/// after the reboot.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The progress of an announced shutdown. The numbers count only tasks of frameworks with the
/// capability `AGENT_CONDITIONS`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownProgress {
    /// The agent waits for frameworks to move or stop their tasks.
    Moving { tasks: usize },
    /// The remaining tasks are in their grace periods.
    Stopping { tasks: usize },
    /// All tasks have ended, and the agent waits for acknowledgements.
    Reporting,
    /// The machine may go down. The ends of `unreported` tasks were not acknowledged.
    Ready { unreported: usize },
}

/// The stages of [`ShutdownProgress`], with their deadlines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShutdownStage {
    /// `master_due_ns` is set while no master knows of the shutdown.
    Moving {
        due_ns: u64,
        master_due_ns: Option<u64>,
    },
    Stopping,
    Reporting {
        due_ns: u64,
    },
    Ready,
}

impl ShutdownStage {
    pub(crate) fn deadline(self) -> Option<u64> {
        match self {
            Self::Moving { due_ns, master_due_ns } => {
                Some(due_ns.min(master_due_ns.unwrap_or(due_ns)))
            }
            Self::Reporting { due_ns } => Some(due_ns),
            Self::Stopping | Self::Ready => None,
        }
    }
}

impl Core {
    /// Returns the progress of the machine's shutdown, or `None` if no shutdown is announced.
    pub fn shutdown_progress(&self) -> Option<ShutdownProgress> {
        let live = self.awaited_tasks().filter(|(_, task)| !task.has_ended());
        Some(match self.shutdown? {
            ShutdownStage::Moving { .. } => ShutdownProgress::Moving { tasks: live.count() },
            ShutdownStage::Stopping => ShutdownProgress::Stopping { tasks: live.count() },
            ShutdownStage::Reporting { .. } => ShutdownProgress::Reporting,
            ShutdownStage::Ready => {
                ShutdownProgress::Ready { unreported: self.awaited_tasks().count() }
            }
        })
    }

    pub(crate) fn begin_shutdown(&mut self, now: Now) {
        if self.shutdown.is_none() {
            let due_ns = now.plus(MOVE_TIMEOUT);
            self.shutdown = Some(ShutdownStage::Moving { due_ns, master_due_ns: None });
            self.announce_shutdown();
        }
    }

    pub(crate) fn cancel_shutdown(&mut self) {
        // Only a new registration withdraws the announcement.
        if self.shutdown.take().is_some()
            && let Some(link) = self.link.id()
        {
            self.close_link(link, "the shutdown of the machine was cancelled");
        }
    }

    /// Tells the master if the machine is shutting down.
    pub(crate) fn announce_shutdown(&mut self) {
        if self.shutdown.is_some()
            && self.link.takes_shutdowns()
            && let Some(link) = self.link.id()
        {
            self.output.send(link, agent_to_master::Message::MachineShutdown(MachineShutdown {}));
        }
    }

    /// Rejects a launch that the shutdown would have to wait for.
    pub(crate) fn check_shutdown(&self, framework: &v1::FrameworkInfo) -> Result<(), Failure> {
        if self.shutdown.is_none() || !follows_conditions(framework) {
            return Ok(());
        }
        // A master that gets no announcement keeps offering this agent, so the framework must back
        // off as after a failure.
        let reason = if self.link.takes_shutdowns() {
            Reason::AgentDraining
        } else {
            Reason::ContainerLaunchFailed
        };
        Err(Failure::dropped(reason, "the task arrived while the machine was shutting down"))
    }

    /// Passes all stages that are complete or overdue.
    pub(crate) fn advance_shutdown(&mut self, now: Now) {
        if let Some(ShutdownStage::Moving { master_due_ns, .. }) = &mut self.shutdown {
            *master_due_ns = if self.link.takes_shutdowns() {
                None
            } else {
                master_due_ns.or(Some(now.plus(MASTER_TIMEOUT)))
            };
        }

        while let Some(stage) = self.next_shutdown_stage(now) {
            self.shutdown = Some(stage);
            if stage == ShutdownStage::Stopping {
                self.kill_awaited_tasks(now);
            }
        }
    }

    fn next_shutdown_stage(&self, now: Now) -> Option<ShutdownStage> {
        let stage = self.shutdown?;
        let is_overdue = stage.deadline().is_some_and(|due_ns| now.reached(due_ns));
        let all_ended = || self.awaited_tasks().all(|(_, task)| task.has_ended());
        let all_reported = || self.awaited_tasks().next().is_none();

        match stage {
            ShutdownStage::Moving { .. } if is_overdue || all_ended() => {
                Some(ShutdownStage::Stopping)
            }
            ShutdownStage::Stopping if all_ended() => {
                Some(ShutdownStage::Reporting { due_ns: now.plus(REPORT_TIMEOUT) })
            }
            ShutdownStage::Reporting { .. } if is_overdue || all_reported() => {
                Some(ShutdownStage::Ready)
            }
            _ => None,
        }
    }

    fn kill_awaited_tasks(&mut self, now: Now) {
        let remaining =
            self.awaited_tasks().filter(|(_, task)| !task.has_ended() && !task.is_being_killed());
        let keys: Vec<TaskKey> = remaining.map(|(key, _)| key.clone()).collect();
        for key in keys {
            let message = "Killed because the machine is shutting down".to_owned();
            self.update_task(&key, |task| task.explain_kill(message));
            self.kill_task(now, &key, None, KillCause::Draining);
        }
    }

    /// Returns the tasks that a shutdown waits for. An ended task is included until its end is
    /// acknowledged.
    fn awaited_tasks(&self) -> impl Iterator<Item = (&TaskKey, &Task)> {
        let frameworks = self.frameworks.infos().filter(|info| follows_conditions(info));
        let ids = frameworks.filter_map(|info| info.id.as_ref());
        ids.flat_map(|id| self.tasks.of_framework(id.into()))
    }
}

fn follows_conditions(framework: &v1::FrameworkInfo) -> bool {
    let mut capabilities = framework.capabilities.iter();
    capabilities.any(|capability| capability.r#type() == capability::Type::AgentConditions)
}
