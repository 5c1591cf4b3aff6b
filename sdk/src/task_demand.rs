//! The description of a waiting task for [`Calls::demand`](crate::Calls::demand).

use std::collections::BTreeMap;

use crate::v1::{self, scheduler};
use crate::{Demand, Task};

impl Task {
    /// Describes this task for [`Calls::demand`](crate::Calls::demand), without the resources that
    /// were added with [`resource`](Self::resource). With `preempt`, the master may evict tasks of
    /// preemptible roles for this task.
    pub fn waiting(&self, preempt: bool) -> scheduler::Demand {
        let ports = Vec::from_iter(self.fixed_ports().map(u32::from));
        let demand = self.demand();
        let mut quantities = demand.scalars();
        let port_count = demand.ports + ports.len();
        if port_count > 0 {
            quantities.insert("ports".to_owned(), v1::value::Scalar { value: port_count as f64 });
        }

        scheduler::Demand {
            quantities,
            ports,
            revocable: Some(self.is_revocable()),
            preempt: Some(preempt),
            ..scheduler::Demand::default()
        }
    }
}

impl Demand {
    /// Returns the positive amounts by resource name, without the ports.
    pub(crate) fn scalars(self) -> BTreeMap<String, v1::value::Scalar> {
        let Demand { cpus, mem_mb, disk_mb, gpus, ports: _ } = self;
        [("cpus", cpus), ("mem", mem_mb), ("disk", disk_mb), ("gpus", gpus.into())]
            .into_iter()
            .filter(|(_, value)| *value > 0.0)
            .map(|(name, value)| (name.to_owned(), v1::value::Scalar { value }))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_task_states_its_amounts_and_ports() {
        let demand = Task::command("t", "t").cpus(0.5).ports(2).waiting(true);
        let amounts = demand.quantities.iter().map(|(name, amount)| (name.as_str(), amount.value));
        assert_eq!(Vec::from_iter(amounts), [("cpus", 0.5), ("ports", 2.0)]);
        assert!(demand.preempt() && !demand.revocable());
    }
}
