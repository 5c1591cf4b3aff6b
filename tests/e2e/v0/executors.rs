//! A v0 executor. Its container only sleeps, and the test speaks for it.

use anyhow::Result;
use mezzo_proto::v1::scheduler::call::Type;
use mezzo_proto::v1::{self, TaskState};
use mezzo_tests_harness::{Cluster, Daemon, Options};
use prost::Message;

use super::peer::{Peer, field, id};
use super::scheduler::Scheduler;
use super::until_logged;

const EXECUTOR: &str = "old-executor";

/// Encodes a `StatusUpdate` whose status has neither source nor uuid.
fn update(framework: &str, state: TaskState) -> Vec<u8> {
    let task_id = v1::TaskId { value: "task".to_owned() };
    let status = v1::TaskStatus { task_id, state: state as i32, ..Default::default() };
    [
        id(1, framework),
        id(2, EXECUTOR),
        field(4, status.encode_to_vec()),
        field(6, [state as u8; 16]),
    ]
    .concat()
}

fn register(cluster: &Cluster, receiver: &str, framework: &str) -> Result<Peer> {
    let mut executor = Peer::connect(receiver, cluster.agent_address())?;
    executor.send("internal.RegisterExecutorMessage", &[id(1, framework), id(2, EXECUTOR)])?;
    Ok(executor)
}

/// Waits for the agent's request to return, and registers again with the encoded field `updates`.
fn reregister(executor: &mut Peer, framework: &str, updates: Vec<u8>) -> Result<()> {
    executor.receive("ReconnectExecutor")?;
    executor.send(
        "internal.ReregisterExecutorMessage",
        &[id(1, EXECUTOR), id(2, framework), updates],
    )?;
    executor.receive("ExecutorReregistered").map(drop)
}

#[test]
fn executor_runs_task_across_agent_restart() -> Result<()> {
    let flags =
        ["--executor-reregistration-timeout=15secs", "--authenticate-http-executors", "--allow-v0"];
    let mut cluster = Cluster::start(Options {
        agent_flags: flags.map(String::from).into(),
        ..Options::default()
    })?;
    let mut scheduler = Scheduler::connect(&cluster, "")?.register()?;
    let framework = scheduler.id.clone();

    let agent = scheduler.launch(|task| {
        task.executor = Some(v1::ExecutorInfo {
            executor_id: v1::ExecutorId { value: EXECUTOR.to_owned() },
            command: task.command.take().map(|command| v1::CommandInfo {
                value: Some(format!(
                    "printenv MESOS_SLAVE_PID > {}/pid; sleep 600",
                    cluster.directory().display()
                )),
                ..command
            }),
            resources: task.resources.clone(),
            ..Default::default()
        });
    })?;
    let receiver = cluster.wait("the executor", |cluster| {
        let pid = std::fs::read_to_string(cluster.directory().join("pid")).ok()?;
        Some(pid.split_once('@')?.0.to_owned())
    })?;

    let _without_token = register(&cluster, "slave(1)", &framework)?;
    let _with_foreign_token = register(&cluster, &receiver, "another-framework")?;
    cluster.wait("two refusals", |cluster| {
        (cluster.count_log_lines(Daemon::Agent, "invalid executor token") == 2).then_some(())
    })?;

    let mut executor = register(&cluster, &receiver, &framework)?;
    assert_eq!(executor.receive("ExecutorRegistered")?.field(5)?.text(1)?, agent);
    assert_eq!(executor.receive("RunTask")?.decode::<v1::TaskInfo>(4)?.task_id.value, "task");
    executor.send(
        "internal.StatusUpdateMessage",
        &[field(1, update(&framework, TaskState::TaskRunning))],
    )?;
    executor.receive("StatusUpdateAcknowledgement")?;
    scheduler.until(TaskState::TaskRunning)?;

    // The executor may register again after a lost connection, but another process may not.
    executor.close_links();
    reregister(&mut executor, &framework, Vec::new())?;
    let _impostor = register(&cluster, &receiver, &framework)?;
    until_logged(&mut cluster, Daemon::Agent, "another process has registered")?;

    let message = |data| [id(1, &agent), id(2, &framework), id(3, EXECUTOR), field(4, data)];
    scheduler.peer.send("internal.FrameworkToExecutorMessage", &message("ping"))?;
    assert_eq!(executor.receive("FrameworkToExecutor")?.text(4)?, "ping");
    executor.send("internal.ExecutorToFrameworkMessage", &message("pong"))?;
    assert_eq!(scheduler.peer.receive("ExecutorToFramework")?.text(4)?, "pong");

    scheduler.kill()?;
    assert_eq!(executor.receive("KillTask")?.field(2)?.text(1)?, "task");

    // The terminal update reaches the restarted agent as part of the reregistration.
    cluster.kill_agent()?;
    cluster.start_agent_alone()?;
    executor.reconnect(cluster.agent_address())?;
    reregister(&mut executor, &framework, field(4, update(&framework, TaskState::TaskKilled)))?;
    assert_eq!(scheduler.until(TaskState::TaskKilled)?.source(), v1::task_status::Source::Executor);

    scheduler.call(Type::Teardown, Vec::new())?;
    executor.receive("ShutdownExecutor").map(drop)
}
