//! Learns from the master's events about the tasks that start while a log is followed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::pending;
use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use mezzo_sdk::v1::master::response::GetTasks;
use mezzo_sdk::v1::{Task, TaskState};
use mezzo_sdk::{ClusterEvent, ClusterEvents, Master, OperatorError, is_terminal};
use tokio::time::sleep;

use super::Family;
use crate::client::find::last_status_time;
use crate::output::failure::{Failure, warn};

const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
/// Number of ended tasks that are remembered; ten times the default of the master's history.
const ENDED_MAX: usize = 10_000;

pub(crate) struct Arrivals<'a> {
    family: Family<'a>,
    /// Completes when no further task is expected, and is `None` afterwards.
    end: Option<LocalBoxFuture<'a, Result<(), Failure>>>,
    events: Option<ClusterEvents>,
    /// Time of the newest status at the start. A new leader may list further, older tasks.
    start_seconds: f64,
    /// Tasks that their agent may not know yet.
    staging: BTreeMap<String, Task>,
    ready: VecDeque<Task>,
    seen: BTreeSet<String>,
    ended: VecDeque<String>,
}

impl<'a> Arrivals<'a> {
    /// Expects all members of `family`, except the `listed` tasks that already have a status.
    pub(crate) fn new(family: Family<'a>, listed: &[Task]) -> Self {
        let started = listed.iter().filter(|task| !is_in_transit(task));
        Arrivals {
            family,
            end: Some(pending().boxed_local()),
            events: None,
            start_seconds: listed.iter().map(last_status_time).fold(0.0, f64::max),
            staging: BTreeMap::new(),
            ready: VecDeque::new(),
            seen: started.map(|task| task.task_id.value.clone()).collect(),
            ended: VecDeque::new(),
        }
    }

    pub(crate) fn until(self, end: impl Future<Output = Result<(), Failure>> + 'a) -> Self {
        Arrivals { end: Some(end.boxed_local()), ..self }
    }

    /// Waits for the next task. Survives a failover.
    pub(super) async fn next(&mut self, master: &Master) -> Result<Option<Task>, Failure> {
        while self.ready.is_empty()
            && let Some(end) = &mut self.end
        {
            tokio::select! {
                event = next_event(master, &mut self.events) => self.handle(event?),
                result = end => {
                    result?;
                    self.end = None;
                    // The events about the last task may still be under way.
                    self.add_all(&master.tasks().await?);
                }
            }
        }
        Ok(self.ready.pop_front())
    }

    fn handle(&mut self, event: ClusterEvent) {
        match event {
            ClusterEvent::Subscribed(state) => self.add_all(&state.get_tasks.unwrap_or_default()),
            ClusterEvent::TaskAdded(task) if self.family.contains(&task) => self.add(task),
            ClusterEvent::TaskUpdated { framework_id, status, state }
                if framework_id == self.family.framework =>
            {
                let id = status.task_id.value.clone();
                if let Some(task) = self.staging.remove(&id) {
                    self.add(Task { state: state as i32, statuses: vec![status], ..task });
                }

                if is_terminal(state) && self.seen.contains(&id) {
                    self.ended.push_back(id);
                }
                if self.ended.len() > ENDED_MAX
                    && let Some(oldest) = self.ended.pop_front()
                {
                    self.seen.remove(&oldest);
                }
            }
            _ => {}
        }
    }

    fn add_all(&mut self, all: &GetTasks) {
        self.staging.clear();
        for task in self.family.among(all) {
            if !is_terminal(task.state()) || last_status_time(&task) > self.start_seconds {
                self.add(task);
            }
        }
    }

    fn add(&mut self, task: Task) {
        let id = task.task_id.value.clone();
        if is_in_transit(&task) {
            self.staging.insert(id, task);
        } else if self.seen.insert(id) {
            self.ready.push_back(task);
        }
    }
}

/// Returns whether the task's agent may not know the task yet.
pub(super) fn is_in_transit(task: &Task) -> bool {
    task.state() == TaskState::TaskStaging && task.statuses.is_empty()
}

async fn next_event(
    master: &Master,
    subscription: &mut Option<ClusterEvents>,
) -> Result<ClusterEvent, OperatorError> {
    loop {
        let Some(events) = subscription else {
            match master.subscribe().await {
                Err(error) if error.is_lost() => sleep(RECONNECT_PAUSE).await,
                events => *subscription = Some(events?),
            }
            continue;
        };
        if let Ok(Some(event)) = events.next().await {
            return Ok(event);
        }

        warn("lost the connection to the master; reconnecting");
        *subscription = None;
        sleep(RECONNECT_PAUSE).await;
    }
}
