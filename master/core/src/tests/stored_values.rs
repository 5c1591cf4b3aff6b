//! Tests of limits on large stored values, such as task statuses and a `FrameworkInfo`. Without the
//! limits, a small request could make the master copy or parse such a value many times.

use std::time::Duration;

use mezzo_proto::internal::v1::StatusUpdate;
use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::v1::scheduler::call;
use mezzo_proto::{memory_of, v1};

use super::cluster::{Cluster, RunningTask, framework_info, resources, running_task, task};

/// Launches 20 tasks, reports `status` for each task, and returns the memory of the stored
/// statuses.
fn stored_bytes(budget: usize, status: &v1::TaskStatus) -> usize {
    let mut cluster = Cluster::new();
    *cluster.master.frameworks.budget_bytes_max() = budget;
    let (stream, id) = cluster.framework(framework_info(true));
    let (link, agent) = cluster.agent("cpus:8;mem:1024");
    let offer = cluster.take_offers(stream).remove(0);
    let tasks: Vec<_> = (0..20).map(|n| task(&format!("t{n}"), &agent, "cpus:0.1")).collect();
    cluster.launch(stream, &id, &[&offer], tasks.clone());

    for task in tasks {
        let status = v1::TaskStatus { task_id: task.task_id, ..status.clone() };
        let update = StatusUpdate {
            framework_id: id.value.clone(),
            latest_state: status.state,
            status: Some(status.clone()),
            last_launch: None,
        };
        cluster.send_from_agent(link, ToMaster::StatusUpdate(Box::new(update)));
        assert_eq!(cluster.take_statuses(stream), [status], "the framework gets the full update");
    }

    let tasks = cluster.master.frameworks.get(&id.value).expect("known").tasks();
    tasks.iter().filter_map(|task| task.last_status.as_deref()).map(memory_of).sum()
}

#[test]
fn limits_stored_statuses_by_decoded_size() {
    let mut status = v1::TaskStatus::default();
    status.container_status.get_or_insert_default().network_infos =
        vec![v1::NetworkInfo::default(); 8000];
    let bytes = stored_bytes(1 << 30, &status);
    assert!(bytes < 100_000, "{bytes} bytes");
}

#[test]
fn charges_stored_statuses_to_the_principal() {
    let status = v1::TaskStatus { message: Some("m".repeat(15_000)), ..Default::default() };
    let bytes = stored_bytes(100_000, &status);
    assert!((50_000..120_000).contains(&bytes), "{bytes} bytes");
}

#[test]
fn reconciles_a_repeated_task_once() {
    let RunningTask { mut cluster, stream, id, .. } = running_task();
    cluster.take_events(stream);
    let requested =
        call::reconcile::Task { task_id: v1::TaskId { value: "t".into() }, agent_id: None };
    let answer = cluster.call(stream, &id, call::Type::Reconcile, |call| {
        call.reconcile = Some(call::Reconcile { tasks: vec![requested; 100] });
    });
    answer.expect("accepted");
    assert_eq!(cluster.take_statuses(stream).len(), 1);
}

#[test]
fn compares_tasks_with_the_normalized_executor() {
    let mut cluster = Cluster::new();
    let (stream, id) = cluster.framework(framework_info(true));
    let (_, agent) = cluster.agent("cpus:8;mem:1024;ports:[1-50000]");
    let offer = cluster.take_offers(stream).remove(0);

    let padded = |name: &str, step: u64| {
        let mut task = task(name, &agent, "cpus:0.1");
        let mut resources = resources("ports:[1-1]");
        let ranges = &mut resources[0].ranges.get_or_insert_default().range;
        *ranges = (0..50_000 / step)
            .map(|n| v1::value::Range { begin: n * step + 1, end: (n + 1) * step })
            .collect();
        task.executor = Some(v1::ExecutorInfo {
            executor_id: v1::ExecutorId { value: "e".into() },
            command: task.command.take(),
            resources,
            ..Default::default()
        });
        task
    };

    cluster.launch(stream, &id, &[&offer], vec![padded("large", 1), padded("tiny", 50_000)]);
    assert_eq!(cluster.take_statuses(stream), []);
    let executors = cluster.master.agents.iter().flat_map(|agent| agent.executors().values());
    let bytes: usize = executors.map(|executor| memory_of(&executor.info)).sum();
    assert!((1..10_000).contains(&bytes), "{bytes} bytes");
}

#[test]
fn limits_copies_of_a_changed_framework_info() {
    let mut cluster = Cluster::new();
    for _ in 0..350 {
        cluster.agent("cpus:1;mem:64");
    }
    let (stream, id) = cluster.framework(framework_info(true));
    cluster.advance(Duration::from_secs(1));
    for offer in cluster.take_offers(stream) {
        let agent = &offer.agent_id.value;
        cluster.launch(stream, &id, &[&offer], vec![task(agent, agent, "cpus:1;mem:64")]);
    }

    let mut error_of = |count| {
        let labels = Some(v1::Labels { labels: vec![v1::Label::default(); count] });
        let info = v1::FrameworkInfo { id: Some(id.clone()), labels, ..framework_info(true) };
        let stream = cluster.subscribe(info);
        cluster.take_events(stream).remove(0).error
    };
    assert!(error_of(16_000).expect("too large").message.contains("350 agents"));
    assert_eq!(error_of(100), None);
}

#[test]
fn rejects_long_users_and_principals() {
    let mut cluster = Cluster::new();
    let long = "u".repeat(2000);
    for info in [
        v1::FrameworkInfo { user: long.clone(), ..framework_info(true) },
        v1::FrameworkInfo { principal: Some(long.clone()), ..framework_info(true) },
    ] {
        let stream = cluster.subscribe(info);
        let error = cluster.take_events(stream).remove(0).error;
        assert!(error.expect("too long").message.contains("has 2000 bytes"));
    }

    let (stream, id) = cluster.framework(framework_info(true));
    let (_, agent) = cluster.agent("cpus:8;mem:1024");
    let offer = cluster.take_offers(stream).remove(0);
    let mut task = task("t", &agent, "cpus:1");
    task.command.get_or_insert_default().user = Some(long);
    cluster.launch(stream, &id, &[&offer], vec![task]);
    assert!(cluster.take_statuses(stream)[0].message().contains("has 2000 bytes"));
}

#[test]
fn limits_ids_of_stored_statuses() {
    let RunningTask { mut cluster, id, link, .. } = running_task();
    let status = v1::TaskStatus {
        task_id: v1::TaskId { value: "t".into() },
        state: v1::TaskState::TaskRunning as i32,
        agent_id: Some(v1::AgentId { value: "a".repeat(100_000) }),
        executor_id: Some(v1::ExecutorId { value: "e".repeat(100_000) }),
        uuid: Some(vec![2; 100_000].into()),
        ..v1::TaskStatus::default()
    };
    let framework_id = id.value.clone();
    let update = StatusUpdate {
        framework_id,
        latest_state: status.state,
        status: Some(status),
        last_launch: None,
    };

    cluster.send_from_agent(link, ToMaster::StatusUpdate(Box::new(update)));
    let task =
        cluster.master.frameworks.get(&id.value).and_then(|framework| framework.tasks().get("t"));
    let stored = task.and_then(|task| task.last_status.as_deref()).expect("stored");
    assert!(memory_of(stored) < 10_000);
}
