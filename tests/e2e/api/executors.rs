//! Custom executors, tested with the unmodified pymesos library and with raw calls.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mezzo_proto::v1::executor::executor_client::ExecutorClient;
use mezzo_proto::v1::executor::{
    Call, ConnectRequest, ConnectResponse, Event as ExecutorEvent, call, connect_response, event,
};
use mezzo_sdk::v1::offer::{self, operation};
use mezzo_sdk::v1::task_status::Reason;
use mezzo_sdk::v1::{self, TaskState};
use mezzo_sdk::{Calls, Event, Events, Framework, OfferCapacity, Scheduler, is_terminal};
use mezzo_tests_harness::{Cluster, Options, python, scaled_timeout};
use prost::Message;

use crate::api::http::{HttpResponse, JSON, PROTOBUF, request_to};
use crate::framework::scalar;

const TIMEOUT_S: u64 = 120;
const EXECUTOR_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/api/pymesos_executor.py");
const INSTALL_SCRIPT: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../conformance/pymesos/install.sh");
const PATH: &str = "/api/v1/executor";

/// Builds the operation for the next offer, given its agent id.
type OperationBuilder = Box<dyn FnOnce(&v1::AgentId) -> offer::Operation + Send>;

/// A test framework with an executor. It records the events that it receives.
pub(crate) struct TestFramework {
    calls: Calls,
    events: Events,
    waiting: VecDeque<OperationBuilder>,
    agent: Option<v1::AgentId>,
    updates: Vec<v1::TaskStatus>,
    messages: Vec<String>,
    /// Executor id and exit status of each FAILURE event.
    failures: Vec<(String, Option<i32>)>,
}

fn executor(command: &str) -> v1::ExecutorInfo {
    v1::ExecutorInfo {
        r#type: Some(v1::executor_info::Type::Custom as i32),
        executor_id: v1::ExecutorId { value: "puppet".to_owned() },
        name: Some("a puppet".to_owned()),
        command: Some(v1::CommandInfo { value: Some(command.to_owned()), ..Default::default() }),
        resources: vec![scalar("cpus", 0.1), scalar("mem", 128.0), scalar("disk", 1.0)],
        ..v1::ExecutorInfo::default()
    }
}

/// Installs pymesos on first use and returns the test executor that is built on it.
pub(crate) fn test_executor() -> v1::ExecutorInfo {
    let python =
        python("pymesos-0.3.15", Path::new(INSTALL_SCRIPT)).expect("pymesos should be installed");
    executor(&format!("exec {} {EXECUTOR_SCRIPT}", python.display()))
}

fn task(id: &str, behavior: &str, agent: &v1::AgentId) -> v1::TaskInfo {
    v1::TaskInfo {
        name: id.to_owned(),
        task_id: v1::TaskId { value: id.to_owned() },
        agent_id: agent.clone(),
        resources: vec![scalar("cpus", 0.1), scalar("mem", 32.0)],
        data: Some(behavior.as_bytes().to_vec().into()),
        ..v1::TaskInfo::default()
    }
}

impl TestFramework {
    pub(crate) async fn connect(cluster: &Cluster) -> Self {
        let framework =
            Framework::new("puppeteer", "root").failover_timeout(Duration::from_secs(600));
        let (calls, events) = Scheduler::connect(cluster.address(), framework)
            .await
            .expect("the framework should subscribe");
        TestFramework {
            calls,
            events,
            waiting: VecDeque::new(),
            agent: None,
            updates: Vec::new(),
            messages: Vec::new(),
            failures: Vec::new(),
        }
    }

    pub(crate) async fn launch(
        &mut self,
        executor_info: &v1::ExecutorInfo,
        id: &str,
        behavior: &str,
    ) {
        let executor_info = executor_info.clone();
        let id = id.to_owned();
        let behavior = behavior.to_owned();

        self.waiting.push_back(Box::new(move |agent| {
            let info =
                v1::TaskInfo { executor: Some(executor_info), ..task(&id, &behavior, agent) };
            offer::Operation {
                r#type: Some(operation::Type::Launch as i32),
                launch: Some(operation::Launch { task_infos: vec![info] }),
                ..offer::Operation::default()
            }
        }));

        self.calls.revive(Vec::new()).await.expect("REVIVE should succeed");
    }

    async fn launch_group(
        &mut self,
        executor_info: &v1::ExecutorInfo,
        ids: &'static [&'static str],
    ) {
        let executor_info = executor_info.clone();
        self.waiting.push_back(Box::new(move |agent| {
            let tasks = ids.iter().map(|id| task(id, "wait", agent)).collect();
            offer::Operation {
                r#type: Some(operation::Type::LaunchGroup as i32),
                launch_group: Some(Box::new(operation::LaunchGroup {
                    executor: executor_info,
                    task_group: v1::TaskGroupInfo { tasks },
                })),
                ..offer::Operation::default()
            }
        }));

        self.calls.revive(Vec::new()).await.expect("REVIVE should succeed");
    }

    async fn until(&mut self, description: &str, done: impl Fn(&Self) -> bool) {
        let run = async {
            while !done(self) {
                match self.events.next().await.expect("the subscription should stay open") {
                    Event::Offers(offers) => {
                        for offer in offers {
                            self.agent = Some(offer.agent_id.clone());
                            // An offer may hold only the resources of the tasks that have just
                            // ended.
                            let has_room = OfferCapacity::of(&offer).scalar("mem") >= 256.0;
                            let operations = self.waiting.pop_front_if(|_| has_room);
                            let operations = operations.map(|build| build(&offer.agent_id));
                            let operations: Vec<_> = operations.into_iter().collect();

                            // If there is nothing to launch, decline the offer for an hour. The
                            // next launch sends REVIVE to get offers again.
                            let idle = operations.is_empty() && self.waiting.is_empty();
                            let refuse = Duration::from_secs(if idle { 3600 } else { 0 });
                            let refuse = Some(refuse);
                            let ids = vec![offer.id];
                            self.calls
                                .accept(ids, operations, refuse)
                                .await
                                .expect("ACCEPT should succeed");
                        }
                    }
                    Event::Update(status) => self.updates.push(status),
                    Event::Message { data, .. } => {
                        self.messages
                            .push(String::from_utf8(data).expect("the text should be UTF-8"));
                    }
                    Event::Failure { executor_id: Some(id), status, .. } => {
                        self.failures.push((id.value, status));
                    }
                    _ => {}
                }
            }
        };

        if tokio::time::timeout(scaled_timeout(TIMEOUT_S), run).await.is_err() {
            panic!(
                "timed out waiting for {description}; updates: {:#?}; messages: {:?}; failures: {:?}",
                self.updates, self.messages, self.failures
            );
        }
    }

    pub(crate) async fn until_state(&mut self, task: &str, state: TaskState) -> v1::TaskStatus {
        let is_match =
            |status: &&v1::TaskStatus| status.task_id.value == task && status.state() == state;
        let description = format!("{task} to be {}", state.as_str_name());
        self.until(&description, |framework| {
            framework.updates.iter().any(|status| is_match(&status))
        })
        .await;
        self.updates.iter().find(is_match).cloned().expect("the awaited event should have arrived")
    }

    pub(crate) async fn until_ended(&mut self, task: &str) -> v1::TaskStatus {
        let is_match =
            |status: &&v1::TaskStatus| status.task_id.value == task && is_terminal(status.state());
        let description = format!("{task} to end");
        self.until(&description, |framework| {
            framework.updates.iter().any(|status| is_match(&status))
        })
        .await;
        self.updates.iter().find(is_match).cloned().expect("the awaited event should have arrived")
    }

    async fn until_message(&mut self, prefix: &str) -> String {
        let is_match = |message: &&String| message.starts_with(prefix);
        let description = format!("a message '{prefix}'");
        self.until(&description, |framework| {
            framework.messages.iter().any(|message| is_match(&message))
        })
        .await;
        self.messages.iter().find(is_match).cloned().expect("the awaited event should have arrived")
    }

    async fn send_message(&self, text: &str) {
        let agent = self.agent.clone().expect("an agent should have been offered");
        let executor = v1::ExecutorId { value: "puppet".to_owned() };
        self.calls
            .message(agent, executor, text.as_bytes().to_vec())
            .await
            .expect("MESSAGE should succeed");
    }
}

/// Returns the ids of the current containers.
fn containers_of(cluster: &Cluster) -> BTreeSet<String> {
    let name = |path: &PathBuf| Some(path.file_name()?.to_str()?.to_owned());
    cluster.container_cgroups().iter().filter_map(name).collect()
}

/// Returns cluster options that give executors 15 seconds to reregister after an agent restart.
/// Mesos' default is too short, because pymesos sleeps between its attempts.
fn long_reregistration_timeout() -> Options {
    Options {
        agent_flags: vec!["--executor-reregistration-timeout=15secs".to_owned()],
        ..Options::default()
    }
}

#[tokio::test]
async fn pymesos_executor_runs_tasks_and_survives_agent_restart() {
    let executor_info = test_executor();
    let mut cluster =
        Cluster::start(long_reregistration_timeout()).expect("the cluster should start");
    let mut framework = TestFramework::connect(&cluster).await;

    framework.launch(&executor_info, "quick", "finish").await;
    let registered = framework.until_message("registered puppet").await;
    let status = framework.until_ended("quick").await;
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");
    assert_eq!(status.executor_id.as_ref().map(|id| id.value.as_str()), Some("puppet"));

    // The executor and all its tasks share one container.
    framework.launch(&executor_info, "long", "wait").await;
    framework.launch(&executor_info, "longer", "wait").await;
    framework.until_state("long", TaskState::TaskRunning).await;
    framework.until_state("longer", TaskState::TaskRunning).await;
    assert_eq!(containers_of(&cluster).len(), 1);
    framework.send_message("hello there").await;
    framework.until_message("heard hello there").await;

    // `/containers` shows the executor's name and resources.
    let containers =
        cluster.get(cluster.agent_address(), "/containers").expect("GET should succeed");
    let containers: serde_json::Value =
        serde_json::from_str(&containers).expect("the JSON should parse");
    assert_eq!(containers[0]["executor_id"], "puppet", "{containers}");
    assert_eq!(containers[0]["executor_name"], "a puppet");
    let limit = containers[0]["statistics"]["mem_limit_bytes"]
        .as_u64()
        .expect("the memory limit should be a number");
    assert_eq!(limit >> 20, 192, "the memory limit should cover the executor and two tasks");

    // The executor and its tasks survive a kill and restart of the agent.
    cluster.kill_agent().expect("the agent should be killed");
    cluster.start_agent().expect("the agent should restart");
    let reregistered = framework.until_message("reregistered").await;
    let pid = |message: &str| message.rsplit(' ').next().map(str::to_owned);
    assert_eq!(pid(&reregistered), pid(&registered), "the executor should be the same process");

    framework.send_message("finish long").await;
    let status = framework.until_ended("long").await;
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");

    let longer = v1::TaskId { value: "longer".to_owned() };
    framework.calls.kill(longer, None, None).await.expect("the kill should succeed");
    let status = framework.until_ended("longer").await;
    assert_eq!(status.state(), TaskState::TaskKilled, "{status:?}");

    let ended: Vec<_> =
        framework.updates.iter().filter(|status| is_terminal(status.state())).collect();
    assert_eq!(ended.len(), 3, "each task should end once: {ended:#?}");
    assert!(framework.failures.is_empty(), "the executor should still be running");
}

#[tokio::test]
async fn pymesos_executor_receives_task_group_in_one_event() {
    let executor_info = test_executor();
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut framework = TestFramework::connect(&cluster).await;

    framework.launch_group(&executor_info, &["left", "right"]).await;
    assert_eq!(framework.until_message("group").await, "group left right");
    framework.until_state("left", TaskState::TaskRunning).await;
    framework.until_state("right", TaskState::TaskRunning).await;

    // The executor exits on shutdown, and the framework is notified.
    let agent = framework.agent.clone().expect("an agent should have been offered");
    let id = v1::ExecutorId { value: "puppet".to_owned() };
    framework.calls.shutdown_executor(agent, id).await.expect("SHUTDOWN should succeed");
    framework.until("the executor to exit", |framework| !framework.failures.is_empty()).await;
    assert_eq!(framework.failures[0].0, "puppet");
    for task in ["left", "right"] {
        let status = framework.until_ended(task).await;
        assert_eq!(status.reason(), Reason::ExecutorTerminated, "{status:?}");
    }
}

#[tokio::test]
async fn executor_crash_fails_its_tasks() {
    let executor_info = test_executor();
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut framework = TestFramework::connect(&cluster).await;
    framework.launch(&executor_info, "bystander", "wait").await;
    framework.until_state("bystander", TaskState::TaskRunning).await;

    framework.launch(&executor_info, "culprit", "crash").await;
    for task in ["bystander", "culprit"] {
        let status = framework.until_ended(task).await;
        assert_eq!(status.state(), TaskState::TaskFailed, "{status:?}");
        assert_eq!(status.reason(), Reason::ExecutorTerminated);
        assert_eq!(status.message(), "Executor terminated: Command exited with status 7");
    }
    framework.until("the executor to exit", |framework| !framework.failures.is_empty()).await;
    assert_eq!(framework.failures, [("puppet".to_owned(), Some(7 << 8))]);

    // The same executor id can be launched again.
    framework.launch(&executor_info, "next", "finish").await;
    assert_eq!(framework.until_ended("next").await.state(), TaskState::TaskFinished);
}

#[tokio::test]
async fn kills_executor_that_never_subscribes() {
    let options = Options {
        agent_flags: vec!["--executor-registration-timeout=500ms".to_owned()],
        ..Options::default()
    };
    let mut cluster = Cluster::start(options).expect("the cluster should start");
    let mut framework = TestFramework::connect(&cluster).await;

    framework.launch(&executor("sleep 1000"), "unheard", "wait").await;
    let status = framework.until_ended("unheard").await;
    assert_eq!(status.state(), TaskState::TaskFailed);
    assert_eq!(status.reason(), Reason::ExecutorRegistrationTimeout);
    assert_eq!(status.message(), "Executor did not register within 500ms");

    let gone = |cluster: &Cluster| containers_of(cluster).is_empty().then_some(());
    let gone = cluster.wait("the executor's container to be removed", gone);
    gone.expect("the executor's container should be removed");
}

/// Returns the agent's response to GET_EXECUTORS.
fn executors(cluster: &Cluster) -> serde_json::Value {
    let body = br#"{"type":"GET_EXECUTORS"}"#;
    let response = request_to(cluster.agent_address(), "POST", "/api/v1", &[JSON], body);
    serde_json::from_str(&response.body()).expect("the JSON should parse")
}

fn raw_call(framework: &TestFramework, kind: call::Type) -> Call {
    Call {
        executor_id: v1::ExecutorId { value: "puppet".to_owned() },
        framework_id: framework.calls.framework_id().clone(),
        r#type: Some(kind as i32),
        ..Call::default()
    }
}

fn send(cluster: &Cluster, call: &Call) -> HttpResponse {
    let body = call.encode_to_vec();
    request_to(cluster.agent_address(), "POST", PATH, &[PROTOBUF], &body)
}

#[tokio::test]
async fn executor_endpoint_responds_like_mesos() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut framework = TestFramework::connect(&cluster).await;
    assert_responses_without_executor(&cluster);

    framework.launch(&executor("sleep 1000"), "t", "wait").await;
    framework.until("the launch to be sent", |framework| framework.waiting.is_empty()).await;
    cluster
        .wait("the agent to list the executor", |c| {
            let listed = executors(c)["get_executors"]["executors"].clone();
            (listed[0]["executor_info"]["executor_id"]["value"] == "puppet").then_some(())
        })
        .expect("the wait should succeed");

    let message = Call {
        message: Some(call::Message { data: b"hi".to_vec().into() }),
        ..raw_call(&framework, call::Type::Message)
    };
    let response = send(&cluster, &message);
    assert_eq!(response.code, 403);
    assert_eq!(response.body(), "Executor is not subscribed");

    let other =
        Call { executor_id: v1::ExecutorId { value: "nobody".to_owned() }, ..message.clone() };
    let response = send(&cluster, &other);
    assert_eq!((response.code, response.body().as_str()), (400, "Executor cannot be found"));

    let subscribe = Call {
        subscribe: Some(call::Subscribe::default()),
        ..raw_call(&framework, call::Type::Subscribe)
    };
    let body = subscribe.encode_to_vec();
    let headers = [PROTOBUF, ("Accept", "application/x-protobuf")];
    let mut stream = request_to(cluster.agent_address(), "POST", PATH, &headers, &body);
    assert_subscription_headers(&stream);

    let mut next_event = || {
        let record = stream.record();
        let event = ExecutorEvent::decode(record.as_slice()).expect("the event should decode");
        assert_eq!(record.len(), event.encoded_len(), "no singular field should occur twice");
        event
    };

    let first = next_event();
    assert_eq!(first.r#type(), event::Type::Subscribed);
    let subscribed = first.subscribed.expect("the event should be SUBSCRIBED");
    assert_eq!(subscribed.executor_info.name(), "a puppet");
    assert_eq!(subscribed.framework_info.id.as_ref(), Some(framework.calls.framework_id()));
    assert!(subscribed.agent_info.id.is_some() && subscribed.container_id.is_some());
    let second = next_event();
    assert_eq!(second.launch.expect("the event should be LAUNCH").task.task_id.value, "t");

    assert_eq!(send(&cluster, &message).code, 202);
    assert_eq!(framework.until_message("hi").await, "hi");

    let mut update = raw_call(&framework, call::Type::Update);
    let mut status = v1::TaskStatus {
        task_id: v1::TaskId { value: "t".to_owned() },
        uuid: Some(vec![7; 16].into()),
        source: Some(v1::task_status::Source::Executor as i32),
        ..v1::TaskStatus::default()
    };
    status.set_state(TaskState::TaskFinished);

    let mut bad = status.clone();
    bad.uuid = Some(vec![7; 3].into());
    update.update = Some(call::Update { status: bad });
    let response = send(&cluster, &update);
    assert_eq!(response.code, 400);
    assert!(response.body().contains("3 bytes"));

    update.update = Some(call::Update { status });
    let response = send(&cluster, &update);
    assert_eq!((response.code, response.body().as_str()), (202, ""));
    let acknowledged = next_event().acknowledged.expect("the event should be ACKNOWLEDGED");
    assert_eq!((acknowledged.task_id.value.as_str(), acknowledged.uuid[0]), ("t", 7));
    assert_eq!(framework.until_ended("t").await.state(), TaskState::TaskFinished);

    // A second subscription replaces the first.
    let second = request_to(cluster.agent_address(), "POST", PATH, &headers, &body);
    assert_eq!(second.code, 200);
    assert_eq!(stream.chunk(), b"", "the second subscription should close the first stream");
}

/// Checks the responses to malformed calls, and to calls of an unknown framework.
fn assert_responses_without_executor(cluster: &Cluster) {
    let assert_response =
        |headers: &[(&str, &str)], method: &str, body: &str, code: u16, part: &str| {
            for path in [PATH, "/slave(1)/api/v1/executor"] {
                let address = cluster.agent_address();
                let response = request_to(address, method, path, headers, body.as_bytes());
                assert_eq!(response.code, code, "{method} {headers:?} {body}");
                let text = response.body();
                assert!(text.contains(part), "{text:?} lacks {part:?}");
            }
        };

    let ids = r#""framework_id":{"value":"f"},"executor_id":{"value":"e"}"#;
    assert_response(&[], "GET", "", 405, "POST");
    assert_response(&[], "POST", "{}", 400, "Expecting 'Content-Type' to be present");
    assert_response(&[("Content-Type", "text/plain")], "POST", "{}", 415, "application/json");
    assert_response(&[JSON], "POST", "{", 400, "Failed to parse");
    assert_response(&[JSON], "POST", "{}", 400, "framework_id");
    assert_response(&[JSON], "POST", &format!("{{{ids}}}"), 400, "Expecting 'type' to be present");
    assert_response(
        &[JSON],
        "POST",
        &format!(r#"{{"type":"SUBSCRIBE",{ids}}}"#),
        400,
        "Expecting 'subscribe' to be present",
    );

    let subscribe = format!(r#"{{"type":"SUBSCRIBE",{ids},"subscribe":{{}}}}"#);
    assert_response(&[JSON, ("Accept", "text/html")], "POST", &subscribe, 406, "Accept");
    assert_response(&[JSON], "POST", &subscribe, 400, "Framework cannot be found");
    assert_response(&[JSON], "POST", &format!(r#"{{"type":"HEARTBEAT",{ids}}}"#), 202, "");
}

fn assert_subscription_headers(stream: &HttpResponse) {
    assert_eq!(stream.code, 200);
    assert_eq!(stream.header("content-type"), Some("application/x-protobuf"));
    assert_eq!(stream.header("transfer-encoding"), Some("chunked"));
    assert_eq!(
        stream.header("mesos-stream-id"),
        None,
        "an executor's subscription should have no stream id"
    );
}

#[tokio::test]
async fn executor_sandbox_has_mesos_layout() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut framework = TestFramework::connect(&cluster).await;

    framework.launch(&executor("echo $MESOS_DIRECTORY; exit 3"), "t", "wait").await;
    let status = framework.until_ended("t").await;
    assert_eq!(status.reason(), Reason::ExecutorTerminated, "{status:?}");

    let agent = framework.agent.clone().expect("an agent should have been offered").value;
    let framework_id = &framework.calls.framework_id().value;
    let runs = format!("slaves/{agent}/frameworks/{framework_id}/executors/puppet/runs/latest");
    let stdout = std::fs::read_to_string(cluster.agent_work_dir().join(runs).join("stdout"));
    let stdout = stdout.expect("the executor's output should be readable");
    assert!(Path::new(stdout.trim()).is_absolute(), "{stdout}");
    assert!(stdout.contains("/executors/puppet/runs/"), "{stdout}");
}

#[tokio::test]
async fn cli_lists_and_prints_files_of_a_custom_executors_task() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut framework = TestFramework::connect(&cluster).await;
    framework.launch(&executor("echo hello > greeting; exit 3"), "t", "wait").await;
    framework.until_ended("t").await;

    let stdout = |arguments: &[&str]| {
        let output = cluster.mezzo(arguments).expect("mezzo should run");
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };

    let listing = stdout(&["fs", "t"]);
    assert!(listing.contains("greeting"), "{listing}");
    assert_eq!(stdout(&["fs", "t", "greeting"]), "hello\n");
}

/// Returns the next message of a gRPC stream.
async fn next_message(
    stream: &mut tonic::Streaming<ConnectResponse>,
) -> Option<connect_response::Message> {
    let result = tokio::time::timeout(scaled_timeout(TIMEOUT_S), stream.message()).await;
    result
        .expect("the agent should answer in time")
        .expect("the stream should not fail")
        .and_then(|response| response.message)
}

#[tokio::test]
async fn executor_api_works_over_grpc() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut framework = TestFramework::connect(&cluster).await;
    framework.launch(&executor("sleep 1000"), "t", "wait").await;
    framework.until("the launch to be sent", |framework| framework.waiting.is_empty()).await;

    let address = format!("http://{}", cluster.agent_address());
    let endpoint =
        tonic::transport::Endpoint::from_shared(address).expect("the address should be valid");
    let mut client = ExecutorClient::new(endpoint.connect().await.expect("connect should succeed"));

    let subscribe = Call {
        subscribe: Some(call::Subscribe::default()),
        ..raw_call(&framework, call::Type::Subscribe)
    };
    let request = |seq, call: &Call| ConnectRequest { seq, call: Some(call.clone()) };

    // Retry: the subscription fails until the launch has reached the agent.
    let mut opened = None;
    for _ in 0..scaled_timeout(TIMEOUT_S).as_secs() * 10 {
        let (sender, receiver) = tokio::sync::mpsc::channel(8);
        sender.send(request(1, &subscribe)).await.expect("the call should be sent");
        match client.connect(tokio_stream::wrappers::ReceiverStream::new(receiver)).await {
            Ok(stream) => {
                opened = Some((sender, stream.into_inner()));
                break;
            }
            Err(status) => assert!(status.message().contains("cannot be found"), "{status}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let (calls, mut stream) = opened.expect("the executor should subscribe");

    let mut results = Vec::new();
    let mut events = Vec::new();
    while results.is_empty() || events.len() < 2 {
        match next_message(&mut stream).await.expect("the stream should have another message") {
            connect_response::Message::Result(result) => results.push(result),
            connect_response::Message::Event(event) => events.push(event),
        }
    }
    assert_eq!((results[0].seq, results[0].code), (1, 200));
    assert_eq!(events[0].r#type(), event::Type::Subscribed);
    assert_eq!(
        events[1].launch.as_ref().expect("the event should be LAUNCH").task.task_id.value,
        "t"
    );

    let mut bad = raw_call(&framework, call::Type::Update);
    bad.update = Some(call::Update::default());
    calls.send(request(2, &bad)).await.expect("the call should be sent");
    let Some(connect_response::Message::Result(result)) = next_message(&mut stream).await else {
        panic!("the agent should answer the call with a result")
    };
    assert_eq!((result.seq, result.code), (2, 400));
    assert!(result.message.contains("'uuid'"), "{}", result.message);

    let mut good = raw_call(&framework, call::Type::Update);
    let mut status = v1::TaskStatus {
        task_id: v1::TaskId { value: "t".to_owned() },
        uuid: Some(vec![7; 16].into()),
        source: Some(v1::task_status::Source::Executor as i32),
        ..v1::TaskStatus::default()
    };
    status.set_state(TaskState::TaskFailed);
    good.update = Some(call::Update { status });
    calls.send(request(3, &good)).await.expect("the call should be sent");

    let mut acknowledged = false;
    let mut answered = false;
    while !(acknowledged && answered) {
        match next_message(&mut stream).await.expect("the stream should have another message") {
            connect_response::Message::Result(result) => {
                assert_eq!((result.seq, result.code), (3, 202));
                answered = true;
            }
            connect_response::Message::Event(event) => {
                assert_eq!(event.r#type(), event::Type::Acknowledged);
                acknowledged = true;
            }
        }
    }
    assert_eq!(framework.until_ended("t").await.state(), TaskState::TaskFailed);
}
