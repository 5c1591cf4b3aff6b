//! The allocator's time per offer under an allocation policy. In each simulated second, every agent
//! is offered and declined once.
//!
//! The cluster has 10,000 agents. The policy stays, or changes 1,000 weights a second.

use std::hint::black_box;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use mezzo_master_allocator::{Allocator, Policy};
use mezzo_proto::plugin::v1::AllocationPolicy;

use super::REFERENCE;
use crate::allocator::fixture::{Fixture, machine};
use crate::result::{Goal, Measurement, Samples};

const AGENTS: usize = 10_000;
const ROLES: usize = 1_000;
const SECONDS_PER_ROUND: usize = 4;

#[derive(Clone, Copy, PartialEq)]
enum Plugin {
    Absent,
    /// Has sent one policy. The master still computes the usage.
    Hanging,
    /// Changes the weights of all roles each second.
    Changing,
}

pub(super) fn measure(rounds: usize, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    for (name, plugin) in
        [("plugins/policy-hanging", Plugin::Hanging), ("plugins/policy-changing", Plugin::Changing)]
    {
        let mut with = cluster()?;
        let mut without = cluster()?;
        let mut samples = Samples::default();
        with.allocator.set_policy(with.now(), policy(0)?);
        for _ in 0..rounds {
            samples.with.push(microseconds_per_offer(&mut with, plugin)?);
            samples.without.push(microseconds_per_offer(&mut without, Plugin::Absent)?);
        }

        let subject = format!("µs per offer, with {AGENTS} agents and {ROLES} weighted roles");
        report(samples.ratio(name, Goal::AtMost(1.1), &subject, REFERENCE)?);
    }
    Ok(())
}

fn role(index: usize) -> String {
    format!("role-{index}")
}

fn weights(second: usize) -> impl Iterator<Item = (String, f64)> {
    (0..ROLES).map(move |index| (role(index), (1 + (index + second) % SECONDS_PER_ROUND) as f64))
}

fn policy(second: usize) -> Result<Policy> {
    let mut policy =
        AllocationPolicy { role_weights: weights(second).collect(), ..Default::default() };
    policy.valid_for.get_or_insert_default().seconds = 3600;
    Ok(Policy::from_proto(policy)?)
}

/// The operator's weights equal those of the first policy, so that all clusters do the same sorting
/// work.
fn cluster() -> Result<Fixture> {
    let mut fixture = Fixture::new(ROLES, role);
    let machine = machine()?;
    fixture.add_agents(AGENTS, |_| machine.clone());
    for (role, weight) in weights(0) {
        fixture.allocator.set_weight(fixture.now(), &role, weight);
    }
    Ok(fixture)
}

fn microseconds_per_offer(fixture: &mut Fixture, plugin: Plugin) -> Result<f64> {
    let mut time = Duration::ZERO;
    for second in 1..=SECONDS_PER_ROUND {
        fixture.advance(Duration::from_secs(1));
        // The master validates a policy outside the allocator's thread.
        let policy = if plugin == Plugin::Changing { Some(policy(second)?) } else { None };

        let begin = Instant::now();
        let (offers, _) = fixture.cycle();
        if plugin != Plugin::Absent {
            black_box(fixture.allocator.usage());
        }
        if let Some(policy) = policy {
            fixture.allocator.set_policy(fixture.now(), policy);
        }
        fixture.decline(&offers, None);
        time += begin.elapsed();

        ensure!(offers.len() == AGENTS, "only {} agents were offered", offers.len());
    }
    Ok(time.as_secs_f64() * 1e6 / (SECONDS_PER_ROUND * AGENTS) as f64)
}
