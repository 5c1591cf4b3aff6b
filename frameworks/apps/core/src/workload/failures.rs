//! Failed tasks of an app, and giving up.
//!
//! A limit rolls back only a release that has not worked yet. Otherwise it only ends the app's
//! deployment. While the new release runs on another agent, the failures of one agent count once
//! toward `maxFailures`.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use mezzo_apps_model::Timestamp;
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{TaskState, TaskStatus};
use mezzo_types::AgentId;
use serde::{Deserialize, Serialize};

use super::failed_starts::AGENTS_MAX;
use crate::instance::{message_of, state_name};
use crate::{Instance, Task};

/// Upper bound on `restart.attempts`, because the time of each failure is stored. A higher value
/// counts as this number.
const ATTEMPTS_MAX: u32 = 1000;
/// Run time after which a task's failure is a new event, and not a failed start.
const START_TIME: Duration = Duration::from_secs(60);

/// A task that ended although it should have continued or succeeded; Marathon's `lastTaskFailure`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Failure {
    pub task_id: String,
    pub agent_id: String,
    pub host: String,
    /// The machine's name, if that is not `host`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    machine: Option<String>,
    #[serde(with = "state_name")]
    pub state: TaskState,
    /// The cause, for people.
    pub message: String,
    /// The agent's text, if `message` replaces it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    original_message: Option<String>,
    pub time: Timestamp,
    /// Version of the app with which the task was launched.
    pub version: Timestamp,
}

impl Failure {
    pub(crate) fn machine(&self) -> &str {
        self.machine.as_ref().unwrap_or(&self.host)
    }

    /// Returns the cause in the words that clients of Marathon expect.
    pub fn marathon_message(&self) -> &str {
        self.original_message.as_ref().unwrap_or(&self.message)
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Failures {
    last: Option<Failure>,
    /// Number of failures since the last reset.
    count: u32,
    /// Number of those failures in which the task ran, but never passed its health checks.
    #[serde(default)]
    never_healthy: u32,
    /// Times of the failures that count toward `restart.attempts`.
    recent: VecDeque<Timestamp>,
    gave_up: bool,
    #[serde(skip)]
    agents: BTreeSet<AgentId>,
    /// The agent's report of an exceeded disk limit, while only failed launches have followed.
    #[serde(skip)]
    disk_excess: Option<String>,
    /// Number of failures under this leader, whatever their cause.
    #[serde(skip)]
    total: u64,
}

impl Failures {
    pub fn last(&self) -> Option<&Failure> {
        self.last.as_ref()
    }

    pub fn count(&self) -> u32 {
        self.count
    }

    pub fn total(&self) -> u64 {
        self.total
    }

    pub fn never_healthy(&self) -> u32 {
        self.never_healthy
    }

    pub fn gave_up(&self) -> bool {
        self.gave_up
    }

    pub fn reset(&mut self) {
        *self = Failures { last: self.last.take(), total: self.total, ..Failures::default() };
    }

    /// Allows restarts again, but keeps the failures that count against a release.
    pub fn resume(&mut self) {
        self.recent.clear();
        self.gave_up = false;
    }

    /// Returns the agents of the failures under this leader.
    pub fn agents(&self) -> &BTreeSet<AgentId> {
        &self.agents
    }

    pub fn disk_excess(&self) -> Option<&str> {
        self.disk_excess.as_deref()
    }

    /// Notes the last status of a task.
    pub fn note_end(&mut self, status: &TaskStatus) {
        match status.reason() {
            Reason::ContainerLimitationDisk => self.disk_excess = Some(message_of(status)),
            Reason::ContainerLaunchFailed => {}
            _ => self.disk_excess = None,
        }
    }

    pub fn set_last(&mut self, instance: &Instance, message: String, time: Timestamp) {
        self.total += 1;
        let line = out_of_memory_line(instance).or_else(|| early_exit_line(instance));
        let (message, original_message) = match line {
            Some(line) => (line, Some(message)),
            None => (message, None),
        };
        self.last = Some(Failure {
            task_id: instance.task_id().to_string(),
            agent_id: instance.agent.id.to_string(),
            host: instance.agent.hostname.clone(),
            machine: Some(instance.agent.name().to_owned())
                .filter(|name| *name != instance.agent.hostname),
            state: instance.task.state,
            message,
            original_message,
            time,
            version: instance.app.version,
        });
    }

    /// Counts a failure that the app itself has caused.
    pub fn blame(&mut self, instance: &Instance, time: Timestamp) {
        if self.agents.len() < AGENTS_MAX {
            self.agents.insert(instance.agent.id.clone());
        }
        let health = &instance.task.health;
        if health.healthy == Some(false) && health.first_success.is_none() {
            self.never_healthy = self.never_healthy.saturating_add(1);
        }
        self.count = self.count.saturating_add(1);

        let is_exempt = instance.app.counts_only_exits() && instance.task.started_at.is_none();
        if self.gave_up || is_exempt {
            return;
        }
        let Some(policy) = instance.app.mezzo.restart else { return };
        self.recent
            .retain(|failed| policy.within.is_none_or(|within| time.since(*failed) < within.0));
        self.recent.push_back(time);
        self.gave_up = self.recent.len() > policy.attempts.min(ATTEMPTS_MAX) as usize;
    }
}

/// Returns whether a task that ended at `time` never worked, or worked only briefly.
pub(super) fn is_failed_start(task: &Task, time: Timestamp) -> bool {
    let never_healthy = task.health.healthy == Some(false) && task.health.first_success.is_none();
    never_healthy || task.started_at.is_none_or(|started| time.since(started) < START_TIME)
}

/// Returns the cause and the remedy if an instance has ended for lack of memory.
fn out_of_memory_line(Instance { app, task, .. }: &Instance) -> Option<String> {
    let (prefix, end) = match task.main_container() {
        Some(main) => (format!("{}: ", main.name), main.task.out_of_memory?),
        None => (String::new(), task.out_of_memory?),
    };
    Some(format!("{prefix}{end}; {}", app.memory_remedy(end)))
}

/// Returns the reason why the exit with 0 of a Compose service is a failure.
fn early_exit_line(Instance { app, task, .. }: &Instance) -> Option<String> {
    if !app.has_compose_lifecycle() || task.state != TaskState::TaskFinished {
        return None;
    }

    let reason = app.sign_of_server().unwrap_or(
        "its `restart` is `always` or `unless-stopped`, or it is awaited with `service_healthy`",
    );
    Some(format!("the command exited with 0, but the service must keep running, because {reason}"))
}
