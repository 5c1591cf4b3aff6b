//! The fixture for the allocator benchmarks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use mezzo_master_allocator::{
    AgentOptions, Allocation, Allocator, AllocatorConfig, FrameworkOptions, HierarchicalAllocator,
};
use mezzo_types::{AgentId, FrameworkId, Now, Resources};

/// Resources per agent, as in Mesos' allocator benchmarks.
pub const MACHINE: &str = "cpus:24;mem:4096;disk:4096;ports:[31000-32000]";

/// An allocator with its agents, frameworks and a virtual clock.
pub struct Fixture {
    pub allocator: HierarchicalAllocator,
    pub agents: Vec<AgentId>,
    pub frameworks: Vec<FrameworkId>,
    now: Now,
}

impl Fixture {
    /// Creates a cluster without agents. Framework `i` has the role `role(i)`.
    pub fn new(frameworks: usize, role: impl Fn(usize) -> String) -> Self {
        let mut fixture = Fixture {
            allocator: HierarchicalAllocator::new(AllocatorConfig::default()),
            agents: Vec::new(),
            frameworks: (0..frameworks).map(|index| format!("cluster-{index:05}").into()).collect(),
            now: Now::default(),
        };

        for (index, framework) in fixture.frameworks.iter().enumerate() {
            let roles = BTreeSet::from([role(index)]);
            let options = FrameworkOptions { roles, ..FrameworkOptions::default() };
            fixture.allocator.add_framework(fixture.now, framework, options);
        }
        fixture
    }

    /// Adds agents. Agent `i` has the resources `total(i)`.
    pub fn add_agents(&mut self, agents: usize, total: impl Fn(usize) -> Resources) {
        for index in self.agents.len()..self.agents.len() + agents {
            let id = AgentId::from(format!("cluster-S{index}"));
            let options = AgentOptions::default();
            self.allocator.add_agent(self.now, &id, total(index), BTreeMap::new(), options);
            self.agents.push(id);
        }
    }

    /// Resets an agent in the allocator: afterwards it has the resources `total`, and none of them
    /// are allocated.
    pub fn reset_agent(&mut self, agent: &AgentId, total: Resources) {
        let options = AgentOptions::default();
        self.allocator.add_agent(self.now, agent, total, BTreeMap::new(), options);
    }

    /// Calls the allocator until it has no pending work, and returns the offers and the time spent.
    /// Advances the virtual clock to each allocator timeout instead of waiting for it.
    pub fn cycle(&mut self) -> (Vec<Allocation>, Duration) {
        let mut all_offers = Vec::new();
        let mut time = Duration::ZERO;
        loop {
            let due =
                self.allocator.poll_timeout().filter(|due| *due < self.now.mono_ns + HORIZON_NS);
            let Some(due) = due else { return (all_offers, time) };
            self.now.mono_ns = self.now.mono_ns.max(due);

            let begin = Instant::now();
            let offers = self.allocator.allocate(self.now);
            time += begin.elapsed();
            all_offers.extend(offers);
        }
    }

    /// Calls the allocator once, without advancing the virtual clock. Returns the offers and the
    /// time spent.
    pub fn cycle_now(&mut self) -> (Vec<Allocation>, Duration) {
        let begin = Instant::now();
        let offers = self.allocator.allocate(self.now);
        (offers, begin.elapsed())
    }

    pub fn advance(&mut self, duration: Duration) {
        self.now = self.now.advanced(duration);
    }

    /// Marks the resources of `task` as allocated to the task's framework, without an offer. The
    /// resources must be free.
    pub fn charge(&mut self, task: &Allocation) {
        self.allocator.charge(&task.framework, &task.agent, &task.resources);
    }

    /// Returns the resources of `offers` to the allocator, with a decline filter if `refuse` is
    /// set.
    pub fn decline(&mut self, offers: &[Allocation], refuse: Option<Duration>) {
        for Allocation { framework, agent, resources, .. } in offers {
            self.allocator.recover(self.now, framework, agent, resources, refuse);
        }
    }

    pub fn now(&self) -> Now {
        self.now
    }
}

/// Time horizon of `Fixture::cycle`. It does not advance the virtual clock to an allocator timeout
/// that is further away than this, such as the expiry of a long decline filter.
const HORIZON_NS: u64 = 60_000_000_000;

pub fn machine() -> Result<Resources> {
    let machine = Resources::parse(MACHINE, "*").context("cannot parse the machine's resources")?;
    ensure!(!machine.is_empty(), "the benchmark's agent has no resources");
    Ok(machine)
}
