//! `allocator`: measures the allocator alone, on one thread, with thousands of agents.
//!
//! The cluster sizes come from Mesos' `HierarchicalAllocator_BENCHMARK_Test`. The notes of the
//! results quote Mesos' published times, which were measured on other hardware. `baseline` is a
//! minimal DRF allocator that is measured in the same round.
//!
//! - `cycle-AxF`: one cycle offers A free agents to F frameworks.
//! - `declined-AxF`: the same, while filters that never expire accumulate after each cycle.
//! - `labels`, `volumes`: each agent has a reservation with its own label, or a persistent volume.
//! - `quota-N`: N agents and N roles with quotas, as in Mesos' `LargeAndSmallQuota`.
//! - `freed`, `idle`, `revived`: among 50,000 agents, one task ends, nothing changes, or one
//!   framework revives its offers.
//!
//! Two things keep the allocator fast. Identical agents and their offers share one description of
//! their resources. And frameworks and roles stay sorted by share, so an allocation re-sorts only
//! its framework, that framework's role and the role's parents.

mod baseline;
pub mod fixture;
mod growth;
mod mix;
pub mod plot;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use mezzo_master_allocator::{Allocation, Allocator, Quota};
use mezzo_types::{Reservation, ReservationKind, Resources};

use self::baseline::BaselineAllocator;
use self::fixture::{Fixture, machine};
use crate::conditions::Conditions;
use crate::counters::resident_kib;
use crate::launch::Sizes;
use crate::result::{Baseline, Goal, Measurement, Times, median};

/// Goal for the cycle time, as a multiple of the baseline allocator's time.
const GOAL_RATIO: f64 = 6.0;

/// Cluster sizes to measure: number of agents, number of frameworks, and the cycle time that Mesos
/// published.
const GRID: [(usize, usize, &str); 7] = [
    (1_000, 1, "no published Mesos figure"),
    (1_000, 100, "published for Mesos 1.7, on other hardware: about 100 ms"),
    (10_000, 1_000, "published for Mesos 1.9, on other hardware: 1060 ms"),
    (10_000, 3_000, "published for Mesos 1.9, on other hardware: 2600 ms"),
    (20_000, 2_000, "published for Mesos 1.8, on other hardware: 3800 ms"),
    (50_000, 1_000, "no published Mesos figure"),
    (50_000, 6_000, "no published Mesos figure"),
];

/// A decline filter that outlasts the benchmark.
const LONG_FILTER: Duration = Duration::from_secs(1 << 24);

/// # Errors
/// The number of offers does not match the cluster size.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    // Run `events` first, because it measures the growth of resident memory. After other
    // measurements it would reuse their freed memory and report too little.
    let (agents, frameworks) = if sizes.quick { (5_000, 100) } else { (50_000, 1_000) };
    events(sizes, agents, frameworks, report)?;

    let grid = if sizes.quick { &GRID[..3] } else { &GRID[..] };
    for (agents, frameworks, published) in grid {
        cycles(sizes, *agents, *frameworks, published, report)?;
    }
    unique_resources(sizes, report)?;
    quotas(sizes, report)?;
    workload_mix(report)?;

    // The published plot shows the times of a release build.
    let is_release = std::env::var("MEZZO_BENCH_PROFILE").is_ok_and(|profile| profile == "release");
    if is_release && !sizes.quick { growth::draw() } else { Ok(()) }
}

/// Compares the utilisation of dynamic sharing and static partitioning.
fn workload_mix(report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let conditions = Conditions::now()?;
    let (shared, partitioned) = mix::draw()?;

    report(Measurement {
        name: "allocator/mix",
        value: shared.utilisation * 100.0,
        unit: "%",
        goal: None,
        baseline: Some(Baseline {
            value: partitioned.utilisation * 100.0,
            ratio: shared.utilisation / partitioned.utilisation,
        }),
        conditions,
        note: format!(
            "share of CPU cores in use in a simulated cluster of four frameworks with different \
             workloads; baseline: each framework owns a fixed quarter of the cluster; tasks wait \
             {:.0} s on average to start, and {:.0} s in the baseline",
            shared.wait, partitioned.wait
        ),
    });
    Ok(())
}

/// Measures a cycle that offers all agents, without and then with decline filters.
fn cycles(
    sizes: &Sizes,
    agents: usize,
    frameworks: usize,
    published: &str,
    report: &mut dyn FnMut(Measurement),
) -> Result<()> {
    let conditions = Conditions::now()?;
    let mut fixture = Fixture::new(frameworks, |_| "role".to_owned());
    let machine = machine()?;
    fixture.add_agents(agents, |_| machine.clone());
    let mut baseline_allocator = BaselineAllocator::new(agents, frameworks);

    let mut times = Vec::new();
    let mut baseline_times = Vec::new();
    for _ in 0..sizes.batches {
        baseline_times.push(ms(baseline_allocator.cycle()));
        times.extend(rounds(&mut fixture, 1, None)?);
    }

    let baseline = Baseline::paired(&times, &baseline_times);
    report(Measurement {
        name: format!("allocator/cycle-{agents}x{frameworks}").leak(),
        value: median(&times),
        unit: "ms",
        goal: Some(Goal::AtMost(rounded(GOAL_RATIO * baseline.value))),
        note: format!(
            "one allocation cycle that offers {agents} free agents to {frameworks} framework{}, \
             median of {} rounds; {published}",
            plural(frameworks),
            times.len()
        ),
        baseline: Some(baseline),
        conditions: conditions.clone(),
    });

    declines(sizes, &mut fixture, agents, frameworks, conditions, report)
}

/// Measures allocation cycles while decline filters pile up. Frameworks decline every offer
/// permanently, so each cycle must offer each agent to a framework that has not declined it yet.
fn declines(
    sizes: &Sizes,
    fixture: &mut Fixture,
    agents: usize,
    frameworks: usize,
    conditions: Conditions,
    report: &mut dyn FnMut(Measurement),
) -> Result<()> {
    let times = rounds(fixture, sizes.batches.min(frameworks), Some(LONG_FILTER))?;
    let name = format!("allocator/declined-{agents}x{frameworks}").leak();
    let note = format!(
        "one allocation cycle, median of {} round{}; after each round the frameworks decline their \
         offers permanently, so decline filters accumulate",
        times.len(),
        plural(times.len())
    );
    report(time_measurement(name, &times, conditions, note));
    Ok(())
}

/// Runs `count` allocation cycles and returns their times in milliseconds. Each cycle must make one
/// offer per agent. All offers are then declined, with a filter of duration `refuse` if that is
/// set.
fn rounds(fixture: &mut Fixture, count: usize, refuse: Option<Duration>) -> Result<Vec<f64>> {
    let mut times = Vec::new();
    for _ in 0..count {
        let (offers, time) = fixture.cycle();
        let agents = fixture.agents.len();
        ensure!(
            offers.len() == agents,
            "expected one offer for each of {agents} agents, got {}",
            offers.len()
        );

        fixture.decline(&offers, refuse);
        times.push(ms(time));
    }
    Ok(times)
}

/// Builds a measurement without a goal.
fn time_measurement(
    name: &'static str,
    times: &[f64],
    conditions: Conditions,
    note: String,
) -> Measurement {
    let value = median(times);
    Measurement { name, value, unit: "ms", goal: None, baseline: None, conditions, note }
}

/// Measures the allocator's memory in a large, fully allocated cluster, and its time to react to a
/// single change, such as a task that ends or a framework that revives offers.
fn events(
    sizes: &Sizes,
    agents: usize,
    frameworks: usize,
    report: &mut dyn FnMut(Measurement),
) -> Result<()> {
    let conditions = Conditions::now()?;
    let before = resident_kib(nix::unistd::getpid().as_raw())?;
    let machine = machine()?;
    let mut fixture = Fixture::new(frameworks, |_| "role".to_owned());
    fixture.add_agents(agents, |_| machine.clone());
    let (offers, _) = fixture.cycle();
    let memory = resident_kib(nix::unistd::getpid().as_raw())? - before;

    let mut add_measurement = |name, unit, goal, (value, note)| {
        let conditions = conditions.clone();
        report(Measurement {
            name,
            value,
            unit,
            goal: Some(Goal::AtMost(goal)),
            baseline: None,
            conditions,
            note,
        });
    };
    let note = format!(
        "resident memory of the allocator with {agents} agents, all in use, and {frameworks} \
         frameworks, minus that of an empty allocator"
    );
    add_measurement("allocator/memory", "KiB/agent", 20.0, (memory / agents as f64, note));
    add_measurement("allocator/idle", "us", 10.0, idle_cycle_us(&mut fixture, sizes));
    add_measurement("allocator/freed", "us", 50.0, task_end_us(&mut fixture, sizes, &offers)?);
    add_measurement("allocator/revived", "ms", 1000.0, revive_ms(&mut fixture, sizes, &machine)?);
    Ok(())
}

/// Measures an allocation cycle without changes. Returns the median and its description.
fn idle_cycle_us(fixture: &mut Fixture, sizes: &Sizes) -> (f64, String) {
    let agents = fixture.agents.len();
    let now = fixture.now();
    let idle = (0..sizes.rounds * 10).map(|_| {
        let begin = Instant::now();
        std::hint::black_box(fixture.allocator.allocate(now));
        begin.elapsed()
    });
    let idle = Times::from_iter(idle);

    let note = format!(
        "one allocation cycle over {agents} agents when nothing has changed, median; longest {:.1} \
         us",
        idle.quantile_ms(1.0) * 1e3
    );
    (idle.quantile_ms(0.5) * 1e3, note)
}

/// Ends one task at a time, and measures how long the allocator takes to offer the freed resources.
/// Returns the median and its description.
fn task_end_us(
    fixture: &mut Fixture,
    sizes: &Sizes,
    offers: &[Allocation],
) -> Result<(f64, String)> {
    let agents = fixture.agents.len();
    let task_resources = Resources::parse("cpus:1;mem:128", "*")?.allocate("role");

    let mut freed = Times::default();
    for offer in offers.iter().step_by(offers.len() / sizes.rounds.min(offers.len())) {
        let task = Allocation { resources: task_resources.clone(), ..offer.clone() };
        let begin = Instant::now();
        fixture.decline(std::slice::from_ref(&task), None);
        let (offers, _) = fixture.cycle();
        freed.add(begin.elapsed());
        ensure!(offers.len() == 1, "expected one offer after a task ended, got {}", offers.len());
    }

    let note = format!(
        "time from the end of one task in a cluster of {agents} agents until its resources are \
         offered, median of {} tasks; 99th percentile {:.1} us",
        freed.len(),
        freed.quantile_ms(0.99) * 1e3
    );
    Ok((freed.quantile_ms(0.5) * 1e3, note))
}

/// Revives one framework at a time in a free cluster, and measures the time until its offers are
/// ready. Returns the median and its description.
fn revive_ms(fixture: &mut Fixture, sizes: &Sizes, machine: &Resources) -> Result<(f64, String)> {
    let agents = fixture.agents.len();
    let frameworks = fixture.frameworks.len();

    for framework in &fixture.frameworks {
        fixture.allocator.suppress(framework, &[]);
    }
    for agent in fixture.agents.clone() {
        fixture.reset_agent(&agent, machine.clone());
    }

    let mut revived = Times::default();
    for framework in fixture.frameworks.clone().into_iter().take(sizes.batches) {
        let begin = Instant::now();
        fixture.allocator.revive(fixture.now(), &framework, &[]);
        let (offers, _) = fixture.cycle();
        revived.add(begin.elapsed());
        ensure!(
            offers.len() == agents,
            "expected one offer for each of {agents} agents, got {}",
            offers.len()
        );

        fixture.allocator.suppress(&framework, &[]);
        fixture.decline(&offers, None);
    }

    let note = format!(
        "time from REVIVE by one of {frameworks} frameworks until it is offered all {agents} free \
         agents, median of {} calls",
        revived.len()
    );
    Ok((revived.quantile_ms(0.5), note))
}

/// Measures allocation cycles in a cluster where every agent has a unique reservation label or
/// persistent volume.
fn unique_resources(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let (agents, frameworks) = if sizes.quick { (1_000, 100) } else { (10_000, 1_000) };
    let machine = machine()?;
    let labelled = |agent: usize| {
        let labels = mezzo_types::Labels::new([("agent".to_owned(), Some(agent.to_string()))]);
        let kind = ReservationKind::Dynamic;
        let reservation = Reservation { role: "role".into(), kind, principal: None, labels };
        let part = Resources::parse("cpus:12;mem:2048", "*").unwrap_or_default();
        machine.checked_sub(&part).unwrap_or_default() + part.push_reservation(&reservation)
    };

    let volumes = |agent: usize| {
        let json = format!(
            r#"[{{"name":"disk","type":"SCALAR","scalar":{{"value":1024}},"reservations":[{{"type":"DYNAMIC","role":"role"}}],
               "disk":{{"persistence":{{"id":"v{agent}"}},"volume":{{"container_path":"data","mode":"RW"}}}}}}]"#
        );
        machine.clone() + Resources::parse(&json, "*").unwrap_or_default()
    };

    type Kind<'a> = (&'static str, &'a dyn Fn(usize) -> Resources, &'static str);
    let labels: Kind = ("allocator/labels", &labelled, "a uniquely labelled reservation");
    let volumes: Kind = ("allocator/volumes", &volumes, "a persistent volume");

    for (name, total, description) in [labels, volumes] {
        let conditions = Conditions::now()?;
        let mut fixture = Fixture::new(frameworks, |_| "role".to_owned());
        fixture.add_agents(agents, total);
        let times = rounds(&mut fixture, sizes.batches, None)?;

        let note = format!(
            "one allocation cycle over {agents} agents, each with {description}, and {frameworks} \
             frameworks, median of {} rounds",
            times.len()
        );
        report(time_measurement(name, &times, conditions, note));
    }
    Ok(())
}

/// Measures allocation cycles with quotas, modelled on Mesos' benchmark `LargeAndSmallQuota`. The
/// cluster has one agent per role. Every tenth role has a quota of five machines; the other roles
/// have a quota of one machine.
fn quotas(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let cases = [
        (30, "allocator/quota-30", "no published Mesos figure"),
        (300, "allocator/quota-300", "no published Mesos figure"),
        (
            3_000,
            "allocator/quota-3000",
            "published for Mesos 1.9, on other hardware: 15300 ms, and 12900 ms for a cycle that \
             allocates nothing",
        ),
    ];

    for (roles, name, published) in if sizes.quick { &cases[..2] } else { &cases[..] } {
        let conditions = Conditions::now()?;
        let machine = machine()?;

        let mut times = Vec::new();
        let mut offer_count = 0;
        let mut idle = Duration::ZERO;
        for _ in 0..sizes.batches.min(5) {
            let mut fixture = Fixture::new(*roles, |role| format!("role{role}"));
            for role in 0..*roles {
                let machines = if role % 10 == 0 { 5 } else { 1 };
                let amounts = machine.quantities();
                let mut guarantees = mezzo_types::Quantities::new();
                for _ in 0..machines {
                    guarantees.add_all(&amounts);
                }

                let limits = BTreeMap::from_iter(
                    guarantees.iter().map(|(name, amount)| (name.clone(), amount)),
                );
                fixture.allocator.set_quota(
                    fixture.now(),
                    &format!("role{role}"),
                    Quota { guarantees, limits, preemptible: false },
                );
            }

            fixture.add_agents(*roles, |_| machine.clone());
            let (offers, time) = fixture.cycle();
            offer_count = offers.len();
            times.push(ms(time));
            idle = fixture.cycle_now().1;
        }

        let note = format!(
            "one allocation cycle that makes {offer_count} offers, with {roles} agents and {roles} \
             roles that each have a quota; median of {} rounds; the next cycle, with nothing left \
             to offer, takes {:.1} us; {published}",
            times.len(),
            idle.as_secs_f64() * 1e6
        );
        report(time_measurement(name, &times, conditions, note));
    }
    Ok(())
}

/// Returns the plural ending for a noun that follows `count`.
fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

fn rounded(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}
