//! Simulates four frameworks with different workloads on one cluster:
//! `benches/plots/allocator-mix.svg`.
//!
//! The workloads follow the Mesos paper (Hindman et al., NSDI 2011, §6.1): many small Hadoop jobs,
//! a few large Hadoop jobs, Spark bursts and fixed-size MPI jobs, on 96 four-core machines. Each
//! framework sometimes needs more than a quarter of the cluster and is sometimes idle. The baseline
//! is a static partition into quarters.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use mezzo_master_allocator::{Allocation, Allocator};
use mezzo_types::Resources;

use super::fixture::Fixture;
use super::plot::{self, Line};

const MACHINES: usize = 96;
const CORES: usize = 4;
const SECONDS: u64 = 1_600;
const NAMES: [&str; 4] = ["Hadoop, small jobs", "Hadoop, large jobs", "Spark", "MPI"];

/// A periodic job. It first arrives at second `first`, and then every `period` seconds. Each time
/// it adds `tasks` single-core tasks that run for `length` seconds.
struct Workload {
    first: u64,
    period: u64,
    tasks: usize,
    length: u64,
}

const WORKLOADS: [Workload; 4] = [
    Workload { first: 0, period: 25, tasks: 90, length: 20 },
    Workload { first: 60, period: 700, tasks: 3_000, length: 60 },
    Workload { first: 120, period: 160, tasks: 700, length: 15 },
    Workload { first: 200, period: 400, tasks: 96, length: 250 },
];

/// The result of one sharing policy.
pub struct Outcome {
    /// Fraction of all core-seconds that were used.
    pub utilisation: f64,
    /// Seconds that a task waited, on average.
    pub wait: f64,
}

/// Draws the plot. Returns the outcomes of dynamic sharing and of static partitioning.
///
/// # Errors
/// The plot cannot be written.
pub fn draw() -> Result<(Outcome, Outcome)> {
    let mut lines =
        Vec::from_iter(NAMES.map(|name| Line { name: name.to_owned(), points: Vec::new() }));
    let shared = simulate_sharing(&mut lines)?;

    let quarter = 100.0 / NAMES.len() as f64;
    let points = vec![(0.0, quarter), (SECONDS as f64, quarter)];
    lines.push(Line { name: "static partition".to_owned(), points });
    plot::linear(
        "allocator-mix.svg",
        "Share of a cluster by four frameworks",
        ("seconds", "% of all cores"),
        &lines,
    )?;

    Ok((shared, simulate_partitioning()))
}

/// The arrival times of a framework's waiting tasks, in seconds.
#[derive(Default)]
struct Queue {
    waiting: std::collections::VecDeque<u64>,
}

impl Queue {
    fn arrive(&mut self, workload: &Workload, second: u64) {
        if second >= workload.first && (second - workload.first).is_multiple_of(workload.period) {
            self.waiting.extend(std::iter::repeat_n(second, workload.tasks));
        }
    }
}

/// Simulates dynamic sharing of the cluster. Each framework launches its waiting tasks on the
/// offers it receives, and declines the resources that it does not need.
fn simulate_sharing(lines: &mut [Line]) -> Result<Outcome> {
    let mut fixture = Fixture::new(NAMES.len(), |framework| format!("role{framework}"));
    let machine = Resources::parse(&format!("cpus:{CORES};mem:{}", CORES * 1024), "*")?;
    fixture.add_agents(MACHINES, |_| machine.clone());
    let core = Resources::parse("cpus:1;mem:1024", "*")?;

    let mut queues: [Queue; 4] = Default::default();
    let mut tasks_by_end_time = BTreeMap::<u64, Vec<(usize, Allocation)>>::new();
    let mut running = [0usize; 4];
    let mut used = 0u64;
    let mut waited = 0u64;
    let mut started = 0u64;

    for second in 0..SECONDS {
        fixture.advance(Duration::from_secs(1));
        for (framework, task) in tasks_by_end_time.remove(&second).unwrap_or_default() {
            running[framework] -= 1;
            fixture.decline(&[task], None);
        }

        for (framework, (queue, workload)) in queues.iter_mut().zip(&WORKLOADS).enumerate() {
            let idle = queue.waiting.is_empty();
            queue.arrive(workload, second);
            if idle && !queue.waiting.is_empty() {
                let id = fixture.frameworks[framework].clone();
                fixture.allocator.revive(fixture.now(), &id, &[]);
            }
        }

        loop {
            let (offers, _) = fixture.cycle_now();
            if offers.is_empty() {
                break;
            }

            for offer in offers {
                let framework = fixture.frameworks.iter().position(|id| *id == offer.framework);
                let framework =
                    framework.context("the allocator made an offer to an unknown framework")?;

                let task_resources = core.allocate(offer.role.clone());
                let mut rest = offer.resources.clone();
                let workload = &WORKLOADS[framework];
                while let Some(remaining) = rest.checked_sub(&task_resources)
                    && let Some(arrival) = queues[framework].waiting.pop_front()
                {
                    rest = remaining;
                    running[framework] += 1;
                    waited += second - arrival;
                    started += 1;
                    let task = Allocation { resources: task_resources.clone(), ..offer.clone() };
                    tasks_by_end_time
                        .entry(second + workload.length)
                        .or_default()
                        .push((framework, task));
                }

                if !rest.is_empty() {
                    let rest = Allocation { resources: rest, ..offer };
                    fixture.decline(&[rest], Some(Duration::from_secs(5)));
                }
            }
        }

        for (line, running) in lines.iter_mut().zip(running) {
            line.points.push((second as f64, percent(running)));
        }
        used += running.iter().sum::<usize>() as u64;
    }

    Ok(outcome(used, waited, started))
}

/// Simulates static partitioning, with a quarter of the cluster per framework.
fn simulate_partitioning() -> Outcome {
    let mut used = 0;
    let mut waited = 0;
    let mut started = 0;

    for workload in &WORKLOADS {
        let mut queue = Queue::default();
        let mut running = 0;
        let mut tasks_by_end_time = BTreeMap::<u64, usize>::new();
        for second in 0..SECONDS {
            running -= tasks_by_end_time.remove(&second).unwrap_or_default();
            queue.arrive(workload, second);
            while running < MACHINES * CORES / WORKLOADS.len()
                && let Some(arrival) = queue.waiting.pop_front()
            {
                running += 1;
                waited += second - arrival;
                started += 1;
                *tasks_by_end_time.entry(second + workload.length).or_default() += 1;
            }
            used += running as u64;
        }
    }

    outcome(used, waited, started)
}

fn outcome(used: u64, waited: u64, started: u64) -> Outcome {
    let core_seconds = (MACHINES * CORES) as f64 * SECONDS as f64;
    Outcome { utilisation: used as f64 / core_seconds, wait: waited as f64 / started.max(1) as f64 }
}

fn percent(cores: usize) -> f64 {
    100.0 * cores as f64 / (MACHINES * CORES) as f64
}
