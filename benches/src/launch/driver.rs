//! The framework that drives the launch benchmarks.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use mezzo_sdk::v1::{FrameworkId, Offer, TaskState, TaskStatus};
use mezzo_sdk::{
    Calls, Event, Events, Framework, OfferCapacity, Pod, Scheduler, Task, is_terminal,
};
use tokio::task::JoinSet;

/// A generous timeout for every wait.
const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Driver {
    calls: Calls,
    events: Events,
    offers: VecDeque<Offer>,
    /// Launch calls in flight. `next` checks their results.
    launch_calls: JoinSet<Result<()>>,
    tasks: u64,
}

impl Driver {
    pub async fn connect(master: &str) -> Result<Driver> {
        Self::subscribe(Scheduler::new(master, Framework::new("bench", "root"))).await
    }

    pub async fn subscribe(scheduler: Scheduler) -> Result<Driver> {
        let (calls, events) = scheduler.start().await.context("cannot subscribe the framework")?;
        let offers = VecDeque::new();
        let launch_calls = JoinSet::new();
        Ok(Driver { calls, events, offers, launch_calls, tasks: 0 })
    }

    pub fn framework_id(&self) -> &FrameworkId {
        self.calls.framework_id()
    }

    pub async fn teardown(self) -> Result<()> {
        self.calls.teardown().await.context("cannot tear down the framework")
    }

    /// Acknowledges the last status update, so that the agent does not resend it while the cluster
    /// should be idle.
    pub async fn settle(&mut self) -> Result<()> {
        self.events.settle().await.context("cannot acknowledge the last status update")
    }

    /// Creates a task with a unique id.
    pub fn task(&mut self, argv: &[&str]) -> Task {
        self.tasks += 1;
        Task::command(format!("task.{}", self.tasks), "bench")
            .cpus(0.1)
            .mem(32.0)
            .argv(argv.iter().copied())
    }

    /// Launches a task and waits for TASK_RUNNING. Returns that status and the time since ACCEPT.
    pub async fn start(&mut self, task: &Task) -> Result<(TaskStatus, Duration)> {
        let offer = self.next_offer().await?;
        let begin = Instant::now();
        self.launch(offer, std::slice::from_ref(task))?;
        let status =
            self.wait_for_update(task.id(), |state| state == TaskState::TaskRunning).await?;
        Ok((status, begin.elapsed()))
    }

    /// Launches a task on the agent with this `hostname`, and waits for TASK_RUNNING.
    pub async fn start_on(&mut self, hostname: &str, task: &Task) -> Result<()> {
        loop {
            let offer = self.next_offer().await?;
            if offer.hostname == hostname && OfferCapacity::of(&offer).fit(task).is_some() {
                self.offers.push_front(offer);
                return self.start(task).await.map(drop);
            }
            self.launch(offer, &[])?;
        }
    }

    /// Launches tasks with one ACCEPT, as the tasks of `pod` if it is given. Returns the time until
    /// all tasks run.
    pub async fn start_together(&mut self, pod: Option<Pod>, tasks: &[Task]) -> Result<Duration> {
        let offer = self.next_offer().await?;
        let begin = Instant::now();
        if let Some(pod) = pod {
            let group =
                OfferCapacity::of(&offer).fit_pod(&tasks.iter().cloned().fold(pod, Pod::task));
            self.calls
                .launch_group(&offer, group.context("the pod does not fit into the offer")?)
                .await?;
        } else {
            self.launch(offer, tasks)?;
        }

        let mut running = 0;
        while running < tasks.len() {
            let Some(status) = self.next().await? else { continue };
            ensure!(!is_terminal(status.state()), "a task ended too early: {status:?}");
            running += usize::from(status.state() == TaskState::TaskRunning);
        }
        Ok(begin.elapsed())
    }

    /// Launches `count` identical tasks and returns their TASK_RUNNING statuses.
    pub async fn start_many(&mut self, argv: &[&str], count: usize) -> Result<Vec<TaskStatus>> {
        let tasks = VecDeque::from_iter((0..count).map(|_| self.task(argv)));
        self.start_tasks(tasks).await
    }

    /// Like [`start_many`](Self::start_many), for the given tasks.
    pub async fn start_tasks(&mut self, mut waiting: VecDeque<Task>) -> Result<Vec<TaskStatus>> {
        let count = waiting.len();
        let mut running = Vec::new();
        while running.len() < count {
            self.launch_waiting(&mut waiting)?;
            let Some(status) = self.next().await? else { continue };
            ensure!(!is_terminal(status.state()), "a task ended too early: {status:?}");
            if status.state() == TaskState::TaskRunning {
                running.push(status);
            }
        }
        Ok(running)
    }

    /// Runs `count` tasks to completion, as concurrently as offers allow. Returns the total time.
    pub async fn run_batch(&mut self, argv: &[&str], count: usize) -> Result<Duration> {
        let tasks = VecDeque::from_iter((0..count).map(|_| self.task(argv)));
        self.run_tasks(tasks).await
    }

    /// Like [`run_batch`](Self::run_batch), for the given tasks.
    pub async fn run_tasks(&mut self, mut waiting: VecDeque<Task>) -> Result<Duration> {
        let first = self.next_offer().await?;
        self.offers.push_front(first);
        let begin = Instant::now();
        let mut unfinished = waiting.len();
        while unfinished > 0 {
            self.launch_waiting(&mut waiting)?;
            let Some(status) = self.next().await? else { continue };
            unfinished -= usize::from(is_finished(&status)?);
        }
        Ok(begin.elapsed())
    }

    /// Launches waiting tasks on the available offers.
    pub fn launch_waiting(&mut self, waiting: &mut VecDeque<Task>) -> Result<()> {
        while !waiting.is_empty()
            && let Some(offer) = self.offers.pop_front()
        {
            let mut capacity = OfferCapacity::of(&offer);
            let fitting = waiting.iter().take_while(|task| capacity.fit(task).is_some()).count();
            let tasks = Vec::from_iter(waiting.drain(..fitting));
            // If `tasks` is empty, this call declines the offer. The master offers the agent's
            // resources again when more of them are free.
            self.launch(offer, &tasks)?;
        }
        Ok(())
    }

    /// Sends the ACCEPT call for `tasks` in the background. If the call fails, a later call of
    /// `next` returns the error.
    fn launch(&mut self, offer: Offer, tasks: &[Task]) -> Result<()> {
        let mut capacity = OfferCapacity::of(&offer);
        let task_infos: Option<Vec<_>> = tasks.iter().map(|task| capacity.fit(task)).collect();
        let task_infos = task_infos.context("the tasks do not fit into the offer")?;
        let calls = self.calls.clone();
        self.launch_calls.spawn(async move {
            calls.launch(&offer, task_infos).await.context("a launch was refused")
        });
        Ok(())
    }

    /// Returns the oldest offer, waiting if necessary.
    async fn next_offer(&mut self) -> Result<Offer> {
        loop {
            if let Some(offer) = self.offers.pop_front() {
                return Ok(offer);
            }
            let status = self.next().await?;
            ensure!(status.is_none(), "unexpected status update: {status:?}");
        }
    }

    /// Waits for an update of this task that matches `wanted`.
    pub async fn wait_for_update(
        &mut self,
        id: &str,
        wanted: impl Fn(TaskState) -> bool,
    ) -> Result<TaskStatus> {
        loop {
            let Some(status) = self.next().await? else { continue };
            if status.task_id.value != id {
                continue;
            }
            if wanted(status.state()) {
                return Ok(status);
            }
            ensure!(!is_terminal(status.state()), "{id} ended too early: {status:?}");
        }
    }

    /// Handles one event, and returns its status if it is an update. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<TaskStatus>> {
        while let Some(result) = self.launch_calls.try_join_next() {
            result
                .context("the async task that sends an ACCEPT call panicked or was cancelled")??;
        }

        let event = tokio::time::timeout(TIMEOUT, self.events.next()).await;
        match event
            .context("timed out waiting for an event from the master")?
            .context("the subscription ended")?
        {
            Event::Offers(offers) => self.offers.extend(offers),
            Event::Rescinded(id) => self.offers.retain(|offer| offer.id != id),
            Event::Update(status) => return Ok(Some(status)),
            Event::Disconnected { reason } => bail!("the master disconnected: {reason}"),
            _ => {}
        }
        Ok(None)
    }
}

/// Returns whether the task has ended. Fails on any terminal state other than TASK_FINISHED.
pub fn is_finished(status: &TaskStatus) -> Result<bool> {
    let state = status.state();
    ensure!(
        !is_terminal(state) || state == TaskState::TaskFinished,
        "a task did not finish successfully: {status:?}"
    );
    Ok(is_terminal(state))
}
