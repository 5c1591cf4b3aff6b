//! Sends a scheduler's calls. The Java API returns no results, so failed launches must become
//! status updates.

use std::sync::Arc;
use std::time::Duration;

use mezzo_sdk::v1::scheduler::Call;
use mezzo_sdk::{CallError, Calls, v1};
use tokio::sync::{RwLock, watch};

use crate::error::warn;

/// Maximum time that `stop` waits for a master that does not respond.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// A task whose ACCEPT call failed.
pub(super) struct FailedLaunch {
    pub(super) task_id: v1::TaskId,
    pub(super) agent_id: v1::AgentId,
    /// `None` if the call was not sent.
    pub(super) error: Option<CallError>,
}

#[derive(Default)]
pub(super) struct Sender {
    /// `None` while the scheduler is disconnected.
    calls: watch::Sender<Option<Calls>>,
    /// Each unanswered call holds a read lock.
    in_flight: Arc<RwLock<()>>,
    failed_launches: watch::Sender<Vec<FailedLaunch>>,
}

impl Sender {
    pub(super) fn set_connection(&self, calls: Option<Calls>) {
        self.calls.send_replace(calls);
    }

    /// Queues a call. Waits only while the SDK's queue is full.
    pub(super) async fn send(&self, call: Call) {
        let tasks = launched_tasks(&call);
        let failed_launches = self.failed_launches.clone();
        let fail = move |error: Option<CallError>| {
            let launch =
                |(task_id, agent_id)| FailedLaunch { task_id, agent_id, error: error.clone() };
            failed_launches.send_modify(|failed| failed.extend(tasks.into_iter().map(launch)));
        };

        let Some(calls) = self.calls.borrow().clone() else {
            warn(format_args!(
                "dropped {}: not connected to a master",
                call.r#type().as_str_name()
            ));
            fail(None);
            return;
        };

        let in_flight = self.in_flight.clone().read_owned().await;
        let response = calls.pipeline(call).await;
        tokio::spawn(async move {
            if let Err(error) = response.await {
                warn(&error);
                fail(Some(error));
            }
            drop(in_flight);
        });
    }

    /// Waits for the responses to all earlier calls.
    pub(super) async fn flush(&self) {
        if tokio::time::timeout(FLUSH_TIMEOUT, self.in_flight.write()).await.is_err() {
            warn(format_args!("the master did not answer the last calls within {FLUSH_TIMEOUT:?}"));
        }
    }

    /// Waits until a launch has failed, and takes all failures. Cancel-safe.
    pub(super) async fn failed_launches(&self) -> Vec<FailedLaunch> {
        _ = self.failed_launches.subscribe().wait_for(|failed| !failed.is_empty()).await;
        self.failed_launches.send_replace(Vec::new())
    }
}

fn launched_tasks(call: &Call) -> Vec<(v1::TaskId, v1::AgentId)> {
    let operations = call.accept.iter().flat_map(|accept| &accept.operations);
    let tasks = operations.flat_map(|operation| {
        let grouped = operation.launch_group.iter().flat_map(|launch| &launch.task_group.tasks);
        operation.launch.iter().flat_map(|launch| &launch.task_infos).chain(grouped)
    });
    tasks.map(|task| (task.task_id.clone(), task.agent_id.clone())).collect()
}
