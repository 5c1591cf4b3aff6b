//! Tests of the allocator: example tests, and property tests that compare it with a slow reference
//! implementation and check its invariants.

mod examples;
mod explain;
mod fairness;
mod hold_back;
mod limited_offers;
mod nested_quotas;
mod policy;
mod properties;
mod quotas;
mod reference;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_types::{
    AgentId, Conversion, FrameworkId, Labels, Now, Reservation, ReservationKind, Reservations,
    Resource, ResourceName, Resources, Scalar, Value,
};

use super::HierarchicalAllocator;
use crate::{
    AgentOptions, Allocation, Allocator, AllocatorConfig, Capabilities, FrameworkOptions, Sorter,
};

const MS: Duration = Duration::from_millis(1);

fn at_ms(ms: u64) -> Now {
    Now::default().advanced(MS * u32::try_from(ms).unwrap())
}

/// Returns resources with `cpus` CPUs and `mem` MB of memory, omitting zero amounts.
fn cpus_mem(cpus: u32, mem: u32) -> Resources {
    let amounts = [(ResourceName::CPUS, cpus), (ResourceName::MEM, mem)];
    amounts.into_iter().map(|(name, amount)| scalar(name, amount)).collect()
}

fn scalar(name: ResourceName, amount: u32) -> Resource {
    Resource::new(name, Value::Scalar(Scalar::from_units(amount)))
}

fn reserved(resources: Resources, role: &str) -> Resources {
    resources.map(|resource| resource.reservations = Reservations::static_for(role))
}

/// Returns one CPU that is reserved for `role` with 10,000 labels, about as many as a role may have
/// on an agent.
fn with_many_labels(role: &str) -> Resources {
    cpus_mem(1, 0).push_reservation(&Reservation {
        role: role.into(),
        kind: ReservationKind::Dynamic,
        principal: None,
        labels: Labels::new((0..10_000).map(|number| (number.to_string(), None))),
    })
}

fn in_roles(roles: &[&str]) -> FrameworkOptions {
    let roles = BTreeSet::from_iter(roles.iter().map(|role| role.to_string()));
    FrameworkOptions { roles, ..FrameworkOptions::default() }
}

fn allocator() -> HierarchicalAllocator {
    HierarchicalAllocator::new(AllocatorConfig::default())
}

/// Returns an allocator that uses `sorter` for both roles and frameworks.
fn allocator_with_sorter(sorter: Sorter) -> HierarchicalAllocator {
    let config =
        AllocatorConfig { roles: sorter, frameworks: sorter, ..AllocatorConfig::default() };
    HierarchicalAllocator::new(config)
}

fn add_agent(allocator: &mut HierarchicalAllocator, now: Now, id: &str, total: Resources) {
    allocator.add_agent(now, &id.into(), total, BTreeMap::new(), AgentOptions::default());
}

/// Runs a pass and returns one line per allocation: `framework role agent resources`.
fn allocate(allocator: &mut HierarchicalAllocator, now: Now) -> Vec<String> {
    let allocations = allocator.allocate(now);
    allocator.check_invariants().unwrap();
    allocations.iter().map(line).collect()
}

fn line(allocation: &Allocation) -> String {
    let Allocation { framework, role, agent, resources } = allocation;
    assert_eq!(*resources, resources.unallocated().allocate(role.clone()));
    format!("{framework} {role} {agent} {}", resources.unallocated())
}

fn recover(
    allocator: &mut HierarchicalAllocator,
    now: Now,
    framework: &str,
    agent: &str,
    resources: &Resources,
    refuse_for: Option<Duration>,
) {
    let framework = FrameworkId::from(framework);
    let agent = AgentId::from(agent);
    allocator.recover(now, &framework, &agent, resources, refuse_for);
}

fn with_capabilities(options: FrameworkOptions, capabilities: Capabilities) -> FrameworkOptions {
    FrameworkOptions { capabilities, ..options }
}
