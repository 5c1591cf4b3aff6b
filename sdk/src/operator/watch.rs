//! The master's event stream for operators.

use std::time::Duration;

use hyper::body::Incoming;
use tokio::time::{Instant, sleep_until};
use tonic::Streaming;

use crate::error::{OperatorError, ServerKind};
use crate::heartbeat::Watchdog;
use crate::http_api::{Encoding, RecordReader, RecordsError};
use crate::v1;
use crate::v1::TaskState;
use crate::v1::master::response::{GetState, get_agents, get_frameworks};
use crate::v1::master::{Event, event};

/// Heartbeat interval to assume if the master does not announce it.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// A change in the cluster. The SDK handles heartbeats internally.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum ClusterEvent {
    /// The first event: a snapshot of the cluster. Later events describe changes to it.
    Subscribed(Box<GetState>),
    /// A task was launched.
    TaskAdded(v1::Task),
    /// A task's status changed.
    TaskUpdated {
        /// The task's framework.
        framework_id: v1::FrameworkId,
        /// The reported status.
        status: v1::TaskStatus,
        /// The task's latest state known to the master, which may be newer than the state in
        /// `status`.
        state: TaskState,
    },
    /// An agent registered.
    AgentAdded(get_agents::Agent),
    /// An agent was removed.
    AgentRemoved(v1::AgentId),
    /// A framework subscribed for the first time.
    FrameworkAdded(get_frameworks::Framework),
    /// A framework changed its description, connected or disconnected.
    FrameworkUpdated(get_frameworks::Framework),
    /// A framework was removed.
    FrameworkRemoved(v1::FrameworkInfo),
}

/// A stream of cluster events; see [`crate::Master::subscribe`].
#[derive(Debug)]
pub struct ClusterEvents {
    address: String,
    backend: Backend,
    watchdog: Watchdog,
}

#[derive(Debug)]
enum Backend {
    Grpc(Box<Streaming<Event>>),
    Http(Box<RecordReader<Event>>),
}

impl ClusterEvents {
    pub(crate) fn over_grpc(address: String, events: Streaming<Event>) -> Self {
        ClusterEvents {
            address,
            backend: Backend::Grpc(Box::new(events)),
            watchdog: Watchdog::new(HEARTBEAT_INTERVAL),
        }
    }

    pub(crate) fn over_http(address: String, body: Incoming, encoding: Encoding) -> Self {
        let records = RecordReader::new(body, encoding);
        ClusterEvents {
            address,
            backend: Backend::Http(Box::new(records)),
            watchdog: Watchdog::new(HEARTBEAT_INTERVAL),
        }
    }

    /// Returns the next event, or `None` when the master closes the stream. Cancel-safe.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the stream fails. [`is_lost`](OperatorError::is_lost) is
    /// true if the connection broke or five heartbeats were missed. Subscribe again in that case.
    pub async fn next(&mut self) -> Result<Option<ClusterEvent>, OperatorError> {
        loop {
            let deadline = self.watchdog.deadline();
            let event = tokio::select! {
                // Cancel-safe on both transports: a partial message stays buffered.
                event = receive(&self.address, &mut self.backend) => event?,
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    return Err(lost_error(&self.address, "the master's heartbeats stopped".to_owned()));
                }
            };
            let Some(event) = event else { return Ok(None) };

            let now = Instant::now();
            let interval_seconds =
                event.subscribed.as_ref().and_then(|s| s.heartbeat_interval_seconds);
            match interval_seconds {
                Some(seconds) => {
                    self.watchdog.announced(Duration::try_from_secs_f64(seconds).ok(), now);
                }
                None if event.r#type == Some(event::Type::Heartbeat as i32) => {
                    self.watchdog.record_heartbeat(now);
                }
                None => self.watchdog.received(now),
            }

            if let Some(event) = ClusterEvent::from_wire(event) {
                return Ok(Some(event));
            }
        }
    }
}

async fn receive(address: &str, backend: &mut Backend) -> Result<Option<Event>, OperatorError> {
    match backend {
        Backend::Grpc(events) => events.message().await.map_err(|status| {
            OperatorError::from_status(ServerKind::Master, address, "SUBSCRIBE", status)
        }),
        Backend::Http(records) => records.next().await.map_err(|error| match error {
            RecordsError::Broken(error) => lost_error(address, error.to_string()),
            error => OperatorError::InvalidResponse {
                server: ServerKind::Master,
                address: address.to_owned(),
                call: "SUBSCRIBE".to_owned(),
                problem: error.to_string(),
            },
        }),
    }
}

fn lost_error(address: &str, message: String) -> OperatorError {
    OperatorError::Lost {
        server: ServerKind::Master,
        address: address.to_owned(),
        call: "SUBSCRIBE".to_owned(),
        message,
        error_code: None,
    }
}

impl ClusterEvent {
    /// Returns `None` for a heartbeat and for an unknown or incomplete event.
    fn from_wire(event: Event) -> Option<Self> {
        use event::Type;
        match Type::try_from(event.r#type?).ok()? {
            Type::Subscribed => {
                let state = event.subscribed?.get_state.unwrap_or_default();
                Some(ClusterEvent::Subscribed(Box::new(state)))
            }
            Type::TaskAdded => Some(ClusterEvent::TaskAdded(event.task_added?.task)),
            Type::TaskUpdated => {
                let updated = event.task_updated?;
                let state = updated.state();
                let event::TaskUpdated { framework_id, status, .. } = updated;
                Some(ClusterEvent::TaskUpdated { framework_id, status, state })
            }
            Type::AgentAdded => Some(ClusterEvent::AgentAdded(event.agent_added?.agent)),
            Type::AgentRemoved => Some(ClusterEvent::AgentRemoved(event.agent_removed?.agent_id)),
            Type::FrameworkAdded => {
                Some(ClusterEvent::FrameworkAdded(event.framework_added?.framework))
            }
            Type::FrameworkUpdated => {
                Some(ClusterEvent::FrameworkUpdated(event.framework_updated?.framework))
            }
            Type::FrameworkRemoved => {
                Some(ClusterEvent::FrameworkRemoved(event.framework_removed?.framework_info))
            }
            Type::Heartbeat | Type::Unknown => None,
        }
    }
}
