//! Launching, awaiting, killing and removing containers.

use serde_json::{Value, json};

use super::{Fixture, parent, shell};
use crate::api::http::JSON;

fn list(f: &Fixture, filter: &str) -> Vec<Value> {
    let call = json!({ "type": "GET_CONTAINERS", "get_containers": { filter: true } });
    let response = f.post(&[JSON], call.to_string().as_bytes()).json();
    response["get_containers"]["containers"].as_array().cloned().unwrap_or_default()
}

#[tokio::test]
async fn nested_containers_survive_restarts_and_end_with_their_parent() {
    let mut f = Fixture::start(parent(), &[]).await;
    f.expect("LAUNCH_NESTED_CONTAINER", "P.ended", shell("exit 3"), 200, "");
    f.expect("WAIT_NESTED_CONTAINER", "P.ended", json!({}), 200, r#""exit_status":768"#);
    for id in ["P.child", "P.child.grandchild", "P.last"] {
        f.launch(id, shell("exec sleep 1000"));
    }
    f.expect("LAUNCH_CONTAINER", "unknown.child", shell("true"), 404, "not known");
    let missing = json!({ "command": { "shell": false, "value": "/missing" } });
    f.expect("LAUNCH_CONTAINER", "P.missing", missing, 400, "No such file");

    f.cluster.kill_launcher().unwrap();
    f.restart_agent();
    assert_eq!(f.wait("P.ended")["exit_status"], 3 << 8);
    assert_eq!((list(&f, "show_nested").len(), list(&f, "show_standalone").len()), (4, 1));
    f.expect("LAUNCH_CONTAINER", "P.child", shell("true"), 202, "already exists");
    f.expect("REMOVE_CONTAINER", "P.child", json!({}), 409, "has not ended");
    f.expect("KILL_CONTAINER", "P", json!({}), 400, "kill the task");

    f.expect("KILL_CONTAINER", "P.child", json!({ "signal": 15 }), 200, "");
    assert_eq!(f.wait("P.child")["exit_status"], 15);
    // The call either waits for the grandchild, or no longer finds it.
    f.call("WAIT_CONTAINER", "P.child.grandchild", json!({}));
    assert_eq!(list(&f, "show_nested").len(), 2);

    f.expect("REMOVE_CONTAINER", "P.child", json!({}), 200, "");
    f.expect("WAIT_CONTAINER", "P.child", json!({}), 404, "not known");
    assert_eq!(f.run("child", shell("echo again")), "again\n");

    assert!(f.cluster.mezzo(&["kill", "parent"]).unwrap().status.success());
    f.until_nothing_is_left().await;
}

#[tokio::test]
async fn standalone_containers_need_a_flag_and_have_their_own_limits() {
    let mut f = Fixture::start(parent(), &[]).await;
    let scalar =
        |name, value| json!({ "name": name, "type": "SCALAR", "scalar": { "value": value } });
    let standalone = |script| json!({ "command": { "value": script }, "resources": [scalar("cpus", 1), scalar("mem", 32)] });
    f.expect("LAUNCH_CONTAINER", "alone", standalone("true"), 403, "--allow-standalone-containers");

    f.cluster.set_agent_flags(&["--allow-standalone-containers"]);
    f.restart_agent();
    f.expect("LAUNCH_CONTAINER", "alone", shell("true"), 400, "cpus and mem");
    f.launch("alone", standalone("exec sleep 1000"));
    f.restart_agent();
    let listed = list(&f, "show_standalone");
    assert_eq!(listed[1]["resource_statistics"]["mem_limit_bytes"], 32 << 20, "{listed:?}");
    f.launch("alone.child", shell("whoami"));
    f.wait("alone.child");
    let path = "/files/download?path=/containers/alone/containers/child/stdout";
    assert!(f.cluster.get(f.cluster.agent_address(), path).unwrap().contains("nobody"));

    f.launch("greedy", standalone("exec tail /dev/zero"));
    assert_eq!(f.wait("greedy")["reason"], "REASON_CONTAINER_LIMITATION_MEMORY");
    f.expect("KILL_CONTAINER", "alone", json!({}), 200, "");
    assert_eq!(f.wait("alone")["state"], "TASK_KILLED");
    for id in ["alone", "greedy"] {
        f.expect("REMOVE_CONTAINER", id, json!({}), 200, "");
    }
    assert!(f.cluster.mezzo(&["kill", "parent"]).unwrap().status.success());
    f.until_nothing_is_left().await;
}
