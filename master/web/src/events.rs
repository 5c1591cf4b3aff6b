//! The latest changes of agents, frameworks and tasks, as sentences.

use std::collections::VecDeque;
use std::sync::Arc;

use mezzo_authorization::{Action, Object};
use mezzo_free_text::Values;
use mezzo_proto::v1::{self, TaskState};
use mezzo_text::status_message;
use serde::Serialize;

use crate::cluster::{Agent, AgentState, Framework, FrameworkState, Task};
use crate::content::shortened;
use crate::query::Table;
use crate::source::unix_time;
use crate::viewer::Viewer;

/// Number of events that are kept. The overview shows fewer, but the ACLs may hide many events.
const EVENTS_MAX: usize = 256;

/// The latest events, oldest first.
#[derive(Debug, Clone, Default)]
pub struct Events(VecDeque<Arc<Event>>);

/// A change of an agent, a framework or a task.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "ClusterEvent"))]
pub struct Event {
    pub(crate) time: f64,
    #[serde(flatten)]
    pub(crate) notice: Notice,
    /// The permissions that a user needs to see the event.
    #[serde(skip)]
    permissions: Vec<(Action, String)>,
    /// The role of the task, or the first role of the framework.
    #[serde(skip)]
    role: Option<String>,
}

/// A sentence with a link.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(crate) struct Notice {
    pub(crate) severity: Severity,
    pub(crate) message: String,
    pub(crate) target: Target,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(crate) enum Severity {
    Critical,
    Warning,
    Info,
}

/// The object or list to which a search result or a notice refers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(tag = "kind", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum Target {
    Task { framework_id: String, task_id: String },
    Agent { agent_id: String },
    Framework { framework_id: String },
    Role { role: String },
    List { table: Table, state: &'static str },
    Masters,
}

impl Events {
    /// Adds an event, if there is any, and forgets the oldest event at the limit.
    pub fn record(&mut self, event: Option<Event>) {
        self.0.extend(event.map(Arc::new));
        if self.0.len() > EVENTS_MAX {
            self.0.pop_front();
        }
    }

    /// Records the end of a framework, and forgets its disconnections: every teardown begins with a
    /// disconnection.
    pub fn record_end(&mut self, framework: &dyn Framework) {
        let target = Target::Framework { framework_id: framework.id().to_owned() };
        self.0.retain(|event| {
            event.notice.severity == Severity::Info || event.notice.target != target
        });
        self.record(Event::of_framework(framework, None));
    }

    /// Returns the events that `viewer` may see, newest first.
    pub(crate) fn seen_by(&self, viewer: &Viewer) -> Vec<&Event> {
        let mut events: Vec<&Event> = self.0.iter().rev().map(Arc::as_ref).collect();
        events.retain(|event| {
            event.permissions.iter().all(|(action, user)| {
                let object = Object { role: event.role.as_deref(), ..Object::named(Some(user)) };
                viewer.passes(|caller| caller.may_on(*action, object))
            })
        });
        events.sort_by(|left, right| right.time.total_cmp(&left.time));
        events
    }
}

impl Event {
    /// Describes an agent whose previous state was `before`. Returns `None` if there is nothing to
    /// report.
    pub fn of_agent(agent: &dyn Agent, before: Option<AgentState>) -> Option<Self> {
        let hostname = &agent.info().hostname;
        let state = agent.state();
        let severity = match state {
            _ if before == Some(state) => return None,
            AgentState::Recovering => return None,
            AgentState::Disconnected | AgentState::Suspect | AgentState::Unreachable => {
                Severity::Warning
            }
            _ => Severity::Info,
        };

        let message = format!("Agent {hostname} is {}", state.name().replace('_', " "));
        let target = Target::Agent { agent_id: agent.id().to_owned() };
        let time = if before.is_some() { unix_time() } else { agent.since() };
        Some(Self {
            time,
            notice: Notice { severity, message, target },
            permissions: Vec::new(),
            role: None,
        })
    }

    /// Describes a framework whose previous state was `before`. Returns `None` if there is nothing
    /// to report.
    pub fn of_framework(framework: &dyn Framework, before: Option<FrameworkState>) -> Option<Self> {
        let (severity, verb) = match framework.state() {
            state if before == Some(state) => return None,
            FrameworkState::Inactive | FrameworkState::Recovered => return None,
            FrameworkState::Active => (Severity::Info, "subscribed"),
            FrameworkState::Disconnected if framework.is_detached() => (Severity::Info, "detached"),
            FrameworkState::Disconnected => (Severity::Warning, "disconnected"),
            FrameworkState::Completed => (Severity::Info, "ended"),
        };
        let message = format!("Framework {} {verb}", shortened(&framework.info().name));
        let target = Target::Framework { framework_id: framework.id().to_owned() };
        Some(Self {
            time: framework.ended_at().unwrap_or_else(unix_time),
            notice: Notice { severity, message, target },
            permissions: vec![(Action::ViewFrameworks, framework.info().user.clone())],
            role: framework.roles().first().map(|role| (*role).to_owned()),
        })
    }

    /// Describes a task's first status with a new state. Returns `None` unless the task has started
    /// or ended.
    pub fn of_task(
        framework: &v1::FrameworkInfo,
        task: &dyn Task,
        status: &v1::TaskStatus,
    ) -> Option<Self> {
        let (severity, verb) = match status.state() {
            TaskState::TaskRunning => (Severity::Info, "started"),
            TaskState::TaskFinished => (Severity::Info, "finished"),
            TaskState::TaskKilled => (Severity::Info, "was killed"),
            TaskState::TaskFailed | TaskState::TaskError => (Severity::Warning, "failed"),
            state if mezzo_types::is_terminal(state) => (Severity::Warning, "was lost"),
            _ => return None,
        };
        let mut message = ["Task", shortened(task.name()), verb].join(" ");
        if severity == Severity::Warning && !status.message().is_empty() {
            // All users share this sentence. It links to the task, which has the whole message.
            message.extend([": ", &Values::Hidden.of_message(shortened(&status_message(status)))]);
        }

        let framework_id = framework.id.as_ref()?.value.clone();
        let target = Target::Task { framework_id, task_id: task.id().to_owned() };
        Some(Self {
            // Agents report old statuses to a new leader, and executors can claim any time.
            time: status.timestamp.unwrap_or(f64::MAX).min(unix_time()).max(0.0),
            notice: Notice { severity, message, target },
            permissions: vec![
                (Action::ViewFrameworks, framework.user.clone()),
                (Action::ViewTasks, task.user().unwrap_or(&framework.user).to_owned()),
            ],
            role: Some(task.role().to_owned()),
        })
    }
}
