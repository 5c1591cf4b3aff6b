//! A framework that launches equal tasks.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use mezzo_sdk::v1::TaskState;
use mezzo_sdk::v1::framework_info::capability::Type as Capability;
use mezzo_sdk::{
    Calls, Event, Events, Framework, OfferCapacity, Scheduler, Task, is_terminal, was_evicted,
};
use mezzo_tests_harness::Cluster;

/// Longer than the wait for the first unused CPUs.
const TIMEOUT: Duration = Duration::from_secs(120);

pub struct Client {
    pub calls: Calls,
    events: Events,
    pub running: usize,
    /// Time from the last ACCEPT until all tasks ran.
    pub launch_time: Duration,
}

pub fn framework(role: &str) -> Framework {
    Framework::new(role, "root").roles([role])
}

pub fn borrower() -> Framework {
    framework("batch").capability(Capability::RevocableResources)
}

pub fn task(cpus: f64, command: &str) -> Task {
    Task::command("task", "task").cpus(cpus).mem(64.0).shell(command)
}

impl Client {
    /// Subscribes, and returns when `count` copies of `task` run. Without a count, it fills one
    /// offer.
    pub async fn launch(
        cluster: &Cluster,
        framework: Framework,
        task: &Task,
        count: Option<usize>,
    ) -> Result<Self> {
        let (calls, mut events) = Scheduler::connect(cluster.address(), framework).await?;

        let mut wanted = count.unwrap_or(usize::MAX);
        let mut launched = 0;
        let mut running = 0;
        let mut accepted_at = Instant::now();
        let deadline = (accepted_at + TIMEOUT).into();
        while running < wanted {
            let event = tokio::time::timeout_at(deadline, events.next()).await;
            let offers = match event.with_context(|| format!("only {running} tasks run"))?? {
                Event::Offers(offers) => offers,
                Event::Update(status) => {
                    ensure!(
                        !is_terminal(status.state()),
                        "a task ended too early: {}",
                        status.message()
                    );
                    running += usize::from(status.state() == TaskState::TaskRunning);
                    continue;
                }
                _ => continue,
            };

            for offer in offers {
                let mut capacity = OfferCapacity::of(&offer);
                let mut tasks =
                    Vec::from_iter((launched..wanted).map_while(|_| capacity.fit(task)));
                if tasks.is_empty() {
                    calls.decline(vec![offer.id], Some(Duration::ZERO)).await?;
                    continue;
                }

                for task in &mut tasks {
                    launched += 1;
                    task.task_id.value = launched.to_string();
                }
                wanted = count.unwrap_or(launched);
                if launched == wanted {
                    calls.suppress(Vec::new()).await?;
                }

                accepted_at = Instant::now();
                calls.launch(&offer, tasks).await?;
            }
        }

        let launch_time = accepted_at.elapsed();
        events.settle().await?;
        Ok(Client { calls, events, running, launch_time })
    }

    /// Waits until a task is evicted.
    pub async fn eviction(&mut self) -> Result<()> {
        while !matches!(self.events.next().await?, Event::Update(status) if was_evicted(&status)) {}
        Ok(())
    }
}
