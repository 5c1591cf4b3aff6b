//! Compares the master's CPU time per launch with that of another build
//! (`cargo xtask bench --against … api/scale`).
//!
//! The builds take turns, because even an idle cluster of this size would disturb the other
//! cluster. Both run under the light load: the cost of a launch depends on the rate, so both must
//! reach the same rate. Each master gets the simulated agents of its own build, because the agents
//! decide how many updates a task has.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::binary;

use super::{LIGHT_LOAD_CPU_ROW, PartialLoad, Size, measure_rate, populate};
use crate::api::Fixture;
use crate::conditions::Conditions;
use crate::result::{Baseline, Goal, Measurement};
use crate::simulators;

/// The index of the build in each turn. The symmetric order cancels a steady drift of the machine's
/// speed.
const TURNS: [usize; 4] = [0, 1, 1, 0];
/// The goal, as a share of the other build's CPU time.
const GOAL_RATIO: f64 = 2.0 / 3.0;

pub async fn measure(other: &Path, size: &Size) -> Result<Vec<Measurement>> {
    let simulator = other.with_file_name(simulators::PROGRAM);
    ensure!(simulator.exists(), "{} is missing; build it with that `mezzo`", simulator.display());

    let conditions = Conditions::now()?;
    let programs = [binary("mezzo")?, other.to_owned()];
    let agent_programs = [binary(simulators::PROGRAM)?, simulator];
    let mut costs = [Vec::new(), Vec::new()];
    let mut rates = Vec::new();
    for build in TURNS {
        let mut fixture = Fixture::start_program(&programs[build], Vec::new(), Vec::new())?;
        fixture.simulator = Some(agent_programs[build].clone());
        let turn = measure_turn(&mut fixture, size).await;
        let turn = turn.with_context(|| format!("logs: {}", fixture.logs()))?;
        eprintln!("  {}: {:.0} us/task", programs[build].display(), turn.cpu_us_per_task);
        costs[build].push(turn.cpu_us_per_task);
        rates.push(turn.started_per_second);
    }

    let [ours, theirs] = &costs;
    Ok(vec![Measurement {
        name: LIGHT_LOAD_CPU_ROW,
        value: mean(ours),
        unit: "us/task",
        goal: Some(Goal::AtMost((mean(theirs) * GOAL_RATIO).round())),
        baseline: Some(Baseline { value: mean(theirs), ratio: mean(ours) / mean(theirs) }),
        conditions,
        note: format!(
            "mean of {ours:.0?}; baseline: {theirs:.0?} with {}; launches/s in the turns: {rates:.0?}",
            other.display()
        ),
    }])
}

async fn measure_turn(fixture: &mut Fixture, size: &Size) -> Result<PartialLoad> {
    let mut load = populate(fixture, size).await?;
    measure_rate(&mut load, fixture.master_pid()?, size.light_load_per_second, size).await
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}
