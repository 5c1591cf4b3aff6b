//! Fits tasks into an offer.
//!
//! Amounts are compared in thousandths, as in the master, so that ten tasks of 0.1 CPUs fill one
//! CPU exactly.

use crate::pod::Pod;
use crate::task::Task;
use crate::v1;
use crate::v1::offer::operation::LaunchGroup;

/// The ranges from which a task gets the ports that it does not name, in order of preference. Low
/// ports come last, because other tasks and programs ask for them by number.
const UNNAMED_PORTS: [(u64, u64); 2] = [(31000, u64::MAX), (0, 30999)];

/// The remaining resources of an offer, as tasks are placed on it.
#[derive(Debug, Clone)]
pub struct OfferCapacity {
    agent_id: v1::AgentId,
    remaining: Vec<v1::Resource>,
    /// The remaining resources that a task must request explicitly, such as persistent volumes.
    special: Vec<v1::Resource>,
    volume_drivers: Vec<String>,
}

impl OfferCapacity {
    /// Starts with all the offer's resources. Revocable and shared resources, persistent volumes,
    /// disks with a source, and resources of resource providers go only to tasks that ask for them
    /// with [`Task::resource`] or [`Task::revocable`].
    pub fn of(offer: &v1::Offer) -> Self {
        let (remaining, special) = offer.resources.iter().cloned().partition(is_plain);
        OfferCapacity {
            agent_id: offer.agent_id.clone(),
            remaining,
            special,
            volume_drivers: offer.volume_drivers.clone(),
        }
    }

    /// Places `task` on the offer: subtracts its resources from the remaining capacity, and returns
    /// a `TaskInfo` to launch on the offer's agent. Uses reserved resources first. Returns `None`
    /// and changes nothing if the task does not fit.
    pub fn fit(&mut self, task: &Task) -> Option<v1::TaskInfo> {
        if task.volume_drivers().any(|driver| !self.volume_drivers.contains(driver)) {
            return None;
        }

        // Work on copies, so that a task that does not fit takes nothing.
        let demand = task.demand();
        let mut remaining = self.remaining.clone();
        let mut special = self.special.clone();
        let mut taken = Vec::new();
        for wanted in task.specific_resources() {
            taken.push(take_matching(
                if is_plain(wanted) { &mut remaining } else { &mut special },
                wanted,
            )?);
        }

        let mut revocable =
            Vec::from_iter(special.extract_if(.., |resource| resource.revocable.is_some()));
        for (name, amount) in [
            ("cpus", demand.cpus),
            ("mem", demand.mem_mb),
            ("disk", demand.disk_mb),
            ("gpus", f64::from(demand.gpus)),
        ] {
            let is_borrowed = task.is_revocable() && matches!(name, "cpus" | "mem");
            let source = if is_borrowed { &mut revocable } else { &mut remaining };
            take_scalar(source, name, thousandths(amount), &mut taken)?;
        }

        for port in task.fixed_ports().map(u64::from) {
            take_ports(&mut remaining, 1, &[(port, port)], &mut taken)?;
        }
        take_ports(&mut remaining, demand.ports, &UNNAMED_PORTS, &mut taken)?;

        special.append(&mut revocable);
        self.remaining = remaining;
        self.special = special;
        Some(task.on(self.agent_id.clone(), taken))
    }

    /// Places a new pod with all its tasks, for
    /// [`Calls::launch_group`](crate::Calls::launch_group). Returns `None` and changes nothing if
    /// they do not fit.
    pub fn fit_pod(&mut self, pod: &Pod) -> Option<LaunchGroup> {
        let mut rest = self.clone();
        let executor = pod.executor(rest.fit(&pod.request)?.resources);
        let group = rest.fit_group(&executor, pod.tasks())?;
        *self = rest;
        Some(group)
    }

    /// Places a further group of tasks in a running pod. `executor` comes from the pod's first
    /// launch, and the offer's `executor_ids` should name it. Returns `None` and changes nothing
    /// unless all tasks fit.
    pub fn fit_group(
        &mut self,
        executor: &v1::ExecutorInfo,
        tasks: &[Task],
    ) -> Option<LaunchGroup> {
        let mut rest = self.clone();
        let tasks = tasks.iter().map(|task| rest.fit(task)).collect::<Option<_>>()?;
        *self = rest;
        Some(LaunchGroup { executor: executor.clone(), task_group: v1::TaskGroupInfo { tasks } })
    }

    /// Returns the remaining amount of a scalar resource: `cpus`, or `mem` and `disk` in megabytes.
    pub fn scalar(&self, name: &str) -> f64 {
        let sum: i64 =
            self.remaining.iter().filter(|resource| resource.name == name).map(amount_of).sum();
        sum as f64 / 1000.0
    }

    /// Returns the number of remaining ports.
    pub fn ports(&self) -> u64 {
        self.remaining
            .iter()
            .filter(|resource| resource.name == "ports")
            .flat_map(|resource| resource.ranges.iter().flat_map(|ranges| &ranges.range))
            .map(|range| range.end.saturating_sub(range.begin).saturating_add(1))
            .fold(0, u64::saturating_add)
    }
}

fn is_plain(resource: &v1::Resource) -> bool {
    resource.revocable.is_none()
        && resource.shared.is_none()
        && resource.provider_id.is_none()
        && resource
            .disk
            .as_ref()
            .is_none_or(|disk| disk.source.is_none() && disk.persistence.is_none())
}

#[expect(deprecated, reason = "offers to frameworks without stacked reservations carry `role`")]
fn is_reserved(resource: &v1::Resource) -> bool {
    !resource.reservations.is_empty()
        || resource.reservation.is_some()
        || resource.role.as_deref().is_some_and(|role| role != "*")
}

fn thousandths(amount: f64) -> i64 {
    (amount * 1000.0).round() as i64
}

fn amount_of(resource: &v1::Resource) -> i64 {
    resource.scalar.as_ref().map_or(0, |scalar| thousandths(scalar.value))
}

/// Returns the indexes of the resources called `name`, reserved resources first.
fn positions_reserved_first(remaining: &[v1::Resource], name: &str) -> Vec<usize> {
    let mut positions: Vec<usize> =
        (0..remaining.len()).filter(|position| remaining[*position].name == name).collect();
    positions.sort_by_key(|position| !is_reserved(&remaining[*position]));
    positions
}

/// Subtracts `wanted` from the matching resource in `remaining`. A resource matches if its amount
/// is sufficient and it equals `wanted` in everything but the amount and the allocation info.
fn take_matching(remaining: &mut [v1::Resource], wanted: &v1::Resource) -> Option<v1::Resource> {
    let is_same = |offered: &&mut v1::Resource| {
        let like_offered = v1::Resource {
            scalar: offered.scalar,
            allocation_info: offered.allocation_info.clone(),
            ..wanted.clone()
        };
        **offered == like_offered && amount_of(offered) >= amount_of(wanted).max(1)
    };
    let offered = remaining.iter_mut().find(is_same)?;

    // A shared resource is not subtracted from the offer, because several tasks can use it at once.
    if offered.shared.is_none() {
        let rest = amount_of(offered) - amount_of(wanted);
        offered.scalar = Some(v1::value::Scalar { value: rest as f64 / 1000.0 });
    }
    Some(v1::Resource { allocation_info: offered.allocation_info.clone(), ..wanted.clone() })
}

fn take_scalar(
    remaining: &mut [v1::Resource],
    name: &str,
    mut wanted: i64,
    taken: &mut Vec<v1::Resource>,
) -> Option<()> {
    for position in positions_reserved_first(remaining, name) {
        let available = amount_of(&remaining[position]);
        let part = wanted.min(available);
        if part <= 0 {
            continue;
        }

        let mut piece = remaining[position].clone();
        piece.scalar = Some(v1::value::Scalar { value: part as f64 / 1000.0 });
        taken.push(piece);
        remaining[position].scalar =
            Some(v1::value::Scalar { value: (available - part) as f64 / 1000.0 });
        wanted -= part;
    }
    (wanted <= 0).then_some(())
}

/// Takes `wanted` ports that lie within the inclusive `bounds`.
fn take_ports(
    remaining: &mut [v1::Resource],
    mut wanted: usize,
    bounds: &[(u64, u64)],
    taken: &mut Vec<v1::Resource>,
) -> Option<()> {
    for position in positions_reserved_first(remaining, "ports") {
        let mut piece = Vec::new();
        let mut rest = remaining[position].ranges.take().unwrap_or_default().range;
        rest.retain(|range| range.begin <= range.end);

        for &(lowest, highest) in bounds {
            for range in std::mem::take(&mut rest) {
                let begin = range.begin.max(lowest);
                let end = range.end.min(highest);
                if wanted == 0 || begin > end {
                    rest.push(range);
                    continue;
                }

                let end = end.min(begin.saturating_add(wanted as u64 - 1));
                wanted -= (end - begin + 1) as usize;
                piece.push(v1::value::Range { begin, end });

                // The ports on both sides of the taken range stay available.
                if range.begin < begin {
                    rest.push(v1::value::Range { end: begin - 1, ..range });
                }
                if end < range.end {
                    rest.push(v1::value::Range { begin: end + 1, ..range });
                }
            }
        }

        if !piece.is_empty() {
            let mut resource = remaining[position].clone();
            resource.ranges = Some(v1::value::Ranges { range: piece });
            taken.push(resource);
        }
        remaining[position].ranges = Some(v1::value::Ranges { range: rest });
    }
    (wanted == 0).then_some(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn scalar(name: &str, value: f64) -> v1::Resource {
        v1::Resource {
            name: name.to_owned(),
            r#type: v1::value::Type::Scalar as i32,
            scalar: Some(v1::value::Scalar { value }),
            ..Default::default()
        }
    }

    fn reserved(name: &str, value: f64, role: &str) -> v1::Resource {
        v1::Resource {
            reservations: vec![v1::resource::ReservationInfo {
                role: Some(role.to_owned()),
                ..Default::default()
            }],
            ..scalar(name, value)
        }
    }

    fn ports(ranges: &[(u64, u64)]) -> v1::Resource {
        v1::Resource {
            name: "ports".to_owned(),
            r#type: v1::value::Type::Ranges as i32,
            ranges: Some(v1::value::Ranges {
                range: ranges
                    .iter()
                    .map(|(begin, end)| v1::value::Range { begin: *begin, end: *end })
                    .collect(),
            }),
            ..Default::default()
        }
    }

    fn offer(resources: Vec<v1::Resource>) -> v1::Offer {
        v1::Offer {
            agent_id: v1::AgentId { value: "agent".to_owned() },
            resources,
            ..Default::default()
        }
    }

    fn task(cpus: f64, mem: f64) -> Task {
        Task::command("t", "t").cpus(cpus).mem(mem).shell("true")
    }

    #[test]
    fn only_revocable_tasks_and_pods_borrow() {
        let lent = |name, value| v1::Resource {
            revocable: Some(v1::resource::RevocableInfo {}),
            ..scalar(name, value)
        };
        let mut capacity = OfferCapacity::of(&offer(vec![
            lent("cpus", 2.5),
            lent("mem", 99.0),
            scalar("disk", 99.0),
        ]));
        let task = Task::command("t", "t").cpus(1.0).disk(5.0);
        assert_eq!(capacity.fit(&task), None);

        let placed = capacity.fit(&task.clone().revocable()).unwrap();
        assert_eq!(placed.resources, [lent("cpus", 1.0), scalar("disk", 5.0)]);
        assert!(capacity.fit_pod(&Pod::new("p").revocable().task(task.clone())).is_some());
        assert_eq!(capacity.fit(&task.revocable()), None);
    }

    #[test]
    fn ten_tenths_fill_one_cpu_exactly() {
        let mut capacity =
            OfferCapacity::of(&offer(vec![scalar("cpus", 1.0), scalar("mem", 1000.0)]));
        let task = task(0.1, 32.0);
        for _ in 0..10 {
            assert!(capacity.fit(&task).is_some());
        }
        assert!(capacity.fit(&task).is_none());
        assert_eq!((capacity.scalar("cpus"), capacity.scalar("mem")), (0.0, 680.0));
    }

    #[test]
    fn reserved_resources_go_first_and_keep_their_reservation() {
        let mut capacity =
            OfferCapacity::of(&offer(vec![scalar("cpus", 2.0), reserved("cpus", 1.0, "ads")]));
        let info = capacity.fit(&task(1.5, 0.0)).expect("fits");
        let pieces: Vec<_> =
            info.resources.iter().map(|r| (amount_of(r), r.reservations.len())).collect();
        assert_eq!(pieces, [(1000, 1), (500, 0)]);
    }

    #[test]
    fn nothing_is_taken_when_a_part_does_not_fit() {
        let mut capacity =
            OfferCapacity::of(&offer(vec![scalar("cpus", 2.0), scalar("mem", 10.0)]));
        assert!(capacity.fit(&task(1.0, 11.0)).is_none());
        assert_eq!(capacity.scalar("cpus"), 2.0);
    }

    #[test]
    fn pod_fits_completely_or_not_at_all() {
        let mut capacity = OfferCapacity::of(&offer(vec![
            scalar("cpus", 2.0),
            scalar("mem", 64.0),
            scalar("disk", 64.0),
        ]));
        let pod = Pod::new("p").task(task(1.0, 1.0));
        assert_eq!(capacity.fit_pod(&pod.clone().task(task(1.0, 1.0))), None);
        assert!(capacity.fit_pod(&pod).is_some());
        assert_eq!(capacity.scalar("cpus"), 0.99);
    }

    #[test]
    fn a_named_volume_goes_to_one_task_only() {
        let volume = |id| crate::resource::volume(reserved("disk", 8.0, "db"), id, "data");
        let mut capacity =
            OfferCapacity::of(&offer(vec![scalar("cpus", 4.0), scalar("mem", 64.0), volume("a")]));
        assert_eq!(capacity.fit(&task(1.0, 1.0).resource(volume("b"))), None);
        let placed = capacity.fit(&task(1.0, 1.0).resource(volume("a"))).expect("fits");
        assert!(placed.resources.contains(&volume("a")));
        assert_eq!(capacity.fit(&task(1.0, 1.0).resource(volume("a"))), None);
    }

    #[test]
    fn takes_lowest_ports_first() {
        let mut capacity =
            OfferCapacity::of(&offer(vec![ports(&[(31000, 31001), (31005, 31010)])]));
        let info = capacity.fit(&Task::command("t", "t").ports(3)).expect("fits");
        assert_eq!(info.resources, [ports(&[(31000, 31001), (31005, 31005)])]);
        assert_eq!(capacity.ports(), 5);
        assert!(capacity.fit(&Task::command("t", "t").ports(6)).is_none());
        assert_eq!(capacity.ports(), 5);
    }

    #[test]
    fn ignores_revocable_cpus_and_volumes() {
        let revocable =
            v1::Resource { revocable: Some(v1::resource::RevocableInfo {}), ..scalar("cpus", 4.0) };
        let volume = v1::Resource {
            disk: Some(Box::new(v1::resource::DiskInfo {
                persistence: Some(v1::resource::disk_info::Persistence::default()),
                ..Default::default()
            })),
            ..scalar("disk", 100.0)
        };
        let capacity = OfferCapacity::of(&offer(vec![revocable, volume]));
        assert_eq!((capacity.scalar("cpus"), capacity.scalar("disk")), (0.0, 0.0));
    }

    proptest! {
        #[test]
        fn taken_and_left_add_up(
            parts in prop::collection::vec(0i64..5000, 1..5),
            wanted in 0i64..12000,
        ) {
            let total: i64 = parts.iter().sum();
            let resources = parts.iter().map(|p| scalar("cpus", *p as f64 / 1000.0)).collect();
            let mut capacity = OfferCapacity::of(&offer(resources));
            let fitted = capacity.fit(&task(wanted as f64 / 1000.0, 0.0));
            prop_assert_eq!(fitted.is_some(), wanted <= total);
            let taken: i64 = fitted.iter().flat_map(|info| &info.resources).map(amount_of).sum();
            prop_assert_eq!(taken + thousandths(capacity.scalar("cpus")), total);
        }
    }
}
