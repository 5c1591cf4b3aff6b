//! [`Core`]: the agent's state, and the dispatch of inputs and timers to its components.

use mezzo_proto::v1;
use mezzo_types::{ContainerId, FrameworkId, IdSource, Now, Resources};

use crate::config::Config;
use crate::containers::{Containers, Orphans};
use crate::departure::Departure;
use crate::descriptions::Descriptions;
use crate::drain::DrainState;
use crate::effect::{Effect, ViewChange};
use crate::executors::Executors;
use crate::frameworks::Frameworks;
use crate::history::History;
use crate::identity::IdentityState;
use crate::input::Input;
use crate::link::Link;
use crate::operations::{OperationError, Operations, Resizes};
use crate::output::Output;
use crate::problems::Problems;
use crate::revocable::Lending;
use crate::shutdown::ShutdownStage;
use crate::statistics::Statistics;
use crate::tasks::Tasks;
use crate::updates::Updates;
use crate::views::has_view;

/// The agent's state machine. [`Core::recover`] creates it, also at the first start.
///
/// Each component (tasks, executors, containers, …) owns its data, indexes and timers. The methods
/// of `Core` coordinate the components, and are defined in the components' modules.
#[derive(Debug)]
pub struct Core {
    pub(crate) config: Config,
    pub(crate) identity: IdentityState,
    pub(crate) link: Link,
    pub(crate) frameworks: Frameworks,
    pub(crate) tasks: Tasks,
    pub(crate) history: History,
    pub(crate) executors: Executors,
    pub(crate) descriptions: Descriptions,
    pub(crate) containers: Containers,
    pub(crate) orphans: Orphans,
    pub(crate) updates: Updates,
    pub(crate) operations: Operations,
    pub(crate) lending: Lending,
    pub(crate) resizes: Resizes,
    pub(crate) drain: DrainState,
    pub(crate) departure: Departure,
    pub(crate) problems: Problems,
    /// `None` unless the machine is shutting down.
    pub(crate) shutdown: Option<ShutdownStage>,
    /// Time of the latest [`Input::PortOverloaded`].
    pub(crate) overloaded_at: Option<Now>,
    pub(crate) ids: IdSource,
    pub(crate) statistics: Statistics,
    pub(crate) output: Output,
}

impl Core {
    /// Creates an agent without tasks; [`Core::recover`] fills it from the checkpoint.
    pub(crate) fn empty(
        config: Config,
        identity: IdentityState,
        operations: Operations,
        seed: [u64; 2],
        output: Output,
    ) -> Self {
        Core {
            identity,
            link: Link::default(),
            frameworks: Frameworks::new(),
            tasks: Tasks::default(),
            history: History::default(),
            executors: Executors::default(),
            descriptions: Descriptions::default(),
            containers: Containers::default(),
            orphans: Orphans::default(),
            updates: Updates::new(config.backoff),
            lending: Lending::new(&config.lending, operations.total()),
            operations,
            resizes: Resizes::default(),
            drain: DrainState::default(),
            departure: Departure::default(),
            problems: Problems::default(),
            shutdown: None,
            overloaded_at: None,
            ids: IdSource::new(seed),
            statistics: Statistics::default(),
            output,
            config,
        }
    }

    /// Handles an input. Read the resulting effects with [`Self::poll_effect`].
    pub fn handle(&mut self, now: Now, input: Input) {
        match input {
            Input::LinkUp { link } => self.link_up(now, link),
            Input::LinkDown { link } => self.link_down(link),
            Input::Master { link, message } => self.master_message(now, link, *message),
            Input::Container(event) => self.container_event(now, event),
            Input::ExecutorCall { request, stream, container, upid, call } => {
                self.executor_call(now, request, stream, container, upid, *call);
            }
            Input::ExecutorGone { stream } => self.executors.stream_closed(stream),
            Input::VolumesMade { operation } => self.volumes_made(now, operation, Ok(())),
            Input::VolumesFailed { operation, message } => {
                self.volumes_made(now, operation, Err(OperationError::Host { message }));
            }
            Input::CpuSampled(samples) => self.cpu_sampled(now, &samples),
            Input::Problems(problems) => self.set_problems(problems),
            Input::PortOverloaded => self.overloaded_at = Some(now),
            Input::Leave => self.leave(now, None),
            Input::EndTasksAndLeave => self.end_tasks_and_leave(now),
            Input::DrainAndLeave(max_grace) => self.drain_and_leave(now, max_grace),
            Input::MachineShutdown => self.begin_shutdown(now),
            Input::MachineShutdownCancelled => self.cancel_shutdown(),
        }

        self.advance_shutdown(now);
        self.advance_resizes(now);
        self.settle_lending(now);
        self.forward_updates();
    }

    /// Fires the timers that are due, earliest first.
    pub fn handle_timeout(&mut self, now: Now) {
        while let Some(due_ns) = self.next_deadline().filter(|due_ns| now.reached(*due_ns)) {
            if let Some(timer) = self.tasks.pop_timer(due_ns) {
                self.task_timeout(now, timer);
            } else if self.link.next_deadline() == Some(due_ns) {
                self.link_timeout(now);
            } else if let Some(key) = self.executors.pop_timer(due_ns) {
                self.executor_timeout(now, &key);
            } else if self.drain.pop_timer(due_ns) {
                self.destroy_undrained_executors();
            }
        }

        self.advance_shutdown(now);
        self.lending.handle_timeout(now, &mut self.output);
        self.settle_lending(now);
        self.updates.handle_timeout(now);
        self.operations.handle_timeout(now);
        self.advance_resizes(now);
        self.forward_updates();
    }

    /// Returns whether [`Self::handle_timeout`] would find an executor whose deadline has passed.
    pub fn has_overdue_executor(&self, now: Now) -> bool {
        self.executors.next_deadline().is_some_and(|due_ns| now.reached(due_ns))
    }

    /// Returns the monotonic time, in nanoseconds, at which to call [`Self::handle_timeout`].
    pub fn poll_timeout(&self) -> Option<u64> {
        earliest([
            self.next_deadline(),
            self.shutdown.and_then(ShutdownStage::deadline),
            self.lending.next_deadline(),
            self.updates.next_retry(),
            self.operations.next_retry(),
        ])
    }

    fn next_deadline(&self) -> Option<u64> {
        earliest([
            self.tasks.next_deadline(),
            self.link.next_deadline(),
            self.executors.next_deadline(),
            self.drain.next_deadline(),
        ])
    }

    /// Sends the task and operation updates that are due.
    fn forward_updates(&mut self) {
        let link = self.link.registered_id();
        self.updates.forward(link, self.identity.last_launch(), &self.tasks, &mut self.output);
        self.operations.forward(link, &mut self.output);
    }

    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.output.pop()
    }

    /// Removes the changes to the API's view of the agent (`ViewChange`) from the pending effects,
    /// and returns them.
    ///
    /// Call this after [`Self::recover`], so that the API can show the recovered state at once.
    /// That state comes from the existing checkpoint and the host's containers, so it need not wait
    /// for the recovery's own checkpoint writes.
    pub fn take_views(&mut self) -> Vec<ViewChange> {
        self.output.take_views()
    }

    pub fn statistics(&self) -> &Statistics {
        &self.statistics
    }

    /// Returns the agent's description; `id` is unset before the first registration.
    pub fn info(&self) -> Option<&v1::AgentInfo> {
        Some(self.identity.info())
    }

    /// Returns the principal of a framework that has tasks or executors on this agent.
    pub fn principal_of(&self, framework: &FrameworkId) -> Option<&str> {
        self.frameworks.principal(framework)
    }

    /// Returns the agent's resources, including reservations and volumes.
    pub fn total(&self) -> &Resources {
        self.operations.total()
    }

    /// Returns the containers that have views, each with its settings and the viewed volumes.
    pub fn viewers(&self) -> impl Iterator<Item = (&ContainerId, &v1::ContainerInfo, Resources)> {
        self.tasks.iter().filter(|(_, task)| task.is_command()).filter_map(|(_, task)| {
            let info = task.info().container.as_ref()?;
            let volumes = self.total().filter(|volume| has_view(task.info(), volume));
            (!volumes.is_empty()).then_some((task.container()?, info, volumes))
        })
    }
}

fn earliest<const N: usize>(deadlines: [Option<u64>; N]) -> Option<u64> {
    deadlines.into_iter().flatten().min()
}
