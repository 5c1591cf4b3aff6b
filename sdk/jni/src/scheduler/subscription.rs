//! Translates a scheduler's events to the callbacks of the Java interface `Scheduler`.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use mezzo_sdk::v1::framework_info::capability::Type::PartitionAware;
use mezzo_sdk::v1::scheduler::call;
use mezzo_sdk::v1::task_status::{Reason, Source};
use mezzo_sdk::v1::{self, TaskState};
use mezzo_sdk::{CallError, Calls, Event, Events, SubscriptionEnd};

use super::sender::{FailedLaunch, Sender};
use super::settings::Settings;
use crate::callback::Callback;
use crate::driver::Callbacks;
use crate::error::{Result, warn};

/// The driver waits for its first master forever, as Mesos' driver does, and prints the reason
/// about this often.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Subscription {
    calls: Calls,
    events: Events,
    sender: Arc<Sender>,
    is_registered: bool,
    /// The state of a task that never reached the master.
    dropped_state: TaskState,
    /// Updates for launches that have certainly failed.
    local_updates: VecDeque<v1::TaskStatus>,
    /// Tasks whose launch was in flight when the connection broke. The driver reconciles them,
    /// because some frameworks, such as Spark, never reconcile and would wait forever.
    unconfirmed: HashMap<v1::TaskId, Option<v1::AgentId>>,
}

impl Subscription {
    pub(super) async fn open(settings: Settings, sender: Arc<Sender>) -> Result<Self> {
        let mut capabilities = settings.framework.capabilities.iter();
        let dropped_state = if capabilities.any(|known| known.r#type() == PartitionAware) {
            TaskState::TaskDropped
        } else {
            TaskState::TaskLost
        };

        let scheduler = settings.into_scheduler()?.start_timeout(WARNING_INTERVAL);
        let (calls, events) = loop {
            match scheduler.clone().start().await {
                Err(error) if error.is_temporary() => warn(error),
                subscribed => break subscribed?,
            }
        };

        Ok(Self {
            calls,
            events,
            sender,
            is_registered: false,
            dropped_state,
            local_updates: VecDeque::new(),
            unconfirmed: HashMap::default(),
        })
    }

    fn translate(&mut self, event: Event) -> Option<Callback> {
        Some(match event {
            Event::Subscribed { framework_id, master } => {
                self.sender.set_connection(Some(self.calls.clone()));
                let callback = if std::mem::replace(&mut self.is_registered, true) {
                    Callback::new("reregistered")
                } else {
                    Callback::new("registered").message("FrameworkID", &framework_id)
                };
                callback.message("MasterInfo", &master.unwrap_or_default())
            }
            Event::Disconnected { reason } => {
                warn(format_args!("disconnected from the master: {reason}"));
                self.sender.set_connection(None);
                Callback::new("disconnected")
            }
            Event::Offers(offers) => Callback::new("resourceOffers").list("Offer", &offers),
            Event::Rescinded(offer) => Callback::new("offerRescinded").message("OfferID", &offer),
            Event::Update(status) => {
                self.unconfirmed.remove(&status.task_id);
                Callback::new("statusUpdate").message("TaskStatus", &status)
            }
            Event::Message { agent_id, executor_id, data } => Callback::new("frameworkMessage")
                .message("ExecutorID", &executor_id)
                .message("SlaveID", &agent_id)
                .bytes(data),
            Event::Failure { agent_id, executor_id: None, .. } => {
                Callback::new("slaveLost").message("SlaveID", &agent_id?)
            }
            Event::Failure { agent_id, executor_id, status } => Callback::new("executorLost")
                .message("ExecutorID", &executor_id?)
                .message("SlaveID", &agent_id?)
                .int(status.unwrap_or(-1)),
            _ => return None,
        })
    }

    fn record(&mut self, FailedLaunch { task_id, agent_id, error }: FailedLaunch) {
        let (state, reason) = match error {
            None => (self.dropped_state, Some(Reason::MasterDisconnected)),
            Some(CallError::Refused { code: 400, .. }) => {
                (TaskState::TaskError, Some(Reason::TaskInvalid))
            }
            Some(CallError::Refused { code: ..500, .. }) => (self.dropped_state, None),
            Some(_) => {
                self.unconfirmed.insert(task_id, Some(agent_id));
                return;
            }
        };

        let message = error.map(|error| error.to_string());
        self.local_updates.push_back(v1::TaskStatus {
            agent_id: Some(agent_id),
            source: Some(Source::Master as i32),
            reason: reason.map(i32::from),
            message: message.or_else(|| Some("not connected to a master".to_owned())),
            timestamp: UNIX_EPOCH.elapsed().ok().map(|since| since.as_secs_f64()),
            ..mezzo_sdk::task_status(task_id, state)
        });
    }
}

impl Callbacks for Subscription {
    async fn next(&mut self) -> Result<Callback> {
        loop {
            let event = match self.local_updates.pop_front() {
                Some(status) => Event::Update(status),
                None => tokio::select! {
                    event = self.events.next() => match event {
                        // `stop` has sent TEARDOWN, and is about to end the callbacks.
                        Err(SubscriptionEnd::TornDown) => std::future::pending().await,
                        event => event?,
                    },
                    launches = self.sender.failed_launches() => {
                        for launch in launches {
                            self.record(launch);
                        }
                        self.events.reconcile(self.unconfirmed.clone());
                        continue;
                    }
                },
            };

            if let Some(callback) = self.translate(event) {
                return Ok(callback);
            }
        }
    }

    async fn aborted(&self) {
        self.calls.queue(super::of_type(call::Type::Suppress)).await;
    }
}
