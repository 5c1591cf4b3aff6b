//! Frameworks that fill the cluster with long-running tasks.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use mezzo_sdk::v1::TaskState;
use mezzo_sdk::{Calls, Event, Events, Framework, OfferCapacity, Scheduler, Task};
use mezzo_types::CLUSTER_NETWORK;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Timeout for all tasks to start.
const TIMEOUT: Duration = Duration::from_secs(1200);

/// Maximum number of tasks per framework that are launched but not yet running. With more, status
/// updates would arrive faster than the framework handles them.
const STARTING_MAX: usize = 500;

pub struct Tenants {
    subscribed: Vec<(Calls, Events)>,
    running_frameworks: JoinSet<Result<()>>,
}

impl Tenants {
    pub async fn subscribe(masters: &str, count: usize) -> Result<Tenants> {
        let mut subscribed = Vec::new();
        for number in 0..count {
            let framework = Framework::new(format!("tenant-{number}"), "nobody");
            let framework = framework.failover_timeout(TIMEOUT);
            let scheduler = Scheduler::new(masters, framework).event_queue(65_536);
            subscribed.push(scheduler.start().await.context("cannot subscribe the framework")?);
        }
        Ok(Tenants { subscribed, running_frameworks: JoinSet::new() })
    }

    /// Launches `tasks` tasks on each of `agents` agents, and waits until all are running.
    pub async fn fill(&mut self, agents: usize, tasks: usize) -> Result<()> {
        let (running_sender, mut running) = watch::channel(0);
        let wanted = agents * tasks;
        for (number, (calls, events)) in self.subscribed.drain(..).enumerate() {
            self.running_frameworks.spawn(run_framework(
                number,
                calls,
                events,
                tasks,
                running_sender.clone(),
            ));
        }

        let all_running =
            tokio::time::timeout(TIMEOUT, running.wait_for(|running| *running >= wanted));
        let ended = async { self.running_frameworks.join_next().await };
        tokio::select! {
            result = all_running => {
                result.context("timed out waiting for all tasks to start")?
                    .context("the frameworks that fill the cluster have stopped")?;
                Ok(())
            }
            ended = ended => bail!("a framework that fills the cluster stopped early: {ended:?}"),
        }
    }
}

/// Runs one framework, which fills each offered agent with tasks.
async fn run_framework(
    number: usize,
    calls: Calls,
    mut events: Events,
    tasks: usize,
    running: watch::Sender<usize>,
) -> Result<()> {
    let mut offers = VecDeque::new();
    let mut starting = HashSet::new();
    let mut launched = 0;
    loop {
        match events.next().await? {
            Event::Offers(new_offers) => offers.extend(new_offers),
            // Count a task only if it is still in `starting`, because its TASK_RUNNING may be
            // delivered twice.
            Event::Update(status)
                if status.state() == TaskState::TaskRunning
                    && starting.remove(&status.task_id.value) =>
            {
                running.send_modify(|running| *running += 1);
            }
            _ => {}
        }

        while starting.len() < STARTING_MAX
            && let Some(offer) = offers.pop_front()
        {
            let mut capacity = OfferCapacity::of(&offer);
            let task = |n: usize| {
                let task = Task::command(format!("{number}.{n}"), "tenant");
                task.cpus(1.0).mem(1.0).network(CLUSTER_NETWORK).shell("sleep infinity")
            };
            let task_infos = (launched..launched + tasks).map_while(|n| capacity.fit(&task(n)));
            let task_infos = Vec::from_iter(task_infos);

            starting
                .extend((launched..launched + task_infos.len()).map(|n| format!("{number}.{n}")));
            launched += task_infos.len();
            calls.launch(&offer, task_infos).await?;
        }
    }
}
