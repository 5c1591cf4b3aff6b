//! Ends a hold: the unknown tasks become the pods of their nodes, and a rolling update replaces
//! them.
//!
//! Adoption removes no node, so it may raise a node count. A password that is set during the hold
//! is published at once, and becomes the only valid value after the adoption. If a service that is
//! newer than the backup has the name of a recorded service, adoption needs `force`, and a deletion
//! reaches the newer tasks only after the recorded service is deleted with its data.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::v1::{self, TaskState};
use mezzo_types::{FrameworkId, Resources};

use super::Service;
use crate::context::Context;
use crate::ids::{TaskName, VolumeId};
use crate::node::{Goal, Mode, Node, Stage, Volume};
use crate::pod::{Pod, Task, TaskRole};
use crate::ports::{Ports, WantedPorts, in_order_of_choice};
use crate::release::AppliedRelease;
use crate::{AdoptionError, Error, Values};

/// The master's record of a pod.
pub type Executor = v1::master::response::get_executors::Executor;

impl Service {
    /// Ends the hold. Keeps every node that may have data, even if the parameters ask for fewer
    /// nodes.
    pub(crate) fn adopt(
        &mut self,
        executors: &[Executor],
        force: bool,
        cx: &Context,
    ) -> Result<(), Error> {
        let name = self.name().to_owned();
        if self.is_held() && cx.unmanaged().has(&name) && !force {
            return Err(AdoptionError::OtherService(name).into());
        }
        let restore = self.restore.as_mut().filter(|restore| restore.is_held);
        restore.ok_or(AdoptionError::NotHeld(name))?.is_held = false;

        let mut by_node: BTreeMap<String, Vec<v1::TaskStatus>> = BTreeMap::new();
        for (id, stray) in cx.engine.holds.strays(&self.owner()) {
            let node = TaskName::parse(id.as_str()).node;
            by_node.entry(node.to_owned()).or_default().push(stray.status.clone());
        }

        // The user may have cancelled the plans of the backup since.
        self.plans.clear();
        for (name, tasks) in &by_node {
            self.adopt_node(name, tasks, executors, cx)?;
        }

        // Adopted tasks override a stored deletion or cancellation.
        if !by_node.is_empty() {
            self.deletion = None;
            self.releases.is_cancelled = false;
        }
        if self.is_deleted() {
            return Ok(());
        }

        self.drop_unneeded_nodes();
        for node in self.nodes.values_mut() {
            node.claim = None;
            node.is_leaving = false;
            if node.server().is_some() {
                node.goal = Goal::Running;
            }
            if node.is_initialized() {
                node.mode = Mode::Restart;
            } else if !force {
                return Err(AdoptionError::EmptyVolume(node.name.clone()).into());
            }
        }

        self.configure(&self.counts()?)?;
        self.plan_lost_nodes(|_| true);
        Ok(())
    }

    fn adopt_node(
        &mut self,
        name: &str,
        tasks: &[v1::TaskStatus],
        executors: &[Executor],
        cx: &Context,
    ) -> Result<(), Error> {
        let missing = || AdoptionError::Pod(tasks[0].task_id.value.clone());
        let (serial, executor) = self.newest_pod(name, executors, cx).ok_or_else(missing)?;
        let is_in_pod = |task: &&v1::TaskStatus| {
            let task_serial =
                self.definition.id.launch_serial(TaskName::parse(&task.task_id.value));
            task.agent_id.as_ref() == Some(&executor.agent_id) && task_serial >= Some(serial)
        };
        let tasks = Vec::from_iter(tasks.iter().filter(is_in_pod));
        let agent = tasks.first().and_then(|task| self.agent_of(task)).ok_or_else(missing)?.clone();
        let info = &executor.executor_info;
        let id = info.resources.iter().find_map(VolumeId::of).ok_or_else(missing)?;

        let mut node = match self.nodes.get(name) {
            Some(node) => node.clone(),
            None => self.missing_node(name)?,
        };
        if !node.pod.as_ref().is_some_and(|pod| pod.executor.executor_id == info.executor_id) {
            node.pod = Some(Pod { executor: info.clone(), ..Pod::default() });
            node.volume = Some(Volume { id, agent, stage: Stage::Initialized, is_lost: false });
            node.volume_mb = node.mounted_volume_mb();
            let wanted = self.definition.wanted_ports(&node)?;
            node.ports = name_ports(&wanted, &node.ports, info);
            // Clients use the ports of the running tasks, whatever the backup says.
            self.definition.shared_ports.set(&node.kind, &wanted, &node.ports);
            node.forget_failures();
            // No release has this fingerprint, so the node counts as outdated.
            let number = self.releases.newest;
            node.applied = AppliedRelease { number, has_worked: true, ..AppliedRelease::default() };
        }

        let kind = self.definition.type_of(&node);
        if let Some(pod) = &mut node.pod {
            for status in tasks {
                let role = match TaskName::parse(&status.task_id.value).helper {
                    None => TaskRole::Server,
                    Some(helper) if kind.sidecars.contains_key(helper) => TaskRole::Sidecar,
                    Some(_) => TaskRole::Hook,
                };
                let mut task = Task::launched(role);
                task.phase.update(status);
                task.is_killed = status.state() == TaskState::TaskKilling;
                task.is_unreachable = status.state() == TaskState::TaskUnreachable;
                task.is_confirmed = true;
                pod.tasks.insert(status.task_id.value.clone(), task);
                pod.apply_check(status, cx.now.unix_ns);
            }
        }

        self.nodes.insert(name.to_owned(), node);
        Ok(())
    }

    /// Returns the pod of a node that was launched last, with its serial number.
    fn newest_pod<'a>(
        &self,
        node: &str,
        executors: &'a [Executor],
        cx: &Context,
    ) -> Option<(u64, &'a Executor)> {
        let framework = cx.engine.framework_id().map(FrameworkId::to_proto);
        let own = executors.iter().filter(|pod| pod.executor_info.framework_id == framework);
        let of_node = own.filter_map(|pod| {
            let id = TaskName::parse(&pod.executor_info.executor_id.value);
            let serial = self.definition.id.launch_serial(id)?;
            (id.service == self.name() && id.node == node).then_some((serial, pod))
        });
        of_node.max_by_key(|(serial, _)| *serial)
    }

    /// Returns a node that was added after the backup.
    fn missing_node(&mut self, name: &str) -> Result<Node, Error> {
        let types = &self.definition.package.types;
        let parts =
            name.rsplit_once('-').filter(|(kind, _)| types.iter().any(|known| known == kind));
        let (kind, index) = parts.ok_or_else(|| Error::unknown("node type of", name, types))?;
        let index: u32 = index.parse().map_err(|_| Error::Indexes(0))?;
        let next = self.next_indexes.entry(kind.to_owned()).or_default();
        *next = index.saturating_add(1).max(*next);
        Ok(Node::new(kind, index, Mode::Restart, Values::new()))
    }

    /// Forgets the nodes without a volume that exceed the numbers in the parameters.
    fn drop_unneeded_nodes(&mut self) {
        let is_unplaced = |node: &&Node| node.volume.is_none() && node.is_blank();
        let mut unneeded = Vec::new();
        for (name, kind) in &self.definition.package.spec.nodes {
            let excess = self.of_type(name).count().saturating_sub(self.definition.count(kind));
            let unplaced = self.of_type(name).rev().filter(is_unplaced);
            unneeded.extend(unplaced.take(excess).map(|node| node.name.clone()));
        }
        self.nodes.retain(|name, _| !unneeded.contains(name));
    }
}

/// Gives the ports of a pod their names. `known` has the node's ports in the backup. The other
/// numbers were chosen from the top.
fn name_ports(wanted: &WantedPorts, known: &Ports, pod: &v1::ExecutorInfo) -> Ports {
    let ranges = Resources::from_proto(&pod.resources).unwrap_or_default().ports();
    let mut unnamed: BTreeSet<u16> = ranges.values().flat_map(u16::try_from).collect();

    let mut ports = Ports::new();
    let fixed = wanted.iter().filter_map(|(name, port)| Some((name.clone(), port.number()?)));
    for (name, port) in fixed.chain(known.clone()) {
        if !ports.contains_key(&name) && unnamed.remove(&port) {
            ports.insert(name, port);
        }
    }

    for (name, _) in in_order_of_choice(wanted) {
        if !ports.contains_key(name)
            && let Some(port) = unnamed.pop_last()
        {
            ports.insert(name.clone(), port);
        }
    }
    ports
}
