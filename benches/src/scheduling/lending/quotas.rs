//! The cost of pools, nested quotas and preemption in the allocator.

use std::time::Duration;

use anyhow::{Result, ensure};
use mezzo_master_allocator::{
    Allocator, AllocatorConfig, Capabilities, FrameworkOptions, HierarchicalAllocator, Quota,
};
use mezzo_types::{ResourceName, Resources, Scalar};

use super::Rounds;
use crate::allocator::fixture::{Fixture, machine};
use crate::launch::Sizes;
use crate::result::{Goal, Measurement};

/// Number of sub-roles of each role, on three levels.
const BRANCHES: u32 = 5;

#[derive(Clone, Copy, PartialEq)]
enum Setup {
    /// Only the top-level roles have quotas.
    Flat,
    /// Like `Flat`, but preemption is on and the frameworks would borrow.
    Unused,
    /// Like `Unused`, but all roles have quotas and all agents lend.
    Nested,
}

pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let agents = if sizes.quick { 1_000 } else { 10_000 };
    for (name, setup, goal, features) in [
        ("scheduling/nested-quota", Setup::Nested, 3.0, "pools and three levels of quotas"),
        (
            "scheduling/unused-features",
            Setup::Unused,
            1.05,
            "borrowing and preemption enabled but unused",
        ),
    ] {
        let mut measured = fixture(setup, agents)?;
        let mut flat = fixture(Setup::Flat, agents)?;
        let mut times = Rounds::default();
        for _ in 0..sizes.batches {
            times.add(cycle_ms(&mut measured)?, cycle_ms(&mut flat)?);
        }

        let note = format!(
            "one allocation cycle over {agents} agents with {features}, and with top-level quotas only"
        );
        report(times.ratio(name, Goal::AtMost(goal), "ms", &note)?);
    }
    Ok(())
}

fn fixture(setup: Setup, agents: u32) -> Result<Fixture> {
    let mut fixture = Fixture::new(0, |_| String::new());
    let now = fixture.now();
    let machine = machine()?;
    let is_enabled = setup != Setup::Flat;
    let preempt_after = is_enabled.then_some(Duration::from_secs(30));
    fixture.allocator =
        HierarchicalAllocator::new(AllocatorConfig { preempt_after, ..AllocatorConfig::default() });

    let mut roles = Vec::from_iter((0..BRANCHES).map(|index| format!("r{index}")));
    for level in 1..=3 {
        if level > 1 {
            roles = roles
                .iter()
                .flat_map(|role| (0..BRANCHES).map(move |index| format!("{role}/r{index}")))
                .collect();
        }
        if level > 1 && setup != Setup::Nested {
            continue;
        }

        // Each role is guaranteed half of its share of the 24 CPUs per agent, and limited to twice
        // that share.
        let cpus = |per_agent: u32| {
            [(ResourceName::CPUS, Scalar::from_units(per_agent * agents / BRANCHES.pow(level)))]
        };
        for role in &roles {
            let quota = Quota {
                guarantees: cpus(12).into_iter().collect(),
                limits: cpus(48).into(),
                preemptible: is_enabled,
            };
            fixture.allocator.set_quota(now, role, quota);
        }
    }

    for (index, role) in roles.into_iter().enumerate() {
        let capabilities = Capabilities { revocable: is_enabled, ..Capabilities::default() };
        let options =
            FrameworkOptions { roles: [role].into(), capabilities, ..FrameworkOptions::default() };
        fixture.allocator.add_framework(now, &format!("f{index}").into(), options);
    }

    fixture.add_agents(agents as usize, |_| machine.clone());
    let pool = Resources::parse("cpus:24;mem:4096", "*")?.map(|resource| resource.revocable = true);
    if setup == Setup::Nested {
        for agent in &fixture.agents {
            fixture.allocator.set_revocable(now, agent, pool.clone());
        }
    }
    Ok(fixture)
}

fn cycle_ms(fixture: &mut Fixture) -> Result<f64> {
    let (offers, time) = fixture.cycle();
    ensure!(offers.len() >= fixture.agents.len(), "only {} agents were offered", offers.len());
    fixture.decline(&offers, None);
    Ok(time.as_secs_f64() * 1e3)
}
