//! Events that an executor receives from its agent.

use crate::v1;
use crate::v1::executor;

/// An event of an executor's subscription. The SDK handles heartbeats internally.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum ExecutorEvent {
    /// The executor has subscribed, for the first time or again after `Disconnected`.
    Subscribed {
        /// The executor as the framework described it.
        executor: v1::ExecutorInfo,
        /// The framework that the executor belongs to.
        framework: v1::FrameworkInfo,
        /// The agent that the executor runs on.
        agent: v1::AgentInfo,
        /// The container that the executor runs in.
        container_id: Option<v1::ContainerId>,
    },
    /// A task to run.
    Launch(v1::TaskInfo),
    /// Tasks to run as a group: if one task fails, all must be killed.
    LaunchGroup(v1::TaskGroupInfo),
    /// A request to kill a task. The executor must send a terminal update for the task.
    Kill {
        /// The task to kill.
        task_id: v1::TaskId,
        /// Overrides the kill policy in the task's `TaskInfo`.
        policy: Option<v1::KillPolicy>,
    },
    /// The agent has stored an update and will deliver it to the framework.
    Acknowledged {
        /// The task that the update belongs to.
        task_id: v1::TaskId,
        /// The update's uuid.
        uuid: Vec<u8>,
    },
    /// Data from the framework's scheduler.
    Message(Vec<u8>),
    /// A request to kill all tasks and exit within [`crate::Environment::shutdown_grace`]. The
    /// agent sends this event; the SDK also emits it if the agent is unreachable for too long.
    Shutdown,
    /// The connection was lost. The SDK tries to reconnect until the recovery timeout.
    Disconnected {
        /// The cause of the disconnection.
        reason: String,
    },
}

/// A decoded event from the agent. The application receives only the contents of the `Event`
/// variant; the SDK handles the other variants itself.
#[expect(clippy::large_enum_variant, reason = "only one short-lived value exists at a time")]
pub(crate) enum DecodedEvent {
    Event(ExecutorEvent),
    Heartbeat,
    /// The agent sent an ERROR event with this message, which ends the subscription.
    Error(String),
    /// The event has an unknown type, or lacks the field that its type requires.
    Unrecognized,
}

impl DecodedEvent {
    pub(crate) fn from_wire(event: executor::Event) -> Self {
        use executor::event::Type;
        let received = match event.r#type.and_then(|number| Type::try_from(number).ok()) {
            Some(Type::Heartbeat) => return DecodedEvent::Heartbeat,
            Some(Type::Error) => {
                let message = event.error.map(|error| error.message);
                return DecodedEvent::Error(
                    message.unwrap_or_else(|| "no reason given".to_owned()),
                );
            }
            Some(Type::Shutdown) => Some(ExecutorEvent::Shutdown),
            Some(Type::Subscribed) => {
                event.subscribed.map(|subscribed| ExecutorEvent::Subscribed {
                    executor: subscribed.executor_info,
                    framework: subscribed.framework_info,
                    agent: subscribed.agent_info,
                    container_id: subscribed.container_id,
                })
            }
            Some(Type::Launch) => event.launch.map(|launch| ExecutorEvent::Launch(launch.task)),
            Some(Type::LaunchGroup) => {
                event.launch_group.map(|launch| ExecutorEvent::LaunchGroup(launch.task_group))
            }
            Some(Type::Kill) => event.kill.map(|kill| ExecutorEvent::Kill {
                task_id: kill.task_id,
                policy: kill.kill_policy,
            }),
            Some(Type::Acknowledged) => {
                event.acknowledged.map(|acknowledged| ExecutorEvent::Acknowledged {
                    task_id: acknowledged.task_id,
                    uuid: acknowledged.uuid.to_vec(),
                })
            }
            Some(Type::Message) => {
                event.message.map(|message| ExecutorEvent::Message(message.data.to_vec()))
            }
            Some(Type::Unknown) | None => None,
        };
        received.map_or(DecodedEvent::Unrecognized, DecodedEvent::Event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_event_without_body() {
        for kind in [executor::event::Type::Launch, executor::event::Type::Unknown] {
            let event = executor::Event { r#type: Some(kind as i32), ..Default::default() };
            assert!(matches!(DecodedEvent::from_wire(event), DecodedEvent::Unrecognized));
        }
        let kind = Some(executor::event::Type::Shutdown as i32);
        let event = executor::Event { r#type: kind, ..Default::default() };
        assert!(matches!(
            DecodedEvent::from_wire(event),
            DecodedEvent::Event(ExecutorEvent::Shutdown)
        ));
    }
}
