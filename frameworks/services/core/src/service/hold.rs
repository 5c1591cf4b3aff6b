//! Holds a service after the masters were restored from a backup, because its record may lack
//! running tasks.
//!
//! A held service kills, launches, unreserves and schedules nothing. It resumes by itself if its
//! tasks match the record, and it has no password that can change. Otherwise an operator adopts the
//! tasks; see `adoption`.

use std::ops::Range;

use mezzo_instances::Doubt;
use mezzo_proto::v1;
use mezzo_toolkit::AgentProfile;
use mezzo_types::{AgentId, Now};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Service;
use crate::context::{Context, Engine};
use crate::definition::Definition;
use crate::ids::{TaskName, VolumeId};
use crate::node::{Goal, Node};
use crate::plan::{Plan, Step};
use crate::{Operation, Values};

/// Minimum distance between the serial numbers before and after a restore.
const SERIAL_GAP: u64 = 1 << 20;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Restore {
    /// The serial numbers that the service may have used after the backup.
    lost_serials: Range<u64>,
    /// The stored form of the engine's hold.
    pub is_held: bool,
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
        self.is_retention_in_doubt = true;
        // These volumes may have been destroyed or filled with data since the backup.
        self.doomed.clear();
        for node in self.nodes.values_mut() {
            node.retired.clear();
            node.replacement = None;
        }
    }

    /// Returns the parameter for the retention of backups, if it may be shorter than intended.
    pub(super) fn doubtful_retention(&self) -> Option<&str> {
        if self.is_retention_in_doubt { self.definition.package.retention() } else { None }
    }

    /// Keeps all backups if a rollback has shortened their retention, because a second rollback
    /// would not bring them back.
    pub(crate) fn doubt_shorter_retention(&mut self, before: &Definition) {
        if let (Some(old), Some(new)) = (before.retention_days(), self.definition.retention_days())
            && new < old
        {
            self.is_retention_in_doubt = true;
        }
    }

    /// Trusts the retention of backups again if it is among the parameters that a user has `given`.
    pub(crate) fn confirm_retention(&mut self, given: &Values) {
        if self.doubtful_retention().is_some_and(|name| given.contains_key(name)) {
            self.is_retention_in_doubt = false;
        }
    }

    /// Gives the `definition` of a hook a retention that deletes no backup that the user may want.
    /// `applied_days` is the retention of the node's release, which lags behind an unfinished
    /// update. The user may cancel that update, so the longer retention counts.
    pub(super) fn protect_backups(&self, definition: &mut Definition, applied_days: Option<i64>) {
        let package = &self.definition.package;
        let Some(name) = package.retention() else { return };

        let days = if self.is_retention_in_doubt {
            package.longest_retention()
        } else {
            self.definition.retention_days().max(applied_days)
        };
        definition.parameters.extend(days.map(|days| (name.to_owned(), Value::from(days))));
    }

    /// Returns whether a volume that no node has may belong to a node that is newer than the
    /// backup.
    pub(super) fn is_newer_than_backup(&self, volume: VolumeId) -> bool {
        let serial = u64::from(volume.serial);
        self.restore.as_ref().is_some_and(|restore| restore.lost_serials.contains(&serial))
    }

    /// Returns whether a task that no node has may be newer than the backup.
    pub(super) fn is_stray(&self, task: TaskName) -> bool {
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

    /// Gives the engine the hold that the record has, after a restore, a failover or a command.
    pub(crate) fn pass_hold(&self, now: Now, engine: &mut Engine) {
        if self.is_held() {
            engine.hold(now, &self.owner(), Doubt::Backup);
        } else {
            engine.end_hold(now, &self.owner());
        }
    }

    /// Stores a hold that a stray has begun, so that the hold outlasts the stray and a failover.
    pub(super) fn record_hold(&mut self, cx: &mut Context) {
        if cx.engine.holds.contains(&self.owner())
            && let Some(restore) = &mut self.restore
        {
            restore.is_held = true;
            self.pass_hold(cx.now, &mut cx.engine);
        }
    }

    /// Resumes a service whose tasks match its record.
    pub(super) fn review_hold(&mut self, cx: &mut Context) {
        if !self.is_held() {
            self.session.offering_agents.clear();
            return;
        }

        let matches_tasks = self.nodes.values().all(|node| self.matches_record(node))
            && !self.steps().any(Step::gives_up_volume)
            && !self.plans.iter().any(stops_nodes)
            && self.doubtful_passwords().is_empty();
        if cx.engine.review_hold(cx.now, &self.owner(), matches_tasks)
            && let Some(restore) = &mut self.restore
        {
            restore.is_held = false;
        }
    }

    /// Returns the passwords that may have changed after the backup. No task shows such a change,
    /// because it restarts no node.
    fn doubtful_passwords(&self) -> Vec<&String> {
        if self.is_deleted() {
            return Vec::new();
        }
        self.definition.package.password_plans().map(|(name, _)| name).collect()
    }

    /// Notes an agent that has offered a reservation of the held service, and so may have strays.
    pub(super) fn note_agent(&mut self, agent: &AgentProfile, cx: &mut Context) {
        if self.session.offering_agents.insert(agent.id.clone(), agent.clone()).is_none() {
            cx.engine.search.start_soon(cx.now);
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
        self.session.offering_agents.get(&id).or_else(|| known.find(|agent| agent.id == id))
    }

    pub(super) fn hold_reasons(&self, cx: &Context) -> Vec<String> {
        let name = self.name();
        let mut reasons = vec![format!(
            "held after a restore of the masters; apply the current parameters with `mezzo service update {name}`, and then run `mezzo service adopt {name}`"
        )];

        for (id, _) in cx.engine.holds.strays(&self.owner()) {
            reasons.push(format!("the task {id} is newer than the backup"));
        }
        for node in self.nodes.values().filter(|node| !self.matches_record(node)) {
            reasons.push(format!("{} does not run as the backup has recorded", node.name));
        }
        for plan in self.plans.iter().filter(|plan| stops_nodes(plan)) {
            let name = &plan.header.name;
            reasons.push(format!("the plan {name} may have been cancelled after the backup"));
        }
        for password in self.doubtful_passwords() {
            reasons.push(format!(
                "{password} may have changed after the backup; if so, first run `mezzo service update {name}` with --set {password}=VALUE or --generate {password}"
            ));
        }
        reasons
    }
}

/// Returns whether the plan has yet to stop a node. The user may have cancelled such a plan after
/// the backup.
fn stops_nodes(plan: &Plan) -> bool {
    plan.steps().any(|step| step.is_open() && step.operation.is_some_and(Operation::stops))
}
