//! A new guarantee in a cluster that tasks of ten seconds have just filled.

use std::time::Instant;

use anyhow::Result;
use mezzo_tests_harness::{Cluster, Options};

use super::client::{Client, framework, task};
use super::{Rounds, figure, set_quota};
use crate::launch::Sizes;
use crate::result::{Goal, Measurement};
use crate::simulators::{SimulatorOptions, Simulators};

const SLOTS: usize = 20;

pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let agents = if sizes.quick { 100 } else { 1_000 };
    let runtime = tokio::runtime::Runtime::new()?;
    let mut pending = Vec::new();
    let mut victims = 0.0_f64;
    for _ in 0..sizes.batches {
        let master_flags = vec!["--preempt-after=100ms".to_owned()];
        let mut cluster = Cluster::prepare(Options { master_flags, ..Options::default() })?;
        cluster.start_master()?;
        let options =
            SimulatorOptions { agents, resources: "cpus:1;mem:64", ..SimulatorOptions::default() };
        let simulators = Simulators::start(cluster.address(), &options, cluster.directory())?;

        set_quota(&cluster, "batch", "--preemptible")?;
        let short = task(1.0, "sleep 10");
        let long = task(1.0, "sleep 1000");
        let batch = runtime.block_on(Client::launch(
            &cluster,
            framework("batch"),
            &short,
            Some(agents as usize),
        ))?;

        let begin = Instant::now();
        let guarantee = format!("--guarantee=cpus:{SLOTS}");
        set_quota(&cluster, "web", &guarantee)?;
        let demanding = framework("web").min_offer("web", long.demand());
        let web = runtime.block_on(Client::launch(&cluster, demanding, &long, Some(SLOTS)))?;
        let time = begin.elapsed();
        victims = victims.max(cluster.master_metric("master/containers_preempted")?);

        // The baseline states no demand, and so waits for the tasks to end. The next round starts
        // meanwhile.
        set_quota(&cluster, "patient", &guarantee)?;
        pending.push(runtime.spawn(async move {
            Client::launch(&cluster, framework("patient"), &long, Some(SLOTS)).await?;
            let baseline = begin.elapsed();
            tokio::task::block_in_place(|| drop((simulators, cluster, batch, web)));
            anyhow::Ok((time, baseline))
        }));
    }

    let mut times = Rounds::default();
    for round in pending {
        let (time, baseline) = runtime.block_on(round)??;
        times.add(time.as_secs_f64(), baseline.as_secs_f64());
    }

    let note = format!(
        "time until a new guarantee runs {SLOTS} tasks among {agents} full agents, with and without preemption"
    );
    report(times.ratio("scheduling/preemption", Goal::AtMost(0.1), "s", &note)?);
    let note = "most tasks that were preempted in one of these rounds".to_owned();
    report(figure("scheduling/victims", victims, "tasks", Goal::AtMost(SLOTS as f64), note)?);
    Ok(())
}
