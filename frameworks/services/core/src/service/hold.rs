//! Holds a service after the masters were restored from a backup, because its record may lack
//! running tasks.
//!
//! A held service kills, launches, unreserves and schedules nothing. It resumes by itself if its
//! tasks match the record. Otherwise an operator adopts the tasks; see `adoption`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;

use mezzo_proto::v1::{self, TaskState};
use mezzo_toolkit::{AgentProfile, calls};
use mezzo_types::{AgentId, Now, is_terminal};
use serde::{Deserialize, Serialize};

use super::Service;
use crate::Operation;
use crate::context::Context;
use crate::ids::{TaskName, VolumeId};
use crate::node::{Goal, Node};
use crate::plan::{Plan, Step};
use crate::pod::{Pod, Readiness};

/// Minimum distance between the serial numbers before and after a restore.
const SERIAL_GAP: u64 = 1 << 20;

/// Time for the master to report all tasks, before the service may resume.
const RESUME_DELAY: Duration = Duration::from_secs(15);

/// Maximum number of remembered unknown tasks: four for each node of the largest service.
const STRAYS_MAX: usize = 1000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Restore {
    /// The serial numbers that the service may have used after the backup.
    lost_serials: Range<u64>,
    pub is_held: bool,
}

/// The discoveries of a held service.
#[derive(Clone, Debug, Default)]
pub(super) struct Inventory {
    /// The latest status of each running task that the record lacks.
    pub strays: BTreeMap<String, v1::TaskStatus>,
    /// The agents whose offers had a reservation of the service.
    pub agents: BTreeMap<AgentId, AgentProfile>,
    resume_at_ns: Option<u64>,
}

impl Service {
    pub(crate) fn is_held(&self) -> bool {
        self.restore.as_ref().is_some_and(|restore| restore.is_held)
    }

    pub(crate) fn hold_after_restore(&mut self, now: Now) {
        let first = self.restore.as_ref().map_or(self.serial + 1, |old| old.lost_serials.start);
        // The time keeps the numbers unique if the same backup is restored twice.
        let unix_seconds = u64::try_from(now.unix_ns / 1_000_000_000).unwrap_or(0);
        self.serial = (self.serial + SERIAL_GAP).max(unix_seconds);
        self.restore = Some(Restore { lost_serials: first..self.serial + 1, is_held: true });
        // These volumes may have been destroyed or filled with data since the backup.
        self.doomed.clear();
        for node in self.nodes.values_mut() {
            node.retired.clear();
            node.replacement = None;
        }
    }

    /// Returns whether a volume that no node has may belong to a node that is newer than the
    /// backup.
    pub(super) fn is_newer_than_backup(&self, volume: VolumeId) -> bool {
        let serial = u64::from(volume.serial);
        self.restore.as_ref().is_some_and(|restore| restore.lost_serials.contains(&serial))
    }

    /// Notes the status of a task that no node has. Returns true if the task must not be killed.
    pub(crate) fn unknown_task_updated(&mut self, status: &v1::TaskStatus) -> bool {
        let id = &status.task_id.value;
        let has_ended = is_terminal(status.state()) || status.state() == TaskState::TaskUnknown;
        if has_ended {
            self.session.inventory.strays.remove(id);
        } else if self.is_stray(TaskName::parse(id)) {
            // An agent that returns late can reveal such a task after the service has resumed.
            let restore = Restore { lost_serials: self.serial..self.serial, is_held: true };
            self.restore.get_or_insert(restore).is_held = true;

            let strays = &mut self.session.inventory.strays;
            if strays.len() < STRAYS_MAX || strays.contains_key(id) {
                strays.insert(id.clone(), status.clone());
            }
        }
        self.is_held()
    }

    fn is_stray(&self, task: TaskName) -> bool {
        let Some(serial) = self.definition.id.launch_serial(task) else { return false };
        let is_superseded = self.nodes.get(task.node).is_some_and(|node| {
            let pod = node.pod.as_ref().map(|pod| TaskName::parse(&pod.executor.executor_id.value));
            let pod_serial = pod.and_then(|pod| self.definition.id.launch_serial(pod));
            let volume_serial = node.volume.as_ref().map(|volume| u64::from(volume.id.serial));
            pod_serial.max(volume_serial) > Some(serial)
        });
        let is_lost = |restore: &Restore| restore.lost_serials.contains(&serial);
        self.restore.as_ref().is_some_and(is_lost) && !is_superseded
    }

    /// Resumes a service whose tasks match its record. Kills the unknown tasks of a service that
    /// the user has deleted.
    pub(super) fn review_hold(&mut self, cx: &mut Context) {
        if !self.is_held() {
            for id in std::mem::take(&mut self.session.inventory).strays.keys() {
                cx.call(calls::kill(&id.as_str().into()));
            }
            return;
        }

        let resume_at_ns =
            *self.session.inventory.resume_at_ns.get_or_insert(cx.now.plus(RESUME_DELAY));
        let matches = self.session.inventory.strays.is_empty()
            && self.nodes.values().all(|node| self.matches_record(node))
            && !self.steps().any(Step::gives_up_volume)
            && !self.plans.iter().any(stops_nodes);
        if matches
            && cx.is_due(resume_at_ns)
            && let Some(restore) = &mut self.restore
        {
            restore.is_held = false;
        }
    }

    fn matches_record(&self, node: &Node) -> bool {
        match node.goal {
            Goal::Running => node.is_running() && node.is_confirmed(),
            Goal::Stopped => node.pod.is_none(),
            Goal::Held | Goal::Maintenance => node.pod.is_none() && self.is_deleted(),
        }
    }

    pub(super) fn agent_of(&self, task: &v1::TaskStatus) -> Option<&AgentProfile> {
        let id = AgentId::from(task.agent_id.as_ref()?);
        let mut known =
            self.nodes.values().flat_map(|node| &node.volume).map(|volume| &volume.agent);
        self.session.inventory.agents.get(&id).or_else(|| known.find(|agent| agent.id == id))
    }

    /// Returns the DNS labels of the unknown servers, with their addresses.
    pub(super) fn stray_labels(&self) -> Vec<(&str, IpAddr)> {
        let mut labels = Vec::new();
        for (id, status) in &self.session.inventory.strays {
            let task = TaskName::parse(id);
            if task.helper.is_some() {
                continue;
            }
            let Some(ip) = self.agent_of(status).and_then(|agent| agent.ip) else { continue };
            labels.push((task.node, ip));

            let mut pod = Pod::default();
            pod.apply_check(status, 0);
            let kind =
                task.node_type().and_then(|kind| self.definition.package.spec.nodes.get(kind));
            if let Some(leader) = kind.and_then(|kind| kind.leader.as_deref())
                && pod.readiness > Readiness::Ready
            {
                labels.push((leader, ip));
            }
        }
        labels
    }

    pub(super) fn hold_reasons(&self) -> Vec<String> {
        let name = self.name();
        let mut reasons = vec![format!(
            "held after a restore of the masters; apply the current parameters with `mezzo service update {name}`, and then run `mezzo service adopt {name}`"
        )];

        for id in self.session.inventory.strays.keys() {
            reasons.push(format!("the task {id} is newer than the backup"));
        }
        for node in self.nodes.values().filter(|node| !self.matches_record(node)) {
            reasons.push(format!("{} does not run as the backup has recorded", node.name));
        }
        for plan in self.plans.iter().filter(|plan| stops_nodes(plan)) {
            let name = &plan.header.name;
            reasons.push(format!("the plan {name} may have been cancelled after the backup"));
        }
        reasons
    }
}

/// Returns whether the plan has yet to stop a node. The user may have cancelled such a plan after
/// the backup.
fn stops_nodes(plan: &Plan) -> bool {
    plan.steps().any(|step| step.is_open() && step.operation.is_some_and(Operation::stops))
}
