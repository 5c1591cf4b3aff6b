//! The ports at which only the task that holds the port receives traffic.
//!
//! Refusing `bind` is not enough. A socket can be older than the protection, can outlive the
//! allocation of its port, or can get its port from the kernel.
//!
//! The agent does not close such a socket, and the master offers the port again. So the next task
//! may be unable to bind the port, or may lose packets if it shares the port with `SO_REUSEPORT`.
//! The old socket keeps its established TCP connections, and can still send datagrams. A socket on
//! an ephemeral port even keeps receiving after its task has ended.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use mezzo_agent_ebpf_common::PortSet;

use crate::grant::PortPolicy;
use crate::host::TaskId;

/// Computes the content of the eBPF map `EXCLUSIVE_PORTS`.
///
/// Unless the policy is `enforce`, a port is exclusive only while a task holds it. A server that
/// bound a free port before the protection began thus keeps its clients.
#[derive(Debug)]
pub(crate) struct ExclusivePorts {
    includes_free_ports: bool,
    /// Inclusive ranges of the tasks that hold ports.
    ranges: HashMap<TaskId, Vec<(u16, u16)>>,
    /// Number of tasks that hold each port. The tasks of a pod share the pod's ports.
    holders: HashMap<u16, u32>,
    /// The keys of `holders`.
    held: Box<PortSet>,
}

impl ExclusivePorts {
    pub fn new(policy: PortPolicy) -> Self {
        ExclusivePorts {
            includes_free_ports: policy == PortPolicy::Enforce,
            ranges: HashMap::new(),
            holders: HashMap::new(),
            held: Box::new(PortSet::EMPTY),
        }
    }

    /// Replaces the ports that `task` holds. An ended task has no `ranges`.
    pub fn assign(&mut self, task: TaskId, ranges: &[(u16, u16)]) {
        let former = self.ranges.remove(&task).unwrap_or_default();
        for port in ports_in(&former) {
            self.release(port);
        }

        for port in ports_in(ranges) {
            *self.holders.entry(port).or_default() += 1;
            self.held.insert(port);
        }
        if !ranges.is_empty() {
            self.ranges.insert(task, ranges.to_vec());
        }
    }

    fn release(&mut self, port: u16) {
        let Entry::Occupied(mut holders) = self.holders.entry(port) else { return };
        *holders.get_mut() -= 1;
        if *holders.get() == 0 {
            holders.remove();
            self.held.remove(port);
        }
    }

    pub fn ports(&self) -> &PortSet {
        if self.includes_free_ports { &PortSet::ALL } else { &self.held }
    }
}

fn ports_in(ranges: &[(u16, u16)]) -> impl Iterator<Item = u16> {
    ranges.iter().flat_map(|&(first, last)| first..=last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_is_exclusive_until_its_last_holder_releases_it() {
        let mut exclusive = ExclusivePorts::new(PortPolicy::Protect);
        let mut assign = |task, ranges: &[(u16, u16)]| {
            exclusive.assign(TaskId(task), ranges);
            Vec::from_iter((0..=u16::MAX).filter(|port| exclusive.ports().contains(*port)))
        };

        assert_eq!(assign(1, &[(80, 81)]), [80, 81]);
        assert_eq!(assign(2, &[(81, 82)]), [80, 81, 82]);
        assert_eq!(assign(1, &[(65535, 65535)]), [81, 82, 65535]);
        assert_eq!(assign(2, &[]), [65535]);
    }
}
