//! An executor manages its nested containers with its token.

use mezzo_tests_harness::{Cluster, Options};
use serde_json::{Value, json};

use crate::api::http::{JSON, request_to};
use crate::apps::wait;
use crate::tasks::volumes::Client;

#[test]
fn token_allows_only_the_nested_containers_of_its_executor() {
    let flags = [
        r#"--acls={"permissive": false}"#,
        "--authenticate-http-executors=true",
        "--allow-standalone-containers",
        "--executor-registration-timeout=10mins",
    ];
    let agent_flags = flags.map(str::to_owned).to_vec();
    let cluster = Cluster::start(Options { agent_flags, ..Options::default() }).unwrap();

    let mut client = Client::subscribe(&cluster, None);
    let offer = client.offer(|resource| resource["name"] == "ports");
    let scalar = |name, value| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}});
    let resources = [scalar("cpus", 0.5), scalar("mem", 64.0)];
    let script = "echo $MESOS_CONTAINER_ID Bearer $MESOS_EXECUTOR_AUTHENTICATION_TOKEN >new; mv new token; exec sleep 1000";
    let task = json!({
        "name": "task", "task_id": {"value": "task"}, "agent_id": offer["agent_id"], "resources": resources,
        "executor": {"executor_id": {"value": "custom"}, "resources": resources, "command": {"value": script}},
    });
    client.accept(&cluster, &offer, json!([{"type": "LAUNCH", "launch": {"task_infos": [task]}}]));

    let line = wait("the token", || {
        std::fs::read_to_string(cluster.sandboxes().first()?.join("token")).ok()
    });
    let (own, token) = line.trim().split_once(' ').unwrap();

    let call = |token: &str, kind: &str, id: &Value| {
        let mut fields = json!({"container_id": id});
        if kind.starts_with("LAUNCH") {
            fields["command"] = json!({"value": "exit 3"});
        }
        let call = json!({"type": kind, kind.to_lowercase(): fields}).to_string();
        let headers = [JSON, ("Authorization", token)];
        request_to(cluster.agent_address(), "POST", "/api/v1", &headers, call.as_bytes())
    };
    let [child, foreign] =
        [own, "other"].map(|parent| json!({"value": "child", "parent": {"value": parent}}));

    // The executor can run before the agent has learned of its start.
    let launched = wait("the executor to run", || {
        Some(call(token, "LAUNCH_CONTAINER", &child)).filter(|response| response.code != 409)
    });
    assert!(launched.code == 200, "{}", launched.body());
    assert_eq!(
        call(token, "WAIT_CONTAINER", &child).json()["wait_container"]["exit_status"],
        3 << 8
    );

    assert_eq!(call("Bearer forged", "WAIT_CONTAINER", &child).code, 403);
    assert_eq!(call(token, "LAUNCH_CONTAINER", &json!({"value": "alone"})).code, 403);
    for kind in [
        "LAUNCH_CONTAINER",
        "LAUNCH_NESTED_CONTAINER_SESSION",
        "ATTACH_CONTAINER_OUTPUT",
        "KILL_CONTAINER",
        "REMOVE_CONTAINER",
        "GET_STATE",
    ] {
        assert_eq!(call(token, kind, &foreign).code, 403, "{kind}");
    }
}
