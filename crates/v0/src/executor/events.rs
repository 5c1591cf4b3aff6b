//! Translates v1 events to messages for executor drivers.

use bytes::Bytes;
use mezzo_proto::merge_duplicate_fields;
use mezzo_proto::v1::executor::{self, event};
use mezzo_proto::v1::{AgentId, ExecutorId, FrameworkId, FrameworkInfo, TaskInfo};

use crate::wire::{Outgoing, Writer};

/// An event for an executor.
#[derive(Debug)]
pub enum Event {
    /// A task to run, as the encoded `TaskInfo` that the framework sent.
    Launch(Bytes),
    /// Any other event.
    Other(executor::Event),
}

/// The values that v0 repeats in its messages, and that v1 sends only in SUBSCRIBED.
#[derive(Default)]
pub(super) struct Translator {
    is_return: bool,
    agent: AgentId,
    framework: FrameworkId,
    executor: ExecutorId,
    framework_info: FrameworkInfo,
}

impl Translator {
    /// Creates the translator of one subscription. `is_return` is true if the executor has been
    /// registered before.
    pub(super) fn new(is_return: bool) -> Self {
        Translator { is_return, ..Translator::default() }
    }

    /// Returns `None` if v0 has no such event.
    pub(super) fn translate(&mut self, event: Event) -> Option<Outgoing> {
        let event = match event {
            Event::Launch(task) => return Some(self.run_task(&task)),
            Event::Other(event) => event,
        };

        let ids = Writer::default().message(1, &self.agent).message(2, &self.framework);
        Some(match event.r#type() {
            event::Type::Subscribed => self.registered(event.subscribed?)?,
            event::Type::Acknowledged => {
                let event::Acknowledged { task_id, uuid } = event.acknowledged?;
                ids.message(3, &task_id).bytes(4, uuid).named("StatusUpdateAcknowledgementMessage")
            }
            event::Type::Message => ids
                .message(3, &self.executor)
                .bytes(4, event.message?.data)
                .named("FrameworkToExecutorMessage"),
            event::Type::Kill => {
                let event::Kill { task_id, kill_policy } = event.kill?;
                let task = Writer::default().message(1, &self.framework).message(2, &task_id);
                task.messages(3, &kill_policy).named("KillTaskMessage")
            }
            event::Type::Shutdown => Writer::default().named("ShutdownExecutorMessage"),
            _ => return None,
        })
    }

    fn registered(&mut self, subscribed: event::Subscribed) -> Option<Outgoing> {
        let event::Subscribed { executor_info, framework_info, agent_info, .. } = subscribed;
        self.agent = agent_info.id.clone()?;
        self.framework = framework_info.id.clone()?;
        self.executor = executor_info.executor_id.clone();
        self.framework_info = framework_info;

        Some(if self.is_return {
            Writer::default()
                .message(1, &self.agent)
                .message(2, &agent_info)
                .named("ExecutorReregisteredMessage")
        } else {
            Writer::default()
                .message(2, &executor_info)
                .message(3, &self.framework)
                .message(4, &self.framework_info)
                .message(5, &self.agent)
                .message(6, &agent_info)
                .named("ExecutorRegisteredMessage")
        })
    }

    fn run_task(&self, task: &Bytes) -> Outgoing {
        // Old drivers require the framework's id and pid, but no driver uses the pid.
        let framework = Writer::default()
            .message(1, &self.framework)
            .message(2, &self.framework_info)
            .bytes(3, "");
        framework.bytes(4, merge_duplicate_fields::<TaskInfo>(task)).named("RunTaskMessage")
    }
}

pub(super) fn reconnect(agent: &AgentId) -> Outgoing {
    Writer::default().message(1, agent).named("ReconnectExecutorMessage")
}
