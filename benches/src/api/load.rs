//! A load generator: frameworks that launch a fixed number of tasks, or tasks at a fixed rate.

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use mezzo_sdk::v1::framework_info::capability::Type::CompactUpdates;
use mezzo_sdk::v1::{Offer, TaskState};
use mezzo_sdk::{
    CallError, Calls, Event, Events, Framework, Identity, OfferCapacity, Scheduler, Task,
    is_terminal,
};
use mezzo_types::IdSource;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

/// A generous timeout for every wait.
const TIMEOUT: Duration = Duration::from_secs(900);
/// Interval at which `Load::request_at_rate` requests more tasks to keep up its fixed launch rate.
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);

/// The run time of tasks.
#[derive(Clone, Copy, Debug)]
pub enum TaskDuration {
    Forever,
    /// Tasks end immediately.
    Zero,
    /// Normally distributed, with this mean in seconds. The standard deviation is a third of the
    /// mean.
    Normal(f64),
}

/// Task counts, summed over all frameworks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub launched: u64,
    /// Number of tasks whose TASK_RUNNING has arrived.
    pub started: u64,
    pub ended: u64,
}

/// Recorded task latencies, in microseconds.
#[derive(Debug, Default)]
pub struct TaskLatencies {
    /// Time from ACCEPT to TASK_RUNNING.
    pub to_running: Vec<u64>,
    /// Time from ACCEPT to TASK_FINISHED, minus the task's run time.
    pub overhead: Vec<u64>,
}

#[derive(Debug)]
struct Shared {
    counts: watch::Sender<Counts>,
    recorded: Mutex<Option<TaskLatencies>>,
}

pub struct Load {
    shared: Arc<Shared>,
    counts: watch::Receiver<Counts>,
    /// Holds one permit for each task that is still to be launched. A framework that has an offer
    /// takes a permit for each task that it launches.
    pending_launches: Arc<Semaphore>,
    stop: watch::Sender<bool>,
    workers: JoinSet<Result<()>>,
}

struct LaunchedTask {
    accepted: Instant,
    run_time: Option<Duration>,
    running: bool,
}

type LaunchCall = Pin<Box<dyn Future<Output = Result<(), CallError>> + Send>>;

struct Worker {
    number: usize,
    task_duration: TaskDuration,
    calls: Calls,
    events: Events,
    shared: Arc<Shared>,
    pending_launches: Arc<Semaphore>,
    stop_receiver: watch::Receiver<bool>,
    launched: u64,
    offers: VecDeque<Offer>,
    tasks: HashMap<String, LaunchedTask>,
    launch_calls: FuturesUnordered<LaunchCall>,
    random: IdSource,
}

impl Load {
    /// Subscribes the frameworks without launching anything. Call this before agents register.
    /// These frameworks keep unused offers, so the first one to subscribe would otherwise be
    /// offered the whole cluster and starve the rest.
    pub async fn subscribe(
        master: &str,
        frameworks: usize,
        task_duration: TaskDuration,
    ) -> Result<Load> {
        Load::subscribe_as(Identity::default(), master, frameworks, task_duration).await
    }

    /// Like `subscribe`, but authenticates with `identity`.
    pub async fn subscribe_as(
        identity: Identity,
        master: &str,
        frameworks: usize,
        task_duration: TaskDuration,
    ) -> Result<Load> {
        let (counts, counts_receiver) = watch::channel(Counts::default());
        let shared = Arc::new(Shared { counts, recorded: Mutex::new(None) });
        let pending_launches = Arc::new(Semaphore::new(0));
        let (stop, stop_receiver) = watch::channel(false);

        let mut workers = JoinSet::new();
        for number in 0..frameworks {
            let framework =
                Framework::new(format!("load-{number}"), "nobody").capability(CompactUpdates);
            let scheduler = Scheduler::new(master, framework).identity(identity.clone());
            let connected = scheduler.event_queue(65_536).start().await;
            let (calls, events) = connected.context("cannot subscribe the framework")?;

            let worker = Worker {
                number,
                task_duration,
                calls,
                events,
                shared: Arc::clone(&shared),
                pending_launches: Arc::clone(&pending_launches),
                stop_receiver: stop_receiver.clone(),
                launched: 0,
                offers: VecDeque::new(),
                tasks: HashMap::new(),
                launch_calls: FuturesUnordered::new(),
                random: IdSource::new([number as u64, 1]),
            };
            workers.spawn(worker.run());
        }

        Ok(Load { shared, counts: counts_receiver, pending_launches, stop, workers })
    }

    /// Requests `tasks` more tasks, to be launched as soon as offers allow.
    pub fn request_tasks(&self, tasks: usize) {
        self.pending_launches.add_permits(tasks);
    }

    /// Requests tasks at a fixed rate for `time`, without waiting for them (open loop).
    pub async fn request_at_rate(&mut self, per_second: u32, time: Duration) -> Result<()> {
        let begin = Instant::now();
        let mut requested = 0;
        let mut ticks = tokio::time::interval(REQUEST_INTERVAL);
        while begin.elapsed() < time {
            ticks.tick().await;
            let target = (begin.elapsed().as_secs_f64() * f64::from(per_second)) as usize;
            self.request_tasks(target - requested);
            requested = target;
            self.check_workers()?;
        }
        Ok(())
    }

    pub fn counts(&self) -> Counts {
        *self.counts.borrow()
    }

    /// Waits until the counts satisfy the predicate.
    pub async fn wait_until(
        &mut self,
        description: &str,
        predicate: impl Fn(&Counts) -> bool,
    ) -> Result<()> {
        let mut counts = self.counts.clone();
        let deadline = Instant::now() + TIMEOUT;
        loop {
            // Check for failed workers every second.
            let wait = tokio::time::timeout(
                Duration::from_secs(1),
                counts.wait_for(|counts| predicate(counts)),
            );
            if let Ok(result) = wait.await {
                result.context("all frameworks have ended")?;
                return Ok(());
            }

            self.check_workers()?;
            if Instant::now() > deadline {
                bail!("waited {} s for {description}: {:?}", TIMEOUT.as_secs(), self.counts());
            }
        }
    }

    /// Fails if a framework has stopped.
    fn check_workers(&mut self) -> Result<()> {
        match self.workers.try_join_next() {
            None => Ok(()),
            Some(Ok(Ok(()))) => bail!("a framework ended early"),
            Some(Ok(Err(error))) => Err(error.context("a framework ended early")),
            Some(Err(error)) => Err(error).context("a framework ended early"),
        }
    }

    /// Starts recording latencies.
    pub fn start_recording(&self) {
        *self.shared.recorded.lock() = Some(TaskLatencies::default());
    }

    /// Stops recording and returns the latencies.
    pub fn take_latencies(&self) -> TaskLatencies {
        self.shared.recorded.lock().take().unwrap_or_default()
    }

    /// Tears the frameworks down.
    pub async fn shutdown(mut self) -> Result<()> {
        self.stop.send_replace(true);
        while let Some(joined) = self.workers.join_next().await {
            joined.context("a framework ended early")??;
        }
        Ok(())
    }
}

impl Worker {
    async fn run(mut self) -> Result<()> {
        let pending_launches = Arc::clone(&self.pending_launches);
        loop {
            // All arms are cancel-safe.
            tokio::select! {
                event = self.events.next() => {
                    let event = event.context("the subscription ended")?;
                    self.handle(event)?;
                }
                permit = pending_launches.acquire(), if !self.offers.is_empty() => {
                    permit.context("the semaphore of due tasks was closed")?.forget();
                    self.launch_on_next_offer();
                }
                _ = self.stop_receiver.changed() => break,
                Some(result) = self.launch_calls.next(), if !self.launch_calls.is_empty() => {
                    result.context("a launch was refused")?;
                }
            }
        }

        self.calls.teardown().await.context("cannot tear down the framework")
    }

    fn handle(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Offers(offers) => self.offers.extend(offers),
            Event::Rescinded(id) => self.offers.retain(|offer| offer.id != id),
            Event::Update(status) => {
                let state = status.state();
                let Some(task) = self.tasks.get_mut(&status.task_id.value) else { return Ok(()) };
                if state == TaskState::TaskRunning && !task.running {
                    task.running = true;
                    let latency = micros(task.accepted.elapsed());
                    self.shared.note(|recorded| recorded.to_running.push(latency));
                    self.shared.counts.send_modify(|counts| counts.started += 1);
                }

                if is_terminal(state) {
                    if state != TaskState::TaskFinished {
                        bail!("a task did not finish successfully: {status:?}");
                    }
                    let run_time = task.run_time.unwrap_or_default();
                    let overhead = micros(task.accepted.elapsed().saturating_sub(run_time));
                    self.shared.note(|recorded| recorded.overhead.push(overhead));
                    self.tasks.remove(&status.task_id.value);
                    self.shared.counts.send_modify(|counts| counts.ended += 1);
                }
            }
            Event::Disconnected { reason } => bail!("the master disconnected: {reason}"),
            _ => {}
        }
        Ok(())
    }

    /// Launches one task on the oldest offer, together with any other requested tasks that fit. The
    /// semaphore `pending_launches` has one permit for each requested task. The caller has already
    /// taken the first task's permit.
    fn launch_on_next_offer(&mut self) {
        let Some(offer) = self.offers.pop_front() else {
            self.pending_launches.add_permits(1);
            return;
        };

        let mut capacity = OfferCapacity::of(&offer);
        let mut task_infos = Vec::new();
        let mut ids = Vec::new();
        let mut permits = 1;
        while permits > 0 {
            let (task, run_time) = self.next_task(task_infos.len());
            let Some(info) = capacity.fit(&task) else { break };
            ids.push((task.id().to_owned(), run_time));
            task_infos.push(info);
            permits -= 1;
            if let Ok(permit) = self.pending_launches.try_acquire() {
                permit.forget();
                permits += 1;
            }
        }
        self.pending_launches.add_permits(permits);

        let accepted = Instant::now();
        self.launched += task_infos.len() as u64;
        self.shared.counts.send_modify(|counts| counts.launched += task_infos.len() as u64);
        let launched_task = |run_time| LaunchedTask { accepted, run_time, running: false };
        self.tasks.extend(ids.into_iter().map(|(id, run_time)| (id, launched_task(run_time))));

        let calls = self.calls.clone();
        // If `task_infos` is empty, this call declines the offer. The master offers the agent's
        // resources again when more of them are free.
        self.launch_calls.push(Box::pin(async move { calls.launch(&offer, task_infos).await }));
    }

    fn next_task(&mut self, offset: usize) -> (Task, Option<Duration>) {
        let number = self.launched + offset as u64;
        let task = Task::command(format!("{}.{number}", self.number), "load").cpus(1.0).mem(1024.0);
        match self.task_duration {
            TaskDuration::Forever => (task.shell("sleep infinity"), None),
            TaskDuration::Zero => (task.shell("true"), Some(Duration::ZERO)),
            TaskDuration::Normal(mean) => {
                let seconds = (mean + mean / 3.0 * self.standard_normal()).max(mean / 30.0);
                let run_time = Duration::from_millis((seconds * 1e3) as u64);
                (task.shell(format!("sleep {}", run_time.as_secs_f64())), Some(run_time))
            }
        }
    }

    /// Approximates a standard normal variable by summing twelve uniform variables.
    fn standard_normal(&mut self) -> f64 {
        let uniform = |bits: u64| (bits >> 11) as f64 / (1u64 << 53) as f64;
        (0..12).map(|_| uniform(self.random.next_u64())).sum::<f64>() - 6.0
    }
}

impl Shared {
    fn note(&self, note: impl FnOnce(&mut TaskLatencies)) {
        if let Some(recorded) = &mut *self.recorded.lock() {
            note(recorded);
        }
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
