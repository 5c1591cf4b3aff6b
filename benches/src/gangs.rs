//! `gangs`: the time until all ranks of a gang run, through the command line, against Slurm.
//!
//! - `slurm`: Debian's Slurm on the same machines.
//!
//! Four ranks start on four idle machines, which are network namespaces, and each sends a UDP
//! datagram. The systems take turns for 15 rounds. The goal is a fifth of Slurm's time.
//!
//! - `start-sbatch`: like `mezzo job run`, `sbatch` queues a job that outlives the client. The job
//!   waits for the next pass of Slurm's scheduler, which comes once a second, so the rounds spread
//!   their commands over that second.
//! - `start-srun`: Slurm's fastest way. The client starts the tasks itself, and the job ends with
//!   the client. This goal is below the time of Mezzo's replacement of a single instance.
//!
//! Mezzo uses TLS, stores the run and its tasks first, and gives each rank a container with an
//! address, a name and a filter. Slurm uses MUNGE, has no accounting database, and starts plain
//! processes. Neither uses an image. Slurm has `batch_sched_delay=0`, because a job would otherwise
//! wait until the last pass is 3 s old, which would charge Slurm for the previous round.
//!
//! With debug programs on two processors, the processors limit Mezzo. The command line, the
//! scheduler with the master, the containers, and the wait for the peers each take about a quarter
//! of the time.

mod slurm;

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, retry};

use self::slurm::Slurm;
use crate::conditions::Conditions;
use crate::launch::Sizes;
use crate::result::{Baseline, Goal, Measurement, median};
use crate::rivals::probe::Probe;
use crate::rivals::system::SHELL;

/// Number of ranks, and of the machines that run them.
const SIZE: usize = 4;
const ROUNDS: u32 = 15;
/// The share of Slurm's time that Mezzo may take.
const GOAL_RATIO: f64 = 0.2;
/// The interval at which Slurm's controller looks for work. The rounds spread their commands over
/// this interval.
const SLURM_TICK: Duration = Duration::from_secs(1);
/// Time in which the system that ran last finishes its cleanup.
const REST: Duration = Duration::from_millis(400);
const JOB: &str = "/bench/gang";

/// The time until all ranks run, for each way to start them.
#[derive(Debug)]
struct Round {
    mezzo: Duration,
    srun: Duration,
    sbatch: Duration,
}

/// Runs `gangs`.
///
/// # Errors
/// A system cannot be started, or a rank does not run.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let mut cluster = JoinedCluster::init(&[])?;
    let agents = (0..SIZE).map(|_| cluster.add_agent()).collect::<Result<Vec<_>>>()?;
    let master = &cluster.first;
    let probe = master.host().run(|| Probe::bind(master.ip()))?;
    let script = probe.script()?;

    // The first job of each system warms it up.
    let slurm = Slurm::start(master, &agents)?;
    create_job(master, &script)?;
    probe.wait_for(SIZE)?;
    slurm.sbatch(&script)?;
    probe.wait_for(SIZE)?;
    slurm.wait_until_idle()?;

    let conditions = Conditions::now()?;
    let round_count = if sizes.quick { 1 } else { ROUNDS };
    let mut rounds = Vec::new();
    for number in 0..round_count {
        // The previous batch job started at a tick, so this wait sets the round's phase.
        thread::sleep(SLURM_TICK * number / round_count);

        // Polling for the end begins only after the measurement, which it would slow down.
        let mezzo = time_start(&probe, || master.run(&["job", "run", JOB]).map(drop))?;
        wait_for_success(master)?;
        let srun = time_start(&probe, || slurm.srun(&script))?;
        slurm.wait_until_idle()?;
        let sbatch = time_start(&probe, || slurm.sbatch(&script))?;
        slurm.wait_until_idle()?;

        let round = Round { mezzo, srun, sbatch };
        eprintln!("  round {number}: {round:.2?}");
        rounds.push(round);
    }

    let milliseconds = |time: fn(&Round) -> Duration| {
        Vec::from_iter(rounds.iter().map(|round| time(round).as_secs_f64() * 1e3))
    };
    let mezzo_ms = milliseconds(|round| round.mezzo);
    for (name, slurm_ms, command) in [
        ("gangs/start-sbatch", milliseconds(|round| round.sbatch), "sbatch"),
        ("gangs/start-srun", milliseconds(|round| round.srun), "srun"),
    ] {
        let baseline = Baseline::paired(&mezzo_ms, &slurm_ms);
        report(Measurement {
            name,
            value: median(&mezzo_ms),
            unit: "ms",
            goal: Some(Goal::AtMost((GOAL_RATIO * baseline.value).round())),
            baseline: Some(baseline),
            conditions: conditions.clone(),
            note: format!(
                "time from the start of `mezzo job run` until {SIZE} ranks run on {SIZE} idle \
                 machines; baseline: `{command}` of {}; median, n = {}",
                slurm::SETUP,
                mezzo_ms.len()
            ),
        });
    }
    Ok(())
}

/// Creates a gang with one rank on each agent, and waits for its first run.
fn create_job(master: &Machine, script: &str) -> Result<()> {
    retry("the app scheduler", || master.run(&["job", "ls"]))?;

    let line = format!("job create {JOB} --gang {SIZE} --constraint hostname:UNIQUE --wait --");
    master.run(&Vec::from_iter(line.split(' ').chain([SHELL, "-c", script]))).map(drop)
}

fn wait_for_success(master: &Machine) -> Result<()> {
    retry("the success of all runs", || {
        let runs = master.rows(&["job", "runs", JOB])?;
        ensure!(runs.iter().all(|run| run["state"] == "succeeded"), "the runs are {runs:?}");
        Ok(())
    })
}

/// Returns the time from the call of `run_job` until all ranks have reported to `probe`.
fn time_start(probe: &Probe, run_job: impl FnOnce() -> Result<()>) -> Result<Duration> {
    thread::sleep(REST);

    let begin = Instant::now();
    let (outcome, observed) = thread::scope(|scope| {
        let observer = scope.spawn(|| probe.wait_for(SIZE).map(|()| begin.elapsed()));
        (run_job(), observer.join())
    });
    outcome?;
    observed.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
