//! Agent plugins and the allocation policy, with plugins in Python.

mod calls;
mod examples;
mod failures;
mod kills;
mod policy;

use std::fs;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use mezzo_sdk::Task;
use mezzo_sdk::v1::{TaskState, TaskStatus};
use mezzo_tests_harness::{Cluster, Options};
use serde_json::{Value, json};

use crate::apps::wait;
use crate::clients::python_sdk::PYTHON;
use crate::framework::Probe;
use crate::images::succeeded;

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../sdk/python/examples/plugins");
const SCRIPTED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/plugins/scripted.py");

/// The process of a plugin. Dropping it kills the process.
struct Plugin {
    name: &'static str,
    socket: PathBuf,
    command: Command,
    process: Option<Child>,
}

impl Plugin {
    fn new(cluster: &Cluster, name: &'static str, program: &Path) -> Self {
        let directory = cluster.directory().join("sockets");
        fs::create_dir_all(&directory).unwrap();
        let socket = directory.join(name);
        let mut command = Command::new(&*PYTHON);
        command.arg(program).arg(&socket);
        Plugin { name, socket, command, process: None }
    }

    fn example(cluster: &Cluster, name: &'static str, arguments: &[&Path]) -> Self {
        let program = Path::new(EXAMPLES).join(name).with_extension("py");
        assert!(fs::read_to_string(&program).unwrap().lines().count() < 100);
        let mut plugin = Plugin::new(cluster, name, &program);
        plugin.command.args(arguments);
        plugin.restart();
        plugin
    }

    /// Starts `scripted.py`, which implements all calls.
    fn scripted(cluster: &Cluster, name: &'static str) -> Self {
        let mut plugin = Plugin::new(cluster, name, SCRIPTED.as_ref());
        plugin.script(json!({}));
        plugin.restart();
        plugin
    }

    fn script(&self, script: Value) {
        replace(&self.socket.with_extension("script"), &script);
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().and_then(|()| process.wait()).unwrap();
        }
    }

    fn restart(&mut self) {
        self.kill();
        self.process = Some(self.command.spawn().unwrap());
        wait("the plugin to listen", || UnixStream::connect(&self.socket).ok());
    }

    fn address(&self) -> String {
        format!("unix://{}", self.socket.display())
    }

    /// Returns the agent's flag, with a timeout that a slow machine does not reach.
    fn flag(&self) -> String {
        format!("--plugin={}={},timeout=60s", self.name, self.address())
    }

    /// Returns the calls to all scripted plugins of the cluster.
    fn calls(&self) -> Vec<Value> {
        let log = fs::read_to_string(self.socket.with_file_name("calls")).unwrap();
        log.lines().map_while(|line| serde_json::from_str(line).ok()).collect()
    }

    /// Waits until the scripted plugin and the agent both have state for exactly `count`
    /// containers.
    fn wait_for_containers(&self, cluster: &Cluster, count: usize) {
        let directories = [
            self.socket.with_extension("state"),
            cluster.agent_work_dir().join("plugins/containers"),
        ];
        let is_clean = |directory| fs::read_dir(directory).unwrap().count() == count;
        wait("the state to be removed", || directories.iter().all(is_clean).then_some(()));
    }

    /// Returns the plugin's row of `mezzo plugins list`, once the row satisfies `is_wanted`.
    fn wait_for_row(&self, cluster: &Cluster, is_wanted: impl Fn(&Value) -> bool) -> Value {
        wait("the plugin's state", || {
            let mut rows = rows(cluster, &["plugins", "list"]).into_iter();
            rows.find(|row| row["socket"] == json!(self.socket) && is_wanted(row))
        })
    }

    /// Returns the table of a successful `mezzo plugins check`.
    fn check(&self, cluster: &Cluster) -> String {
        mezzo(
            cluster,
            &["plugins", "check", "--synchronize", "--call-timeout=60s", &self.address()],
        )
    }
}

impl Drop for Plugin {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Replaces a file atomically, because a plugin may read it at any time.
fn replace(path: &Path, content: &Value) {
    let partial = path.with_extension("partial");
    fs::write(&partial, content.to_string()).and_then(|()| fs::rename(partial, path)).unwrap();
}

/// Starts a cluster that has no agent yet.
fn start_master() -> Cluster {
    let mut cluster = Cluster::prepare(Options::default()).unwrap();
    cluster.start_master().unwrap();
    cluster
}

fn start_agent(cluster: &mut Cluster, flags: &[&str]) {
    cluster.set_agent_flags(flags);
    cluster.start_agent().unwrap();
}

/// Kills the agent, and waits until the master has withdrawn its offers.
fn kill_agent(cluster: &mut Cluster) {
    cluster.kill_agent().unwrap();
    let is_inactive = || cluster.master_metric("master/slaves_active").unwrap() == 0.0;
    wait("the agent to disconnect", || is_inactive().then_some(()));
}

#[track_caller]
fn mezzo(cluster: &Cluster, arguments: &[&str]) -> String {
    succeeded(&cluster.mezzo(arguments).unwrap())
}

#[track_caller]
fn rows(cluster: &Cluster, arguments: &[&str]) -> Vec<Value> {
    serde_json::from_str(&mezzo(cluster, &[arguments, &["--output=json"]].concat())).unwrap()
}

/// Returns a task as the master shows it.
fn listed_task(cluster: &Cluster, id: &str) -> Value {
    let text = cluster.get(cluster.address(), &format!("/tasks?task_id={id}")).unwrap();
    let json = &text[text.find('{').unwrap()..];
    serde_json::from_str::<Value>(json).unwrap()["tasks"][0].take()
}

async fn finishes(probe: &mut Probe, task: Task) {
    let status = probe.run(task).await;
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");
}

#[track_caller]
fn assert_failed_with(status: &TaskStatus, fragment: &str) {
    assert_eq!(status.state(), TaskState::TaskFailed, "{status:?}");
    assert!(status.message().contains(fragment), "expected {fragment:?} in {status:?}");
}
