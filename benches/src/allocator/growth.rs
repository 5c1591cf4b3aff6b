//! Draws `benches/plots/allocator-growth.svg`, which plots two times against cluster size: an
//! allocation cycle that offers all agents, and the allocator's reaction to the end of one task.

use std::time::Instant;

use anyhow::{Result, ensure};
use mezzo_master_allocator::Allocation;
use mezzo_types::Resources;

use super::fixture::{Fixture, machine};
use super::plot::{self, Line};
use crate::result::{Times, median};

/// Number of agents while the plot varies the number of frameworks or roles. Likewise, `FRAMEWORKS`
/// is the number of frameworks while the plot varies the number of agents.
const AGENTS: usize = 5_000;
const FRAMEWORKS: usize = 500;
const SIZES: [usize; 7] = [50, 200, 800, 3_200, 12_800, 25_600, 51_200];
const CYCLES: usize = 5;
const EVENTS: usize = 400;

/// # Errors
/// The offers are not as expected, or the plot cannot be written.
pub fn draw() -> Result<()> {
    let mut lines = Vec::new();
    for dimension in ["agents", "frameworks", "roles"] {
        let mut cycles = Vec::new();
        let mut events = Vec::new();
        for size in SIZES {
            let (cycle, event) = measure(match dimension {
                "agents" => [size, FRAMEWORKS, 1],
                "frameworks" => [AGENTS, size, 1],
                _ => [AGENTS, size, size],
            })?;
            cycles.push((size as f64, cycle));
            events.push((size as f64, event));
        }
        lines.push(Line { name: format!("full cycle, by {dimension}"), points: cycles });
        lines.push(Line { name: format!("freed task to offer, by {dimension}"), points: events });
    }

    let title = format!("{AGENTS} agents, {FRAMEWORKS} frameworks, one role; one of these grows");
    plot::log_log(
        "allocator-growth.svg",
        &title,
        ("agents, frameworks or roles", "microseconds"),
        &lines,
    )
}

/// Returns two times in microseconds: the time of an allocation cycle that offers all agents, and
/// the time from the end of a task until its resources are offered.
fn measure([agents, frameworks, roles]: [usize; 3]) -> Result<(f64, f64)> {
    let machine = machine()?;
    let mut fixture = Fixture::new(frameworks, |index| format!("role{}", index % roles));
    fixture.add_agents(agents, |_| machine.clone());

    let mut cycles = Vec::new();
    let mut offers = Vec::new();
    for _ in 0..CYCLES {
        fixture.decline(&offers, None);
        let (cycle_offers, time) = fixture.cycle();
        ensure!(
            cycle_offers.len() == agents,
            "expected one offer for each of {agents} agents, got {}",
            cycle_offers.len()
        );
        offers = cycle_offers;
        cycles.push(time.as_secs_f64() * 1e6);
    }

    let task_resources = Resources::parse("cpus:1;mem:128", "*")?;
    let mut events = Times::default();
    for offer in offers.iter().cycle().take(EVENTS) {
        let resources = task_resources.allocate(offer.role.clone());
        let task = Allocation { resources, ..offer.clone() };

        let begin = Instant::now();
        fixture.decline(std::slice::from_ref(&task), None);
        let (new_offers, _) = fixture.cycle();
        events.add(begin.elapsed());
        ensure!(
            new_offers.len() == 1,
            "expected one offer after a task ended, got {}",
            new_offers.len()
        );

        // Give the resources back to the task's original framework, because a later iteration may
        // end the same task again.
        fixture.decline(&new_offers, None);
        fixture.charge(&task);
    }

    Ok((median(&cycles), events.quantile_ms(0.5) * 1e3))
}
