//! Random histories after a restore, with a model of the masters. The agent must keep the healthy
//! backends and clients of the role `shop`, and must never take a task of `bank` for them.

use std::net::Ipv4Addr;

use proptest::prelude::*;

use super::*;

/// The subnet and the address of each machine.
const MACHINES: [(u32, Ipv4Addr); 2] =
    [(A, Ipv4Addr::new(192, 0, 2, 1)), (B, Ipv4Addr::new(192, 0, 2, 2))];
/// Each machine has two addresses and two host ports for tasks. A slot is one such place.
const SLOTS: usize = 8;

fn machine_of(slot: usize) -> usize {
    slot / 4
}

fn is_host_port(slot: usize) -> bool {
    slot % 4 >= 2
}

fn backend_at(slot: usize) -> Backend {
    let (subnet, host) = MACHINES[machine_of(slot)];
    if is_host_port(slot) {
        Backend { address: host.to_bits(), port: 31_000 + slot as u32 }
    } else {
        Backend { address: subnet + 2 + slot as u32, port: 8080 }
    }
}

fn key_at(slot: usize, role: &str) -> String {
    let (_, host) = MACHINES[machine_of(slot)];
    if is_host_port(slot) { format!("{role} {host}") } else { role.to_owned() }
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Task {
    role: &'static str,
    /// True if the masters have a definition that puts the task behind the VIP.
    is_published: bool,
    is_from_before: bool,
    /// True if the task's machine had it at its first report to this leader.
    is_reported: bool,
}

type Tasks = [Option<Task>; SLOTS];

#[derive(Debug, Clone)]
enum Step {
    Report { machine: usize },
    End { slot: usize },
    Start { slot: usize, role: &'static str },
    Publish,
    FailOver,
    RestartAgent,
    ExceedReturnTime,
}

struct World {
    running: Tasks,
    /// The tasks according to the masters.
    believed: Tasks,
    /// The machines that have reported to this leader.
    reported: BTreeSet<usize>,
    /// The roles as the stream has sent them.
    sent: RoleSets,
    was_overdue: bool,
    agent: Agent,
}

fn vip(tasks: &Tasks, is_listed: impl Fn(&Task) -> bool) -> StableAddress {
    let is_backend =
        |slot: &usize| tasks[*slot].is_some_and(|it| it.role == "shop" && is_listed(&it));
    let slots = Vec::from_iter((0..SLOTS).filter(is_backend));
    let roles = BTreeSet::from_iter(slots.iter().map(|slot| key_at(*slot, "shop")));
    let backends = slots.into_iter().map(backend_at).collect();

    StableAddress {
        ports: vec![PortBackends { port: 80, backends, unconfirmed: Vec::new() }],
        roles: roles.into_iter().collect(),
        ..entry(WEB, &["vip"], &[])
    }
}

impl World {
    fn restored(backup: Tasks, running: Tasks) -> Self {
        let known = vip(&running, |_| true);
        let own = (0..SLOTS).filter(|slot| !is_host_port(*slot));
        let clients = own.filter(|slot| running[*slot].is_some_and(|task| task.role == "shop"));
        let clients = Vec::from_iter(clients.map(|slot| backend_at(slot).address));

        let mut world = Self {
            running,
            believed: backup,
            reported: BTreeSet::new(),
            sent: RoleSets::new(),
            was_overdue: false,
            agent: Agent::restored(&[known], &clients, WatchResponse::default()),
        };
        world.open_stream(&clients);
        world
    }

    fn open_stream(&mut self, clients: &[u32]) {
        self.sent.clear();
        let snapshot = self.response();
        self.agent = Agent::resumed(self.agent.record.clone(), clients, snapshot);
    }

    fn roles(&self) -> RoleSets {
        let machines = self.reported.iter().map(|machine| MACHINES[*machine]);
        let reported = machines.flat_map(|(subnet, host)| [subnet, host.to_bits()]).collect();
        let mut roles = RoleSets::from([(REPORTED_SUBNETS.to_owned(), reported)]);

        for (slot, believed) in self.believed.iter().enumerate() {
            let listed = roles.entry(key_at(slot, "shop")).or_default();
            let Some(task) = believed.filter(|task| task.role == "shop") else {
                continue;
            };
            if !is_host_port(slot) {
                listed.insert(backend_at(slot).address);
            } else if task.is_reported {
                listed.insert(backend_at(slot).port);
            }
        }
        roles
    }

    /// Returns the changes since the last response.
    fn response(&mut self) -> WatchResponse {
        let addresses = vec![vip(&self.believed, |task| task.is_published)];
        let mut response = WatchResponse { addresses, ..WatchResponse::default() };

        for (role, listed) in self.roles() {
            let sent = self.sent.insert(role.clone(), listed.clone());
            let replace = sent.is_none();
            let sent = sent.unwrap_or_default();
            let added = listed.difference(&sent).copied().collect();
            let removed = sent.difference(&listed).copied().collect();
            response.roles.push(RoleAddresses { role, replace, added, removed });
        }
        response
    }

    fn apply(&mut self, step: &Step) {
        match *step {
            Step::Report { machine } if self.reported.insert(machine) => {
                for slot in (0..SLOTS).filter(|slot| machine_of(*slot) == machine) {
                    self.running[slot] =
                        self.running[slot].map(|it| Task { is_reported: true, ..it });
                }
            }
            Step::End { slot } => self.running[slot] = None,
            Step::Start { slot, role } if self.reported.contains(&machine_of(slot)) => {
                let task =
                    Task { role, is_published: false, is_from_before: false, is_reported: false };
                self.running[slot].get_or_insert(task);
            }
            Step::Report { .. } | Step::Start { .. } => {}
            Step::Publish => {
                for slot in (0..SLOTS).filter(|slot| self.reported.contains(&machine_of(*slot))) {
                    self.running[slot] =
                        self.running[slot].map(|it| Task { is_published: true, ..it });
                }
            }
            Step::FailOver => {
                self.reported.clear();
                for task in self.believed.iter_mut().flatten() {
                    task.is_reported = false;
                }
                self.open_stream(&self.agent.clients("shop"));
            }
            Step::RestartAgent => self.open_stream(&self.agent.clients("shop")),
            Step::ExceedReturnTime => {
                self.agent.is_overdue = true;
                self.was_overdue = true;
            }
        }

        for slot in (0..SLOTS).filter(|slot| self.reported.contains(&machine_of(*slot))) {
            self.believed[slot] = self.running[slot];
        }
        let response = self.response();
        self.agent.receive(response);
    }

    fn check(&self, slot: usize) {
        let backend = backend_at(slot);
        let lists = self.agent.addresses.get(&WEB).into_iter().flat_map(|entry| &entry.ports);
        let mut all = lists.flat_map(|list| list.backends.iter().chain(&list.unconfirmed));
        let is_backend = all.any(|listed| *listed == backend);
        let is_client = self.agent.clients("shop").contains(&backend.address);

        match self.running[slot] {
            Some(task) if task.role == "shop" => {
                let must_serve = task.is_from_before && !self.was_overdue;
                assert!(is_backend || !must_serve, "slot {slot} is no longer a backend");
                assert!(is_client || is_host_port(slot), "slot {slot} is no longer a client");
            }
            None if !self.reported.contains(&machine_of(slot)) => {}
            other => assert!(!is_backend && !is_client, "slot {slot} has {other:?}"),
        }
    }
}

fn any_role() -> impl Strategy<Value = &'static str> {
    prop_oneof![2 => Just("shop"), 1 => Just("bank")]
}

/// Returns the tasks of a backup, and the tasks at the time of the restore.
fn backup_and_present() -> impl Strategy<Value = (Tasks, Tasks)> {
    let task = || {
        prop::option::of((any_role(), any::<bool>()).prop_map(|(role, is_published)| Task {
            role,
            is_published,
            is_from_before: true,
            is_reported: false,
        }))
    };

    prop::array::uniform8((task(), task(), any::<bool>())).prop_map(|slots| {
        let present = slots.map(|(old, new, is_replaced)| {
            if is_replaced { new.map(|it| Task { is_published: false, ..it }) } else { old }
        });
        (slots.map(|(old, ..)| old), present)
    })
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..MACHINES.len()).prop_map(|machine| Step::Report { machine }),
        5 => (0..SLOTS).prop_map(|slot| Step::End { slot }),
        5 => (0..SLOTS, any_role()).prop_map(|(slot, role)| Step::Start { slot, role }),
        1 => Just(Step::Publish),
        2 => Just(Step::FailOver),
        2 => Just(Step::RestartAgent),
        1 => Just(Step::ExceedReturnTime),
    ]
}

proptest! {
    #[test]
    fn agent_keeps_healthy_tasks_and_admits_no_other_role(
        (backup, present) in backup_and_present(),
        steps in prop::collection::vec(step(), 1..30),
    ) {
        let mut world = World::restored(backup, present);
        for step in &steps {
            world.apply(step);
            for slot in 0..SLOTS {
                world.check(slot);
            }
        }
    }
}
