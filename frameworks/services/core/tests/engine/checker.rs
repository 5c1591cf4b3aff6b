//! The invariants. The checker sees only the scheduler's inputs, calls and statuses.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::v1::scheduler::{Call, event};
use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{self, TaskState, TaskStatus};
use mezzo_services_core::api::{NodeState, ServiceStatus};
use mezzo_tests_scripted_master::Task;
use mezzo_types::is_terminal;

use crate::world::{BROKEN, CRASHING};

#[derive(Default)]
pub struct Checker {
    /// True during `delete`, which stops nodes together.
    pub allows_stops: bool,
    /// True if the package does not take the version from the parameter.
    pub allows_any_version: bool,
    /// The ids of the plans that were given `--force`.
    pub forced_plans: BTreeSet<u64>,
    /// The nodes that have a step in a forced plan, and all nodes that ever had such a step.
    forced_nodes: BTreeSet<String>,
    ever_forced: BTreeSet<String>,
    /// The commands of the plans that have killed a node, until the user repeats or cancels the
    /// plans.
    pub deadly: BTreeSet<String>,
    /// The versions with which a server was ready.
    pub working_versions: BTreeSet<u64>,
    /// The ports on which servers have listened for clients.
    pub client_ports: BTreeSet<String>,
    /// The effects that dry runs have listed, each with the version of its node.
    announced: BTreeSet<(String, u64)>,
    /// The version of each node's latest server.
    versions: BTreeMap<String, u64>,
    /// The nodes that have lost a working version to a bad version, until the user gives up on
    /// them.
    pub spoiled: BTreeSet<String>,
    /// The size of each node's latest volume.
    sizes: BTreeMap<String, f64>,
    newest_volume: String,
    /// True after `delete --data`.
    pub allows_deletion: bool,
    /// The agents that were ever asked to drain.
    pub drained: BTreeSet<usize>,
    /// Lines such as `gate data-1` and `stop data-1`.
    pub history: Vec<String>,
    /// The launched tasks that are not known to have ended.
    tasks: BTreeMap<String, Task>,
    killed: BTreeSet<String>,
    ready: BTreeSet<String>,
    suspect_agents: BTreeSet<usize>,
    /// The tasks whose machines have announced a shutdown.
    leaving: BTreeSet<String>,
    /// The agents of the nodes that the scheduler has stopped, and that have not been ready since.
    pub stopped: BTreeMap<String, usize>,
    /// The node of each volume on which a server was launched. Newer volumes have higher ids.
    volumes: BTreeMap<String, String>,
    /// The task id of each node's latest server.
    latest_servers: BTreeMap<String, String>,
    /// The volume with which each node was last ready.
    caught_up: BTreeMap<String, String>,
    /// The hooks that have succeeded for each node. A stop uses up the gate.
    passed: BTreeSet<String>,
}

impl Checker {
    /// Notes the answer to a dry run.
    pub fn announce(&mut self, status: &ServiceStatus) {
        for node in &status.nodes {
            let version = node.settings.get("version").unwrap_or(&status.parameters["version"]);
            for effect in status.effects.iter().filter(|effect| effect.contains(&node.name)) {
                self.announced.insert((effect.clone(), version.as_u64().unwrap()));
            }
        }
    }

    /// Notes the exceptions that the user has asked for.
    pub fn observe(&mut self, status: &ServiceStatus) {
        let plans = status.plans.iter().filter(|plan| self.forced_plans.contains(&plan.id));
        let steps = plans.flat_map(|plan| &plan.phases).flat_map(|phase| &phase.steps);
        self.forced_nodes = steps.map(|step| step.node.clone()).collect();
        self.ever_forced.extend(self.forced_nodes.clone());
        // Only the package's gate considers the nodes that the user has stopped.
        for node in status.nodes.iter().filter(|node| node.state == NodeState::Stopped) {
            self.stopped.remove(&node.name);
        }
    }

    pub fn update(&mut self, status: &TaskStatus) {
        let id = &status.task_id.value;
        let Some(task) = self.tasks.get(id) else { return };
        let node = task.env.get("SUBJECT_NAME").unwrap_or(&task.env["NODE_NAME"]);

        if status.state() == TaskState::TaskRunning
            && status.check_status.is_some()
            && !self.killed.contains(id)
        {
            self.ready.insert(id.clone());
            self.stopped.remove(node);
            self.working_versions.insert(task.env["VERSION"].parse().unwrap());
            // The server that a forced replacement has abandoned may report once more.
            if self.latest_servers.get(node) == Some(id) {
                self.caught_up.insert(node.clone(), task.env["NODE_ID"].clone());
            }
        }
        // A server that has exited by itself needs no gate, even while its cleanup lasts.
        if status.state() == TaskState::TaskKilling && status.reason() == Reason::ExecutorTerminated
        {
            self.ready.remove(id);
        }
        if status.state() == TaskState::TaskFinished {
            self.history.push(format!("{} {node}", task.command));
            self.passed.insert(format!("{} {node}", task.command));
            self.stopped.retain(|other, _| other != node || task.command != "removed");
        }

        if status.reason() == Reason::ContainerLimitationDisk
            && task.command == "measure"
            && !self.killed.contains(id)
        {
            self.deadly.insert(task.command.clone());
        }

        if is_terminal(status.state()) {
            self.tasks.remove(id);
        }
    }

    pub fn conditions(&mut self, event: &event::AgentConditions) {
        for condition in &event.conditions {
            let agent = condition.agent_id.value.parse().unwrap();
            if condition.suspicion.is_some() {
                self.suspect_agents.insert(agent);
            } else {
                self.suspect_agents.remove(&agent);
            }
            if condition.shutting_down() {
                let tasks = self.tasks.iter().filter(|(_, task)| task.agent == agent);
                self.leaving.extend(tasks.map(|(id, _)| id.clone()));
            }
        }
    }

    pub fn call(&mut self, call: &Call) {
        if let Some(kill) = &call.kill {
            self.kill(&kill.task_id.value);
        }

        for operation in call.accept.iter().flat_map(|accept| &accept.operations) {
            for volume in operation.create.iter().flat_map(|create| &create.volumes) {
                self.newest_volume = volume_id(volume).unwrap().to_owned();
            }
            if let Some(group) = &operation.launch_group {
                let mut resources = group.executor.resources.iter();
                let volume = resources.find(|resource| volume_id(resource).is_some()).unwrap();
                for info in &group.task_group.tasks {
                    let size_mb = volume.scalar.unwrap().value;
                    check_description(info);
                    let task = Task::new(info, info.agent_id.value.parse().unwrap());
                    self.launch(&info.task_id.value, task, size_mb);
                }
            }
            for volume in operation.destroy.iter().flat_map(|destroy| &destroy.volumes) {
                self.destroy(volume_id(volume).unwrap());
            }
        }
    }

    /// One planned stop at a time, only after a gate, and not while a server is suspect.
    fn kill(&mut self, id: &str) {
        let is_planned =
            self.killed.insert(id.to_owned()) && self.ready.contains(id) && !self.allows_stops;
        if !is_planned {
            return;
        }

        let Some(task) = self.tasks.get(id) else { return };
        let node = &task.env["NODE_NAME"];
        self.history.push(format!("stop {node}"));
        if self.forced_nodes.contains(node) || self.leaving.contains(id) {
            return;
        }

        // A forced replacement abandons its unreachable server.
        let is_suspect = |other: &Task| {
            other.command == "server"
                && self.suspect_agents.contains(&other.agent)
                && !self.ever_forced.contains(&other.env["NODE_NAME"])
        };
        assert!(!self.tasks.values().any(is_suspect), "{node} stops beside a suspect");
        assert!(
            self.passed.remove(&format!("gate {node}")) || node.starts_with("meta"),
            "{node} stops without a gate"
        );
        let is_same_drain = |agent: &usize| *agent == task.agent && self.drained.contains(agent);
        assert!(self.stopped.values().all(is_same_drain), "{node} stops beside {:?}", self.stopped);

        self.stopped.insert(node.clone(), task.agent);
    }

    /// One bootstrap, and one server per node.
    fn launch(&mut self, id: &str, task: Task, volume_mb: f64) {
        let node = &task.env["NODE_NAME"];
        let volume = &task.env["NODE_ID"];
        let mode = &task.env["NODE_MODE"];

        assert!(
            task.command != "init" || !self.volumes.contains_key(volume),
            "init of {node} meets data"
        );
        assert!(!self.deadly.contains(&task.command), "a task that killed a node runs on {node}");
        if task.command == "before_stop" && task.env["OPERATION"] == "replace" {
            let has_replacement = self.newest_volume > task.env["SUBJECT_ID"];
            assert!(has_replacement, "{node} stops before its replacement is reserved");
        }

        if task.command == "server" {
            self.check_version(node, task.env["VERSION"].parse().unwrap());
            let old_mb = self.sizes.insert(node.clone(), volume_mb);
            assert!(old_mb <= Some(volume_mb), "the volume of {node} shrinks");

            let has_moved =
                self.volumes.iter().any(|(other, owner)| owner == node && other != volume);
            assert!(
                mode != "bootstrap" || !(has_moved || self.caught_up.contains_key(node)),
                "{node} bootstraps twice"
            );
            let is_twin =
                |other: &Task| other.command == "server" && other.env["NODE_NAME"] == *node;
            assert!(
                self.allows_stops
                    || self.ever_forced.contains(node)
                    || !self.tasks.values().any(is_twin),
                "{node} runs twice"
            );

            self.history.push(format!("{mode} {node}"));
            self.latest_servers.insert(node.clone(), id.to_owned());
            self.volumes.insert(volume.clone(), node.clone());
            self.client_ports.extend(task.env.get("NODE_PORT_CLIENT").cloned());
        }

        self.tasks.insert(id.to_owned(), task);
    }

    /// A node changes its version only as announced, and a bad version takes only one working node
    /// down.
    fn check_version(&mut self, node: &str, version: u64) {
        let is_bad = |version| version == BROKEN || version == CRASHING;
        if !is_bad(version) {
            self.spoiled.remove(node);
        }
        let Some(old) = self.versions.insert(node.to_owned(), version) else { return };
        if old == version {
            return;
        }

        // A node whose removal is aborted starts with the configuration of its peers.
        let effects = [
            format!("give {node} the new configuration"),
            format!("delete {node} with its volume"),
        ];
        let is_announced =
            effects.into_iter().any(|effect| self.announced.contains(&(effect, version)));
        assert!(
            self.allows_any_version || is_announced,
            "{node} gets the version {version} unannounced"
        );

        if is_bad(version) && !is_bad(old) && self.caught_up.contains_key(node) {
            self.spoiled.insert(node.to_owned());
            assert!(self.spoiled.len() == 1, "a bad version spreads to {:?}", self.spoiled);
        }
    }

    /// No volume with data is deleted unasked.
    fn destroy(&mut self, volume: &str) {
        let Some(node) = self.volumes.get(volume) else { return };
        let is_removed = ["decommission", "removed"]
            .iter()
            .all(|hook| self.passed.contains(&format!("{hook} {node}")));
        let is_replaced = self.caught_up.get(node).is_some_and(|newer| newer.as_str() > volume);
        assert!(
            self.allows_deletion || is_removed || is_replaced,
            "the data of {node} is deleted unasked"
        );

        let mut effects = self.announced.iter().map(|(effect, _)| effect);
        let is_announced = effects.any(|effect| effect.contains(node) && effect.contains("delete"));
        assert!(is_announced, "the data of {node} is deleted unannounced");

        self.history.push(format!("destroy {node}"));
    }
}

/// A task's DNS name stays within its service, and all its variables are secret.
fn check_description(info: &v1::TaskInfo) {
    let (service, _) = info.name.split_once('.').unwrap();
    let dns_name = info.discovery.as_ref().map_or(&*info.name, v1::DiscoveryInfo::name);
    assert!(dns_name.ends_with(&format!(".{service}")), "{dns_name} is outside its service");

    let environment = info.command.as_ref().unwrap().environment.as_ref().unwrap();
    assert!(environment.variables.iter().all(|variable| variable.secret.is_some()));
}

fn volume_id(resource: &v1::Resource) -> Option<&str> {
    Some(resource.disk.as_ref()?.persistence.as_ref()?.id.trim_end_matches("#data"))
}
