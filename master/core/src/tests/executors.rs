//! Tasks with executors: resource accounting, validation and executor events.

use std::time::Duration;

use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{
    AgentExecutor, ExecutorExited, ExecutorMessage, FrameworkEnded, LaunchPosition, Register,
    RunTaskGroup,
};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::executor_info::Type;
use mezzo_proto::v1::scheduler::{call, event};
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::Resources;
use prost::Message;

use super::cluster::{Cluster, framework_info, resources, task};
use crate::{Answer, LinkId, RefusalKind, StreamId};

const AGENT: &str = "cpus:4;mem:1024;disk:100";

struct World {
    cluster: Cluster,
    link: LinkId,
    agent: String,
    stream: StreamId,
    id: v1::FrameworkId,
}

pub(super) fn executor(resources_text: &str) -> v1::ExecutorInfo {
    v1::ExecutorInfo {
        r#type: Some(Type::Custom as i32),
        executor_id: v1::ExecutorId { value: "e".to_owned() },
        command: Some(v1::CommandInfo { value: Some("run".to_owned()), ..Default::default() }),
        resources: resources(resources_text),
        ..v1::ExecutorInfo::default()
    }
}

impl World {
    fn new() -> Self {
        let mut cluster = Cluster::new();
        let (link, agent) = cluster.agent(AGENT);
        let (stream, id) = cluster.framework(framework_info(true));
        World { cluster, link, agent, stream, id }
    }

    fn task(&self, id: &str, resources_text: &str) -> v1::TaskInfo {
        let executor = Some(executor("cpus:0.5;mem:64;disk:10"));
        v1::TaskInfo { command: None, executor, ..task(id, &self.agent, resources_text) }
    }

    fn group_task(&self, id: &str, resources_text: &str) -> v1::TaskInfo {
        v1::TaskInfo { command: None, ..task(id, &self.agent, resources_text) }
    }

    fn offer(&mut self) -> v1::Offer {
        self.cluster.advance(Duration::from_secs(6));
        let events = self.cluster.take_events(self.stream).into_iter();
        let offers = events.filter_map(|event| event.offers).flat_map(|offers| offers.offers);
        let offers: Vec<_> = offers.collect();
        assert_eq!(offers.len(), 1, "one agent is one offer");
        offers.into_iter().next().expect("one")
    }

    fn free_resources(&mut self) -> Resources {
        let offer = self.offer();
        let free = Resources::from_proto(&offer.resources).expect("valid");
        let decline = call::Decline { offer_ids: vec![offer.id], ..call::Decline::default() };
        let kind = call::Type::Decline;
        self.cluster.call(self.stream, &self.id, kind, |c| c.decline = Some(decline)).expect("ok");
        free.unallocated()
    }

    fn launch(&mut self, task: v1::TaskInfo) -> Vec<ToAgent> {
        let offer = self.offer();
        self.cluster.launch(self.stream, &self.id, &[&offer], vec![task]);
        self.take_sent()
    }

    /// Takes the messages sent to the agent, except pings.
    fn take_sent(&mut self) -> Vec<ToAgent> {
        let mut sent = self.cluster.take_messages(self.link);
        sent.retain(|message| !matches!(message, ToAgent::Ping(_)));
        sent
    }

    fn launch_group(&mut self, executor: v1::ExecutorInfo, tasks: Vec<v1::TaskInfo>) {
        let offer = self.offer();
        let accept = call::Accept {
            offer_ids: vec![offer.id],
            operations: vec![v1::offer::Operation {
                r#type: Some(v1::offer::operation::Type::LaunchGroup as i32),
                launch_group: Some(Box::new(v1::offer::operation::LaunchGroup {
                    executor,
                    task_group: v1::TaskGroupInfo { tasks },
                })),
                ..v1::offer::Operation::default()
            }],
            ..call::Accept::default()
        };

        let kind = call::Type::Accept;
        let result = self.cluster.call(self.stream, &self.id, kind, |c| c.accept = Some(accept));
        assert_eq!(result, Ok(Answer::Accepted));
    }

    fn exit_executor(&mut self) {
        let exited = ExecutorExited {
            framework_id: self.id.value.clone(),
            executor_id: "e".to_owned(),
            wait_status: 256,
        };
        self.cluster.send_from_agent(self.link, ToMaster::ExecutorExited(exited));
    }

    fn parse_resources(&self, resources_text: &str) -> Resources {
        Resources::from_proto(&resources(resources_text)).expect("valid")
    }
}

#[test]
fn executor_resources_are_charged_once_and_released_on_exit() {
    let mut world = World::new();
    let first = world.task("t", "cpus:1;mem:100");
    let sent = world.launch(first);
    let [ToAgent::RunTask(run)] = sent.as_slice() else { panic!("not one RunTask: {sent:?}") };
    assert!(run.launch_executor, "the executor is new");
    assert_eq!(world.free_resources(), world.parse_resources("cpus:2.5;mem:860;disk:90"));

    let second = world.task("u", "cpus:1;mem:100");
    let sent = world.launch(second);
    let [ToAgent::RunTask(run)] = sent.as_slice() else { panic!("not one RunTask: {sent:?}") };
    assert!(!run.launch_executor, "the executor already exists");

    // Offers list the executor.
    let offer = world.offer();
    assert_eq!(offer.executor_ids, [v1::ExecutorId { value: "e".to_owned() }]);
    let decline = call::Decline { offer_ids: vec![offer.id], ..call::Decline::default() };
    let kind = call::Type::Decline;
    let stream = world.stream;
    let id = world.id.clone();
    world.cluster.call(stream, &id, kind, |c| c.decline = Some(decline)).expect("ok");

    world.cluster.update(world.link, &id, "t", TaskState::TaskFinished, 1);
    world.cluster.update(world.link, &id, "u", TaskState::TaskFinished, 2);
    world.cluster.take_events(world.stream);
    assert_eq!(
        world.free_resources(),
        world.parse_resources("cpus:3.5;mem:960;disk:90"),
        "the executor idles"
    );

    world.exit_executor();
    let events = world.cluster.take_events(world.stream);
    let failure = events.iter().find_map(|event| event.failure.clone()).expect("FAILURE");
    assert_eq!(failure.executor_id.map(|id| id.value), Some("e".to_owned()));
    assert_eq!(failure.agent_id.map(|id| id.value), Some(world.agent.clone()));
    assert_eq!(failure.status, Some(256));
    assert_eq!(world.free_resources(), world.parse_resources("cpus:4;mem:1024;disk:100"));

    // The exit is reported only once.
    world.exit_executor();
    assert!(world.cluster.take_events(world.stream).is_empty());
}

#[test]
fn executor_resources_must_fit_offer() {
    let mut world = World::new();
    let too_large = world.task("t", "cpus:4;mem:100");
    world.launch(too_large);

    let statuses = world.cluster.take_statuses(world.stream);
    let [status] = statuses.as_slice() else { panic!("one status: {statuses:?}") };
    assert_eq!((status.state(), status.reason()), (TaskState::TaskError, Reason::TaskInvalid));
    assert_eq!(
        status.message(),
        "task 't' asks for cpus:4; mem:100 but its offers have cpus:3.5; disk:90; mem:960 left"
    );
    assert_eq!(
        world.free_resources(),
        world.parse_resources("cpus:4;mem:1024;disk:100"),
        "no resources should be consumed"
    );
}

#[test]
fn rejects_invalid_executors_with_specific_errors() {
    let check = |edit: fn(&mut v1::ExecutorInfo), expected: &str| {
        let mut world = World::new();
        let mut info = world.task("t", "cpus:1");
        edit(info.executor.as_mut().expect("set"));
        assert!(world.launch(info).is_empty(), "nothing reaches the agent");
        let statuses = world.cluster.take_statuses(world.stream);
        let [status] = statuses.as_slice() else { panic!("one status: {statuses:?}") };
        assert_eq!(status.reason(), Reason::TaskInvalid);
        assert!(status.message().contains(expected), "{}", status.message());
    };

    check(|e| e.executor_id.value = "..".to_owned(), "executor_id is '..'");
    check(
        |e| e.r#type = Some(Type::Default as i32),
        "set type to CUSTOM and provide the executor's command",
    );
    check(|e| e.command = None, "has no 'command'");
    check(|e| e.command = Some(v1::CommandInfo::default()), "no 'command.value'");
    check(
        |e| e.framework_id = Some(v1::FrameworkId { value: "other".to_owned() }),
        "framework_id 'other'",
    );
    check(
        |e| e.shutdown_grace_period = Some(v1::DurationInfo { nanoseconds: -1 }),
        "shutdown_grace_period -1 ns",
    );
    check(
        |e| e.command.as_mut().expect("set").user = Some("root".to_owned()),
        "does not run tasks as root",
    );
    check(|e| e.resources[0].name.clear(), "invalid resources");
    check(|e| e.resources = resources("cpus:5"), "executor 'e' asks for cpus:5");
}

#[test]
fn tasks_of_one_executor_require_equal_executor_info() {
    let mut world = World::new();
    let first = world.task("t", "cpus:1");
    world.launch(first);

    let mut other = world.task("u", "cpus:1");
    other.executor.as_mut().expect("set").name = Some("another".to_owned());
    assert!(world.launch(other).is_empty());
    let statuses = world.cluster.take_statuses(world.stream);
    assert!(statuses[0].message().contains("with a different ExecutorInfo"), "{statuses:?}");

    // An `ExecutorInfo` still counts as the same if it differs only in setting `framework_id` or in
    // the order of its resources.
    let mut same = world.task("v", "cpus:1");
    let executor_info = same.executor.as_mut().expect("set");
    executor_info.framework_id = Some(world.id.clone());
    executor_info.resources.reverse();
    assert_eq!(world.launch(same).len(), 1);
}

#[test]
fn task_group_launches_atomically() {
    let mut world = World::new();
    let executor_info = executor("cpus:0.5;mem:64;disk:10");
    let tasks =
        vec![world.group_task("a", "cpus:1;mem:10"), world.group_task("b", "cpus:1;mem:10")];

    world.launch_group(executor_info.clone(), tasks);
    let sent = world.take_sent();
    let [ToAgent::RunTaskGroup(group)] = sent.as_slice() else { panic!("not one group: {sent:?}") };
    let RunTaskGroup { task_infos, launch_executor: true, .. } = &**group else {
        panic!("launch_executor should be set: {group:?}")
    };
    for raw in task_infos {
        let info = v1::TaskInfo::decode(raw.clone()).expect("a task");
        assert_eq!(info.executor, Some(executor_info.clone()), "each task carries the executor");
    }
    assert_eq!(world.free_resources(), world.parse_resources("cpus:1.5;mem:940;disk:90"));

    let bad =
        vec![world.group_task("c", "cpus:1;mem:10"), world.group_task("a", "cpus:0.1;mem:10")];
    world.launch_group(executor_info, bad);
    let statuses = world.cluster.take_statuses(world.stream);
    assert_eq!(statuses.len(), 2, "both tasks should be rejected: {statuses:?}");
    for status in &statuses {
        assert_eq!(status.reason(), Reason::TaskGroupInvalid);
        assert!(status.message().contains("task_id 'a' is in use"), "{}", status.message());
    }
    assert!(world.take_sent().is_empty());
    assert_eq!(world.free_resources(), world.parse_resources("cpus:1.5;mem:940;disk:90"));
}

#[test]
fn rejects_invalid_task_groups_with_specific_errors() {
    let check = |edit: fn(&mut v1::ExecutorInfo, &mut Vec<v1::TaskInfo>), expected: &str| {
        let mut world = World::new();
        let mut executor_info = executor("cpus:0.5;mem:64;disk:10");
        let mut tasks = vec![world.group_task("a", "cpus:1"), world.group_task("b", "cpus:1")];
        edit(&mut executor_info, &mut tasks);
        world.launch_group(executor_info, tasks);
        let statuses = world.cluster.take_statuses(world.stream);
        assert!(statuses.iter().all(|s| s.reason() == Reason::TaskGroupInvalid), "{statuses:?}");
        let message =
            statuses.first().map(|status| status.message().to_owned()).unwrap_or_default();
        assert!(message.contains(expected), "{message}");
    };

    check(|e, _| e.r#type = None, "has no 'type'");
    check(|e, _| e.r#type = Some(Type::Default as i32), "set type to CUSTOM");
    check(|e, _| e.resources = resources("cpus:0.001;mem:64;disk:1"), "at least 0.01");
    check(|e, _| e.resources = resources("cpus:1;mem:8;disk:1"), "at least 32");
    check(|e, _| e.resources = resources("cpus:1;mem:64"), "no disk");
    check(|_, t| t[1].task_id.value = "a".to_owned(), "used twice");
    check(|_, t| t[1].executor = Some(executor("cpus:1")), "a different 'executor'");
    check(|_, t| t[1].resources = resources("cpus:3"), "task 'b' asks for cpus:3");
}

#[test]
fn task_group_preserves_unknown_fields() {
    let mut world = World::new();
    let offer = world.offer();
    let member = world.group_task("a", "cpus:1");

    // Append the unknown field 900 with the value 7.
    let mut raw = member.encode_to_vec();
    raw.extend([0xa0, 0x38, 0x07]);

    let accept = call::Accept {
        offer_ids: vec![offer.id],
        operations: vec![v1::offer::Operation {
            r#type: Some(v1::offer::operation::Type::LaunchGroup as i32),
            launch_group: Some(Box::new(v1::offer::operation::LaunchGroup {
                executor: executor("cpus:0.5;mem:64;disk:10"),
                task_group: v1::TaskGroupInfo { tasks: vec![member] },
            })),
            ..v1::offer::Operation::default()
        }],
        ..call::Accept::default()
    };
    let call = mezzo_proto::v1::scheduler::Call {
        framework_id: Some(world.id.clone()),
        r#type: Some(call::Type::Accept as i32),
        accept: Some(accept),
        ..Default::default()
    };

    world.cluster.input(crate::Input::Call {
        request: crate::RequestId(77),
        stream: Some(world.stream),
        call: Box::new(call),
        task_infos: vec![raw.clone().into()],
    });

    let sent = world.take_sent();
    let [ToAgent::RunTaskGroup(group)] = sent.as_slice() else { panic!("no group: {sent:?}") };
    assert!(group.task_infos[0].starts_with(&raw));
    let info = v1::TaskInfo::decode(group.task_infos[0].clone()).expect("a task");
    assert_eq!(info.executor.expect("added").executor_id.value, "e");
}

/// The master forwards each task to the agent as the original bytes from the ACCEPT call. It must
/// pick the bytes of the task that it validated, even if the call has extra tasks in an operation
/// that is not a launch, or in an ignored task group.
#[test]
fn launch_sends_raw_bytes_of_validated_task() {
    let mut world = World::new();
    let offer = world.offer();
    let [stray, also_stray, honest] =
        ["stray", "also-stray", "honest"].map(|id| world.group_task(id, "cpus:1"));
    let command = v1::CommandInfo { value: Some("true".to_owned()), ..Default::default() };
    let honest = v1::TaskInfo { command: Some(command), ..honest };

    let group = |task: &v1::TaskInfo| v1::offer::operation::LaunchGroup {
        executor: executor("cpus:0.5;mem:64;disk:10"),
        task_group: v1::TaskGroupInfo { tasks: vec![task.clone()] },
    };
    let launch =
        |task: &v1::TaskInfo| v1::offer::operation::Launch { task_infos: vec![task.clone()] };
    let operation_of_type = |kind: v1::offer::operation::Type| v1::offer::Operation {
        r#type: Some(kind as i32),
        ..v1::offer::Operation::default()
    };

    let operations = vec![
        v1::offer::Operation {
            launch: Some(launch(&stray)),
            ..operation_of_type(v1::offer::operation::Type::Unreserve)
        },
        v1::offer::Operation {
            launch: Some(v1::offer::operation::Launch::default()),
            launch_group: Some(Box::new(group(&also_stray))),
            ..operation_of_type(v1::offer::operation::Type::Launch)
        },
        v1::offer::Operation {
            launch: Some(launch(&honest)),
            ..operation_of_type(v1::offer::operation::Type::Launch)
        },
    ];
    let call = mezzo_proto::v1::scheduler::Call {
        framework_id: Some(world.id.clone()),
        r#type: Some(call::Type::Accept as i32),
        accept: Some(call::Accept {
            offer_ids: vec![offer.id],
            operations,
            ..call::Accept::default()
        }),
        ..Default::default()
    };

    let task_infos = mezzo_proto::raw::task_infos(&call.encode_to_vec().into()).expect("a call");
    assert_eq!(task_infos.len(), 3);
    let call = Box::new(call);
    let request = crate::RequestId(77);
    let stream = Some(world.stream);
    world.cluster.input(crate::Input::Call { request, stream, call, task_infos });

    let sent = world.take_sent();
    let [ToAgent::RunTask(run)] = sent.as_slice() else { panic!("not one task: {sent:?}") };
    let launched = v1::TaskInfo::decode(run.task_info.clone()).expect("a task");
    assert_eq!(launched.task_id.value, "honest");
}

#[test]
fn forwards_executor_messages_and_shutdown() {
    let mut world = World::new();
    let first = world.task("t", "cpus:1");
    world.launch(first);

    let agent_id = v1::AgentId { value: world.agent.clone() };
    let executor_id = v1::ExecutorId { value: "e".to_owned() };
    let message = call::Message {
        agent_id: agent_id.clone(),
        executor_id: executor_id.clone(),
        data: b"hi".to_vec().into(),
    };
    let stream = world.stream;
    let id = world.id.clone();
    let kind = call::Type::Message;
    let result = world.cluster.call(stream, &id, kind, |c| c.message = Some(message));
    assert_eq!(result, Ok(Answer::Accepted));

    let kind = call::Type::Shutdown;
    let shutdown = call::Shutdown { executor_id: executor_id.clone(), agent_id };
    let result = world.cluster.call(stream, &id, kind, |c| c.shutdown = Some(shutdown));
    assert_eq!(result, Ok(Answer::Accepted));

    let messages = world.take_sent();
    let [ToAgent::ExecutorMessage(message), ToAgent::ShutdownExecutor(shutdown)] =
        messages.as_slice()
    else {
        panic!("expected two messages: {messages:?}")
    };
    assert_eq!((&*message.executor_id, &message.data[..]), ("e", &b"hi"[..]));
    assert_eq!((&shutdown.framework_id, &*shutdown.executor_id), (&id.value, "e"));

    let reply = ExecutorMessage {
        framework_id: id.value.clone(),
        executor_id: "e".to_owned(),
        data: b"ho".to_vec().into(),
    };
    let invented = ExecutorMessage { executor_id: "x".to_owned(), ..reply.clone() };
    world.cluster.send_from_agent(world.link, ToMaster::ExecutorMessage(invented));
    assert_eq!(
        world.cluster.take_events(stream),
        [],
        "a message from an unknown executor should be dropped"
    );

    world.cluster.send_from_agent(world.link, ToMaster::ExecutorMessage(reply));
    let events = world.cluster.take_events(stream);
    let forwarded = events.iter().find(|event| event.r#type() == event::Type::Message);
    let forwarded = forwarded.and_then(|event| event.message.clone()).expect("MESSAGE");
    assert_eq!((forwarded.executor_id, &forwarded.data[..]), (executor_id, &b"ho"[..]));
}

#[test]
fn does_not_forward_calls_that_could_overflow_the_agents_queue() {
    let mut world = World::new();
    let first = world.task("t", "cpus:1");
    world.launch(first);
    let stream = world.stream;
    let id = world.id.clone();
    let agent_id = v1::AgentId { value: world.agent.clone() };

    let message = call::Message {
        agent_id: agent_id.clone(),
        executor_id: v1::ExecutorId { value: "e".to_owned() },
        data: vec![0_u8; 17 << 20].into(),
    };
    let result =
        world.cluster.call(stream, &id, call::Type::Message, |c| c.message = Some(message));
    assert_eq!(result.unwrap_err().kind, RefusalKind::TooLarge);

    let executor_id = v1::ExecutorId { value: "unknown".to_owned() };
    let shutdown = Some(call::Shutdown { executor_id, agent_id });
    let result = world.cluster.call(stream, &id, call::Type::Shutdown, |c| c.shutdown = shutdown);
    assert_eq!(result, Ok(Answer::Accepted));
    assert!(world.take_sent().is_empty());
}

#[test]
fn reregistration_reconciles_executors() {
    let mut world = World::new();
    let first = world.task("t", "cpus:1;mem:100");
    let sent = world.launch(first);
    let [ToAgent::RunTask(run)] = sent.as_slice() else { panic!("not one RunTask: {sent:?}") };
    let raw = run.task_info.clone();
    let position = run.position.expect("set");
    let mut info = executor("cpus:0.5;mem:64;disk:10");
    info.framework_id = Some(world.id.clone());

    let register = |world: &mut World, executors: Vec<AgentExecutor>| {
        world.cluster.advance(Duration::from_secs(1));
        let link = LinkId(1_000_000_000 + world.cluster.now.mono_ns);
        let tasks = vec![mezzo_proto::internal::v1::AgentTask {
            framework_id: world.id.value.clone(),
            task_info: raw.clone(),
            latest: None,
            acknowledged: Vec::new(),
        }];
        let agent_info = v1::AgentInfo {
            hostname: "host".to_owned(),
            resources: resources(AGENT),
            id: Some(v1::AgentId { value: world.agent.clone() }),
            ..v1::AgentInfo::default()
        };
        world.cluster.send_from_agent(
            link,
            ToMaster::Register(Box::new(Register {
                agent_info: Some(agent_info),
                boot_id: "boot-1".to_owned(),
                last_launch: Some(LaunchPosition { ..position }),
                tasks,
                executors,
                ..Register::default()
            })),
        );
        world.link = link;
    };

    // A new leader learns of the executor from the agent.
    world.cluster = world.cluster.fail_over();
    let running = AgentExecutor { framework_id: world.id.value.clone(), executor_info: Some(info) };
    register(&mut world, vec![running]);
    let framework = v1::FrameworkInfo { id: Some(world.id.clone()), ..framework_info(true) };
    world.stream = world.cluster.subscribe(framework);

    let offers = |world: &mut World| {
        world.cluster.advance(Duration::from_secs(6));
        let events = world.cluster.take_events(world.stream);
        let offers = events.into_iter().filter_map(|event| event.offers);
        offers.flat_map(|offers| offers.offers).collect::<Vec<_>>()
    };
    let offered = offers(&mut world);
    let remaining = Resources::from_proto(&offered[0].resources).expect("valid").unallocated();
    assert_eq!(remaining, world.parse_resources("cpus:2.5;mem:860;disk:90"));
    assert_eq!(offered[0].executor_ids.len(), 1);

    // The executor exited while the agent was disconnected.
    register(&mut world, vec![]);
    world.cluster.advance(Duration::from_secs(6));
    let events = world.cluster.take_events(world.stream);
    let failure = events.iter().find_map(|event| event.failure.clone()).expect("FAILURE");
    assert!(failure.executor_id.is_some() && failure.status.is_none());

    let offered = events.iter().filter_map(|event| event.offers.clone());
    let offered: Vec<_> = offered.flat_map(|offers| offers.offers).collect();
    let remaining = Resources::from_proto(&offered[0].resources).expect("valid").unallocated();
    assert_eq!(remaining, world.parse_resources("cpus:3;mem:924;disk:100"));
}

#[test]
fn a_removed_framework_leaves_no_executor_behind() {
    let mut world = World::new();
    let first = world.task("t", "cpus:1");
    world.launch(first);
    world.cluster.update(world.link, &world.id, "t", TaskState::TaskFinished, 1);
    world.cluster.acknowledge(world.stream, &world.id, &world.agent, "t", 1);
    world.take_sent();

    let stream = world.stream;
    let id = world.id.clone();
    world.cluster.call(stream, &id, call::Type::Teardown, |_| {}).expect("ok");
    let messages = world.take_sent();
    assert!(
        matches!(messages.as_slice(), [ToAgent::ShutdownFramework(_)]),
        "the agent must shut down the idle executor: {messages:?}"
    );

    world.exit_executor();
    let ended = FrameworkEnded { framework_id: id.value.clone() };
    world.cluster.send_from_agent(world.link, ToMaster::FrameworkEnded(ended));
    let (stream, id) = world.cluster.framework(framework_info(true));
    world.stream = stream;
    world.id = id;
    assert_eq!(world.free_resources(), world.parse_resources("cpus:4;mem:1024;disk:100"));
}

pub(super) fn pod() -> v1::ExecutorInfo {
    v1::ExecutorInfo {
        r#type: Some(Type::Default as i32),
        command: None,
        ..executor("cpus:0.5;mem:64;disk:10")
    }
}

#[test]
fn rejects_invalid_pods_with_specific_errors() {
    fn on_bridge() -> Option<v1::ContainerInfo> {
        let mapping =
            v1::network_info::PortMapping { host_port: 80, container_port: 80, protocol: None };
        let network = v1::NetworkInfo {
            name: Some("bridge".to_owned()),
            port_mappings: vec![mapping],
            ..Default::default()
        };
        let r#type = v1::container_info::Type::Mesos as i32;
        Some(v1::ContainerInfo { r#type, network_infos: vec![network], ..Default::default() })
    }

    let check = |edit: fn(&mut v1::ExecutorInfo, &mut v1::TaskInfo), expected: &str| {
        let mut world = World::new();
        let mut pod = pod();
        let mut member = task("a", &world.agent, "cpus:1");
        edit(&mut pod, &mut member);
        world.launch_group(pod, vec![member]);
        let status = world.cluster.take_statuses(world.stream).remove(0);
        assert_eq!(status.reason(), Reason::TaskGroupInvalid);
        assert!(status.message().contains(expected), "{status:?}");
    };

    check(|_, task| task.command = None, "each task of a pod must have a command");
    check(|_, task| task.container = on_bridge(), "uses the network of its pod");
    check(|pod, _| pod.container = on_bridge(), "a mapped port must be allocated");
    check(
        |pod, _| {
            let docker =
                v1::container_info::DockerInfo { image: "nginx".to_owned(), ..Default::default() };
            let r#type = v1::container_info::Type::Docker as i32;
            pod.container =
                Some(v1::ContainerInfo { r#type, docker: Some(docker), ..Default::default() });
        },
        "has an image",
    );
}

/// After a failover, the leader knows an executor only in the form in which the agent received it.
#[test]
fn executor_with_a_stored_secret_equals_the_frameworks_description() {
    let normalized = |kind: v1::secret::Type, name: &str| {
        let reference = Some(v1::secret::Reference { name: name.to_owned(), key: None });
        let secret = Some(v1::Secret { r#type: Some(kind.into()), reference, value: None });
        let variables = vec![v1::environment::Variable { secret, ..Default::default() }];
        let mut info = executor("cpus:1");
        info.command.get_or_insert_default().environment = Some(v1::Environment { variables });
        crate::tasks::Executor::normalized(&info, &"f".into(), &Resources::default())
    };
    let reported = normalized(v1::secret::Type::Value, "db");
    assert_eq!(reported, normalized(v1::secret::Type::Reference, "db"));
    assert_ne!(reported, normalized(v1::secret::Type::Reference, "other"));
}
