//! The subscription of a framework.
//!
//! ```text
//!            commands (bounded)              gRPC or HTTP
//!   Calls ────────────────────▶ connection ◀────────────▶ master
//!   Events ◀──────────────────   (one task)
//!            events (bounded)
//! ```
//!
//! One Tokio task owns the connection. When the connection breaks, the task resubscribes with the
//! same framework id. It retries with backoff until the master refuses the framework or [`Events`]
//! is dropped. The application sees `Disconnected`, then `Subscribed`. Calls made in between fail
//! immediately. Calls that were in flight have an unknown outcome; use [`Events::reconcile`] to
//! find out.
//!
//! If another scheduler has taken the framework over in the meantime, the master refuses the
//! resubscription with "Framework failed over". That needs gRPC or protobuf, because Mesos' JSON
//! has no field for the scheduler's generation.
//!
//! A task that is launched on an offer of an earlier subscription gets `TASK_DROPPED`, or
//! `TASK_LOST` if the framework is not partition-aware. If the master refuses an ACCEPT, the SDK
//! declines its offers, which would otherwise stay open.
//!
//! With the capability `COMPACT_UPDATES`, one call carries consecutive acknowledgements whose
//! results the application does not await. The SDK never delays an acknowledgement to fill a batch.
//! Over gRPC, it sets `errors_only` for all calls that are not awaited.

mod api;
pub(crate) mod calls;
mod connection;
mod event;
mod events;
mod reconciliation;
mod subscription;

use std::time::Duration;

use mezzo_access::Identity;
use mezzo_discovery::random_seed;
use mezzo_types::{Backoff, Pauses};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::detection::Detector;
use crate::error::{ConnectError, ServerKind};
use crate::link::{Finder, Queues};
use crate::scheduler::connection::Connection;
use crate::scheduler::subscription::Subscription;
use crate::state::Lease;
use crate::transport::Transport;
use crate::v1;
use crate::v1::framework_info::capability::Type::{AgentConditions, OptimisticOffers};
use crate::v1::scheduler::OfferConstraints;

pub use crate::scheduler::calls::Calls;
pub use crate::scheduler::event::Event;
pub use crate::scheduler::events::Events;

/// Capacity of the queue of calls to the connection task. A caller waits while the queue is full.
const COMMAND_QUEUE: usize = 256;

/// Default capacity of the queue of events that the application has not read yet; 8192 status
/// updates take about 4 MiB. If the queue overflows, the SDK disconnects instead of buffering more.
/// The missed updates arrive after the reconnection, because unacknowledged updates are resent.
const EVENT_QUEUE: usize = 8192;

/// Selects how status updates are acknowledged. The agent resends an update until it is
/// acknowledged, and holds back later updates of the same task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Acknowledgement {
    /// The SDK acknowledges an update when the application calls [`Events::next`] again. If the
    /// application crashes while it handles an update, the update is delivered again.
    #[default]
    Automatic,
    /// The application calls [`Calls::acknowledge`], for instance after storing the status.
    Manual,
}

/// A builder for a framework's subscription.
#[derive(Debug, Clone)]
pub struct Scheduler {
    master: String,
    transport: Transport,
    identity: Identity,
    framework: v1::FrameworkInfo,
    suppressed_roles: Vec<String>,
    offer_constraints: Option<OfferConstraints>,
    fence: Option<v1::state::Fence>,
    watches_agent_conditions: bool,
    /// The master to try first.
    likely_leader: Option<mezzo_discovery::Address>,
    acknowledgement: Acknowledgement,
    implicit_reconciliation: Option<Duration>,
    start_timeout: Duration,
    pauses: Pauses,
    event_queue: usize,
}

impl Scheduler {
    /// Subscribes with the default settings. See [`new`](Self::new) for the syntax of `master`.
    ///
    /// # Errors
    /// Returns the same errors as [`Scheduler::start`].
    pub async fn connect(
        master: &str,
        framework: impl Into<v1::FrameworkInfo>,
    ) -> Result<(Calls, Events), ConnectError> {
        Scheduler::new(master, framework).start().await
    }

    /// Creates a builder. Call [`start`](Self::start) to subscribe.
    ///
    /// `master` has one of these forms:
    /// - `host:port`, or a comma-separated list that is tried in turn.
    /// - `zk://user:password@host:port,…/path`, with optional credentials. Needs the feature
    ///   `zookeeper`.
    /// - `srv://name`, for DNS SRV records. Needs the feature `dns`.
    /// - `file:///path`, a file that contains one of the other forms. It is reread for each
    ///   attempt.
    ///
    /// The SDK follows HTTP redirects and the gRPC metadata `mezzo-leader` to the leading master.
    pub fn new(master: impl Into<String>, framework: impl Into<v1::FrameworkInfo>) -> Self {
        Scheduler {
            master: master.into(),
            transport: Transport::default(),
            identity: Identity::default(),
            framework: framework.into(),
            suppressed_roles: Vec::new(),
            offer_constraints: None,
            fence: None,
            watches_agent_conditions: false,
            likely_leader: None,
            acknowledgement: Acknowledgement::default(),
            implicit_reconciliation: None,
            start_timeout: Duration::ZERO,
            pauses: Pauses { first: Duration::from_millis(5), longest: Duration::from_secs(10) },
            event_queue: EVENT_QUEUE,
        }
    }

    /// Sets the transport. The default is gRPC; Mesos masters require HTTP.
    pub fn transport(mut self, transport: Transport) -> Self {
        self.transport = transport;
        self
    }

    /// Authenticates with a [`Credential`](crate::Credential), or an [`Identity`] with
    /// certificates. The framework then belongs to this principal. `FrameworkInfo.principal` must
    /// match if it is set.
    pub fn identity(mut self, identity: impl Into<Identity>) -> Self {
        self.identity = identity.into();
        self
    }

    /// Sets how updates are acknowledged. The default is [`Acknowledgement::Automatic`].
    pub fn acknowledgement(mut self, acknowledgement: Acknowledgement) -> Self {
        self.acknowledgement = acknowledgement;
        self
    }

    /// Suppresses offers for these roles until [`Calls::revive`].
    pub fn suppressed_roles<R: Into<String>>(mut self, roles: impl IntoIterator<Item = R>) -> Self {
        self.suppressed_roles = roles.into_iter().map(Into::into).collect();
        self
    }

    /// Restricts each role's offers to agents with matching attributes.
    pub fn offer_constraints(mut self, constraints: OfferConstraints) -> Self {
        self.offer_constraints = Some(constraints);
        self
    }

    /// Asks for [`Event::AgentConditions`], without the other effects of the capability
    /// `AGENT_CONDITIONS`.
    pub fn watch_agent_conditions(mut self) -> Self {
        self.watches_agent_conditions = true;
        self
    }

    /// Ties the subscription to a lease. The master ends the subscription when the lease ends, so a
    /// scheduler that was paused cannot take the framework back from its successor.
    /// [`Transport::HttpJson`] is replaced by [`Transport::Http`], because Mesos' JSON has no field
    /// for the lease.
    pub fn lease(mut self, lease: &Lease) -> Self {
        self.fence = Some(lease.fence());
        self.likely_leader = lease.master.last_leader();
        self
    }

    /// Requests the state of all tasks at this interval, in case the framework has lost track of a
    /// task. Mesos recommends about 15 minutes. Disabled by default.
    pub fn implicit_reconciliation(mut self, interval: Duration) -> Self {
        self.implicit_reconciliation = Some(interval);
        self
    }

    /// Sets how long [`start`](Self::start) retries while no master is reachable and ready. The
    /// default is a single attempt.
    pub fn start_timeout(mut self, start_timeout: Duration) -> Self {
        self.start_timeout = start_timeout;
        self
    }

    /// Sets the initial and maximum delay between connection attempts. The defaults are 5 ms and 10
    /// s. The delay doubles after each attempt, and jitter shortens it by up to half.
    pub fn backoff(mut self, first: Duration, longest: Duration) -> Self {
        self.pauses = Pauses { first, longest: longest.max(first) };
        self
    }

    /// Sets the capacity of the queue behind [`Events::next`]; the minimum is 2. On overflow the
    /// SDK disconnects, and reconnects once the queue is half empty.
    pub fn event_queue(mut self, events: usize) -> Self {
        self.event_queue = events.max(2);
        self
    }

    /// Connects and subscribes. The first event is `Subscribed`.
    ///
    /// # Errors
    /// Returns a [`ConnectError`] if the master's address is invalid, or if the master is
    /// unreachable or refuses the subscription. Temporary errors are retried first; see
    /// [`start_timeout`](Self::start_timeout).
    pub async fn start(self) -> Result<(Calls, Events), ConnectError> {
        let detector = Detector::parse(ServerKind::Master, &self.master)?;
        // The JSON encoder omits Mezzo's extensions.
        let mut capabilities = self.framework.capabilities.iter().map(|known| known.r#type());
        let has_extensions = self.fence.is_some()
            || self.watches_agent_conditions
            || capabilities.any(|kind| matches!(kind, OptimisticOffers | AgentConditions));
        let transport = match self.transport {
            Transport::HttpJson if has_extensions => Transport::Http,
            transport => transport,
        };
        let mut finder = Finder::new(detector.with_identity(self.identity), transport);
        finder.prefer(self.likely_leader);

        let mut subscription =
            Subscription::new(self.framework, self.suppressed_roles, self.offer_constraints);
        subscription.fence = self.fence;
        subscription.watches_agent_conditions = self.watches_agent_conditions;

        let deadline = Instant::now() + self.start_timeout;
        let mut backoff = Backoff::new(self.pauses, random_seed());
        let subscribed = loop {
            match connection::subscribe(&mut finder, &subscription).await {
                Ok(subscribed) => break subscribed,
                Err(error) if error.is_temporary() => {
                    let pause = backoff.next_delay();
                    if Instant::now() + pause > deadline {
                        return Err(error);
                    }
                    finder.pause(pause).await;
                }
                Err(error) => return Err(error),
            }
        };

        let (commands, command_queue) = mpsc::channel(COMMAND_QUEUE);
        let (event_queue, events) = mpsc::channel(self.event_queue);
        let calls = Calls::new(commands, subscribed.framework_id.clone());
        let events =
            Events::new(events, calls.clone(), self.acknowledgement, self.implicit_reconciliation);

        let connection = Connection {
            finder,
            subscription,
            backoff: Backoff::new(self.pauses, random_seed()),
            queues: Queues { commands: command_queue, events: event_queue },
        };
        tokio::spawn(connection.run(subscribed));
        Ok((calls, events))
    }
}
