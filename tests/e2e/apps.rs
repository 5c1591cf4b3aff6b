//! Apps: `mezzo app-scheduler` with real masters, agents and clients.

mod access;
mod autoscaling;
mod cli;
mod clients;
mod dashboard;
mod defaults;
pub mod dev;
mod dev_access;
mod events;
mod external_volumes;
mod failover;
mod full_disks;
mod imports;
mod instances;
mod metrics;
mod moves;
mod notifications;
mod offers;
mod pods;
pub mod prometheus;
mod quotas;
mod refusals;
mod rest;
mod rootless;
mod shutdown;
mod slow_requests;
mod traffic;

use std::collections::BTreeSet;

use mezzo_tests_harness::{Cluster, Marathon, Options, Reply, eventually, http_request};
use serde_json::{Value, json};

use crate::images::succeeded;

/// Command of a web server on `$PORT0` that answers `GET /` with the value of `$TEXT`.
const WEB_SERVER: &str = r#"printf %s "$TEXT" > index.html; exec busybox httpd -f -p "$PORT0""#;

/// A master, an agent and the app scheduler.
struct Fixture {
    marathon: Marathon,
    cluster: Cluster,
}

impl Fixture {
    fn start() -> Fixture {
        Fixture::start_with(Options::default(), &[])
    }

    fn start_with(options: Options, scheduler_flags: &[&str]) -> Fixture {
        let cluster = Cluster::start(options).expect("the cluster should start");
        let marathon = Marathon::start(cluster.address(), scheduler_flags);
        Fixture { marathon: marathon.expect("the scheduler should start"), cluster }
    }

    /// Starts another agent with these flags.
    fn add_agent(&self, flags: &[&str]) -> Cluster {
        let resources = "cpus:64;mem:65536;disk:65536;ports:[30000-30999]".to_owned();
        let mut agent = Cluster::prepare(Options { resources, ..Options::default() })
            .expect("the agent should be set up");
        agent.set_master(self.cluster.address());
        agent.set_agent_flags(flags);
        agent.start_agent_alone().expect("the agent should start");
        wait("the second agent", || {
            (self.cluster.master_metric("master/slaves_active").ok()? >= 2.0).then_some(())
        });
        agent
    }

    /// Runs `mezzo` and returns its stdout. The command must succeed.
    #[track_caller]
    fn mezzo(&self, arguments: &[&str]) -> String {
        succeeded(&self.cluster.mezzo(arguments).expect("mezzo should run"))
    }

    /// Sends a request to the API, which must respond with `status`.
    #[track_caller]
    fn expect(&self, status: u16, method: &str, path: &str, body: &Value) -> Reply {
        let reply =
            self.marathon.request(method, path, body).expect("the scheduler should respond");
        assert_eq!(reply.status, status, "{method} {path}: {}", reply.body);
        reply
    }

    #[track_caller]
    fn get(&self, path: &str) -> Value {
        self.expect(200, "GET", path, &Value::Null).json()
    }

    /// Creates or updates an app, and waits until all deployments have ended.
    #[track_caller]
    fn deploy(&self, app: &Value) {
        self.expect(200, "PUT", "/v2/apps", &json!([app]));
        self.wait_until_deployed();
    }

    #[track_caller]
    fn wait_until_deployed(&self) {
        wait("the deployments to end", || (self.get("/v2/deployments") == json!([])).then_some(()));
    }

    /// Returns the ids of the running tasks of an app, such as `/web`.
    #[track_caller]
    fn task_ids(&self, app: &str) -> BTreeSet<String> {
        let tasks = self.get(&format!("/v2/apps{app}/tasks"));
        let running = items(&tasks["tasks"]).iter().filter(|task| task["state"] == "TASK_RUNNING");
        running.map(|task| text(&task["id"]).to_owned()).collect()
    }
}

/// Returns the body of `GET /` for `host` at a router, if the status is 200.
fn routed(router: &str, host: &str) -> Option<String> {
    let reply = http_request(router, host, "GET", "/", "").ok()?;
    (reply.status == 200).then_some(reply.body)
}

/// Returns the definition of an app that does nothing.
fn sleeper(id: &str, instances: u32) -> Value {
    json!({ "id": id, "cmd": "exec sleep 1000", "instances": instances, "cpus": 0.1, "mem": 32 })
}

/// Returns the definition of a [`WEB_SERVER`] with a health check.
fn web_server(id: &str, instances: u32, text: &str) -> Value {
    let check = json!({ "protocol": "MESOS_HTTP", "delaySeconds": 0, "intervalSeconds": 1 });
    let fields = json!({ "cmd": WEB_SERVER, "env": { "TEXT": text }, "healthChecks": [check] });
    with(sleeper(id, instances), fields)
}

/// Returns `app` with further fields.
pub(crate) fn with(mut app: Value, fields: Value) -> Value {
    for (key, value) in fields.as_object().expect("the fields should be an object") {
        app[key] = value.clone();
    }
    app
}

#[track_caller]
fn items(array: &Value) -> &[Value] {
    array.as_array().expect("the value should be an array")
}

#[track_caller]
fn text(string: &Value) -> &str {
    string.as_str().expect("the value should be a string")
}

/// Like [`eventually`], but panics on a timeout.
#[track_caller]
pub(crate) fn wait<T>(description: &str, poll: impl FnMut() -> Option<T>) -> T {
    match eventually(description, poll) {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}
