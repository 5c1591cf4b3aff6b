//! The agents' watches of volumes. The variable `WRITES` chooses when a task changes its volumes:
//! `never`, `at-stop`, or by default whenever it runs.
//!
//! `data-forward`: an app never returns by itself to a volume that a later release has changed, or
//! that a task of such a release can still change. It applies to tasks with the variable `RELEASE`.

use std::collections::BTreeMap;

use mezzo_apps_core::Examination;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::agent::VolumeChanges;
use mezzo_proto::v1::scheduler::Call;
use mezzo_tests_scripted_master::Task;

use crate::cluster::Cluster;

struct Watch {
    agent: usize,
    volumes: Vec<String>,
    /// The number of all writes before the task's start.
    baseline: Option<u64>,
}

#[derive(Default)]
pub struct Watches {
    by_task: BTreeMap<String, Watch>,
    write_count: u64,
    /// The number of the last write to each volume.
    last_writes: BTreeMap<String, u64>,
    /// The highest release that has written to each volume.
    written: BTreeMap<String, u32>,
    /// The highest release with which each app has run on each volume.
    used: BTreeMap<(String, String), u32>,
    /// True if the agents deny that any task runs, which must break `data-forward`.
    pub hide_tasks: bool,
}

impl Watches {
    /// Notes the launches of a call that the master has received.
    pub fn note_call(&mut self, call: &Call, cluster: &Cluster) {
        let operations = call.accept.iter().flat_map(|accept| &accept.operations);
        let launches = operations.flat_map(|operation| &operation.launch);
        for info in launches.flat_map(|launch| &launch.task_infos) {
            let Some(task) = cluster.tasks.get(&info.task_id.value) else { continue };
            self.check_launch(task, cluster);

            if info.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.watch_volumes()) {
                let watch = Watch { agent: task.agent, volumes: volumes(task), baseline: None };
                self.by_task.insert(task.id.clone(), watch);
            }
        }
    }

    /// Lets the tasks write, as time passes.
    pub fn write(&mut self, cluster: &Cluster) {
        for task in cluster.live_tasks() {
            let state = task.status.state();
            if !matches!(state, TaskState::TaskRunning | TaskState::TaskKilling) {
                continue;
            }
            if let Some(watch) = self.by_task.get_mut(&task.id) {
                watch.baseline.get_or_insert(self.write_count);
            }

            let writes = match task.env.get("WRITES").map(String::as_str) {
                Some("never") => false,
                Some("at-stop") => state == TaskState::TaskKilling,
                _ => true,
            };
            for volume in volumes(task) {
                raise(self.used.entry((task.app.clone(), volume.clone())).or_default(), task);
                if writes {
                    self.write_count += 1;
                    self.last_writes.insert(volume.clone(), self.write_count);
                    raise(self.written.entry(volume).or_default(), task);
                }
            }
        }
    }

    pub fn restart_agent(&mut self, agent: usize) {
        self.by_task.retain(|_, watch| watch.agent != agent);
    }

    /// Returns `None` if the agent is silent.
    pub fn examine(&self, asked: &Examination, cluster: &Cluster) -> Option<VolumeChanges> {
        let mut agents = cluster.agents.iter();
        agents.find(|agent| agent.id.value == asked.agent.as_str() && !agent.is_silent())?;

        let mut changes = VolumeChanges::default();
        for task in &asked.tasks {
            let Some(Watch { volumes, baseline, .. }) = self.by_task.get(task) else {
                changes.doubt = "it has restarted".to_owned();
                continue;
            };
            changes.is_running |= cluster.tasks.contains_key(task) && !self.hide_tasks;

            let mut writes = volumes.iter().filter_map(|volume| self.last_writes.get(volume));
            if writes.any(|write| baseline.is_some_and(|baseline| *write > baseline)) {
                changes.paths = vec!["/data/table".to_owned()];
            }
        }
        Some(changes)
    }

    fn check_launch(&self, task: &Task, cluster: &Cluster) {
        let Some(own) = release(task) else { return };
        for volume in volumes(task) {
            if self.used.get(&(task.app.clone(), volume.clone())) <= Some(&own) {
                continue;
            }

            let may_write = |other: &Task| {
                release(other) > Some(own)
                    && other.writes_to(&volume)
                    && other.env.get("WRITES").is_none_or(|writes| writes != "never")
            };
            let is_safe =
                self.written.get(&volume) <= Some(&own) && !cluster.live_tasks().any(may_write);
            assert!(is_safe, "data-forward: {} starts release {own} on {volume}", task.id);
        }
    }
}

fn volumes(task: &Task) -> Vec<String> {
    let views = task.views.iter().filter(|view| view.is_writable).map(|view| view.volume.as_str());
    views.chain(task.volume()).map(str::to_owned).collect()
}

fn release(task: &Task) -> Option<u32> {
    task.env.get("RELEASE")?.parse().ok()
}

fn raise(highest: &mut u32, task: &Task) {
    *highest = release(task).unwrap_or(0).max(*highest);
}
