//! The read-only APIs of master and agent: v1 calls, Mesos' legacy endpoints and the event stream.

use std::collections::BTreeMap;

use mezzo_proto::recordio::Decoder;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::master::operator_client::OperatorClient;
use mezzo_proto::v1::master::{Call, Event, Response, SubscribeRequest, call, event};
use mezzo_tests_harness::{Cluster, Options};
use prost::Message;
use serde_json::{Value, json};

use super::http::{HttpResponse, request_to};

fn get(address: &str, path: &str) -> HttpResponse {
    request_to(address, "GET", path, &[], b"")
}

/// Sends a v1 call as JSON.
fn call(address: &str, call: Value) -> HttpResponse {
    let headers = [("Content-Type", "application/json"), ("Accept", "application/json")];
    request_to(address, "POST", "/api/v1", &headers, call.to_string().as_bytes())
}

/// Sends a v1 call as protobuf.
fn call_protobuf(address: &str, kind: call::Type) -> Response {
    let call = Call { r#type: Some(kind as i32), ..Call::default() };
    let content_type = "application/x-protobuf";
    let headers = [("Content-Type", content_type), ("Accept", content_type)];
    let response = request_to(address, "POST", "/api/v1", &headers, &call.encode_to_vec());
    assert_eq!((response.code, response.header("content-type")), (200, Some(content_type)));
    Response::decode(&*response.bytes()).expect("the response should decode")
}

/// Starts a cluster and runs the task `web` on it.
fn cluster() -> Cluster {
    let jsonp = vec!["--jsonp".to_owned()];
    let options = Options { master_flags: jsonp.clone(), agent_flags: jsonp, ..Options::default() };
    let mut cluster = Cluster::start(options).expect("the cluster should start");
    run(&cluster, "web");
    await_state(&mut cluster, "web", TaskState::TaskRunning);
    cluster
}

fn run(cluster: &Cluster, name: &str) {
    let arguments =
        ["run", "--detach", "--cpus", "0.5", "--mem", "32", "--name", name, "--", "sleep", "1000"];
    let output = cluster.mezzo(&arguments).expect("mezzo should run");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn await_state(cluster: &mut Cluster, name: &str, state: TaskState) {
    let reached = |cluster: &Cluster| {
        let tasks = call_protobuf(cluster.address(), call::Type::GetTasks).get_tasks?;
        let all = tasks.tasks.iter().chain(&tasks.completed_tasks);
        all.into_iter()
            .any(|task| task.task_id.value == name && task.state() == state)
            .then_some(())
    };
    cluster.wait("the task to reach the expected state", reached).expect("the wait should succeed");
}

#[test]
fn master_answers_read_calls_in_json_and_protobuf() {
    let cluster = cluster();
    let address = cluster.address();

    for (kind, field) in [
        (call::Type::GetState, "get_state"),
        (call::Type::GetTasks, "get_tasks"),
        (call::Type::GetAgents, "get_agents"),
        (call::Type::GetFrameworks, "get_frameworks"),
        (call::Type::GetExecutors, "get_executors"),
        (call::Type::GetOperations, "get_operations"),
        (call::Type::GetRoles, "get_roles"),
    ] {
        let name = kind.as_str_name();
        let response = call(address, json!({"type": name})).json();
        assert_eq!(response["type"], name);
        assert!(response[field].is_object(), "{name}: {response}");

        // Repeat the call in protobuf. Compare only the response's type, because the cluster's
        // state may have changed since the JSON call.
        let protobuf = call_protobuf(address, kind);
        assert_eq!(protobuf.r#type().as_str_name(), name);
    }

    let state = call(address, json!({"type": "GET_STATE"})).json()["get_state"].clone();
    let task = &state["get_tasks"]["tasks"][0];
    assert_eq!(task["task_id"]["value"], "web");
    assert_eq!(task["state"], "TASK_RUNNING");
    assert_eq!(task["status_update_state"], "TASK_RUNNING");
    assert!(task["statuses"].as_array().is_some_and(|list| !list.is_empty()), "{task}");

    let agent = &state["get_agents"]["agents"][0];
    assert_eq!(agent["allocated_resources"][0]["scalar"]["value"], 0.5);
    assert!(agent["registered_time"]["nanoseconds"].as_i64().is_some_and(|time| time > 0));
    let framework = &state["get_frameworks"]["frameworks"][0];
    assert!(framework["registered_time"]["nanoseconds"].as_i64().is_some_and(|time| time > 0));

    let role = &call(address, json!({"type": "GET_ROLES"})).json()["get_roles"]["roles"][0];
    assert_eq!((&role["name"], &role["weight"]), (&json!("*"), &json!(1.0)));

    let files = call(address, json!({"type": "LIST_FILES", "list_files": {"path": "/master/log"}}));
    assert_eq!(files.code, 404);
    assert!(files.text().contains("standard error"));
}

#[test]
fn master_serves_legacy_endpoints() {
    let cluster = cluster();
    let address = cluster.address();
    for prefix in ["", "/master"] {
        for path in ["/state", "/state.json", "/state/"] {
            let state = get(address, &format!("{prefix}{path}")).json();
            assert_eq!(state["activated_slaves"], 1, "{path}");
            assert_eq!(state["leader"], state["pid"]);
            let task = &state["frameworks"][0]["tasks"][0];
            assert_eq!((&task["id"], &task["state"]), (&json!("web"), &json!("TASK_RUNNING")));
            assert_eq!(task["resources"]["cpus"], 0.5);
            assert_eq!(task["slave_id"], state["slaves"][0]["id"]);
            assert_eq!(state["slaves"][0]["resources"]["ports"], "[31000-31999]");
        }

        let get = |path: &str| get(address, &format!("{prefix}{path}"));
        let summary = get("/state-summary").json();
        assert_eq!(summary["slaves"][0]["TASK_RUNNING"], 1);
        assert_eq!(summary["frameworks"][0]["slave_ids"][0], summary["slaves"][0]["id"]);

        let slaves = get("/slaves").json();
        let id = slaves["slaves"][0]["id"].as_str().expect("the id should be a string").to_owned();
        let used_resources = &slaves["slaves"][0]["used_resources_full"];
        assert_eq!(used_resources[0]["scalar"]["value"], 0.5);
        let filtered = get(&format!("/slaves?slave_id={id}")).json();
        assert_eq!(filtered["slaves"].as_array().map(Vec::len), Some(1));
        let unmatched = get("/slaves?slave_id=nobody").json();
        assert_eq!(unmatched["slaves"], json!([]));

        let frameworks = get("/frameworks").json();
        let id = frameworks["frameworks"][0]["id"]
            .as_str()
            .expect("the id should be a string")
            .to_owned();
        let filtered = get(&format!("/frameworks?framework_id={id}")).json();
        assert_eq!(filtered["frameworks"][0]["tasks"][0]["id"], "web");

        for query in ["", "?limit=1", "?task_id=web", "?order=asc&offset=0"] {
            assert_eq!(get(&format!("/tasks{query}")).json()["tasks"][0]["id"], "web", "{query}");
        }
        assert_eq!(get("/tasks?offset=1").json()["tasks"], json!([]));

        assert_eq!(get("/roles").json()["roles"][0]["name"], "*");
        assert_eq!(get("/redirect").code, 307);
        assert_eq!(get("/files/debug").json(), json!({}));
        assert_eq!(get("/files/read").code, 400);
        assert_eq!(get("/files/browse?path=/master/log").code, 404);
    }

    let unknown = get(address, "/unknown");
    assert_eq!(unknown.code, 404);
    let text = unknown.text();
    assert!(
        text.contains("no endpoint at '/unknown'") && text.contains("try GET /state"),
        "{text}"
    );

    let script = get(address, "/state?jsonp=show");
    assert_eq!(script.header("content-type"), Some("text/javascript"));
    let script = script.text();
    assert!(script.starts_with("show({") && script.ends_with("});"), "{script}");
    assert_eq!(get(address, "/state?jsonp=alert(1)").code, 400);

    assert_eq!(request_to(address, "POST", "/state", &[], b"").code, 200);
    let compressed = request_to(address, "GET", "/state", &[("Accept-Encoding", "gzip")], b"");
    assert_eq!(compressed.header("content-encoding"), Some("gzip"));
    assert!(compressed.bytes().starts_with(&[0x1f, 0x8b]));
}

#[test]
fn agent_answers_read_calls() {
    let cluster = cluster();
    let address = cluster.agent_address();

    for (name, field) in [
        ("GET_HEALTH", "get_health"),
        ("GET_FLAGS", "get_flags"),
        ("GET_VERSION", "get_version"),
        ("GET_METRICS", "get_metrics"),
        ("GET_STATE", "get_state"),
        ("GET_TASKS", "get_tasks"),
        ("GET_EXECUTORS", "get_executors"),
        ("GET_FRAMEWORKS", "get_frameworks"),
        ("GET_CONTAINERS", "get_containers"),
        ("GET_OPERATIONS", "get_operations"),
        ("GET_AGENT", "get_agent"),
        ("GET_RESOURCE_PROVIDERS", "get_resource_providers"),
    ] {
        let response = call(address, json!({"type": name})).json();
        assert_eq!(response["type"], name);
        assert!(response[field].is_object(), "{name}: {response}");
    }

    for path in ["/state", "/slave(1)/state", "/state.json"] {
        let state = get(address, path).json();
        let executor = &state["frameworks"][0]["executors"][0];
        assert_eq!(executor["id"], "web", "{path}: {state}");
        assert_eq!(executor["tasks"][0]["state"], "TASK_RUNNING");
        let directory = executor["directory"].as_str().expect("the directory should be a string");
        assert!(std::path::Path::new(directory).is_dir(), "{directory}");
        assert_eq!(state["unreserved_resources_allocated"]["cpus"], 0.5);
        assert_eq!(state["resources"]["ports"], "[31000-31999]");
    }

    assert!(get(address, "/state?jsonp=show").text().starts_with("show({"));
    assert_eq!(get(address, "/containers").json()[0]["executor_id"], "web");
    assert_eq!(get(address, "/monitor/statistics").json()[0]["executor_id"], "web");
}

/// The state that an event subscriber builds from the events: tasks by id.
#[derive(Default)]
struct Mirror {
    tasks: BTreeMap<String, TaskState>,
    kinds: Vec<event::Type>,
}

impl Mirror {
    fn apply(&mut self, event: Event) {
        self.kinds.push(event.r#type());

        if let Some(state) = event.subscribed.and_then(|subscribed| subscribed.get_state) {
            for task in state.get_tasks.map(|tasks| tasks.tasks).unwrap_or_default() {
                self.tasks.insert(task.task_id.value.clone(), task.state());
            }
        }

        if let Some(added) = event.task_added {
            let before = self.tasks.insert(added.task.task_id.value.clone(), added.task.state());
            assert_eq!(before, None, "a task should be added only once");
        }

        if let Some(updated) = event.task_updated {
            let state = updated.state();
            let stored_state = self
                .tasks
                .get_mut(&updated.status.task_id.value)
                .expect("an updated task should have been added before");
            *stored_state = state;
        }
    }

    fn has_state(&self, name: &str, state: TaskState) -> bool {
        self.tasks.get(name) == Some(&state)
    }
}

#[test]
fn subscribers_receive_events_in_json_protobuf_and_grpc() {
    let mut cluster = cluster();
    let address = cluster.address().to_owned();
    let streams = ["application/json", "application/x-protobuf"].map(|content_type| {
        let headers = [("Content-Type", "application/json"), ("Accept", content_type)];
        let stream = request_to(&address, "POST", "/api/v1", &headers, br#"{"type":"SUBSCRIBE"}"#);
        assert_eq!((stream.code, stream.header("content-type")), (200, Some(content_type)));
        assert_eq!(stream.header("transfer-encoding"), Some("chunked"));
        stream
    });
    let subscribers = cluster.master_metric("master/operator_event_stream_subscribers");
    assert_eq!(subscribers.expect("the metric should exist"), 2.0);

    run(&cluster, "db");
    await_state(&mut cluster, "db", TaskState::TaskRunning);
    let output = cluster.mezzo(&["kill", "db"]).expect("mezzo should run");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    for mut stream in streams {
        let is_json = stream.header("content-type") == Some("application/json");
        let mut decoder = Decoder::new(1 << 20);
        let mut mirror = Mirror::default();
        while !mirror.has_state("db", TaskState::TaskKilled) {
            decoder.push(&stream.chunk());
            while let Some(record) =
                decoder.next_record().expect("the stream should be valid RecordIO")
            {
                mirror.apply(if is_json {
                    mezzo_proto::json::from_slice(&record).expect("the JSON should parse")
                } else {
                    Event::decode(record).expect("the event should decode")
                });
            }
        }

        assert_eq!(mirror.kinds[0], event::Type::Subscribed);
        assert!(mirror.has_state("web", TaskState::TaskRunning));
        for kind in [event::Type::TaskAdded, event::Type::TaskUpdated, event::Type::FrameworkAdded]
        {
            assert!(mirror.kinds.contains(&kind), "{kind:?} in {:?}", mirror.kinds);
        }
    }

    // Repeat the subscription over gRPC.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("the runtime should start");
    runtime.block_on(async {
        let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{address}"));
        let channel = endpoint
            .expect("the address should be valid")
            .connect()
            .await
            .expect("connect should succeed");
        let mut client = OperatorClient::new(channel);

        let request = Call { r#type: Some(call::Type::GetTasks as i32), ..Call::default() };
        let response = client.invoke(request).await.expect("the call should succeed").into_inner();
        let tasks = response.get_tasks.expect("the response should list tasks").tasks;
        assert!(tasks.iter().any(|task| task.task_id.value == "web"));

        let mut events = client
            .subscribe(SubscribeRequest::default())
            .await
            .expect("the event stream should open")
            .into_inner();
        let mut mirror = Mirror::default();
        mirror.apply(
            events
                .message()
                .await
                .expect("the stream should not fail")
                .expect("the stream should stay open"),
        );
        assert_eq!(mirror.kinds, [event::Type::Subscribed]);
        assert!(mirror.has_state("web", TaskState::TaskRunning));

        let output = cluster.mezzo(&["kill", "web"]).expect("mezzo should run");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        while !mirror.has_state("web", TaskState::TaskKilled) {
            mirror.apply(
                events
                    .message()
                    .await
                    .expect("the stream should not fail")
                    .expect("the stream should stay open"),
            );
        }
    });
}

#[test]
fn subscriber_limit_disconnects_oldest() {
    let options = Options {
        master_flags: vec!["--max-operator-event-stream-subscribers=1".to_owned()],
        ..Options::default()
    };
    let cluster = Cluster::start(options).expect("the cluster should start");
    let subscribe = || {
        let headers = [("Content-Type", "application/json")];
        let body = br#"{"type":"SUBSCRIBE"}"#;
        let mut stream = request_to(cluster.address(), "POST", "/api/v1", &headers, body);
        assert!(String::from_utf8_lossy(&stream.chunk()).contains("SUBSCRIBED"));
        stream
    };

    let mut first = subscribe();
    assert!(String::from_utf8_lossy(&first.chunk()).contains("HEARTBEAT"));

    let _second = subscribe();
    // The second subscriber exceeds the limit of one, so the master closes the first stream. No
    // events are pending, so the next chunk is the empty final chunk.
    assert!(first.chunk().is_empty(), "the first stream should have ended");
}
