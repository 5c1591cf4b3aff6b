//! Frameworks and executors that try to make the agent's registration unacceptable to the master.

use mezzo_proto::decode_checked;
use mezzo_proto::internal::v1::{AgentTask, AgentToMaster, MasterToAgent, Register};

use super::*;
use crate::LinkId;

/// The master's limit on a message.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

impl World {
    /// Launches a task without the invariant checks, whose time grows with the number of tasks.
    pub(super) fn run_unchecked(
        &mut self,
        info: &v1::TaskInfo,
        framework_info: v1::FrameworkInfo,
        launch_executor: bool,
    ) {
        self.sequence += 1;
        let run = master_to_agent::Message::RunTask(Box::new(RunTask {
            position: Some(LaunchPosition { term: TERM, sequence: self.sequence }),
            framework_info: Some(framework_info),
            task_info: info.encode_to_vec().into(),
            launch_executor,
            role: String::new(),
            secrets_error: None,
        }));

        let message = Box::new(MasterToAgent { message: Some(run) });
        self.core.handle(self.now, Input::Master { link: LINK, message });
        self.effects = std::iter::from_fn(|| self.core.poll_effect()).collect();
    }

    /// Reconnects, decodes every message as the master does, and returns the registration.
    fn accepted_registration(&mut self) -> Register {
        self.effects.clear();
        self.register(LinkId(2), TERM);

        let mut registration = None;
        for effect in &self.effects {
            let Effect::Send { message, .. } = effect else { continue };
            let bytes = message.encode_to_vec();
            assert!(bytes.len() < MESSAGE_BYTES_MAX, "{} bytes", bytes.len());
            let decoded = decode_checked::<AgentToMaster>(&bytes).unwrap();
            if let Some(agent_to_master::Message::Register(register)) = decoded.message {
                registration = Some(*register);
            }
        }
        registration.expect("the agent registers")
    }
}

fn task_info(task: &AgentTask) -> v1::TaskInfo {
    v1::TaskInfo::decode(task.task_info.clone()).unwrap()
}

fn framework_with_id(id: &str) -> v1::FrameworkInfo {
    v1::FrameworkInfo { id: Some(v1::FrameworkId { value: id.into() }), ..framework(&[]) }
}

/// Launches an ordinary task that an attack must not affect, and returns its `TaskInfo`. Its
/// framework id sorts last, so the task comes last in the agent's `Register` message.
fn launch_victim(world: &mut World) -> v1::TaskInfo {
    let victim = v1::TaskInfo { resources: vec![scalar("cpus", 1.0)], ..task("victim") };
    world.run_unchecked(&victim, framework_with_id("z"), false);
    victim
}

fn assert_fully_listed(register: &Register, victim: &v1::TaskInfo) {
    assert_eq!(register.tasks.last().map(task_info).as_ref(), Some(victim));
    assert_eq!(register.frameworks.last(), Some(&framework_with_id("z")));
}

fn container_status(root: &ContainerId, parents: usize) -> Option<v1::ContainerStatus> {
    let child = |parent| v1::ContainerId { value: "x".into(), parent: Some(Box::new(parent)) };
    let container_id = Some((0..parents).fold(root.to_proto(), |parent, _| child(parent)));
    Some(v1::ContainerStatus { container_id, ..v1::ContainerStatus::default() })
}

fn parent_count(status: &v1::TaskStatus) -> usize {
    let id = status.container_status.as_ref().and_then(|container| container.container_id.as_ref());
    std::iter::successors(id, |id| id.parent.as_deref()).count() - 1
}

/// Simulates an attack: an executor sends a status whose container id has as many nested parents as
/// the protobuf depth limit allows. `Register` wraps the status in one more message, so the master
/// could not decode it unless the agent replaces the id.
#[test]
fn replaces_deeply_nested_container_id() {
    let (mut world, container) = World::with_executor();
    let call = update_call(v1::TaskStatus {
        container_status: container_status(&container, 59),
        ..status("t", TaskState::TaskFinished, 1)
    });
    world.executor_call(None, decode_checked(&call.encode_to_vec()).unwrap());
    let register = world.accepted_registration();
    assert_eq!(register.tasks[0].latest.as_ref().map(parent_count), Some(0));
}

/// Launches 300 tasks, split between two frameworks, and adds the resource `padding` to each task.
/// If `padding` takes 250 KB, the tasks take 75 MB, which exceeds the master's message limit.
fn launch_padded(world: &mut World, padding: &v1::Resource) {
    for id in 0..300 {
        let resources = vec![scalar("cpus", 0.5), padding.clone()];
        let padded = v1::TaskInfo { resources, ..task(&id.to_string()) };
        world.run_unchecked(&padded, framework_with_id(["a", "b"][id % 2]), false);
    }
}

fn assert_registers_despite_long_resource_name(amount: f64) {
    let mut world = World::registered();
    launch_padded(&mut world, &scalar(&"x".repeat(250_000), amount));
    let victim = launch_victim(&mut world);
    let register = world.accepted_registration();
    assert_eq!(register.tasks.len(), 301);
    assert!(register.tasks.iter().all(|task| task_info(task).resources[0].name == "cpus"));
    assert_fully_listed(&register, &victim);
}

/// Simulates an attack: every task has a resource of amount zero with a very long name, so that the
/// `Register` message would exceed the master's size limit.
#[test]
fn registers_despite_empty_resources_with_long_names() {
    assert_registers_despite_long_resource_name(0.0);
}

/// Simulates an attack: every task carries a resource with a very large description, so that the
/// `Register` message would exceed the master's size limit. Here the name is long; long reservation
/// labels would have the same effect.
#[test]
fn registers_despite_large_resources() {
    assert_registers_despite_long_resource_name(1.0);
}

/// Simulates an attack: task statuses that are small on the wire, but would exceed the master's
/// memory limit for a decoded `Register` message.
#[test]
fn registers_despite_statuses_that_grow_when_decoded() {
    let mut world = World::registered();
    world.launched("t");
    world.exited(&world.container_of("t"), 0);
    let record = world.records.tasks.pop_first().unwrap().1;

    let network_infos = vec![v1::NetworkInfo::default(); 60_000 / size_of::<v1::NetworkInfo>()];
    let container_status = Some(v1::ContainerStatus { network_infos, ..Default::default() });
    for id in (0..4600).map(|id: usize| id.to_string()) {
        let mut record = record.clone();
        record.task_info = task(&id).encode_to_vec().into();
        for update in &mut record.updates {
            update.container_status = container_status.clone();
        }
        world.records.tasks.insert(("f".to_owned(), id), record);
    }

    world.restart(config(), &[]);
    assert_eq!(world.accepted_registration().tasks.len(), 4600);
}

/// Simulates an attack: many frameworks, each with a large `FrameworkInfo` or many roles. The
/// master accepts a `Register` message with at most 1000 frameworks that are new to it, with 20,000
/// roles in total. A framework that the master has removed counts as new.
#[test]
fn registers_despite_many_large_frameworks() {
    for (name_bytes, roles) in [(63_000, 0), (1, 0), (1, 100)] {
        let mut world = World::registered();
        for id in 0..1100 {
            let name = "n".repeat(name_bytes);
            let roles = vec!["r".to_owned(); roles];
            let large = v1::FrameworkInfo { name, roles, ..framework_with_id(&format!("a{id}")) };
            world.run_unchecked(&task("t"), large, false);
        }
        let victim = launch_victim(&mut world);

        let register = world.accepted_registration();
        assert_eq!(register.tasks.len(), 1101);
        assert!(register.frameworks.len() <= 1000);
        assert!(register.frameworks.iter().map(|info| info.roles.len()).sum::<usize>() <= 20_000);
        assert_eq!(register.tasks.last().map(task_info), Some(victim));
    }
}

/// Simulates an attack: an executor's resources repeat the same port ranges until there are more
/// ranges than the master accepts in a `Register` message.
#[test]
fn registers_despite_repeated_port_ranges() {
    let range =
        |index: u64| v1::value::Range { begin: 31_000 + 2 * index, end: 31_000 + 2 * index };
    let ports = v1::Resource {
        name: "ports".into(),
        r#type: v1::value::Type::Ranges as i32,
        ranges: Some(v1::value::Ranges { range: (0..100).map(range).collect() }),
        ..v1::Resource::default()
    };

    let mut world = World::registered();
    let executor = v1::ExecutorInfo { resources: vec![ports.clone(); 51], ..executor("e") };
    world.run_with(
        &v1::TaskInfo { executor: Some(executor), ..executor_task("t") },
        true,
        framework_with_id("f"),
    );

    let register = world.accepted_registration();
    assert_eq!(register.executors[0].executor_info.as_ref().unwrap().resources, [ports]);
}

/// Simulates an attack: a principal launches so many tasks that their ids alone would make the
/// `Register` message too large, or their updates would overflow the send queue to the master.
#[test]
fn limits_number_of_tasks_per_principal() {
    let principal_framework = |principal: &str, id: &str| v1::FrameworkInfo {
        principal: Some(principal.into()),
        ..framework_with_id(id)
    };

    let mut world = World::registered();
    for id in 0..12_100 {
        world.run_unchecked(
            &task(&id.to_string()),
            principal_framework("greedy", ["a", "b"][id % 2]),
            false,
        );
    }

    let refusal = world.effects.iter().find_map(super::super::sent_update).unwrap().status.unwrap();
    assert_eq!(refusal.state(), TaskState::TaskLost);
    assert!(refusal.message().contains("12000 tasks and executors"), "{}", refusal.message());

    world.run_unchecked(&task("t"), principal_framework("other", "z"), false);
    assert!(world.transcript().contains("launch t as nobody"));
    assert_eq!(world.accepted_registration().tasks.len(), 12_001);
}

/// Regression test: a principal with many frameworks used to shrink the memory share of another
/// principal's framework so far that only a few tasks fit.
#[test]
fn many_frameworks_of_one_principal_leave_memory_for_other_principals() {
    let principal_framework = |principal: &str, id: &str| v1::FrameworkInfo {
        principal: Some(principal.into()),
        ..framework_with_id(id)
    };
    let large = |id: &str| v1::TaskInfo { name: "x".repeat(3_000_000), ..task(id) };

    let mut world = World::registered();
    for id in (0..400).map(|id| id.to_string()) {
        let task = if id.len() < 3 { large(&id) } else { task(&id) };
        world.run_unchecked(&task, principal_framework("greedy", &id), false);
    }

    world.run_unchecked(&large("more"), principal_framework("greedy", "y"), false);
    assert!(!world.transcript().contains("launch more"), "the memory should be used up");

    world.run_unchecked(&large("t"), principal_framework("other", "z"), false);
    assert!(world.transcript().contains("launch t as nobody"));
}
