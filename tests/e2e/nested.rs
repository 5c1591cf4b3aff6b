//! Nested and standalone containers, through Mesos' agent API.

mod confinement;
mod executors;
mod lifecycle;
mod sessions;

use mezzo_proto::json;
use mezzo_sdk::Task;
use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::{Cluster, Options};
use mezzo_types::ContainerId;
use serde_json::{Value, json};

use crate::api::http::{HttpResponse, JSON, request_to};
use crate::framework::{Probe, task};

/// A cluster with the running task `parent`. Container ids are written with dots, and `P` stands
/// for that task's id.
struct Fixture {
    probe: Probe,
    cluster: Cluster,
    parent: ContainerId,
}

impl Fixture {
    async fn start(parent: Task, agent_flags: &[&str]) -> Fixture {
        let agent_flags = agent_flags.iter().map(|flag| (*flag).to_owned()).collect();
        let cluster = Cluster::start(Options { agent_flags, ..Options::default() })
            .expect("the cluster should start");
        let mut probe = Probe::connect(&cluster).await;
        probe.launch(parent);
        let status = probe.until_state("parent", TaskState::TaskRunning).await;
        let parent = status.container_status.and_then(|status| status.container_id);
        Fixture { probe, cluster, parent: parent.expect("the task should have a container").into() }
    }

    fn id(&self, id: &str) -> Value {
        let id = ContainerId::from(id.replace('P', self.parent.as_str())).to_proto();
        serde_json::from_slice(&json::to_vec(&id)).expect("the JSON should parse")
    }

    fn post(&self, headers: &[(&str, &str)], body: &[u8]) -> HttpResponse {
        request_to(self.cluster.agent_address(), "POST", "/api/v1", headers, body)
    }

    fn call(&self, kind: &str, id: &str, mut fields: Value) -> HttpResponse {
        fields["container_id"] = self.id(id);
        let call = json!({ "type": kind, kind.to_lowercase(): fields });
        self.post(
            &[JSON, ("Accept", "application/json, application/recordio")],
            call.to_string().as_bytes(),
        )
    }

    /// Makes a call whose response must have this code, and `fragment` in its body.
    #[track_caller]
    fn expect(&self, kind: &str, id: &str, fields: Value, code: u16, fragment: &str) {
        let response = self.call(kind, id, fields);
        let found = response.code;
        let text = response.body();
        assert!(found == code && text.contains(fragment), "{kind} {id}: {found}: {text}");
    }

    #[track_caller]
    fn launch(&self, id: &str, fields: Value) {
        self.expect("LAUNCH_CONTAINER", id, fields, 200, "");
    }

    fn wait(&self, id: &str) -> Value {
        self.call("WAIT_CONTAINER", id, json!({})).json()["wait_container"].take()
    }

    /// Runs a child of the task, which must succeed, and returns its output.
    #[track_caller]
    fn run(&self, name: &str, fields: Value) -> String {
        self.launch(&format!("P.{name}"), fields);
        let end = self.wait(&format!("P.{name}"));
        let read = |file| self.read(&format!("containers/{name}/{file}"));
        assert_eq!(end["exit_status"], 0, "{end}: {}", read("stderr"));
        read("stdout")
    }

    /// Downloads a file by its virtual path below the task's sandbox.
    fn read(&self, path: &str) -> String {
        let sandbox =
            self.cluster.sandboxes().into_iter().find(|run| run.ends_with(self.parent.as_str()));
        let path = sandbox.expect("the task should have a sandbox").join(path);
        request_to(
            self.cluster.agent_address(),
            "GET",
            &format!("/files/download?path={}", path.display()),
            &[],
            b"",
        )
        .text()
    }

    fn restart_agent(&mut self) {
        self.cluster.kill_agent().expect("the agent should end");
        self.cluster.start_agent().expect("the agent should start");
    }

    async fn until_nothing_is_left(&mut self) {
        let records =
            || self.cluster.directory().join("run/nested").read_dir().into_iter().flatten().count();
        self.probe
            .until_seen("all containers to be removed", || {
                self.cluster.leaks().is_empty() && records() == 0
            })
            .await;
    }
}

fn parent() -> Task {
    task("parent").cpus(1.0).mem(64.0).user("nobody").shell("exec sleep 1000")
}

fn shell(script: &str) -> Value {
    json!({ "command": { "value": script } })
}

fn in_container(script: &str, container: Value) -> Value {
    json!({ "command": { "value": script }, "container": container })
}
