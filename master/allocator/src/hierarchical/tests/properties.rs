//! Checks random event sequences against the reference implementation and the invariants.

use proptest::collection::vec;
use proptest::prelude::*;

use super::reference::Reference;
use super::*;
use crate::Demand;

const ROLES: [&str; 6] = ["a", "a/x", "a/x/deep", "a/y", "b", "c"];

/// A test event. Indexes wrap around the existing items, so that every sequence is valid.
#[derive(Clone, Debug)]
enum Event {
    AddAgent {
        cpus: u32,
        mem: u32,
    },
    RemoveAgent(usize),
    Resize {
        agent: usize,
        cpus: u32,
        mem: u32,
    },
    Active {
        agent: usize,
        active: bool,
    },
    AddFramework {
        framework: usize,
        roles: Vec<usize>,
    },
    UpdateFramework {
        framework: usize,
        roles: Vec<usize>,
    },
    RemoveFramework(usize),
    Connected {
        framework: usize,
        connected: bool,
    },
    Suppress(usize),
    Revive(usize),
    /// States one demand for each number of CPUs, in all roles of the framework.
    Demand {
        framework: usize,
        cpus: Vec<u32>,
        is_limited: bool,
    },
    Weight {
        role: usize,
        weight: u32,
    },
    Recover {
        allocation: usize,
        all: bool,
        refuse_ms: Option<u64>,
    },
    /// Reserves or unreserves part of an allocation.
    ConvertAllocated {
        allocation: usize,
        unreserve: bool,
    },
    /// Reserves or unreserves free resources for a role.
    ConvertFree {
        agent: usize,
        role: usize,
        unreserve: bool,
    },
    Wait {
        ms: u64,
    },
}

/// Picks any sorter, because the properties must hold for all sorters.
pub(super) fn sorter() -> impl Strategy<Value = Sorter> {
    prop_oneof![Just(Sorter::Fair), Just(Sorter::Random), Just(Sorter::Priority)]
}

fn plain_event() -> impl Strategy<Value = Event> {
    let recover = |(allocation, all)| Event::Recover { allocation, all, refuse_ms: None };
    prop_oneof![
        4 => (1..9u32, 1..9u32).prop_map(|(cpus, mem)| Event::AddAgent { cpus, mem: mem * 64 }),
        2 => (0..6usize, vec(0..ROLES.len(), 1..3))
            .prop_map(|(framework, roles)| Event::AddFramework { framework, roles }),
        1 => (0..ROLES.len(), 1..5u32).prop_map(|(role, weight)| Event::Weight { role, weight }),
        6 => (any::<usize>(), any::<bool>()).prop_map(recover),
        4 => Just(Event::Wait { ms: 10 }),
    ]
}

fn event() -> impl Strategy<Value = Event> {
    let recover = |(allocation, all, refuse_ms)| Event::Recover { allocation, all, refuse_ms };
    let roles = || vec(0..ROLES.len(), 0..3);
    prop_oneof![
        6 => plain_event(),
        1 => any::<usize>().prop_map(Event::RemoveAgent),
        1 => (any::<usize>(), 1..9u32, 1..9u32)
            .prop_map(|(agent, cpus, mem)| Event::Resize { agent, cpus, mem: mem * 64 }),
        1 => (any::<usize>(), any::<bool>())
            .prop_map(|(agent, active)| Event::Active { agent, active }),
        1 => (0..6usize, roles())
            .prop_map(|(framework, roles)| Event::UpdateFramework { framework, roles }),
        1 => (0..6usize).prop_map(Event::RemoveFramework),
        1 => (0..6usize, any::<bool>())
            .prop_map(|(framework, connected)| Event::Connected { framework, connected }),
        1 => (0..6usize).prop_map(Event::Suppress),
        1 => (0..6usize).prop_map(Event::Revive),
        6 => (any::<usize>(), any::<bool>(), prop::option::of(0..2000u64)).prop_map(recover),
        3 => (0..1000u64).prop_map(|ms| Event::Wait { ms }),
    ]
}

/// Like `event`, but also generates events that reserve and unreserve resources.
fn event_or_operation() -> impl Strategy<Value = Event> {
    prop_oneof![
        6 => event(),
        3 => (any::<usize>(), any::<bool>())
            .prop_map(|(allocation, unreserve)| Event::ConvertAllocated { allocation, unreserve }),
        1 => (any::<usize>(), 0..ROLES.len(), any::<bool>())
            .prop_map(|(agent, role, unreserve)| Event::ConvertFree { agent, role, unreserve }),
    ]
}

/// Like `event`, but also generates demands, most of which limit the offers.
fn event_or_demand() -> impl Strategy<Value = Event> {
    let demand = |(framework, cpus, is_limited)| Event::Demand { framework, cpus, is_limited };
    prop_oneof![
        6 => event(),
        1 => (0..2usize).prop_map(Event::Revive),
        2 => (0..2usize, vec(1..9u32, 0..3), prop::bool::weighted(0.9)).prop_map(demand),
    ]
}

/// Returns a conversion that reserves one CPU for the role, or unreserves it if `unreserve` is set.
fn conversion(role: &str, unreserve: bool) -> Conversion {
    let dynamic = Reservation {
        role: role.into(),
        kind: ReservationKind::Dynamic,
        principal: None,
        labels: Default::default(),
    };

    let unreserved = cpus_mem(1, 0);
    let step = Conversion {
        converted: unreserved.push_reservation(&dynamic),
        consumed: unreserved,
        last_copy: false,
    };
    if unreserve { step.reversed() } else { step }
}

/// Applies test events to an allocator, and tracks allocations and decline filters separately to
/// check the allocator's results.
struct AllocatorHarness {
    allocator: HierarchicalAllocator,
    ms: u64,
    agents: Vec<(AgentId, Resources)>,
    agents_added: u32,
    allocations: Vec<Allocation>,
    refused: Vec<(Allocation, u64)>,
    log: Vec<String>,
}

fn options(roles: &[usize]) -> FrameworkOptions {
    in_roles(&Vec::from_iter(roles.iter().map(|role| ROLES[*role])))
}

fn id(framework: usize) -> FrameworkId {
    format!("f{framework}").into()
}

impl AllocatorHarness {
    fn new(sorter: Sorter) -> Self {
        AllocatorHarness {
            allocator: allocator_with_sorter(sorter),
            ms: 0,
            agents: Vec::new(),
            agents_added: 0,
            allocations: Vec::new(),
            refused: Vec::new(),
            log: Vec::new(),
        }
    }

    fn run_all(sorter: Sorter, events: &[Event]) -> Result<Self, TestCaseError> {
        let mut harness = AllocatorHarness::new(sorter);
        for event in events {
            harness.apply(event);
            harness.allocate()?;
        }
        Ok(harness)
    }

    fn apply(&mut self, event: &Event) {
        let now = at_ms(self.ms);
        let agents = self.agents.len().max(1);

        match event {
            Event::AddAgent { cpus, mem } => self.add_agent(cpus_mem(*cpus, *mem)),
            Event::RemoveAgent(index) if !self.agents.is_empty() => {
                let (id, _) = self.agents.remove(index % agents);
                self.allocator.remove_agent(&id);
                self.allocations.retain(|allocation| allocation.agent != id);
            }
            Event::Resize { agent, cpus, mem } if !self.agents.is_empty() => {
                let (id, total) = &mut self.agents[agent % agents];
                *total = cpus_mem(*cpus, *mem);
                self.allocator.update_agent(now, id, total.clone());
            }
            Event::Active { agent, active } if !self.agents.is_empty() => {
                let id = &self.agents[agent % agents].0;
                if *active {
                    self.allocator.activate_agent(now, id);
                } else {
                    self.allocator.deactivate_agent(id);
                }
            }
            Event::RemoveAgent(_) | Event::Resize { .. } | Event::Active { .. } => {}
            Event::AddFramework { framework, roles } => {
                self.allocator.add_framework(now, &id(*framework), options(roles));
                let options = options(roles);
                self.forget_filters(*framework, |role| !options.roles.contains(role));
            }
            Event::UpdateFramework { framework, roles } => {
                self.allocator.update_framework(now, &id(*framework), options(roles));
                let options = options(roles);
                self.forget_filters(*framework, |role| !options.roles.contains(role));
            }
            Event::RemoveFramework(framework) => {
                self.allocator.remove_framework(&id(*framework));
                self.forget_filters(*framework, |_| true);
            }
            Event::Connected { framework, connected: true } => {
                self.allocator.activate_framework(now, &id(*framework));
            }
            Event::Connected { framework, connected: false } => {
                self.allocator.deactivate_framework(&id(*framework));
                self.forget_filters(*framework, |_| true);
            }
            Event::Suppress(framework) => self.allocator.suppress(&id(*framework), &[]),
            Event::Revive(framework) => {
                self.allocator.revive(now, &id(*framework), &[]);
                self.forget_filters(*framework, |_| true);
            }
            Event::Demand { framework, cpus, is_limited } => {
                self.demand(&id(*framework), cpus, *is_limited);
                self.forget_filters(*framework, |_| true);
            }
            Event::Weight { role, weight } => {
                self.allocator.set_weight(now, ROLES[*role], f64::from(*weight));
            }
            Event::Recover { allocation, all, refuse_ms } => {
                self.recover(*allocation, *all, *refuse_ms);
            }
            Event::ConvertAllocated { allocation, unreserve } if !self.allocations.is_empty() => {
                self.convert_allocated(allocation % self.allocations.len(), *unreserve);
            }
            Event::ConvertFree { agent, role, unreserve } if !self.agents.is_empty() => {
                let (id, total) = &mut self.agents[agent % agents];
                let step = conversion(ROLES[*role], *unreserve);
                if self.allocator.convert_available(now, id, std::slice::from_ref(&step)).is_ok() {
                    *total = total.convert(&[step]).expect("the agent has the resource");
                }
            }
            Event::ConvertAllocated { .. } | Event::ConvertFree { .. } => {}
            Event::Wait { ms } => self.ms += ms,
        }
    }

    fn demand(&mut self, framework: &FrameworkId, cpus: &[u32], is_limited: bool) {
        let now = at_ms(self.ms);
        let demand = |cpus: &u32| Demand {
            quantities: cpus_mem(*cpus, 0).quantities(),
            max_offers: Some(1),
            ..Demand::default()
        };

        for role in ROLES {
            self.allocator.set_demands(now, framework, role, cpus.iter().map(demand).collect());
            self.allocator.limit_offers(now, framework, role, is_limited);
        }
    }

    /// Uses all offers, until the allocator has no more work.
    fn use_offers(&mut self) -> Result<(), TestCaseError> {
        loop {
            for Allocation { agent, resources, .. } in &self.allocations {
                self.allocator.offer_ended(at_ms(self.ms), agent, resources);
            }
            let Some(next) = self.allocator.poll_timeout() else { return Ok(()) };
            self.ms = self.ms.max(next.div_ceil(1_000_000));
            self.allocate()?;
        }
    }

    fn add_agent(&mut self, total: Resources) {
        let now = at_ms(self.ms);
        let id = AgentId::from(format!("s{}", self.agents_added));
        self.agents_added += 1;

        self.allocator.add_agent(now, &id, total.clone(), BTreeMap::new(), AgentOptions::default());
        self.agents.push((id, total));
    }

    /// Reserves or unreserves resources of the allocation at `index`.
    fn convert_allocated(&mut self, index: usize, unreserve: bool) {
        let now = at_ms(self.ms);
        let held = &mut self.allocations[index];
        let unallocated = conversion(&held.role, unreserve);
        let step = Conversion {
            consumed: unallocated.consumed.allocate(held.role.clone()),
            converted: unallocated.converted.allocate(held.role.clone()),
            last_copy: false,
        };

        let steps = std::slice::from_ref(&step);
        let allocator = &mut self.allocator;
        // Convert (reserve or unreserve) only if this allocation contains the resources
        // that `step` consumes. The allocator would also accept the call if the framework
        // held them through another allocation, but the test could then not update
        // `self.allocations`.
        let is_in_allocation = held.resources.convert(steps).is_ok();
        if is_in_allocation
            && allocator.convert_allocated(now, &held.framework, &held.agent, steps).is_ok()
        {
            held.resources =
                held.resources.convert(steps).expect("the allocation contains the resource");
            let mut agents = self.agents.iter_mut();
            let agent = agents.find(|(id, _)| *id == held.agent).expect("known");
            agent.1 = agent.1.convert(&[unallocated]).expect("the agent has the resource");
        }
    }

    fn recover(&mut self, allocation: usize, all: bool, refuse_ms: Option<u64>) {
        if self.allocations.is_empty() {
            return;
        }

        let index = allocation % self.allocations.len();
        let held = &mut self.allocations[index];
        let part = cpus_mem(1, 64).allocate(held.role.clone());
        let recovered = match held.resources.checked_sub(&part) {
            Some(rest) if !all => {
                held.resources = rest;
                part
            }
            _ => std::mem::take(&mut held.resources),
        };

        let released = Allocation { resources: recovered.clone(), ..held.clone() };
        self.allocations.retain(|allocation| !allocation.resources.is_empty());
        self.allocator.offer_ended(at_ms(self.ms), &released.agent, &recovered);
        let refuse_for = refuse_ms.map(Duration::from_millis);
        self.allocator.recover(
            at_ms(self.ms),
            &released.framework,
            &released.agent,
            &recovered,
            refuse_for,
        );

        if let Some(ms) = refuse_ms {
            let framework = self.allocator.frameworks.get(&released.framework);
            if framework.is_some_and(|f| f.active && f.options.roles.contains(&*released.role)) {
                self.refused.push((released, self.ms + ms.max(100)));
            }
        }
    }

    fn forget_filters(&mut self, framework: usize, matches_role: impl Fn(&str) -> bool) {
        let framework = id(framework);
        self.refused
            .retain(|(refused, _)| refused.framework != framework || !matches_role(&refused.role));
    }

    /// Runs a pass and checks that every allocation is allowed.
    fn allocate(&mut self) -> Result<(), TestCaseError> {
        let allocations = self.allocator.allocate(at_ms(self.ms));
        prop_assert_eq!(self.allocator.check_invariants(), Ok(()));

        for new in allocations {
            self.log.push(format!("{} {}", self.ms, line(&new)));

            let total = self.agents.iter().find(|(id, _)| *id == new.agent).map(|(_, total)| total);
            let before = self.allocations.iter().filter(|allocation| allocation.agent == new.agent);
            let before: Resources =
                before.map(|allocation| allocation.resources.unallocated()).sum();
            for (name, amount) in new.resources.quantities().iter() {
                let sum = before.quantities().get(name).saturating_add(amount);
                let total = total.map(|total| total.quantities().get(name)).unwrap_or_default();
                prop_assert!(sum <= total, "{name} of {}: {sum} of {total}", new.agent);
            }

            for (refused, until) in &self.refused {
                let same = (&refused.framework, &refused.role, &refused.agent)
                    == (&new.framework, &new.role, &new.agent);
                let blocked =
                    same && *until > self.ms && refused.resources.contains(&new.resources);
                prop_assert!(!blocked, "{} was refused until {until}", line(&new));
            }

            self.allocations.push(new);
        }
        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2048))]

    #[test]
    fn agrees_with_progressive_filling(events in vec(plain_event(), 1..60)) {
        let mut harness = AllocatorHarness::new(Sorter::Fair);
        let mut reference = Reference::default();
        let mut known = BTreeSet::new();

        for event in &events {
            // Skip adding a framework a second time, because that could remove it from a role. The
            // allocator would then reset the framework's allocation count, and the reference
            // implementation would not. That count breaks ties between equal shares, so their
            // results would differ.
            if let Event::AddFramework { framework, .. } = event
                && !known.insert(*framework)
            {
                continue;
            }

            let before = harness.allocations.clone();
            harness.apply(event);
            match event {
                Event::AddAgent { cpus, mem } => {
                    reference.add_agent(
                        &format!("s{}", harness.agents_added - 1),
                        cpus_mem(*cpus, *mem),
                    );
                }
                Event::AddFramework { framework, roles } => {
                    let framework = format!("f{framework}");
                    let roles = roles.iter().map(|role| ROLES[*role].to_owned());
                    reference.clients.extend(roles.map(|role| (role, framework.clone())));
                }
                Event::Weight { role, weight } => {
                    reference.weights.insert(ROLES[*role].to_owned(), *weight);
                }
                Event::Recover { allocation, .. } if !before.is_empty() => {
                    let affected = &before[allocation % before.len()];
                    let is_same_client = |other: &&Allocation| {
                        (&other.framework, &other.role, &other.agent)
                            == (&affected.framework, &affected.role, &affected.agent)
                    };
                    let sum = |allocations: &[Allocation]| -> Resources {
                        allocations
                            .iter()
                            .filter(is_same_client)
                            .map(|allocation| allocation.resources.unallocated())
                            .sum()
                    };

                    let recovered = sum(&before).checked_sub(&sum(&harness.allocations)).unwrap();
                    let role = &affected.role;
                    let framework = affected.framework.as_str();
                    reference.recover(role, framework, affected.agent.as_str(), &recovered);
                }
                _ => {}
            }

            if let Event::Wait { .. } = event {
                let from = harness.log.len();
                harness.allocate()?;

                let time = format!("{} ", harness.ms);
                // The allocator may visit agents in any order, but each agent must go to the same
                // framework as in the reference implementation.
                for line in &harness.log[from..] {
                    let line = line.trim_start_matches(&time);
                    let agent = line.split(' ').nth(2).unwrap_or_default();
                    let expected = reference.offer(agent);
                    prop_assert_eq!(Some(line), expected.as_deref());
                }
                prop_assert_eq!(reference.offer_all(), Vec::<String>::new());
            }
        }
    }
}

proptest! {
    #[test]
    fn never_offers_allocated_or_refused_resources(
        sorter in sorter(),
        events in vec(event(), 1..120),
    ) {
        AllocatorHarness::run_all(sorter, &events)?;
    }

    #[test]
    fn never_offers_converted_resources_twice(
        sorter in sorter(),
        events in vec(event_or_operation(), 1..120),
    ) {
        AllocatorHarness::run_all(sorter, &events)?;
    }

    #[test]
    fn the_same_history_gives_the_same_offers(sorter in sorter(), events in vec(event(), 1..80)) {
        prop_assert_eq!(
            AllocatorHarness::run_all(sorter, &events)?.log,
            AllocatorHarness::run_all(sorter, &events)?.log
        );
    }

    #[test]
    fn limited_offers_leave_no_agent_that_fits_a_demand(
        sizes in vec(1..9u32, 30..45),
        events in vec(event_or_demand(), 1..80),
    ) {
        let agents = sizes.into_iter().map(|cpus| Event::AddAgent { cpus, mem: 64 });
        let mut harness = AllocatorHarness::run_all(Sorter::Fair, &Vec::from_iter(agents))?;
        for framework in 0..2 {
            harness.apply(&Event::AddFramework { framework, roles: vec![framework] });
            harness.demand(&id(framework), &[], true);
        }

        // A further framework would take all agents at once.
        for event in events.iter().filter(|event| !matches!(event, Event::AddFramework { .. })) {
            harness.apply(event);
            harness.allocate()?;
        }
        harness.use_offers()?;

        let HierarchicalAllocator { tree, demands, agents, .. } = &harness.allocator;
        let waiting = tree.clients().filter(|client| tree.is_live(*client));
        for (_, wait) in waiting.flat_map(|client| demands.of(client)) {
            for (_, agent) in agents.iter().filter(|(_, agent)| agent.active) {
                prop_assert!(!agent.has_room_for(&wait.demand), "{} was left out", agent.id);
            }
        }
    }

    /// Once all decline filters have expired, every resource that can be offered is offered.
    #[test]
    fn eventually_offers_all_free_resources(sorter in sorter(), events in vec(event(), 1..80)) {
        let mut harness = AllocatorHarness::run_all(sorter, &events)?;
        harness.apply(&Event::AddFramework { framework: 0, roles: vec![0] });
        while let Some(next) = harness.allocator.poll_timeout() {
            harness.ms = harness.ms.max(next.div_ceil(1_000_000));
            harness.allocate()?;
        }
        prop_assert!(harness.allocator.work_queue.has_no_candidates(), "{:?}", harness.log);
    }
}
