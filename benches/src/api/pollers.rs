//! Measures how much clients that poll GET_STATE slow down launches.
//!
//! Twenty clients poll once a second, or without a pause in `pollers-eager`. Building the responses
//! takes only 5 % of the master's time. The rest of the slowdown comes from the kernel, which
//! copies the responses, and from the clients, which share the master's processors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::fixture::Fixture;
use super::http::{self, Encoding};
use super::load::{Load, TaskDuration};
use crate::conditions::Conditions;
use crate::result::{Baseline, Goal, Measurement, median};

pub struct Size {
    pub agents: u32,
    pub pollers: usize,
    pub rounds: usize,
    /// Number of tasks per round.
    pub tasks: usize,
}

const CALL: &str = r#"{"type":"GET_STATE"}"#;
/// The polling interval of a browser or a monitoring system.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(1);
const FRAMEWORKS: usize = 10;

pub async fn measure(size: &Size) -> Result<Vec<Measurement>> {
    let mut fixture = Fixture::start()?;
    let result = measure_on(&mut fixture, size).await;
    result.with_context(|| format!("logs: {}", fixture.logs()))
}

async fn measure_on(fixture: &mut Fixture, size: &Size) -> Result<Vec<Measurement>> {
    let mut load = Load::subscribe(fixture.address(), FRAMEWORKS, TaskDuration::Zero).await?;
    fixture.start_agents(size.agents, "cpus:16;mem:16384")?;
    // Warm up with an unmeasured batch of tasks. It fills the master's history of completed tasks,
    // so the size of the state stays the same during the measurements.
    run_batch(&mut load, size.tasks).await?;

    let mut rows = Vec::new();
    for (name, pause, goal, description) in [
        ("api/pollers", SLOW_POLL_INTERVAL, Some(Goal::AtMost(1.05)), "each polling once a second"),
        // This measurement has no target value. Clients that poll without a pause compete with
        // launches for CPU, however cheap a response is.
        ("api/pollers-eager", Duration::ZERO, None, "each polling without a pause"),
    ] {
        eprintln!("  {} pollers, {description}", size.pollers);
        let conditions = Conditions::now()?;
        let mut with_pollers = Vec::new();
        let mut without_pollers = Vec::new();
        let mut polls = 0;
        for _ in 0..size.rounds {
            without_pollers.push(run_batch(&mut load, size.tasks).await?.as_secs_f64());
            let pollers = Pollers::start(fixture.address(), size.pollers, pause);
            let elapsed = run_batch(&mut load, size.tasks).await;
            polls += pollers.stop()?;
            with_pollers.push(elapsed?.as_secs_f64());
        }

        let paired = Baseline::paired(&with_pollers, &without_pollers);
        rows.push(Measurement {
            name,
            value: paired.ratio,
            unit: "x",
            goal,
            baseline: None,
            conditions,
            note: format!(
                "slowdown from clients that poll GET_STATE; workload: {} tasks of {FRAMEWORKS} frameworks on {} \
                 simulated agents, timed from the first ACCEPT to the last TASK_FINISHED; {} pollers, {description}; median \
                 of {} rounds, each of which measures both cases; {:.0} tasks/s with pollers, {:.0} tasks/s without; \
                 {:.0} GET_STATE responses/s",
                size.tasks,
                size.agents,
                size.pollers,
                size.rounds,
                size.tasks as f64 / median(&with_pollers),
                size.tasks as f64 / median(&without_pollers),
                polls as f64 / with_pollers.iter().sum::<f64>(),
            ),
        });
    }

    load.shutdown().await?;
    Ok(rows)
}

/// Runs `tasks` tasks to completion and returns the elapsed time.
pub async fn run_batch(load: &mut Load, tasks: usize) -> Result<Duration> {
    let target = load.counts().ended + tasks as u64;
    let begin = Instant::now();
    load.request_tasks(tasks);
    load.wait_until("the batch to end", |counts| counts.ended >= target).await?;
    Ok(begin.elapsed())
}

struct Pollers {
    stop: Arc<AtomicBool>,
    polls: Arc<AtomicU64>,
    threads: Vec<std::thread::JoinHandle<Result<()>>>,
}

impl Pollers {
    fn start(address: &str, count: usize, pause: Duration) -> Pollers {
        let stop = Arc::new(AtomicBool::new(false));
        let polls = Arc::new(AtomicU64::new(0));

        let threads = (0..count).map(|number| {
            let stop = Arc::clone(&stop);
            let polls = Arc::clone(&polls);
            let address = address.to_owned();
            // Stagger the pollers, like independent clients.
            let phase =
                pause * u32::try_from(number).unwrap_or(0) / u32::try_from(count).unwrap_or(1);
            std::thread::spawn(move || {
                std::thread::park_timeout(phase);
                while !stop.load(Ordering::Relaxed) {
                    http::read(&address, CALL, Encoding::Protobuf, |_| {})?;
                    polls.fetch_add(1, Ordering::Relaxed);
                    std::thread::park_timeout(pause);
                }
                Ok(())
            })
        });

        Pollers { threads: threads.collect(), stop, polls }
    }

    /// Stops the pollers and returns the number of responses.
    fn stop(self) -> Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.thread().unpark();
            thread.join().map_err(|_| anyhow::anyhow!("a poller panicked"))??;
        }
        Ok(self.polls.load(Ordering::Relaxed))
    }
}
