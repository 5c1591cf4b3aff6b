//! Helpers for the tests of executors.

mod backlog;
mod calls;
mod descriptions;
mod drains;
mod endings;
mod kills;
mod launches;
mod memory;
mod pods;
mod registration;
mod restarts;
mod role_shares;

use mezzo_agent_container::{CommandExit, ContainerEvent, LaunchStage, Limitation, ObservedState};
use mezzo_proto::internal::v1::{
    ExecutorMessage, LaunchPosition, RunTask, RunTaskGroup, ShutdownExecutor, agent_to_master,
    master_to_agent,
};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::executor::{Call, call, event};
use mezzo_proto::v1::framework_info::capability;
use mezzo_proto::v1::task_status::{Reason, Source};
use mezzo_types::ContainerId;
use prost::Message;

use super::{LINK, TERM, World, config, framework, grace, task};
use crate::{Effect, ExecutorEvent, ExecutorStreamId, Input, RequestId, ViewChange, validate_call};

const STREAM: ExecutorStreamId = ExecutorStreamId(1);

pub(super) fn event_line(event: &ExecutorEvent) -> String {
    match event {
        ExecutorEvent::Launch(task) => format!("LAUNCH {}", task.info.task_id.value),
        ExecutorEvent::LaunchGroup(tasks) => {
            let ids: Vec<&str> =
                tasks.iter().map(|task| task.info.task_id.value.as_str()).collect();
            format!("LAUNCH_GROUP {}", ids.join(" "))
        }
        ExecutorEvent::Other(event) => {
            let name = event.r#type().as_str_name();
            match (&event.kill, &event.acknowledged) {
                (Some(kill), _) => format!("{name} {}", kill.task_id.value),
                (_, Some(ack)) => format!("{name} {} {}", ack.task_id.value, ack.uuid[0]),
                _ => name.to_owned(),
            }
        }
    }
}

fn scalar(name: &str, value: f64) -> v1::Resource {
    v1::Resource {
        name: name.into(),
        r#type: v1::value::Type::Scalar as i32,
        scalar: Some(v1::value::Scalar { value }),
        ..v1::Resource::default()
    }
}

pub(super) fn executor(id: &str) -> v1::ExecutorInfo {
    v1::ExecutorInfo {
        r#type: Some(v1::executor_info::Type::Custom as i32),
        executor_id: v1::ExecutorId { value: id.into() },
        command: Some(v1::CommandInfo { value: Some("run".into()), ..Default::default() }),
        resources: vec![scalar("cpus", 0.1)],
        ..v1::ExecutorInfo::default()
    }
}

/// A task of executor `e`.
pub(super) fn executor_task(id: &str) -> v1::TaskInfo {
    v1::TaskInfo {
        command: None,
        executor: Some(executor("e")),
        resources: vec![scalar("cpus", 1.0)],
        ..task(id)
    }
}

pub(super) fn status(id: &str, state: TaskState, uuid: u8) -> v1::TaskStatus {
    v1::TaskStatus {
        task_id: v1::TaskId { value: id.into() },
        state: state as i32,
        source: Some(Source::Executor as i32),
        uuid: Some(vec![uuid; 16].into()),
        ..v1::TaskStatus::default()
    }
}

pub(super) fn call(kind: call::Type) -> Call {
    Call {
        executor_id: v1::ExecutorId { value: "e".into() },
        framework_id: v1::FrameworkId { value: "f".into() },
        r#type: Some(kind as i32),
        ..Call::default()
    }
}

pub(super) fn subscribe_call(tasks: &[&str], updates: Vec<v1::TaskStatus>) -> Call {
    let updates = updates.into_iter().map(|status| call::Update { status });
    Call {
        subscribe: Some(call::Subscribe {
            unacknowledged_tasks: tasks.iter().map(|id| executor_task(id)).collect(),
            unacknowledged_updates: updates.collect(),
        }),
        ..call(call::Type::Subscribe)
    }
}

pub(super) fn update_call(status: v1::TaskStatus) -> Call {
    Call { update: Some(call::Update { status }), ..call(call::Type::Update) }
}

impl World {
    fn run_with(
        &mut self,
        info: &v1::TaskInfo,
        launch_executor: bool,
        framework_info: v1::FrameworkInfo,
    ) {
        self.sequence += 1;
        self.send_as_master(master_to_agent::Message::RunTask(Box::new(RunTask {
            position: Some(LaunchPosition { term: TERM, sequence: self.sequence }),
            framework_info: Some(framework_info),
            task_info: info.encode_to_vec().into(),
            launch_executor,
            role: String::new(),
            secrets_error: None,
        })));
    }

    fn run_in_new_executor(&mut self, id: &str) -> ContainerId {
        self.run_with(&executor_task(id), true, framework(&[]));
        self.container_of(id)
    }

    fn run_in_existing_executor(&mut self, id: &str) {
        self.run_with(&executor_task(id), false, framework(&[]));
    }

    fn run_group(&mut self, ids: &[&str], launch_executor: bool) {
        self.sequence += 1;
        self.send_as_master(master_to_agent::Message::RunTaskGroup(Box::new(RunTaskGroup {
            position: Some(LaunchPosition { term: TERM, sequence: self.sequence }),
            framework_info: Some(framework(&[])),
            executor_info: Some(executor("e")),
            task_infos: ids.iter().map(|id| executor_task(id).encode_to_vec().into()).collect(),
            launch_executor,
            role: String::new(),
            secrets_error: None,
        })));
    }

    fn executor_call(&mut self, stream: Option<ExecutorStreamId>, call: Call) {
        validate_call(&call).unwrap();
        self.handle(Input::ExecutorCall {
            request: RequestId(9),
            stream,
            container: None,
            upid: None,
            call: Box::new(call),
        });
    }

    fn subscribe(&mut self, stream: ExecutorStreamId) {
        self.executor_call(Some(stream), subscribe_call(&[], Vec::new()));
    }

    /// Returns a world whose executor `e` has subscribed and received task `t`.
    fn with_executor() -> (World, ContainerId) {
        let mut world = World::registered();
        let container = world.run_in_new_executor("t");
        world.started(&container);
        world.subscribe(STREAM);
        world.effects.clear();
        (world, container)
    }

    fn update(&mut self, id: &str, state: TaskState, uuid: u8) {
        self.executor_call(None, update_call(status(id, state, uuid)));
    }

    fn confirm_resize(&mut self, container: &ContainerId, resize_seq: u64) {
        let container = container.clone();
        self.handle(Input::Container(ContainerEvent::Updated { container, resize_seq }));
    }

    fn shutdown_executor(&mut self) {
        self.send_as_master(master_to_agent::Message::ShutdownExecutor(ShutdownExecutor {
            framework_id: "f".into(),
            executor_id: "e".into(),
        }));
    }

    fn executor_exit_statuses(&mut self) -> Vec<i32> {
        let exit = |effect: &Effect| match effect {
            Effect::Send { message, .. } => match &message.message {
                Some(agent_to_master::Message::ExecutorExited(exited)) => Some(exited.wait_status),
                _ => None,
            },
            _ => None,
        };
        self.effects.iter().filter_map(exit).collect()
    }
}

/// Consumes the effects and returns the transcript lines of events sent to executors, answers to
/// their calls, and closed streams.
fn executor_lines(world: &mut World) -> Vec<String> {
    let transcript = world.transcript();
    let is_executor_line = |line: &&str| {
        line.starts_with("event") || line.starts_with("answer") || line.starts_with("close")
    };
    let strip_position = |line: &str| line.split(" after").next().unwrap_or_default().to_owned();
    transcript.lines().filter(is_executor_line).map(strip_position).collect()
}
