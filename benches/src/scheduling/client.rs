//! A framework that launches by commits or by offers.

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use mezzo_sdk::v1::framework_info::capability::Type::OptimisticOffers;
use mezzo_sdk::v1::{Offer, TaskState};
use mezzo_sdk::{
    CallError, Calls, Event, Events, Framework, GangEvent, Gangs, OfferCapacity, Scheduler, Task,
    is_terminal,
};
use tokio::task::JoinSet;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Time for which a hoarder keeps its offers.
pub const HOARDING_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq)]
pub enum Mode {
    Commits,
    /// Keeps its offers, and launches one task on each.
    Offers,
}

#[derive(Clone, Copy, Default)]
pub struct Counts {
    pub submitted: u32,
    pub started: u32,
    pub finished: u32,
    pub conflicts: u32,
}

pub struct Client {
    calls: Calls,
    events: Events,
    gangs: Option<Gangs>,
    offers: VecDeque<Offer>,
    waiting: VecDeque<Task>,
    launches: JoinSet<Result<(), CallError>>,
    pub counts: Counts,
}

impl Client {
    pub async fn connect(master: &str, mode: Mode) -> Result<Client> {
        let commits = mode == Mode::Commits;
        let framework = Framework::new("bench", "root");
        let framework = if commits { framework.capability(OptimisticOffers) } else { framework };
        let (calls, events) = Scheduler::connect(master, framework).await?;
        let gangs = commits.then(|| Gangs::new(calls.clone(), "*"));
        Ok(Client {
            calls,
            events,
            gangs,
            offers: VecDeque::new(),
            waiting: VecDeque::new(),
            launches: JoinSet::new(),
            counts: Counts::default(),
        })
    }

    pub async fn teardown(self) -> Result<Counts> {
        self.calls.teardown().await?;
        Ok(self.counts)
    }

    /// Keeps the tasks, but stops offers and AVAILABILITY events, which would add to the master's
    /// work.
    pub async fn retire(&mut self) -> Result<()> {
        self.events.settle().await?;
        Ok(self
            .calls
            .update_framework(Framework::new("bench", "root"), vec!["*".to_owned()], None)
            .await?)
    }

    /// Queues `count` tasks, as one gang if the client commits.
    pub fn submit(&mut self, count: u32, cpus: f64, seconds: u32) {
        let tasks = (0..count).map(|_| {
            self.counts.submitted += 1;
            Task::command(format!("task.{}", self.counts.submitted), "bench")
                .cpus(cpus)
                .mem(32.0)
                .shell(format!("sleep {seconds}"))
        });
        match &mut self.gangs {
            Some(gangs) => gangs.submit(tasks.collect()),
            None => self.waiting.extend(tasks),
        }
    }

    pub async fn until_started(&mut self) -> Result<()> {
        while self.counts.started < self.counts.submitted {
            self.step().await?;
        }
        Ok(())
    }

    pub async fn until_finished(&mut self) -> Result<()> {
        while self.counts.finished < self.counts.submitted {
            self.step().await?;
        }
        Ok(())
    }

    /// Holds all offers for [`HOARDING_TIME`], again and again. Returns only with an error.
    pub async fn hoard(&mut self) -> Result<()> {
        loop {
            let end = tokio::time::Instant::now() + HOARDING_TIME;
            while let Ok(outcome) = tokio::time::timeout_at(end, self.step()).await {
                outcome?;
            }

            self.calls
                .decline(
                    self.offers.drain(..).map(|offer| offer.id).collect(),
                    Some(Duration::ZERO),
                )
                .await?;
        }
    }

    /// Launches what fits, and handles one event. Cancel-safe.
    pub async fn step(&mut self) -> Result<()> {
        while let Some(task) = self.waiting.front()
            && let Some(offer) = self.offers.pop_front()
        {
            let tasks = Vec::from_iter(OfferCapacity::of(&offer).fit(task));
            self.waiting.drain(..tasks.len());
            // Like commits, launches do not wait for their responses. Waiting would leave most
            // offers unused.
            let calls = self.calls.clone();
            self.launches.spawn(async move { calls.launch(&offer, tasks).await });
        }

        while let Some(response) = self.launches.try_join_next() {
            response??;
        }

        let next = async {
            match &mut self.gangs {
                Some(gangs) => gangs.next(&mut self.events).await,
                None => self.events.next().await.map(GangEvent::Other),
            }
        };
        match tokio::time::timeout(TIMEOUT, next)
            .await
            .context("timed out waiting for an event")??
        {
            GangEvent::Refused(_, error) => bail!(error),
            GangEvent::Other(Event::Offers(offers)) => self.offers.extend(offers),
            GangEvent::Other(Event::Rescinded(id)) => self.offers.retain(|offer| offer.id != id),
            GangEvent::Other(Event::CommitResult(result)) => {
                self.counts.conflicts += u32::from(!result.conflicts.is_empty());
            }
            GangEvent::Other(Event::Update(status)) => match status.state() {
                TaskState::TaskRunning => self.counts.started += 1,
                TaskState::TaskFinished => self.counts.finished += 1,
                // A commit took the offer first.
                TaskState::TaskDropped | TaskState::TaskLost if self.gangs.is_none() => {}
                state if is_terminal(state) => bail!("a task failed: {status:?}"),
                _ => {}
            },
            _ => {}
        }
        Ok(())
    }
}
