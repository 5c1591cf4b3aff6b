//! Reservations and persistent volumes over HTTP, as a stateful framework uses them. The data
//! survives tasks and daemon restarts, and is deleted on DESTROY.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;

use mezzo_tests_harness::{Cluster, Options};
use serde_json::{Value, json};

use crate::api::http::{HttpResponse, JSON, SCHEDULER, request};

/// A subscribed framework with the role `db`.
pub(crate) struct Client {
    framework: Option<String>,
    stream_id: String,
    stream: HttpResponse,
    /// Events that arrived while the client waited for a different event.
    events: Vec<Value>,
}

impl Client {
    pub(crate) fn subscribe(cluster: &Cluster, framework: Option<&str>) -> Client {
        let mut info = json!({
            "user": "nobody", "name": "db", "roles": ["db"], "failover_timeout": 600,
            "capabilities": [{"type": "MULTI_ROLE"}, {"type": "RESERVATION_REFINEMENT"},
                             {"type": "PARTITION_AWARE"}],
        });
        let mut call = json!({"type": "SUBSCRIBE"});
        if let Some(framework) = framework {
            info["id"] = json!({"value": framework});
            call["framework_id"] = json!({"value": framework});
        }
        call["subscribe"] = json!({"framework_info": info});

        let headers = [JSON, ("Accept", "application/json")];
        let stream = request(cluster, "POST", SCHEDULER, &headers, call.to_string().as_bytes());
        assert_eq!(stream.code, 200);
        let stream_id = stream
            .header("mesos-stream-id")
            .expect("the response should have a stream id")
            .to_owned();

        let mut client = Client { framework: None, stream_id, stream, events: Vec::new() };
        let subscribed = client.until("SUBSCRIBED", |_| true);
        let id = &subscribed["subscribed"]["framework_id"]["value"];
        client.framework = Some(id.as_str().expect("the id should be a string").to_owned());
        client
    }

    fn call(&self, cluster: &Cluster, kind: &str, field: &str, body: Value) {
        let mut call = json!({"type": kind, "framework_id": {"value": self.framework}});
        call[field] = body;
        let headers = [JSON, ("Mesos-Stream-Id", self.stream_id.as_str())];
        let response = request(cluster, "POST", SCHEDULER, &headers, call.to_string().as_bytes());
        let code = response.code;
        assert_eq!(code, 202, "{kind}: {}", response.body());
    }

    /// Returns the next event of type `kind` that matches `wanted`. The caller must acknowledge
    /// task updates.
    fn until(&mut self, kind: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let is_match = |event: &Value| event["type"] == kind && wanted(event);
        if let Some(index) = self.events.iter().position(is_match) {
            return self.events.remove(index);
        }

        loop {
            let event: Value =
                serde_json::from_slice(&self.stream.record()).expect("the JSON should parse");
            if is_match(&event) {
                return event;
            }
            self.events.push(event);
        }
    }

    /// Returns the next offer with a resource that matches `wanted`.
    pub(crate) fn offer(&mut self, wanted: impl Fn(&Value) -> bool) -> Value {
        let has_resource = |offer: &Value| {
            offer["resources"].as_array().is_some_and(|resources| resources.iter().any(&wanted))
        };
        let offers = |event: &Value| event["offers"]["offers"].as_array().cloned();
        let event = self.until("OFFERS", |event| {
            offers(event).is_some_and(|offers| offers.iter().any(has_resource))
        });
        offers(&event)
            .and_then(|offers| offers.into_iter().find(has_resource))
            .expect("a matching offer should have arrived")
    }

    pub(crate) fn accept(&self, cluster: &Cluster, offer: &Value, operations: Value) {
        let filters = json!({"refuse_seconds": 0});
        let body =
            json!({"offer_ids": [offer["id"]], "operations": operations, "filters": filters});
        self.call(cluster, "ACCEPT", "accept", body);
    }

    fn acknowledge(&self, cluster: &Cluster, status: &Value) {
        let body = json!({"agent_id": status["agent_id"], "task_id": status["task_id"],
                          "uuid": status["uuid"]});
        self.call(cluster, "ACKNOWLEDGE", "acknowledge", body);
    }

    /// Waits for a task's terminal update.
    pub(crate) fn end_of(&mut self, cluster: &Cluster, task: &str) -> Value {
        loop {
            let event = self.until("UPDATE", |e| e["update"]["status"]["task_id"]["value"] == task);
            let status = event["update"]["status"].clone();
            if !status["uuid"].is_null() {
                self.acknowledge(cluster, &status);
            }
            let state = status["state"].as_str().expect("the state should be a string");
            if !matches!(state, "TASK_STARTING" | "TASK_RUNNING" | "TASK_STAGING") {
                return status;
            }
        }
    }

    fn operation_status(&mut self, operation: &str) -> Value {
        let event = self.until("UPDATE_OPERATION_STATUS", |event| {
            event["update_operation_status"]["status"]["operation_id"]["value"] == operation
        });
        event["update_operation_status"]["status"].clone()
    }

    fn acknowledge_operation(&self, cluster: &Cluster, status: &Value) {
        let body = json!({"agent_id": status["agent_id"], "operation_id": status["operation_id"],
                          "uuid": status["uuid"]["value"]});
        let kind = "ACKNOWLEDGE_OPERATION_STATUS";
        self.call(cluster, kind, "acknowledge_operation_status", body);
    }
}

fn reserved(name: &str, amount: f64) -> Value {
    json!({"name": name, "type": "SCALAR", "scalar": {"value": amount},
           "reservations": [{"type": "DYNAMIC", "role": "db"}]})
}

fn volume() -> Value {
    let mut volume = reserved("disk", 64.0);
    volume["disk"] = json!({"persistence": {"id": "v-1"},
                            "volume": {"mode": "RW", "container_path": "data"}});
    volume
}

fn is_volume(resource: &Value) -> bool {
    resource["disk"]["persistence"]["id"] == "v-1"
}

fn is_reserved(name: &'static str) -> impl Fn(&Value) -> bool {
    move |resource| resource["name"] == name && !resource["reservations"][0].is_null()
}

fn launch(task: &str, offer: &Value, command: &str) -> Value {
    let unreserved = |name: &str, amount: f64| json!({"name": name, "type": "SCALAR", "scalar": {"value": amount}});
    json!({"type": "LAUNCH", "launch": {"task_infos": [{
        "name": task, "task_id": {"value": task}, "agent_id": offer["agent_id"],
        "resources": [unreserved("cpus", 0.1), unreserved("mem", 32.0), volume()],
        "command": {"value": command},
    }]}})
}

fn with_id(mut operation: Value, id: &str) -> Value {
    operation["id"] = json!({"value": id});
    operation
}

fn volume_dir(cluster: &Cluster) -> PathBuf {
    cluster.agent_work_dir().join("volumes/roles/db/v-1")
}

#[test]
fn volume_survives_tasks_and_restarts_until_destroyed() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut client = Client::subscribe(&cluster, None);

    let offer = client.offer(|resource| resource["name"] == "disk");
    let reserve = json!({"type": "RESERVE", "reserve": {"resources": [reserved("disk", 100.0)]}});
    let create = json!({"type": "CREATE", "create": {"volumes": [volume()]}});
    let launch_writer = launch("writer", &offer, "test -O data/. && echo precious > data/file");
    client.accept(
        &cluster,
        &offer,
        json!([with_id(reserve, "r"), with_id(create, "c"), launch_writer]),
    );

    for operation in ["r", "c"] {
        let status = client.operation_status(operation);
        assert_eq!(status["state"], "OPERATION_FINISHED", "{status}");
        client.acknowledge_operation(&cluster, &status);
    }
    let status = client.end_of(&cluster, "writer");
    assert_eq!(status["state"], "TASK_FINISHED", "{status}");
    let file = volume_dir(&cluster).join("file");
    assert_eq!(std::fs::read(&file).expect("the volume's data should exist"), b"precious\n");

    // Kill and restart both daemons, then resubscribe.
    cluster.kill_master().expect("the master should be killed");
    cluster.kill_agent().expect("the agent should be killed");
    cluster.start_master().expect("the master should start");
    cluster.start_agent().expect("the agent should start");
    let framework = client.framework.clone();
    let mut client = Client::subscribe(&cluster, framework.as_deref());

    let offer = client.offer(is_volume);
    let launch_reader = launch("reader", &offer, "test \"$(cat data/file)\" = precious");
    client.accept(&cluster, &offer, json!([launch_reader]));
    let status = client.end_of(&cluster, "reader");
    assert_eq!(status["state"], "TASK_FINISHED", "{status}");

    // Reconcile an operation that was already acknowledged.
    let reconcile =
        json!({"operations": [{"operation_id": {"value": "r"}, "agent_id": offer["agent_id"]}]});
    client.call(&cluster, "RECONCILE_OPERATIONS", "reconcile_operations", reconcile);
    let status = client.operation_status("r");
    assert_eq!(
        status["state"], "OPERATION_UNKNOWN",
        "an acknowledged operation should be forgotten: {status}"
    );
    assert!(status["uuid"].is_null());

    let offer = client.offer(is_volume);
    let destroy = json!({"type": "DESTROY", "destroy": {"volumes": [volume()]}});
    let duplicate = json!({"type": "CREATE", "create": {"volumes": [volume()]}});
    let operations = json!([with_id(duplicate, "taken"), with_id(destroy, "d")]);
    client.accept(&cluster, &offer, operations);
    let duplicate_status = client.operation_status("taken");
    assert_eq!(duplicate_status["state"], "OPERATION_ERROR", "{duplicate_status}");
    let status = client.operation_status("d");
    assert_eq!(status["state"], "OPERATION_FINISHED", "{status}");
    assert!(
        !volume_dir(&cluster).exists(),
        "the data should be deleted before OPERATION_FINISHED is sent"
    );

    client.acknowledge_operation(&cluster, &status);
    let removed_dir = cluster.agent_work_dir().join("volumes/.removed");
    let emptied = |_: &Cluster| (removed_dir.read_dir().ok()?.count() == 0).then_some(());
    cluster.wait("the data to be deleted", emptied).expect("the wait should succeed");
}

/// Regression test: a user plants a symlink in a disk's world-writable root directory. The agent,
/// which runs as root, used to follow the symlink and delete the content of its target.
#[test]
fn agent_refuses_disk_with_planted_link() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let [disk, victim] = ["scratch", "victim"].map(|name| cluster.directory().join(name));
    for directory in [&disk.join("volumes"), &victim.join("precious")] {
        fs::create_dir_all(directory).expect("the directory should be created");
    }
    symlink(&victim, disk.join("volumes/.removed")).expect("the link should be created");

    let resources = json!([{"name": "disk", "type": "SCALAR", "scalar": {"value": 64},
                            "disk": {"source": {"type": "PATH", "path": {"root": disk}}}}]);
    let resources = format!("--resources={resources}");
    let work_dir = format!("--work-dir={}/other-work", cluster.directory().display());
    let runtime_dir = format!("--runtime-dir={}/other-run", cluster.directory().display());
    let arguments = ["agent", "--port=0", &work_dir, &runtime_dir, &resources];

    for (mode, advice) in [(0o1777, "chmod o-w"), (0o755, "remove the link")] {
        fs::set_permissions(&disk, Permissions::from_mode(mode)).expect("chmod should succeed");
        let output = cluster.mezzo(&arguments).expect("mezzo should run");
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{error}");
        assert!(error.contains(advice), "{error}");
        assert!(victim.join("precious").exists());
    }
}

#[test]
fn operator_reserves_resources_and_creates_volumes() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let operator_call = |cluster: &Cluster, call: Value| {
        let response = request(cluster, "POST", "/api/v1", &[JSON], call.to_string().as_bytes());
        (response.code, response.body())
    };
    let (code, agents) = operator_call(&cluster, json!({"type": "GET_AGENTS"}));
    assert_eq!(code, 200);
    let agents: Value = serde_json::from_str(&agents).expect("the JSON should parse");
    let agent = &agents["get_agents"]["agents"][0]["agent_info"]["id"];

    let reserve = |amount: f64| {
        json!({"type": "RESERVE_RESOURCES", "reserve_resources":
            {"agent_id": agent, "resources": [reserved("disk", amount)]}})
    };
    assert_eq!(operator_call(&cluster, reserve(128.0)).0, 202);
    let (code, message) = operator_call(&cluster, reserve(1e9));
    assert_eq!(code, 409, "{message}");

    let create = json!({"type": "CREATE_VOLUMES",
                        "create_volumes": {"agent_id": agent, "volumes": [volume()]}});
    assert_eq!(operator_call(&cluster, create.clone()).0, 202);
    let (code, message) = operator_call(&cluster, create);
    assert_eq!(code, 400, "{message}");
    assert!(message.contains("the persistence id 'v-1' is in use"), "{message}");

    // A framework in the role is offered both the reservation and the volume.
    let mut client = Client::subscribe(&cluster, None);
    client.offer(is_volume);
    // The master may offer the volume before the agent has created its directory.
    cluster
        .wait("the volume's directory to be created", |cluster| {
            volume_dir(cluster).is_dir().then_some(())
        })
        .expect("the wait should succeed");

    let destroy = json!({"type": "DESTROY_VOLUMES",
                         "destroy_volumes": {"agent_id": agent, "volumes": [volume()]}});
    assert_eq!(operator_call(&cluster, destroy).0, 202);
    client.until("RESCIND", |_| true);

    let unreserve = json!({"type": "UNRESERVE_RESOURCES", "unreserve_resources":
        {"agent_id": agent, "resources": [reserved("disk", 128.0)]}});
    assert_eq!(operator_call(&cluster, unreserve).0, 202);
    client.offer(|resource| resource["name"] == "disk" && !is_reserved("disk")(resource));

    let (code, message) = operator_call(&cluster, json!({"type": "UNRESERVE_RESOURCES"}));
    assert_eq!((code, message.as_str()), (400, "Expecting 'unreserve_resources' to be present"));
}

#[test]
fn agent_keeps_reservations_after_reconfiguration() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut client = Client::subscribe(&cluster, None);
    let offer = client.offer(|resource| resource["name"] == "disk");
    let reserve = json!({"type": "RESERVE", "reserve": {"resources": [reserved("disk", 60000.0)]}});
    client.accept(&cluster, &offer, json!([with_id(reserve, "r")]));
    let status = client.operation_status("r");
    assert_eq!(status["state"], "OPERATION_FINISHED", "{status}");
    client.acknowledge_operation(&cluster, &status);

    cluster.kill_agent().expect("the agent should be killed");
    cluster.options().resources = "cpus:64;mem:65536;disk:70000;ports:[31000-31999]".to_owned();
    cluster.set_agent_flags(&["--reconfiguration-policy=additive"]);
    cluster.start_agent().expect("the agent should start");

    let has_reserved_disk =
        |amount: f64| move |r: &Value| is_reserved("disk")(r) && r["scalar"]["value"] == amount;
    let offer = client
        .offer(|resource| resource["name"] == "disk" && resource["scalar"]["value"] == 10000.0);
    assert!(
        offer["resources"]
            .as_array()
            .expect("the JSON value should be an array")
            .iter()
            .any(has_reserved_disk(60000.0)),
        "{offer}"
    );
}
