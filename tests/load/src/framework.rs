//! The load framework: a separate process that launches tasks continuously. It can be killed at any
//! time and resumes from its journal.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use mezzo_sdk::v1::{self, TaskStatus};
use mezzo_sdk::{
    Acknowledgement, CallError, Calls, Event, Events, Framework, OfferCapacity, Pod, Scheduler,
    TaskSize, is_terminal, operation,
};

use crate::journal::{Entry, Journal, Update};
use crate::task::{self, Kind, LONG_RUNNING_TASKS};

/// Number of concurrent tasks: enough to have a task in every launch stage at all times.
const CONCURRENT_TASKS: usize = 16;
/// Interval between reconciliations of unfinished tasks.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of the framework process.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Master addresses, as HOST:PORT,…
    #[arg(long)]
    master: String,
    /// Directory for the journal and the witness file, in which tasks record their start
    #[arg(long)]
    directory: PathBuf,
    /// Seed for the generated tasks
    #[arg(long)]
    seed: u64,
}

/// The state of an unfinished task.
#[derive(Debug, Clone, Default)]
struct OpenTask {
    agent: String,
    is_running: bool,
}

struct LoadScheduler {
    arguments: Arguments,
    journal: Journal,
    calls: Calls,
    offers: Vec<v1::Offer>,
    open_tasks: BTreeMap<String, OpenTask>,
    /// The next unused task number.
    next_number: u64,
    connected: bool,
}

/// Launches tasks until the file `stop` appears next to the journal. Then kills the long-running
/// tasks and waits for all tasks to end.
pub fn run(arguments: Arguments) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the async runtime")?.block_on(launch(arguments))
}

async fn launch(arguments: Arguments) -> Result<()> {
    let (mut journal, entries) = Journal::open(&arguments.directory.join("journal"))?;
    let mut framework = Framework::new("load", "root").failover_timeout(Duration::from_secs(3600));
    let (open_tasks, next_number) = replay_journal(&entries);
    let previous_id = entries.iter().rev().find_map(|entry| match entry {
        Entry::Subscribed { framework } => Some(framework.clone()),
        _ => None,
    });
    if let Some(id) = previous_id {
        framework = framework.id(id);
    }

    let scheduler = Scheduler::new(&arguments.master, framework)
        .acknowledgement(Acknowledgement::Manual)
        .start_timeout(Duration::from_secs(120))
        .backoff(Duration::from_millis(20), Duration::from_millis(200));
    let (calls, events) = scheduler.start().await.context("cannot subscribe the framework")?;
    let framework = calls.framework_id().value.clone();
    journal.write(&Entry::Subscribed { framework })?;

    let load_scheduler = LoadScheduler {
        arguments,
        journal,
        calls,
        offers: Vec::new(),
        open_tasks,
        next_number,
        connected: false,
    };
    load_scheduler.event_loop(events).await
}

/// Replays the journal. Returns the unfinished tasks and the next unused task number.
fn replay_journal(entries: &[Entry]) -> (BTreeMap<String, OpenTask>, u64) {
    let mut open_tasks = BTreeMap::<String, OpenTask>::new();
    let mut next_number = 0;
    for entry in entries {
        match entry {
            Entry::Launching { task, agent } => {
                open_tasks
                    .insert(task.clone(), OpenTask { agent: agent.clone(), is_running: false });
                next_number = next_number.max(task::number(task).map_or(0, |number| number + 1));
            }
            Entry::Refused { task, .. } => {
                open_tasks.remove(task);
            }
            Entry::Update(update) if is_last_update(update) => {
                open_tasks.remove(&update.task);
            }
            Entry::Update(update) if update.state == "TASK_RUNNING" => {
                if let Some(task) = open_tasks.get_mut(&update.task) {
                    task.is_running = true;
                }
            }
            _ => {}
        }
    }
    (open_tasks, next_number)
}

/// Returns true if `update` is the last status update to expect for its task: a terminal update or
/// TASK_UNKNOWN. Returns false for a reconciliation answer that reports the task's latest state,
/// even if that state is terminal, because the agent's own terminal update is still to come.
pub fn is_last_update(update: &Update) -> bool {
    let state = v1::TaskState::from_str_name(&update.state);
    let terminal = state.is_some_and(is_terminal) || update.state == "TASK_UNKNOWN";
    let is_reconciliation = update.message == "Reconciliation: Latest task state";
    terminal && (update.uuid.is_some() || !is_reconciliation)
}

impl LoadScheduler {
    async fn event_loop(mut self, mut events: Events) -> Result<()> {
        let mut interval = tokio::time::interval(RECONCILE_INTERVAL);
        loop {
            let stopping = self.arguments.directory.join("stop").exists();
            if stopping && self.open_tasks.is_empty() {
                return self.journal.write(&Entry::Settled);
            }
            if !stopping {
                self.launch_tasks().await?;
            }

            // Both arms are cancel-safe.
            tokio::select! {
                event = events.next() => self.handle_event(event.context("the subscription ended")?).await?,
                _ = interval.tick() => {
                    self.reconcile_and_retry(stopping).await?;
                    // On a slow machine the next round is already due. Without a pause, the rounds
                    // would cause answers faster than this loop reads them.
                    interval.reset();
                }
            }
        }
    }

    async fn handle_event(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Subscribed { .. } => {
                self.connected = true;
                self.offers.clear();
                self.reconcile_and_retry(false).await?;
            }
            Event::Disconnected { .. } => {
                self.connected = false;
                self.offers.clear();
            }
            Event::Offers(offers) => self.offers.extend(offers),
            Event::Rescinded(id) => self.offers.retain(|offer| offer.id != id),
            Event::Update(status) => self.handle_update(&status).await?,
            _ => {}
        }
        Ok(())
    }

    async fn handle_update(&mut self, status: &TaskStatus) -> Result<()> {
        let update = Update::from_status(status);
        self.journal.write(&Entry::Update(update.clone()))?;
        if status.uuid.is_some() {
            ignore_expected_error(self.calls.acknowledge(status).await)?;
        }

        if is_last_update(&update) {
            self.open_tasks.remove(&update.task);
        } else if update.state == "TASK_RUNNING"
            && let Some(task) = self.open_tasks.get_mut(&update.task)
            && !task.is_running
        {
            task.is_running = true;
            if self.kind(&update.task) == Some(Kind::IsKilled) {
                self.kill(&update.task).await?;
            }
        }
        Ok(())
    }

    fn kind(&self, id: &str) -> Option<Kind> {
        task::number(id).map(|number| Kind::generate(self.arguments.seed, number))
    }

    /// Launches tasks until the concurrency limit is reached.
    async fn launch_tasks(&mut self) -> Result<()> {
        while self.connected && self.open_tasks.len() < CONCURRENT_TASKS {
            let Some(offer) = self.offers.pop() else { return Ok(()) };
            let mut capacity = OfferCapacity::of(&offer);
            let mut launches = Vec::new();
            let first_number = self.next_number;
            let free_slots = (CONCURRENT_TASKS - self.open_tasks.len()) as u64;
            while self.next_number - first_number < free_slots
                && let Some(launch) = self.next_launch(&mut capacity)
            {
                launches.push(launch);
            }

            for number in first_number..self.next_number {
                let task = task::id(number);
                let agent = offer.agent_id.value.clone();
                let open_task = OpenTask { agent: agent.clone(), is_running: false };
                self.journal.write(&Entry::Launching { task: task.clone(), agent })?;
                self.open_tasks.insert(task, open_task);
            }

            let refuse = (!launches.is_empty()).then_some(Duration::ZERO);
            let result = self.calls.accept(vec![offer.id], launches, refuse).await;
            let tasks: BTreeSet<String> = (first_number..self.next_number).map(task::id).collect();
            match result {
                Ok(()) => {
                    for task in tasks {
                        self.journal.write(&Entry::Accepted { task })?;
                    }
                }
                Err(CallError::Refused { message, .. }) => {
                    for task in tasks {
                        self.open_tasks.remove(&task);
                        let message = message.clone();
                        self.journal.write(&Entry::Refused { task, message })?;
                    }
                }
                // The outcome of the launch is unknown. A later reconciliation will show whether
                // the tasks were launched.
                Err(error) => ignore_expected_error(Err(error))?,
            }
        }
        Ok(())
    }

    /// Fits the next task or task group into an offer.
    fn next_launch(&mut self, capacity: &mut OfferCapacity) -> Option<v1::offer::Operation> {
        let seed = self.arguments.seed;
        let witness = self.arguments.directory.join("witness");
        let task = |number| Kind::generate(seed, number).task(&task::id(number), &witness);
        let Some(group) = task::group(self.next_number) else {
            let info = capacity.fit(&task(self.next_number))?;
            self.next_number += 1;
            return Some(operation::launch([info]));
        };

        let tasks = (self.next_number..group.numbers.end).map(task);
        let launch = capacity.fit_pod(&tasks.fold(Pod::new(group.pod), Pod::task))?;
        self.next_number = group.numbers.end;
        Some(operation::launch_group(launch.executor, launch.task_group.tasks))
    }

    /// Reconciles all unfinished tasks, retries pending kills, and resizes the long-running tasks.
    async fn reconcile_and_retry(&mut self, stopping: bool) -> Result<()> {
        if !self.connected {
            return Ok(());
        }

        let tasks: Vec<_> = self
            .open_tasks
            .iter()
            .map(|(id, open_task)| {
                let agent = v1::AgentId { value: open_task.agent.clone() };
                (v1::TaskId { value: id.clone() }, Some(agent))
            })
            .collect();
        if !tasks.is_empty() {
            ignore_expected_error(self.calls.reconcile(tasks).await)?;
        }

        let running: Vec<String> = self
            .open_tasks
            .iter()
            .filter(|(_, open_task)| open_task.is_running)
            .map(|(id, _)| id.clone())
            .collect();
        for id in running {
            let is_long_running =
                task::number(&id).is_some_and(|number| number < LONG_RUNNING_TASKS);
            if self.kind(&id) == Some(Kind::IsKilled) || (stopping && is_long_running) {
                self.kill(&id).await?;
            } else if is_long_running {
                // The master refuses growth that does not fit, so vary the size around the task's
                // original size.
                let step = (self.next_number % 3) as f64;
                let size = TaskSize::new().cpus(0.04 + step / 100.0).mem(32.0 + step);
                ignore_expected_error(
                    self.calls.resize(v1::TaskId { value: id }, size, None).await,
                )?;
            }
        }
        Ok(())
    }

    async fn kill(&mut self, id: &str) -> Result<()> {
        let Some(open_task) = self.open_tasks.get(id) else { return Ok(()) };
        let agent = v1::AgentId { value: open_task.agent.clone() };
        self.journal.write(&Entry::Killing { task: id.to_owned() })?;
        ignore_expected_error(
            self.calls.kill(v1::TaskId { value: id.to_owned() }, Some(agent), None).await,
        )
    }
}

/// Ignores disconnections, and rejected calls about tasks that may have ended in the meantime. Any
/// other error is a bug in this program or in the master.
fn ignore_expected_error(result: Result<(), CallError>) -> Result<()> {
    match result {
        Ok(()) | Err(CallError::Disconnected { .. }) => Ok(()),
        Err(CallError::Refused { call: "KILL" | "ACKNOWLEDGE" | "RESIZE", .. }) => Ok(()),
        Err(error) => bail!("a call failed: {error}"),
    }
}
