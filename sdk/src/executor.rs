//! The subscription of an executor.
//!
//! As for a scheduler, one Tokio task owns the connection, and the application holds a sending and
//! a receiving half. Unlike a scheduler, an executor resends unacknowledged updates and reconnects
//! only for a limited time. Without checkpointing it shuts down as soon as the connection is lost.

mod api;
mod calls;
mod connection;
mod environment;
mod event;
mod events;
mod ledger;

use std::time::Duration;

use http::HeaderValue;
use mezzo_access::AuthHeader;
use mezzo_discovery::random_seed;
use mezzo_types::{Backoff, Pauses};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::detection::Detector;
use crate::error::{ConnectError, ServerKind};
use crate::executor::api::ExecutorIds;
use crate::executor::connection::Connection;
use crate::executor::ledger::Ledger;
use crate::link::{Finder, Queues};
use crate::transport::Transport;
use crate::v1;

pub use crate::executor::calls::ExecutorCalls;
pub use crate::executor::environment::{Environment, EnvironmentError};
pub use crate::executor::event::ExecutorEvent;
pub use crate::executor::events::ExecutorEvents;

/// Capacity of the queue of calls to the connection task. A caller waits while the queue is full.
const COMMAND_QUEUE: usize = 256;

/// Capacity of the queue of events that the application has not read yet. If the queue overflows,
/// the SDK disconnects instead of buffering more. After the reconnection, the agent reports any
/// task whose launch event was lost as dropped.
const EVENT_QUEUE: usize = 8192;

/// Default for how long the first subscription is retried. Retries are needed because an agent that
/// is busy with other executors may not accept it at once.
const START_TIMEOUT: Duration = Duration::from_secs(15);

const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// A builder for an executor's subscription.
#[derive(Debug, Clone)]
pub struct Executor {
    environment: Environment,
    transport: Transport,
    start_timeout: Duration,
}

impl Executor {
    /// Configures the executor from the environment variables that the agent set.
    ///
    /// # Errors
    /// Returns an [`EnvironmentError`] if a variable is missing or invalid.
    pub fn from_env() -> Result<Self, EnvironmentError> {
        Environment::read().map(Executor::new)
    }

    /// Creates an executor with an explicit configuration.
    pub fn new(environment: Environment) -> Self {
        Executor { environment, transport: Transport::default(), start_timeout: START_TIMEOUT }
    }

    /// Returns the executor's configuration.
    pub fn environment(&self) -> &Environment {
        &self.environment
    }

    /// Sets the transport. The default is gRPC; Mesos agents require HTTP.
    pub fn transport(mut self, transport: Transport) -> Self {
        self.transport = transport;
        self
    }

    /// Sets how long [`start`](Self::start) retries. The default is 15 s.
    pub fn start_timeout(mut self, start_timeout: Duration) -> Self {
        self.start_timeout = start_timeout;
        self
    }

    /// Connects and subscribes. The first event is `Subscribed`.
    ///
    /// # Errors
    /// Returns a [`ConnectError`] if the agent's address is invalid, or if the agent is unreachable
    /// or refuses the subscription. Temporary errors are retried first; see
    /// [`start_timeout`](Self::start_timeout).
    pub async fn start(self) -> Result<(ExecutorCalls, ExecutorEvents), ConnectError> {
        let Environment { agent, framework_id, executor_id, token, .. } = self.environment.clone();
        let detector = Detector::parse(ServerKind::Agent, &agent)?;
        let bearer = token.map(|token| HeaderValue::from_str(&format!("Bearer {token}")));
        let authorization = bearer.transpose().map_err(|_| ConnectError::Protocol {
            server: ServerKind::Agent,
            address: agent.clone(),
            problem: "the executor's token is not a valid HTTP header value".to_owned(),
        })?;
        let mut finder = Finder::new(
            detector.with_identity(AuthHeader::from(authorization).into()),
            self.transport,
        );
        let ids = ExecutorIds { framework_id, executor_id };
        let ledger = Ledger::default();

        let longest = self.environment.subscription_backoff_max.max(FIRST_PAUSE);
        let backoff = Backoff::new(Pauses { first: FIRST_PAUSE, longest }, random_seed());
        let deadline = Instant::now() + self.start_timeout;
        let mut start_backoff = backoff.clone();
        let subscribed = loop {
            match connection::subscribe(&mut finder, &ids, &ledger).await {
                Ok(subscribed) => break subscribed,
                Err(error) if error.is_temporary() => {
                    let pause = start_backoff.next_delay();
                    if Instant::now() + pause > deadline {
                        return Err(error);
                    }
                    sleep(pause).await;
                }
                Err(error) => return Err(error),
            }
        };

        let (commands, command_queue) = mpsc::channel(COMMAND_QUEUE);
        let (event_queue, events) = mpsc::channel(EVENT_QUEUE);
        let calls = ExecutorCalls::new(commands, ids.clone(), ledger.clone());
        let recovery_timeout =
            self.environment.checkpoint.then_some(self.environment.recovery_timeout);
        let connection = Connection {
            finder,
            ids,
            ledger,
            backoff,
            recovery_timeout,
            queues: Queues { commands: command_queue, events: event_queue },
        };
        tokio::spawn(connection.run(subscribed));
        Ok((calls, ExecutorEvents::new(events)))
    }
}

/// Creates a status for [`ExecutorCalls::update`], which fills in the other required fields.
pub fn task_status(task_id: v1::TaskId, state: v1::TaskState) -> v1::TaskStatus {
    v1::TaskStatus { task_id, state: state as i32, ..Default::default() }
}
