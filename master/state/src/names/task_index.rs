//! One framework's tasks by DNS label. The index holds only facts that the core does not keep.

use std::collections::BTreeSet;
use std::sync::Arc;

use mezzo_proto::v1;
use mezzo_proto::v1::state::Port;
use mezzo_types::{IdMap, TaskId, dns_label};

use super::PORTS_MAX;

#[derive(Debug, Default)]
pub(super) struct TaskIndex {
    by_id: IdMap<TaskId, IndexedTask>,
    by_label: BTreeSet<(Arc<str>, TaskId)>,
}

#[derive(Debug)]
struct IndexedTask {
    label: Arc<str>,
    ports: Box<[Port]>,
}

impl TaskIndex {
    pub(super) fn insert(&mut self, task: &v1::Task) {
        let id = TaskId::from(&task.task_id);
        self.remove(&id);

        let discovery = task.discovery.as_ref();
        let name = discovery.and_then(|discovery| discovery.name.as_ref());
        let label = Arc::from(dns_label(name.unwrap_or(&task.name)));
        let ports = discovery.into_iter().flat_map(|discovery| &discovery.ports);
        let ports = ports.flat_map(|ports| &ports.ports).take(PORTS_MAX).map(|port| Port {
            number: port.number,
            protocol: dns_label(port.protocol()),
            name: dns_label(port.name()),
        });

        self.by_label.insert((Arc::clone(&label), id.clone()));
        self.by_id.insert(id, IndexedTask { label, ports: ports.collect() });
    }

    pub(super) fn remove(&mut self, id: &TaskId) {
        if let Some((id, task)) = self.by_id.swap_remove_entry(id) {
            self.by_label.remove(&(task.label, id));
        }
    }

    /// Returns the tasks with this label. No task has the empty label, which stands for the zone
    /// itself.
    pub(super) fn named<'a>(&'a self, label: &'a str) -> impl Iterator<Item = &'a TaskId> {
        let tasks = self.by_label.range((Arc::from(label), TaskId::from(""))..);
        tasks.map_while(move |(found, id)| (**found == *label && !label.is_empty()).then_some(id))
    }

    /// Returns the ports in a task's `DiscoveryInfo`.
    pub(super) fn ports(&self, id: &TaskId) -> &[Port] {
        self.by_id.get(id).map_or(&[], |task| &task.ports)
    }
}
