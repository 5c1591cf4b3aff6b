//! Measures the agent's time from launch request to exec, compared with the hand-written container.

use anyhow::{Context, Result};
use mezzo_sdk::is_terminal;
use mezzo_tests_harness::{Cluster, http_get};

use super::{Driver, Sizes};
use crate::baseline::BaselineProcess;
use crate::conditions::Conditions;
use crate::result::{Baseline, Goal, Measurement, median};

/// Name of the agent's metric for the duration of its latest launch.
const LAUNCH_METRIC: &str = "containerizer/launch_ms";

pub(super) async fn measure(
    driver: &mut Driver,
    cluster: &Cluster,
    sizes: &Sizes,
) -> Result<Vec<Measurement>> {
    let conditions = Conditions::now()?;
    let mut agent_ms = Vec::new();
    let mut baseline_ms = Vec::new();
    let mut container = BaselineProcess::start("container")?;
    for _ in 0..sizes.rounds {
        let round = container.rounds(1)?;
        baseline_ms.extend(round.iter().map(|round| round.exec.as_secs_f64() * 1e3));

        let task = driver.task(&["true"]);
        driver.start(&task).await?;
        driver.wait_for_update(task.id(), is_terminal).await?;
        agent_ms.push(latest_launch_ms(cluster)?);
    }

    let baseline = Baseline::paired(&agent_ms, &baseline_ms);
    Ok(vec![Measurement {
        name: "launch/request-to-exec",
        value: baseline.ratio,
        unit: "x floor",
        goal: Some(Goal::AtMost(2.0)),
        conditions,
        note: format!(
            "the agent's launch time divided by the floor's, median of {} rounds with one launch each; the agent takes \
             {:.3} ms from the launch request to the start of the task's command; the floor, a minimal hand-written \
             container, takes {:.3} ms",
            sizes.rounds,
            median(&agent_ms),
            baseline.value,
        ),
        baseline: None,
    }])
}

fn latest_launch_ms(cluster: &Cluster) -> Result<f64> {
    let text = http_get(cluster.agent_address(), "/metrics/snapshot")?;
    let snapshot: serde_json::Value =
        serde_json::from_str(&text).context("the agent's metrics are not valid JSON")?;
    snapshot[LAUNCH_METRIC]
        .as_f64()
        .with_context(|| format!("the agent does not report {LAUNCH_METRIC}"))
}
