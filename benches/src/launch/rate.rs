//! Measures completed tasks per second, compared with crun and with the minimal launch
//! implementations in `baseline`.

use anyhow::Result;

use super::{Driver, Sizes};
use crate::baseline::{BaselineProcess, Crun};
use crate::conditions::Conditions;
use crate::result::{Baseline, Goal, Measurement, median};

pub(super) async fn measure(driver: &mut Driver, sizes: &Sizes) -> Result<Vec<Measurement>> {
    let conditions = Conditions::now()?;
    let mut mezzo_rates = vec![];
    let mut spawn_rates = vec![];
    let mut container_rates = vec![];
    let mut crun_rates = vec![];
    let mut spawn = BaselineProcess::start("spawn")?;
    let mut container = BaselineProcess::start("container")?;
    let mut crun = Crun::start()?;

    for _ in 0..sizes.batches {
        let rounds = spawn.rounds(sizes.batch)?;
        let seconds: f64 = rounds.iter().map(|round| round.lifetime.as_secs_f64()).sum();
        spawn_rates.push(sizes.batch as f64 / seconds);

        let elapsed = driver.run_batch(&["true"], sizes.batch).await?;
        mezzo_rates.push(sizes.batch as f64 / elapsed.as_secs_f64());
        crun_rates.push(sizes.crun as f64 / crun.run(sizes.crun)?.as_secs_f64());

        let rounds = container.rounds(sizes.batch)?;
        let seconds: f64 = rounds.iter().map(|round| round.lifetime.as_secs_f64()).sum();
        container_rates.push(sizes.batch as f64 / seconds);
    }

    let value = median(&mezzo_rates);
    let row = |name, goal, baseline_rates: &[f64], note: String| Measurement {
        name,
        value,
        unit: "tasks/s",
        goal,
        baseline: Some(Baseline::paired(&mezzo_rates, baseline_rates)),
        conditions: conditions.clone(),
        note,
    };

    let worst = mezzo_rates.iter().copied().fold(f64::MAX, f64::min);
    let best = mezzo_rates.iter().copied().fold(0.0, f64::max);
    let processors = std::thread::available_parallelism()?;
    Ok(vec![
        row(
            "launch/rate",
            Some(Goal::AtLeast(300.0)),
            &spawn_rates,
            format!(
                "median of {} batches of {} `true` tasks, from the first ACCEPT to the last TASK_FINISHED, on \
                 {processors} CPUs; worst batch {:.0} tasks/s, best {:.0} tasks/s; baseline: sequential vfork, exec \
                 and wait, without isolation",
                sizes.batches, sizes.batch, worst, best,
            ),
        ),
        row(
            "launch/rate-by-hand",
            None,
            &container_rates,
            "as launch/rate; baseline: minimal hand-written containers, run sequentially"
                .to_owned(),
        ),
        row(
            "launch/rate-crun",
            None,
            &crun_rates,
            format!(
                "as launch/rate; baseline: {} sequential calls of `crun run` in each round",
                sizes.crun
            ),
        ),
    ])
}
