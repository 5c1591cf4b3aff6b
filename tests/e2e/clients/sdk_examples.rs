//! Runs the SDK's example programs against a real cluster.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use mezzo_proto::json;
use mezzo_sdk::v1::TaskState;
use mezzo_sdk::{Master, Transport};
use mezzo_tests_harness::{Cluster, Options, binary, end_of, output};

use crate::framework::{Probe, task};

/// Runs an example, checks that it succeeds, and returns its stdout.
fn example(name: &str, arguments: &[&str]) -> String {
    let program = binary(&format!("examples/{name}"))
        .expect("the example should be built by `cargo build -p mezzo-sdk --examples`");
    let mut command = Command::new(program);
    let output =
        output(command.args(arguments).env("USER", "root")).expect("the command should run");
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name} {arguments:?}: {out}{err}");
    out.into_owned()
}

#[test]
fn hello_runs_its_five_tasks() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let out = example("hello", &[cluster.address()]);
    for n in 1..=5 {
        assert!(out.contains(&format!("hello.{n}: TASK_FINISHED")), "{out}");
    }
}

/// Kills and restarts a framework. It must find its running task, and launch a replacement only
/// after that task ends. `service` builds the framework's command from the master's address and a
/// state file.
pub(crate) fn keeps_one_task_running(service: impl Fn(&str, &Path) -> Command) {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let file = cluster.directory().join("service");
    let start = || {
        let mut command = service(cluster.address(), &file);
        command
            .env("USER", "root")
            .stdout(Stdio::piped())
            .spawn()
            .expect("the process should start")
    };

    // Reads the first status update that the example framework prints. Returns the task id and the
    // stdout reader. The caller must keep the reader, because the framework exits if its stdout is
    // closed.
    let read_first_update = |service: &mut Child| {
        let mut output = BufReader::new(service.stdout.take().expect("the output should be piped"));
        let mut line = String::new();
        output.read_line(&mut line).expect("the service should print an update");
        let (task, _) = line.split_once(": ").expect("the line should be `TASK: STATE`");
        (task.to_owned(), output)
    };

    let mut first = start();
    let (task, _) = read_first_update(&mut first);
    first.kill().expect("the process should be killed");
    end_of(&mut first).expect("the process should exit");

    let mut second = start();
    let (found, _output) = read_first_update(&mut second);
    assert_eq!(found, task);

    let running_task_ids = |cluster: &Cluster| {
        let tasks = cluster.get(cluster.address(), "/tasks").expect("GET should succeed");
        let tasks: serde_json::Value = serde_json::from_str(&tasks).expect("the JSON should parse");
        let tasks = tasks["tasks"].as_array().expect("the JSON value should be an array").clone();
        let running = tasks.into_iter().filter(|task| task["state"] == "TASK_RUNNING");
        Vec::from_iter(
            running.map(|task| task["id"].as_str().expect("the id should be a string").to_owned()),
        )
    };
    let is_only_task =
        |cluster: &Cluster| (running_task_ids(cluster) == [task.as_str()]).then_some(());
    cluster.wait("one running task", is_only_task).expect("the task should be launched once");

    let output = cluster.mezzo(&["kill", &task]).expect("mezzo should run");
    assert!(output.status.success(), "{output:?}");
    let has_replacement =
        |cluster: &Cluster| running_task_ids(cluster).iter().any(|id| *id != task).then_some(());
    let wait_result = cluster.wait("a replacement task", has_replacement);

    second.kill().expect("the process should be killed");
    end_of(&mut second).expect("the process should exit");
    wait_result.expect("a replacement task should be launched");
}

#[test]
fn service_keeps_one_task_across_restart() {
    keeps_one_task_running(|master, file| {
        let program = binary("examples/service").expect("the example should be built");
        let mut service = Command::new(program);
        service.arg(master).arg(file).arg("sleep 1000");
        service
    });
}

/// The code in the documentation must match the tested examples, because users copy it.
#[test]
fn documentation_matches_examples() {
    let rust = include_str!("../../../sdk/examples/service.rs");
    let (_, function) = rust
        .split_once("async fn keep_running")
        .expect("the example should contain the definition");
    let (function, _) = function.split_once("\n}\n").expect("the definition should have an end");
    assert!(include_str!("../../../docs/mesos/frameworks.md").contains(function));
    let python = include_str!("../../../sdk/python/examples/service.py");
    let (_, class) =
        python.split_once("class Service").expect("the example should contain the definition");
    let (class, _) = class.split_once("\n\n\n").expect("the definition should have an end");
    assert!(include_str!("../../../sdk/python/README.md").contains(class));
}

#[test]
fn http_scheduler_reports_task_outcome() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let out = example("http_scheduler", &[cluster.address(), "exit 3"]);
    assert!(out.starts_with("subscribed as "), "{out}");
    assert!(out.contains("command: TASK_RUNNING"), "{out}");
    assert!(out.ends_with("it ended as TASK_FAILED\n"), "{out}");
}

#[test]
fn operator_example_lists_master_and_agents() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let out = example("operator", &[cluster.address()]);
    assert!(out.starts_with("a master with the API of Mesos 1.11.0\nagent "), "{out}");
    assert!(out.contains(": active\n"), "{out}");
}

#[tokio::test]
async fn all_transports_return_same_responses() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("sleeper").shell("sleep 1000"));
    probe.until_running("sleeper").await;

    let mut responses = Vec::new();
    for transport in [Transport::Grpc, Transport::Http, Transport::HttpJson] {
        let master = Master::connect_over(transport, cluster.address())
            .await
            .expect("connect should succeed");
        let tasks = master.tasks().await.expect("GET_TASKS should succeed");
        assert_eq!(tasks.tasks.len(), 1, "over {transport}");
        assert_eq!(tasks.tasks[0].state(), TaskState::TaskRunning);

        let agent = mezzo_sdk::Agent::connect_over(transport, cluster.agent_address());
        let agent = agent.await.expect("the client should connect to the agent");
        let executors = agent.executors().await.expect("GET_EXECUTORS should succeed");
        let error = agent
            .list_files("/nowhere")
            .await
            .expect_err("listing a missing directory should fail");
        assert!(error.is_not_found(), "over {transport}: {error}");
        responses.push((tasks, executors, error.to_string()));
    }

    assert_eq!(responses[0], responses[1]);
    // `responses[2]` arrived as JSON, which fills in the defaults of unset fields. Convert the
    // protobuf response to JSON and back, so that it has those defaults too.
    let (tasks, executors, error) = &responses[0];
    let tasks = json::from_slice(&json::to_vec(tasks)).expect("the JSON should round-trip");
    let executors = json::from_slice(&json::to_vec(executors)).expect("the JSON should round-trip");
    assert_eq!((tasks, executors, error.clone()), responses[2]);

    probe.calls.teardown().await.expect("TEARDOWN should succeed");
}

/// Runs the SDK's example of a custom executor over `transport`, and checks that its tasks finish.
pub(crate) fn run_executor_example(cluster: &Cluster, transport: &str) {
    let program = binary("examples/executor")
        .expect("the example should be built by `cargo build -p mezzo-sdk --examples`");
    let mut command = Command::new(program);
    command.args([cluster.address(), "0.1", "0.2"]);
    command.envs([("USER", "root"), ("SLEEPERS_TRANSPORT", transport)]);
    let output = output(&mut command).expect("the command should run");

    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{out}{err}");
    for n in 0..2 {
        assert!(out.contains(&format!("sleeper.{n}: TASK_RUNNING")), "{out}{err}");
        assert!(out.contains(&format!("sleepers says: sleeper.{n} is over")), "{out}{err}");
        assert!(out.contains(&format!("sleeper.{n}: TASK_FINISHED")), "{out}{err}");
    }
}

#[test]
fn executor_runs_tasks_over_grpc() {
    run_executor_example(
        &Cluster::start(Options::default()).expect("the cluster should start"),
        "grpc",
    );
}

#[test]
fn executor_runs_tasks_over_http() {
    run_executor_example(
        &Cluster::start(Options::default()).expect("the cluster should start"),
        "http",
    );
}

#[test]
fn documented_executor_command_finishes_its_tasks() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let page = include_str!("../../../docs/mesos/frameworks.md")
        .replace("127.0.0.1:5050", cluster.address());
    let arguments = page
        .lines()
        .find_map(|line| line.strip_prefix("    cargo run -p mezzo-sdk --example executor "))
        .expect("the page should run the example");
    let out = example("executor", &Vec::from_iter(arguments.split(' ')));
    assert_eq!(out.matches("TASK_FINISHED").count(), 2, "{out}");
}
