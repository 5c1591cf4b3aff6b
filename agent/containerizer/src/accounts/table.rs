//! Maps cgroup ids to containers, and records the kernel's events for each container.

use std::collections::{BTreeMap, HashMap, VecDeque};

use mezzo_agent_accounting::{Denial, Event, EventKind, TaskId as Number, Usage};
use mezzo_types::{ContainerId, FrameworkId, TaskId};

use super::DeniedAccess;

/// Maximum number of denied accesses that are kept per container; the oldest is dropped first. This is also the maximum
/// number of denials that are logged per container per minute.
const REFUSALS_MAX: usize = 16;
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
    holder: AccountOwner,
    number: Number,
    refusals: VecDeque<DeniedAccess>,
    /// Number of denied port and device accesses that were logged since `told_since_ns`; used to rate-limit the log.
    /// `told_since_ns` is a `CLOCK_MONOTONIC` time, like the timestamps of eBPF events.
    told: usize,
    told_since_ns: u64,
    /// Wait status of the container's first process, as reported by the kernel.
    ended: Option<i32>,
}

/// A kernel event about a container that the agent writes to its log.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NotableEvent {
    /// The kernel denied the container access to a port or device. Repeats of a recent denial are not reported.
    Refused(AccountOwner, DeniedAccess),
    OutOfMemory(AccountOwner),
}

#[derive(Debug, Default)]
pub(super) struct AccountTable {
    entries: BTreeMap<ContainerId, Entry>,
    numbers: HashMap<Number, ContainerId>,
    /// Total usage of removed containers; `departures` counts them.
    pub(super) departed: Usage,
    pub(super) departures: u64,
    /// The highest total usage of all containers that was reported so far. While a container is being removed, its
    /// usage is briefly in neither the eBPF maps nor `departed`. This field keeps the reported counters from decreasing
    /// during that time.
    told: Usage,
}

impl AccountTable {
    pub(super) fn enter(&mut self, holder: AccountOwner, number: Number) {
        let container = holder.container.clone();
        self.numbers.insert(number, container.clone());
        let refusals = VecDeque::new();
        let entry = Entry { holder, number, refusals, told: 0, told_since_ns: 0, ended: None };
        self.entries.insert(container, entry);
    }

    pub(super) fn leave(&mut self, container: &ContainerId) -> Option<(AccountOwner, Number)> {
        let entry = self.entries.remove(container)?;
        self.numbers.remove(&entry.number);
        Some((entry.holder, entry.number))
    }

    pub(super) fn depart(&mut self, usage: &Usage) {
        self.departed += usage;
        self.departures += 1;
    }

    /// Returns the total usage to report, given the measured total `sum`. Each counter is raised to the highest value
    /// reported so far, so that counters never decrease.
    pub(super) fn raise(&mut self, sum: &Usage) -> Usage {
        self.told = self.told.max(sum);
        self.told
    }

    pub(super) fn knows(&self, number: Number) -> bool {
        self.numbers.contains_key(&number)
    }

    pub(super) fn number(&self, container: &ContainerId) -> Option<Number> {
        self.entries.get(container).map(|entry| entry.number)
    }

    pub(super) fn container(&self, number: Number) -> Option<&ContainerId> {
        self.numbers.get(&number)
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn denials(&self, container: &ContainerId) -> Vec<DeniedAccess> {
        let entry = self.entries.get(container);
        entry.map(|entry| entry.refusals.iter().cloned().collect()).unwrap_or_default()
    }

    pub(super) fn ended(&self, container: &ContainerId) -> Option<i32> {
        self.entries.get(container)?.ended
    }

    /// Records an eBPF event for its container, and returns the event if it should be logged. A denied port or device
    /// access is not returned if it repeats a recent denial, or if the container has reached its limit of logged
    /// denials per minute.
    pub(super) fn note(&mut self, event: &Event) -> Option<NotableEvent> {
        let entry = self.entries.get_mut(self.numbers.get(&event.task)?)?;
        match event.what {
            EventKind::FirstExit { status } => {
                entry.ended = Some(status);
                None
            }
            EventKind::OomKill { .. } => Some(NotableEvent::OutOfMemory(entry.holder.clone())),
            _ => {
                let refusal = DeniedAccess::of(event)?;
                let known =
                    entry.refusals.iter().any(|known| is_same_denial(&known.what, &refusal.what));
                if entry.refusals.len() == REFUSALS_MAX {
                    entry.refusals.pop_front();
                }
                entry.refusals.push_back(refusal.clone());
                if event.time_ns.saturating_sub(entry.told_since_ns) > MINUTE_NS {
                    (entry.told, entry.told_since_ns) = (0, event.time_ns);
                }
                let tell = !known && entry.told < REFUSALS_MAX;
                entry.told += usize::from(tell);
                tell.then(|| NotableEvent::Refused(entry.holder.clone(), refusal))
            }
        }
    }
}

/// Returns whether two denied accesses count as duplicates. Ephemeral ports differ each time, so their numbers are not
/// compared. Under `PortPolicy::Observe`, port numbers are never compared, because the event does not say whether the
/// port was ephemeral.
fn is_same_denial(one: &EventKind, other: &EventKind) -> bool {
    let without_port = |what: &EventKind| match *what {
        EventKind::PortDenied { how, transport, ipv6, enforced, .. }
            if !enforced || how == Denial::BindEphemeral =>
        {
            EventKind::PortDenied { how, transport, ipv6, port: 0, enforced }
        }
        what => what,
    };
    without_port(one) == without_port(other)
}

#[cfg(test)]
mod tests {
    use mezzo_agent_accounting::{Access, Device, Transport};

    use super::*;

    fn holder(container: &str) -> AccountOwner {
        AccountOwner { framework: "f".into(), task: "t".into(), container: container.into() }
    }

    fn event(task: u64, what: EventKind) -> Event {
        Event { task: Number(task), time_ns: 0, process: 7, command: "sh".to_owned(), what }
    }

    #[test]
    fn keeps_events_until_container_leaves() {
        let mut table = AccountTable::default();
        table.enter(holder("c1"), Number(1));
        assert_eq!(table.note(&event(1, EventKind::FirstExit { status: 256 })), None);
        assert_eq!(table.ended(&"c1".into()), Some(256));
        let oom = EventKind::OomKill { anonymous: 1, file: 0, shared: 0, total: 1 };
        assert_eq!(table.note(&event(1, oom)), Some(NotableEvent::OutOfMemory(holder("c1"))));
        assert_eq!(table.leave(&"c1".into()), Some((holder("c1"), Number(1))));
        assert!(!table.knows(Number(1)));
        assert_eq!(table.note(&event(1, EventKind::FirstExit { status: 0 })), None);
        assert_eq!(table.ended(&"c1".into()), None);
    }

    #[test]
    fn reported_totals_never_decrease() {
        let mut table = AccountTable::default();
        let sum = |forks, execs| {
            let mut usage = Usage::default();
            (usage.counters.forks, usage.counters.execs) = (forks, execs);
            usage
        };
        assert_eq!(table.raise(&sum(5, 2)), sum(5, 2));
        assert_eq!(table.raise(&sum(3, 4)), sum(5, 4));
    }

    #[test]
    fn treats_ephemeral_ports_as_duplicates() {
        let mut table = AccountTable::default();
        table.enter(holder("c1"), Number(1));
        let told = |table: &mut AccountTable, how, port, enforced| {
            let (transport, ipv6) = (Transport::Tcp, false);
            let what = EventKind::PortDenied { how, transport, ipv6, port, enforced };
            table.note(&event(1, what)).is_some()
        };
        for (how, enforced) in [(Denial::BindEphemeral, true), (Denial::Bind, false)] {
            assert!(told(&mut table, how, 40001, enforced));
            assert!(!told(&mut table, how, 40002, enforced));
        }
        assert!(told(&mut table, Denial::Bind, 80, true));
        assert!(told(&mut table, Denial::Bind, 81, true));
    }

    #[test]
    fn bounds_refusals_and_logs_duplicates_once() {
        let mut table = AccountTable::default();
        table.enter(holder("c1"), Number(1));
        let device =
            |minor| EventKind::DeviceDenied(Device::character(10, minor, Access::READ_WRITE));
        let mut told = 0;
        for _ in 0..3 {
            told += usize::from(table.note(&event(1, device(1))).is_some());
        }
        assert_eq!((told, table.denials(&"c1".into()).len()), (1, 3));
        for minor in 2..100 {
            told += usize::from(table.note(&event(1, device(minor))).is_some());
        }
        assert_eq!(told, REFUSALS_MAX);
        let later = Event { time_ns: 2 * MINUTE_NS, ..event(1, device(1)) };
        assert!(table.note(&later).is_some());
        assert!(table.note(&event(1, device(99))).is_none());
        let kept = table.denials(&"c1".into());
        assert_eq!((kept.len(), &kept[15].what), (REFUSALS_MAX, &device(99)));
    }
}
