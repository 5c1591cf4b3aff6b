//! Details that clients of Mesos depend on. Each was found by comparing with a real Mesos.

use mezzo_tests_harness::{Cluster, Daemon, Options, assert_becomes};
use serde_json::{Value, json};

use crate::api::http::{HttpResponse, JSON, PROTOBUF, SCHEDULER, request, request_to};

/// A legacy framework without the MULTI_ROLE capability.
struct OldClient<'a> {
    cluster: &'a Cluster,
    stream: HttpResponse,
    stream_id: String,
    framework: Value,
}

impl<'a> OldClient<'a> {
    fn subscribe(cluster: &'a Cluster, constraints: &Value) -> Self {
        let subscribe = json!({"type": "SUBSCRIBE", "subscribe": {
            "framework_info": {"user": "root", "name": "old", "role": "web"},
            "offer_constraints": constraints,
        }});
        let body = subscribe.to_string();
        let mut stream = request(cluster, "POST", SCHEDULER, &[JSON], body.as_bytes());

        let stream_id = stream
            .header("mesos-stream-id")
            .expect("the response should have a stream id")
            .to_owned();
        let event: Value = serde_json::from_slice(&stream.record()).expect("the JSON should parse");
        let framework = event["subscribed"]["framework_id"].clone();
        Self { cluster, stream, stream_id, framework }
    }

    fn next(&mut self) -> Value {
        serde_json::from_slice(&self.stream.record()).expect("the JSON should parse")
    }

    fn next_of_type(&mut self, kind: &str) -> Value {
        loop {
            let event = self.next();
            if event["type"] == kind {
                return event;
            }
        }
    }

    fn call(&self, kind: &str, field: &str, body: &Value) {
        let call = json!({"framework_id": self.framework, "type": kind, field: body}).to_string();
        let headers = [JSON, ("Mesos-Stream-Id", self.stream_id.as_str())];
        let response = request(self.cluster, "POST", SCHEDULER, &headers, call.as_bytes());
        let code = response.code;
        let text = response.body();
        assert_eq!(code, 202, "{kind}: {text}");
    }

    /// Launches a task with the given resources on an offer.
    fn launch(&self, offer: &Value, id: &str, cpus: f64) {
        let scalar = |name: &str, value: f64| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
        let task = json!({
            "name": id, "task_id": {"value": id}, "agent_id": offer["agent_id"],
            "resources": [scalar("cpus", cpus), scalar("mem", 32.0)],
            "command": {"value": "sleep 1000"},
        });
        let launch = json!({"type": "LAUNCH", "launch": {"task_infos": [task]}});
        let filters = json!({"refuse_seconds": 0.0});
        let accept =
            json!({"offer_ids": [offer["id"]], "operations": [launch], "filters": filters});
        self.call("ACCEPT", "accept", &accept);
    }

    /// Waits until any task reports `state`. Acknowledges every status update that it reads,
    /// including the last.
    fn until(&mut self, state: &str) -> Value {
        loop {
            let event = self.next_of_type("UPDATE");
            let status = event["update"]["status"].clone();
            if !status["uuid"].is_null() {
                let acknowledge = json!({"agent_id": status["agent_id"], "task_id": status["task_id"],
                                   "uuid": status["uuid"]});
                self.call("ACKNOWLEDGE", "acknowledge", &acknowledge);
            }

            if status["state"] == state {
                return status;
            }
        }
    }
}

fn request_json(address: &str, method: &str, path: &str) -> Value {
    let response = request_to(address, method, path, &[], b"");
    assert_eq!(response.code, 200, "{method} {path}");
    serde_json::from_str(&response.body()).expect("the JSON should parse")
}

#[test]
fn legacy_client_sees_same_responses_as_from_mesos() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let constraint =
        json!({"selector": {"attribute_name": "rack"}, "predicate": {"not_exists": {}}});
    let constraints =
        json!({"role_constraints": {"web": {"groups": [{"attribute_constraints": [constraint]}]}}});

    let mut client = OldClient::subscribe(&cluster, &constraints);
    assert_eq!(client.next()["type"], "HEARTBEAT", "a heartbeat should follow SUBSCRIBED directly");
    let event = client.next_of_type("OFFERS");
    assert_eq!(client.next()["type"], "HEARTBEAT", "a heartbeat should follow a burst of events");

    let offer = &event["offers"]["offers"][0];
    assert_eq!(offer["url"]["address"]["ip"], "127.0.0.1");
    assert!(!offer.to_string().contains("allocation_info"), "{offer}");

    client.launch(offer, "t", 0.1);
    let first = client.until("TASK_STARTING");
    assert!(first["container_status"]["executor_pid"].is_number(), "{first}");
    client.until("TASK_RUNNING");

    let master = cluster.address();
    let agent = cluster.agent_address();
    let frameworks = request_json(master, "GET", "/frameworks");
    assert_eq!(frameworks["frameworks"][0]["offer_constraints"], constraints);
    let id = offer["agent_id"]["value"].as_str().expect("the id should be a string");
    assert_eq!(request_json(master, "POST", &format!("/slaves/{id}"))["slaves"][0]["id"], id);
    assert_eq!(request_json(master, "POST", "/master/tasks/?task_id=t")["tasks"][0]["id"], "t");
    assert_eq!(request_to(master, "HEAD", "/flags", &[], b"").code, 200);
    assert_eq!(request_to(master, "DELETE", "/quota", &[], b"").code, 400);

    let state = request_json(agent, "POST", "/slave(1)/state.json/x");
    let executor = &state["frameworks"][0]["executors"][0];
    assert_eq!((&executor["role"], &executor["source"]), (&json!("web"), &json!("t")));
    assert_eq!(executor["tasks"][0]["role"], "web");
    assert_eq!(request_json(agent, "GET", "/monitor/statistics")[0]["source"], "t");

    let tasks = br#"{"type":"GET_TASKS"}"#;
    let tasks = request_to(agent, "POST", "/api/v1", &[JSON], tasks).body();
    assert!(tasks.contains(r#""queued_tasks":[]"#) && tasks.contains(r#""role":"web""#), "{tasks}");

    client.call("KILL", "kill", &json!({"task_id": {"value": "t"}}));
    let status = client.until("TASK_KILLED");
    assert_eq!(
        status["termination"],
        Value::Null,
        "the field should be absent, because strict clients reject unknown fields"
    );

    let event = client.next_of_type("OFFERS");
    client.launch(&event["offers"]["offers"][0], "huge", 1e6);
    client.until("TASK_ERROR");
    assert!(
        cluster.count_log_lines(Daemon::Master, "LAUNCH task 'huge'") > 0,
        "{}",
        cluster.logs()
    );

    let framework =
        client.framework["value"].as_str().expect("the id should be a string").to_owned();
    client.call("TEARDOWN", "teardown", &json!({}));
    assert_becomes("the completed framework", framework.as_str(), || {
        request_json(master, "GET", "/frameworks")["completed_frameworks"][0]["id"].clone()
    });

    let calls = cluster.master_metric(&format!("master/frameworks/old/{framework}/calls"));
    assert!(
        calls.is_ok_and(|calls| calls > 0.0),
        "the framework's metrics should exist as long as the framework is listed"
    );
}

/// A client that makes a streaming call sends `Accept: application/recordio`. If the call is not
/// supported, the response must be 501, not an error about that header.
#[test]
fn unsupported_call_returns_501_regardless_of_accept_header() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let accept_header = ("Accept", "application/recordio");
    let provider_call = br#"{"type":"MARK_RESOURCE_PROVIDER_GONE"}"#;
    // A call of type 99, in protobuf.
    let unknown_call = [0x08, 99];

    for (address, content_type, body, reason) in [
        (cluster.agent_address(), JSON, &provider_call[..], "MARK_RESOURCE_PROVIDER_GONE"),
        (cluster.agent_address(), PROTOBUF, &unknown_call[..], "99"),
        (cluster.address(), PROTOBUF, &unknown_call[..], "99"),
    ] {
        let response = request_to(address, "POST", "/api/v1", &[content_type, accept_header], body);
        let code = response.code;
        let text = response.body();
        assert!(code == 501 && text.contains(reason), "{code}: {text}");
    }

    let supported_call = br#"{"type":"GET_HEALTH"}"#;
    for address in [cluster.address(), cluster.agent_address()] {
        assert_eq!(
            request_to(address, "POST", "/api/v1", &[JSON, accept_header], supported_call).code,
            406
        );
    }
}
