//! A framework for one task that is a step of another command, such as a build.
//!
//! Unlike `mezzo run`, the framework waits neither for room nor for a lost agent: a pipeline that
//! hangs is worse than a step that can be repeated.

use std::time::Duration;

use mezzo_sdk::v1::framework_info::capability::Type as Capability;
use mezzo_sdk::v1::{FrameworkId, TaskId, TaskState, TaskStatus};
use mezzo_sdk::{Calls, Event, Events, Framework, Scheduler, Task};
use mezzo_toolkit::{AgentProfile, Constraint, Transition};
use tokio::time::{Instant, sleep_until};

use crate::arguments::Global;
use crate::output::failure::{Failure, note, warn};
use crate::platform;
use crate::task::run::batch::Batch;
use crate::task::run::demand::StatedDemand;
use crate::task::run::{FAILOVER_TIMEOUT, offers, remove_framework};

/// Time to wait for the preferred agent. The master needs part of it to take back the offers that
/// other frameworks hold.
const PREFERENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time without a suitable offer after which the user learns the reason.
const PATIENCE: Duration = Duration::from_secs(5);
/// Time without a suitable offer after which the task is given up.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time to wait for a master. It covers several elections.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// The rules for choosing the agent of a [`SoleTask`].
#[derive(Debug, Default)]
pub(crate) struct AgentChoice {
    pub(crate) required: Vec<Constraint>,
    /// A further rule that applies only during the first seconds.
    pub(crate) preferred: Option<Constraint>,
}

/// A task with its own framework. If this process dies, the master kills the task after the
/// framework's failover timeout.
pub(crate) struct SoleTask {
    calls: Calls,
    events: Events,
    batch: Batch,
    stated_demand: StatedDemand,
    choice: AgentChoice,
    waiting_since: Instant,
    has_warned: bool,
    disconnected_since: Option<Instant>,
}

impl SoleTask {
    /// Registers the framework `name`. `task` must have a built-in image, in which it runs as root.
    pub(crate) async fn submit(
        global: &Global,
        name: String,
        role: &str,
        task: Task,
        choice: AgentChoice,
    ) -> Result<SoleTask, Failure> {
        let framework = Framework::new(name, "root")
            .roles([role])
            .capability(Capability::CompactUpdates)
            // The master then offers no suspect agent, such as the lost agent of the last attempt.
            .capability(Capability::AgentConditions)
            .hostname(platform::hostname().unwrap_or_else(|| "localhost".to_owned()))
            .failover_timeout(FAILOVER_TIMEOUT);
        let scheduler = Scheduler::new(&global.master, framework).identity(global.identity()?);
        let (calls, events) = scheduler.start().await?;

        let constraints = choice.required.iter().chain(&choice.preferred).cloned().collect();
        let batch = Batch::new(vec![task], role, constraints);

        Ok(SoleTask {
            calls,
            events,
            batch,
            stated_demand: StatedDemand::new(role, false),
            choice,
            waiting_since: Instant::now(),
            has_warned: false,
            disconnected_since: None,
        })
    }

    pub(crate) fn framework_id(&self) -> FrameworkId {
        self.calls.framework_id().clone()
    }

    pub(crate) fn task_id(&self) -> TaskId {
        self.batch.task_id(0)
    }

    /// Returns the agent that the task was launched on.
    pub(crate) fn agent(&self) -> Option<&AgentProfile> {
        self.batch.agent(0)
    }

    /// Waits until the task begins to run or ends, and returns that status. Not cancel-safe: only
    /// [`remove`](Self::remove) may follow a cancelled call.
    pub(crate) async fn next_status(&mut self) -> Result<TaskStatus, Failure> {
        loop {
            let is_waiting = self.batch.is_waiting();
            let has_preference = self.choice.preferred.is_some();
            let since = self.waiting_since;
            let reconnect_by =
                self.disconnected_since.unwrap_or_else(Instant::now) + RECONNECT_TIMEOUT;

            // All arms are cancel-safe.
            tokio::select! {
                event = self.events.next() => {
                    let event = event.map_err(|end| Failure::new(end.to_string()))?;
                    if let Some(status) = self.handle(event).await? {
                        return Ok(status);
                    }
                }
                () = sleep_until(since + PREFERENCE_TIMEOUT), if is_waiting && has_preference => {
                    self.choice.preferred = None;
                    self.batch.set_constraints(self.choice.required.clone());
                    self.ask_for_offers().await;
                }
                () = sleep_until(since + PATIENCE), if is_waiting && !self.has_warned => {
                    warn(&self.batch.explain_wait());
                    self.has_warned = true;
                }
                () = sleep_until(since + PLACEMENT_TIMEOUT), if is_waiting => {
                    return Err(self.no_room());
                }
                () = sleep_until(reconnect_by), if self.disconnected_since.is_some() => {
                    let seconds = RECONNECT_TIMEOUT.as_secs();
                    return Err(Failure::new(format!("no master has answered for {seconds} s"))
                        .hint("`mezzo masters` shows the state of the masters"));
                }
            }
        }
    }

    /// Removes the framework, which kills the task if it still runs.
    pub(crate) async fn remove(self) {
        remove_framework(&self.calls).await;
    }

    async fn handle(&mut self, event: Event) -> Result<Option<TaskStatus>, Failure> {
        match event {
            Event::Update(status) => return self.handle_update(&status).await,
            Event::Offers(list) => {
                let was_waiting = self.batch.is_waiting();
                offers::answer(&self.calls, &mut self.batch, &mut self.stated_demand, &list)
                    .await?;
                if was_waiting && !self.batch.is_waiting() {
                    let _ = self.calls.suppress(Vec::new()).await;
                }
            }
            Event::AgentConditions(conditions) => {
                if self.batch.problems().apply(&conditions) && self.batch.is_waiting() {
                    self.ask_for_offers().await;
                }
                if self.agent().is_some_and(|agent| self.batch.problems().is_suspect(&agent.id)) {
                    return Err(self.lost_agent());
                }
            }
            Event::Subscribed { .. } => {
                self.disconnected_since = None;
                self.stated_demand.forget();
                self.stated_demand.update(&self.calls, &self.batch).await;
                if !self.batch.is_waiting() {
                    // An error means that the connection broke; the next subscription retries.
                    let _ = self.calls.reconcile(self.batch.launched()).await;
                }
            }
            Event::Disconnected { reason } => {
                self.disconnected_since.get_or_insert_with(Instant::now);
                self.batch.forget_offers();
                self.batch.problems().clear();
                warn(&format!("connection to the master lost ({reason}); reconnecting"));
            }
            _ => {}
        }
        Ok(None)
    }

    async fn handle_update(&mut self, status: &TaskStatus) -> Result<Option<TaskStatus>, Failure> {
        // The agent reports the progress of a download.
        if status.state() == TaskState::TaskStarting
            && let Some(progress) = &status.message
        {
            note(progress);
        }

        match self.batch.update(status).map(|(_, transition)| transition) {
            Some(Transition::Running | Transition::Ended) => Ok(Some(status.clone())),
            Some(Transition::Unreachable) => Err(self.lost_agent()),
            Some(Transition::NeverRan) => {
                self.ask_for_offers().await;
                Ok(None)
            }
            Some(Transition::None) | None => Ok(None),
        }
    }

    /// Asks again for the declined offers.
    async fn ask_for_offers(&mut self) {
        self.stated_demand.update(&self.calls, &self.batch).await;
        let _ = self.calls.revive(Vec::new()).await;
    }

    fn no_room(&self) -> Failure {
        let seconds = PLACEMENT_TIMEOUT.as_secs();
        let reason = self.batch.explain_wait();
        Failure::new(format!("no agent could take the task within {seconds} s; {reason}"))
            .hint("`mezzo agents` shows the free resources, and `mezzo quota` the limits of roles")
    }

    fn lost_agent(&self) -> Failure {
        let name = self.agent().map_or("of the task", AgentProfile::name);
        Failure::new(format!("lost the agent {name}, which has stopped answering the master"))
            .hint("run the command again to use another agent")
    }
}
