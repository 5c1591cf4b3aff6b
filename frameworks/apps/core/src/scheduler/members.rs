//! The tasks to which an app's names can lead.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use mezzo_apps_model::{App, PathId, Vip};
use mezzo_proto::v1::TaskState;
use mezzo_types::TaskId;

use super::Scheduler;
use super::network::VIPS_MAX;
use crate::stray_instance::StrayInstance;

/// An instance that peers can find, or a running task of a held app that the records lack.
pub(super) struct Member<'a> {
    pub task_id: TaskId,
    pub index: Option<u32>,
    /// The definition of the task, if any is known.
    pub app: Option<&'a App>,
    /// True if the task should receive connections.
    pub is_routed: bool,
    host_ports: &'a [u16],
}

impl Member<'_> {
    /// Returns the port behind each of the task's VIPs: the container's port on the cluster
    /// network, or the host port.
    pub fn vip_ports(&self) -> BTreeMap<Vip, u16> {
        let Some(app) = self.app else { return BTreeMap::new() };
        let ports = app.assigned_ports(self.host_ports);
        let targets = app.vip_labels().take(VIPS_MAX).filter_map(|label| {
            let port = ports.get(label.port_index)?;
            let number = if app.joins_cluster() { port.container_port } else { port.host_port? };
            (number != 0).then_some((label.vip.ok()?, number))
        });
        targets.collect()
    }
}

impl Scheduler {
    /// Returns the members of an app. Among the members with one index, the first is the one that
    /// peers should use.
    pub(super) fn members(&self, id: &PathId) -> Vec<Member<'_>> {
        let is_backend = self.traffic_rule(id);
        let mut instances = Vec::from_iter(self.instances(id));
        instances.retain(|instance| instance.is_routed() || instance.has_peer_name());
        instances.sort_by_key(|instance| {
            let doubts = (
                instance.is_suspect(),
                instance.task.stopping,
                !instance.is_routed(),
                instance.is_out_of_touch(),
            );
            (doubts, Reverse(instance.run), instance.task.started_at)
        });

        // A stray is newer than the records, whose instance of the same index may have ended.
        let mut members = self.stray_members(id);
        members.extend(instances.into_iter().map(|instance| Member {
            task_id: instance.task_id(),
            index: Some(instance.index),
            app: Some(&*instance.app),
            is_routed: is_backend(instance),
            host_ports: &instance.task.ports,
        }));
        members
    }

    fn stray_members(&self, id: &PathId) -> Vec<Member<'_>> {
        let strays = StrayInstance::all(id, &self.cluster.engine.holds).into_iter();
        let members = strays.filter_map(|(instance, stray)| {
            let mut tasks = stray.statuses.iter();
            let (&task_id, _) =
                tasks.find(|(_, status)| status.state() == TaskState::TaskRunning)?;
            Some(Member {
                task_id: task_id.clone(),
                index: instance.first_index(),
                app: self.catalog.app(id).map(|app| &**app),
                is_routed: stray.statuses.values().all(|status| status.healthy != Some(false)),
                host_ports: stray.location.map_or(&[][..], |location| &location.ports),
            })
        });
        members.collect()
    }
}
