//! A model of an executor process, and the random steps that involve it.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_agent_container::ContainerEvent;
use mezzo_proto::internal::v1::{
    LaunchPosition, RunTask, RunTaskGroup, agent_to_master, master_to_agent,
};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::executor::{call, event};
use mezzo_types::ContainerId;

use super::super::executors::{
    call as executor_call, executor, executor_task, status, update_call,
};
use super::{HostState, Scenario, framework};
use crate::{Effect, ExecutorEvent, ExecutorStreamId, Input, RequestId};

/// The state of a single run of the executor.
#[derive(Debug, Default)]
pub(super) struct FakeExecutor {
    stream: Option<ExecutorStreamId>,
    /// Live tasks, and whether the executor has reported each as running.
    tasks: BTreeMap<String, bool>,
    /// Tasks that the executor has received, but for which the agent has not acknowledged any
    /// status update yet.
    unacknowledged: BTreeSet<String>,
    updates: Vec<v1::TaskStatus>,
    to_kill: Vec<String>,
}

/// A model of one executor: each of its processes so far, by container, and whether the master
/// believes it is running.
#[derive(Debug, Default)]
pub(super) struct ExecutorModel {
    pub(super) runs: BTreeMap<ContainerId, FakeExecutor>,
    /// True if the modelled master believes that the executor is running.
    known_to_master: bool,
    /// Unconfirmed container resizes.
    pending_resizes: Vec<(ContainerId, u64)>,
    stream_count: u64,
    uuid_low: u8,
    uuid_high: u8,
}

impl ExecutorModel {
    /// Applies an effect that concerns executors. Returns the container of an executor that is
    /// asked to shut down.
    pub(super) fn apply_effect(&mut self, effect: &Effect) -> Option<ContainerId> {
        match effect {
            Effect::Update { container, resize_seq, .. } => {
                self.pending_resizes.push((container.clone(), *resize_seq));
                None
            }
            Effect::Send { message, .. } => {
                match &message.message {
                    Some(agent_to_master::Message::ExecutorExited(_)) => {
                        self.known_to_master = false;
                    }
                    Some(agent_to_master::Message::Register(register)) => {
                        self.known_to_master = !register.executors.is_empty();
                    }
                    _ => {}
                }
                None
            }
            Effect::ExecutorEvent { stream, event, .. } => self.receive(*stream, event),
            _ => None,
        }
    }

    fn receive(&mut self, stream: ExecutorStreamId, event: &ExecutorEvent) -> Option<ContainerId> {
        let found =
            self.runs.iter_mut().find(|(_, fake_executor)| fake_executor.stream == Some(stream));
        let (container, fake_executor) = found?;
        let mut record_launch = |id: &v1::TaskId| {
            let is_new = fake_executor.tasks.insert(id.value.clone(), false).is_none();
            assert!(is_new, "task {} is handed over twice", id.value);
            fake_executor.unacknowledged.insert(id.value.clone());
        };

        match event {
            ExecutorEvent::Launch(task) => record_launch(&task.info.task_id),
            ExecutorEvent::LaunchGroup(tasks) => {
                for task in tasks {
                    record_launch(&task.info.task_id);
                }
            }
            ExecutorEvent::Other(event) => match event.r#type() {
                event::Type::Kill => {
                    fake_executor
                        .to_kill
                        .extend(event.kill.iter().map(|kill| kill.task_id.value.clone()));
                }
                event::Type::Acknowledged => {
                    let ack = event.acknowledged.as_ref().expect("ACKNOWLEDGED has a payload");
                    fake_executor.updates.retain(|update| update.uuid.as_ref() != Some(&ack.uuid));
                    fake_executor.unacknowledged.remove(&ack.task_id.value);
                }
                event::Type::Shutdown => return Some(container.clone()),
                _ => {}
            },
        }
        None
    }

    /// Breaks the connection of the executor in this container.
    pub(super) fn disconnect(&mut self, container: &ContainerId) -> Option<ExecutorStreamId> {
        self.runs.get_mut(container)?.stream.take()
    }

    /// Drops all connections and pending resizes, as a crash of the agent does.
    pub(super) fn agent_crashed(&mut self) {
        self.pending_resizes.clear();
        for fake_executor in self.runs.values_mut() {
            fake_executor.stream = None;
        }
    }

    fn next_uuid(&mut self) -> Vec<u8> {
        self.uuid_low = self.uuid_low.wrapping_add(1);
        self.uuid_high = self.uuid_high.wrapping_add(u8::from(self.uuid_low == 0));
        let mut uuid = vec![self.uuid_low; 16];
        uuid[1] = self.uuid_high;
        uuid
    }
}

impl Scenario {
    fn random_executor(&mut self) -> Option<ContainerId> {
        let is_running = |id: &&ContainerId| self.host.get(*id) == Some(&HostState::Running);
        let running: Vec<ContainerId> =
            self.executors.runs.keys().filter(is_running).cloned().collect();
        let index = self.random_below(running.len());
        running.get(index).cloned()
    }

    pub(super) fn launch_in_executor(&mut self) {
        let count = 1 + self.random_below(2);
        let mut ids = Vec::new();
        for _ in 0..count {
            self.launch_count += 1;
            ids.push(format!("x{}", self.launch_count));
        }
        self.task_ids.extend(ids.iter().cloned());

        self.world.sequence += 1;
        let position =
            Some(LaunchPosition { term: super::super::TERM, sequence: self.world.sequence });
        let launch_executor = !std::mem::replace(&mut self.executors.known_to_master, true);
        let encode_task = |id: &String| prost::Message::encode_to_vec(&executor_task(id)).into();

        let message = match ids.as_slice() {
            [id] => master_to_agent::Message::RunTask(Box::new(RunTask {
                position,
                framework_info: Some(framework(&[])),
                task_info: encode_task(id),
                launch_executor,
                role: String::new(),
                secrets_error: None,
            })),
            ids => master_to_agent::Message::RunTaskGroup(Box::new(RunTaskGroup {
                position,
                framework_info: Some(framework(&[])),
                executor_info: Some(executor("e")),
                task_infos: ids.iter().map(encode_task).collect(),
                launch_executor,
                role: String::new(),
                secrets_error: None,
            })),
        };
        self.world.send_as_master_on(self.link, message);
    }

    pub(super) fn subscribe(&mut self) {
        let Some(id) = self.random_executor() else { return };
        self.executors.stream_count += 1;
        let stream = ExecutorStreamId(self.executors.stream_count);
        let fake_executor =
            self.executors.runs.get_mut(&id).expect("the id was picked from this map");
        fake_executor.stream = Some(stream);

        let tasks = fake_executor.unacknowledged.iter().map(|id| executor_task(id)).collect();
        let updates = fake_executor.updates.iter().cloned().map(|status| call::Update { status });
        let mut call = executor_call(call::Type::Subscribe);
        call.subscribe = Some(call::Subscribe {
            unacknowledged_tasks: tasks,
            unacknowledged_updates: updates.collect(),
        });

        let request = RequestId(self.executors.stream_count);
        let stream = Some(stream);
        self.world.handle(Input::ExecutorCall {
            request,
            stream,
            container: None,
            upid: None,
            call: Box::new(call),
        });
    }

    /// Makes an executor generate an update, even while it is disconnected.
    pub(super) fn send_executor_update(&mut self) {
        let Some(id) = self.random_executor() else { return };
        let choice = self.random_below(8);
        let uuid = self.executors.next_uuid();
        let fake_executor =
            self.executors.runs.get_mut(&id).expect("the id was picked from this map");

        let killed =
            fake_executor.to_kill.pop().filter(|task| fake_executor.tasks.contains_key(task));
        let (task, state) = match killed {
            Some(task) => (task, TaskState::TaskKilled),
            None => {
                let index = choice % fake_executor.tasks.len().max(1);
                let Some((task, reported_running)) = fake_executor.tasks.iter_mut().nth(index)
                else {
                    return;
                };
                let state = match (std::mem::replace(reported_running, true), choice) {
                    (false, 0) => TaskState::TaskFailed,
                    (false, _) | (true, 1) => TaskState::TaskRunning,
                    (true, _) => TaskState::TaskFinished,
                };
                (task.clone(), state)
            }
        };
        if mezzo_types::is_terminal(state) {
            fake_executor.tasks.remove(&task);
        }

        let status = v1::TaskStatus { uuid: Some(uuid.into()), ..status(&task, state, 0) };
        fake_executor.updates.push(status.clone());
        let call = Box::new(update_call(status));
        let request = RequestId(1_000_000);
        self.world.handle(Input::ExecutorCall {
            request,
            stream: None,
            container: None,
            upid: None,
            call,
        });
    }

    /// Completes the oldest pending container resize. One in twenty resizes fails.
    pub(super) fn complete_resize(&mut self) {
        if self.executors.pending_resizes.is_empty() {
            return;
        }
        let (container, resize_seq) = self.executors.pending_resizes.remove(0);
        let event = match self.random_below(20) {
            0 => ContainerEvent::UpdateFailed { container, message: "no room".to_owned() },
            _ => ContainerEvent::Updated { container, resize_seq },
        };
        self.world.handle(Input::Container(event));
    }
}
