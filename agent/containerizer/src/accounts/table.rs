//! Maps cgroup ids to containers, and records the kernel's events for each container.

use std::collections::{BTreeMap, HashMap, VecDeque};

use mezzo_agent_accounting::{Denial, Event, EventKind, TaskId as CgroupId, Usage};
use mezzo_types::{ContainerId, FrameworkId, TaskId};

use super::DeniedAccess;

/// Maximum number of denied accesses that are kept per container; the oldest is dropped first. This
/// is also the maximum number of denials that are logged per container per minute.
const DENIALS_MAX: usize = 16;
const MINUTE_NS: u64 = 60_000_000_000;

/// A container, with the framework and the task or executor that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountOwner {
    pub framework: FrameworkId,
    /// The executor's id, or the task's id for a command task, which is its own executor.
    pub task: TaskId,
    pub container: ContainerId,
}

#[derive(Debug)]
struct Entry {
    owner: AccountOwner,
    cgroup_id: CgroupId,
    denials: VecDeque<DeniedAccess>,
    /// Number of denied port and device accesses that were logged since `logged_since_ns`; used to
    /// rate-limit the log. `logged_since_ns` is a `CLOCK_MONOTONIC` time, like the timestamps of
    /// eBPF events.
    logged: usize,
    logged_since_ns: u64,
    /// Wait status of the container's first process, as reported by the kernel.
    exit_status: Option<i32>,
}

/// A kernel event about a container that the agent writes to its log.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NotableEvent {
    /// The kernel denied the container access to a port or device. Repeats of a recent denial are
    /// not reported.
    Denied(AccountOwner, DeniedAccess),
    OutOfMemory(AccountOwner),
}

#[derive(Debug, Default)]
pub(super) struct AccountTable {
    entries: BTreeMap<ContainerId, Entry>,
    by_cgroup_id: HashMap<CgroupId, ContainerId>,
    /// Total usage of removed containers; `removed_containers` counts them.
    pub(super) removed_usage: Usage,
    pub(super) removed_containers: u64,
    /// The highest total usage of all containers that was reported so far. While a container is
    /// being removed, its usage is briefly in neither the eBPF maps nor `removed_usage`. This field
    /// keeps the reported counters from decreasing during that time.
    reported: Usage,
}

impl AccountTable {
    pub(super) fn insert(&mut self, owner: AccountOwner, cgroup_id: CgroupId) {
        let container = owner.container.clone();
        self.by_cgroup_id.insert(cgroup_id, container.clone());
        let denials = VecDeque::new();
        let entry =
            Entry { owner, cgroup_id, denials, logged: 0, logged_since_ns: 0, exit_status: None };
        self.entries.insert(container, entry);
    }

    pub(super) fn remove(&mut self, container: &ContainerId) -> Option<CgroupId> {
        let entry = self.entries.remove(container)?;
        self.by_cgroup_id.remove(&entry.cgroup_id);
        Some(entry.cgroup_id)
    }

    pub(super) fn add_removed_usage(&mut self, usage: &Usage) {
        self.removed_usage += usage;
        self.removed_containers += 1;
    }

    /// Returns the total usage to report, given the measured total `sum`. Each counter is raised to
    /// the highest value reported so far, so that counters never decrease.
    pub(super) fn monotonic_total(&mut self, sum: &Usage) -> Usage {
        self.reported = self.reported.max(sum);
        self.reported
    }

    pub(super) fn contains(&self, cgroup_id: CgroupId) -> bool {
        self.by_cgroup_id.contains_key(&cgroup_id)
    }

    pub(super) fn cgroup_id(&self, container: &ContainerId) -> Option<CgroupId> {
        self.entries.get(container).map(|entry| entry.cgroup_id)
    }

    pub(super) fn container(&self, cgroup_id: CgroupId) -> Option<&ContainerId> {
        self.by_cgroup_id.get(&cgroup_id)
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn denials(&self, container: &ContainerId) -> Vec<DeniedAccess> {
        let entry = self.entries.get(container);
        entry.map(|entry| entry.denials.iter().cloned().collect()).unwrap_or_default()
    }

    pub(super) fn exit_status(&self, container: &ContainerId) -> Option<i32> {
        self.entries.get(container)?.exit_status
    }

    /// Records an eBPF event for its container, and returns the event if it should be logged. A
    /// denied port or device access is not returned if it repeats a recent denial, or if the
    /// container has reached its limit of logged denials per minute.
    pub(super) fn record(&mut self, event: &Event) -> Option<NotableEvent> {
        let entry = self.entries.get_mut(self.by_cgroup_id.get(&event.task)?)?;
        match event.kind {
            EventKind::FirstExit { status } => {
                entry.exit_status = Some(status);
                None
            }
            EventKind::OomKill { .. } => Some(NotableEvent::OutOfMemory(entry.owner.clone())),
            _ => {
                let denial = DeniedAccess::from_event(event)?;
                let is_repeat =
                    entry.denials.iter().any(|earlier| is_same_denial(&earlier.kind, &denial.kind));
                if entry.denials.len() == DENIALS_MAX {
                    entry.denials.pop_front();
                }
                entry.denials.push_back(denial.clone());

                if event.time_ns.saturating_sub(entry.logged_since_ns) > MINUTE_NS {
                    entry.logged = 0;
                    entry.logged_since_ns = event.time_ns;
                }
                if is_repeat || entry.logged >= DENIALS_MAX {
                    return None;
                }
                entry.logged += 1;
                Some(NotableEvent::Denied(entry.owner.clone(), denial))
            }
        }
    }
}

/// Returns whether two denied accesses count as duplicates. Ephemeral ports differ each time, so
/// their numbers are not compared. For observed binds, port numbers are never compared,
/// because the event does not say whether the port was ephemeral.
fn is_same_denial(first: &EventKind, second: &EventKind) -> bool {
    let without_port = |kind: &EventKind| match *kind {
        EventKind::PortDenied { denial, transport, ipv6, enforced, .. }
            if !enforced || denial == Denial::BindEphemeral =>
        {
            EventKind::PortDenied { denial, transport, ipv6, port: 0, enforced }
        }
        kind => kind,
    };
    without_port(first) == without_port(second)
}

#[cfg(test)]
mod tests {
    use mezzo_agent_accounting::{Access, Device, Transport};

    use super::*;

    fn owner(container: &str) -> AccountOwner {
        AccountOwner { framework: "f".into(), task: "t".into(), container: container.into() }
    }

    fn event(task: u64, kind: EventKind) -> Event {
        Event { task: CgroupId(task), time_ns: 0, process: 7, command: "sh".to_owned(), kind }
    }

    #[test]
    fn keeps_events_until_container_leaves() {
        let mut table = AccountTable::default();
        table.insert(owner("c1"), CgroupId(1));
        assert_eq!(table.record(&event(1, EventKind::FirstExit { status: 256 })), None);
        assert_eq!(table.exit_status(&"c1".into()), Some(256));
        let oom = EventKind::OomKill { anonymous: 1, file: 0, shared: 0, total: 1 };
        assert_eq!(table.record(&event(1, oom)), Some(NotableEvent::OutOfMemory(owner("c1"))));
        assert_eq!(table.remove(&"c1".into()), Some(CgroupId(1)));
        assert!(!table.contains(CgroupId(1)));
        assert_eq!(table.record(&event(1, EventKind::FirstExit { status: 0 })), None);
        assert_eq!(table.exit_status(&"c1".into()), None);
    }

    #[test]
    fn reported_totals_never_decrease() {
        let mut table = AccountTable::default();
        let sum = |forks, execs| {
            let mut usage = Usage::default();
            usage.counters.forks = forks;
            usage.counters.execs = execs;
            usage
        };

        assert_eq!(table.monotonic_total(&sum(5, 2)), sum(5, 2));
        assert_eq!(table.monotonic_total(&sum(3, 4)), sum(5, 4));
    }

    #[test]
    fn treats_ephemeral_ports_as_duplicates() {
        let mut table = AccountTable::default();
        table.insert(owner("c1"), CgroupId(1));
        let is_logged = |table: &mut AccountTable, denial, port, enforced| {
            let transport = Transport::Tcp;
            let ipv6 = false;
            let kind = EventKind::PortDenied { denial, transport, ipv6, port, enforced };
            table.record(&event(1, kind)).is_some()
        };

        for (denial, enforced) in [(Denial::BindEphemeral, true), (Denial::Bind, false)] {
            assert!(is_logged(&mut table, denial, 40001, enforced));
            assert!(!is_logged(&mut table, denial, 40002, enforced));
        }
        assert!(is_logged(&mut table, Denial::Bind, 80, true));
        assert!(is_logged(&mut table, Denial::Bind, 81, true));
    }

    #[test]
    fn bounds_refusals_and_logs_duplicates_once() {
        let mut table = AccountTable::default();
        table.insert(owner("c1"), CgroupId(1));
        let device =
            |minor| EventKind::DeviceDenied(Device::character(10, minor, Access::READ_WRITE));

        let mut logged = 0;
        for _ in 0..3 {
            logged += usize::from(table.record(&event(1, device(1))).is_some());
        }
        assert_eq!((logged, table.denials(&"c1".into()).len()), (1, 3));

        for minor in 2..100 {
            logged += usize::from(table.record(&event(1, device(minor))).is_some());
        }
        assert_eq!(logged, DENIALS_MAX);

        let later = Event { time_ns: 2 * MINUTE_NS, ..event(1, device(1)) };
        assert!(table.record(&later).is_some());
        assert!(table.record(&event(1, device(99))).is_none());
        let kept = table.denials(&"c1".into());
        assert_eq!((kept.len(), &kept[15].kind), (DENIALS_MAX, &device(99)));
    }
}
