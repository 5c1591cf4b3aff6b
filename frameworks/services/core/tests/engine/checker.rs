//! The invariants. The checker sees only the scheduler's inputs and calls.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::v1::scheduler::Call;
use mezzo_proto::v1::{TaskState, TaskStatus};
use mezzo_types::is_terminal;

use crate::cluster::Task;

#[derive(Default)]
pub struct Checker {
    /// True after `--force` or `delete`, which may stop nodes together.
    pub allows_stops: bool,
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
    /// The agents of the nodes that the scheduler has stopped, and that have not been ready since.
    stopped: BTreeMap<String, usize>,
    /// The node of each volume on which a server was launched. Newer volumes have higher ids.
    volumes: BTreeMap<String, String>,
    /// The volume with which each node was last ready.
    caught_up: BTreeMap<String, String>,
    /// The hooks that have succeeded for each node. A stop uses up the gate.
    passed: BTreeSet<String>,
}

impl Checker {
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
            self.caught_up.insert(node.clone(), task.env["NODE_ID"].clone());
        }
        if status.state() == TaskState::TaskFinished {
            self.history.push(format!("{} {node}", task.command));
            self.passed.insert(format!("{} {node}", task.command));
            self.stopped.retain(|other, _| other != node || task.command != "removed");
        }
        if is_terminal(status.state()) {
            self.tasks.remove(id);
        }
    }

    pub fn call(&mut self, call: &Call) {
        if let Some(kill) = &call.kill {
            self.kill(&kill.task_id.value);
        }
        for operation in call.accept.iter().flat_map(|accept| &accept.operations) {
            for info in operation.launch_group.iter().flat_map(|group| &group.task_group.tasks) {
                self.launch(&info.task_id.value, Task::new(info, ""));
            }
            for volume in operation.destroy.iter().flat_map(|destroy| &destroy.volumes) {
                self.destroy(
                    volume
                        .disk
                        .as_ref()
                        .unwrap()
                        .persistence
                        .as_ref()
                        .unwrap()
                        .id
                        .trim_end_matches("#data"),
                );
            }
        }
    }

    /// One planned stop at a time, and only after a gate.
    fn kill(&mut self, id: &str) {
        let is_planned =
            self.killed.insert(id.to_owned()) && self.ready.contains(id) && !self.allows_stops;
        let Some(task) = self.tasks.get(id).filter(|_| is_planned) else { return };
        let node = &task.env["NODE_NAME"];
        self.history.push(format!("stop {node}"));
        assert!(
            self.passed.remove(&format!("gate {node}")) || node.starts_with("meta"),
            "{node} stops without a gate"
        );
        let is_same_drain = |agent: &usize| *agent == task.agent && self.drained.contains(agent);
        assert!(self.stopped.values().all(is_same_drain), "{node} stops beside {:?}", self.stopped);
        self.stopped.insert(node.clone(), task.agent);
    }

    /// One bootstrap, and one server per node.
    fn launch(&mut self, id: &str, task: Task) {
        let (node, volume, mode) =
            (&task.env["NODE_NAME"], &task.env["NODE_ID"], &task.env["NODE_MODE"]);
        assert!(
            task.command != "init" || !self.volumes.contains_key(volume),
            "init of {node} meets data"
        );
        if task.command == "server" {
            let has_moved =
                self.volumes.iter().any(|(other, owner)| owner == node && other != volume);
            assert!(
                mode != "bootstrap" || !(has_moved || self.caught_up.contains_key(node)),
                "{node} bootstraps twice"
            );
            let is_twin =
                |other: &Task| other.command == "server" && other.env["NODE_NAME"] == *node;
            assert!(self.allows_stops || !self.tasks.values().any(is_twin), "{node} runs twice");
            self.history.push(format!("{mode} {node}"));
            self.volumes.insert(volume.clone(), node.clone());
        }
        self.tasks.insert(id.to_owned(), task);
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
        self.history.push(format!("destroy {node}"));
    }
}
