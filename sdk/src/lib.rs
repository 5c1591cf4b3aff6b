//! Client library for Mezzo: schedulers, executors and operators, over gRPC or Mesos' HTTP API.
//!
//! A *framework* decides what runs where. It subscribes to the master, receives resource offers,
//! launches tasks on them and follows the tasks' status updates. [`Scheduler`] connects a framework
//! and returns two halves: [`Calls`] sends calls to the master, and [`Events`] receives the
//! master's events. `examples/hello.rs` is a complete framework in fifty lines.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use mezzo_sdk::{Event, Framework, OfferCapacity, Scheduler, Task};
//!
//! let framework = Framework::new("example", "nobody");
//! let (calls, mut events) = Scheduler::connect("127.0.0.1:5050", framework).await?;
//! let task = Task::command("sleep.0", "sleep").cpus(0.1).mem(32.0).shell("sleep 1");
//! let mut launched = false;
//! loop {
//!     match events.next().await? {
//!         Event::Offers(offers) => {
//!             for offer in &offers {
//!                 let placed = if launched { None } else { OfferCapacity::of(offer).fit(&task) };
//!                 launched |= placed.is_some();
//!                 // Without a task, this declines the offer.
//!                 calls.launch(offer, placed.into_iter().collect()).await?;
//!             }
//!         }
//!         Event::Update(status) => println!("{status:?}"),
//!         _ => {}
//!     }
//! }
//! # }
//! ```
//!
//! An *executor* is a program that an agent starts to run a framework's tasks. [`Executor`]
//! connects to the agent and returns [`ExecutorCalls`] and [`ExecutorEvents`].
//!
//! An *operator* inspects and administers the cluster. [`Master`] and [`Agent`] have methods for
//! the calls of the v1 operator API, and [`Master::subscribe`] streams cluster events.
//!
//! [`Transport`] selects the protocol: gRPC by default, or HTTP, which also works with Mesos.
//!
//! # Guarantees
//! - After a lost connection or five missed heartbeats, the SDK reconnects with exponential
//!   backoff. It keeps the framework id and the suppressed roles.
//! - By default, an update is acknowledged when the application asks for the next event; see
//!   [`Acknowledgement`]. [`Events::reconcile`] retries until every task has an update.
//! - An executor's updates are resent until the agent acknowledges them.
//! - Every queue is bounded. An application that falls behind is disconnected, and receives the
//!   missed updates after reconnecting.
//! - Futures may be dropped at any point. Methods document cancel safety where it matters.
//!
//! # Modules
//! - `scheduler`, `executor`: subscriptions that reconnect automatically
//! - `framework`, `task`, [`resource`], [`operation`]: message builders
//! - `offer_capacity`: fitting tasks into an offer
//! - `check`: [`HealthCheck`] and [`Check`]
//! - `status`: reading a task's status
//! - `operator`: the [`Master`] and [`Agent`] clients
//! - [`state`]: a scheduler's keys, lease and DNS names, which the masters store
//! - `detection`, `endpoint`: finding and connecting to a server
//! - `error`: error types
//! - `link`, `http_api`, `heartbeat`: the transport layer
//!
//! [`v1`] re-exports the protobuf messages. Their names and fields match Mesos' v1 messages.
//!
//! # Stability
//! The crate follows semantic versioning: a breaking change raises the major version or, before
//! 1.0, the minor version. Messages gain fields over time, so build them with
//! `..Default::default()`. Enums that may gain variants are `#[non_exhaustive]`.

#![warn(missing_docs)]

/// Compiles the code samples in `docs/mesos/frameworks.md` as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/mesos/frameworks.md")]
struct Guide;

mod check;
mod detection;
mod endpoint;
mod error;
mod executor;
mod framework;
mod gangs;
mod heartbeat;
mod http_api;
mod image;
mod leader_memory;
mod link;
mod network;
mod offer_capacity;
pub mod operation;
mod operator;
mod pod;
pub mod resource;
mod scheduler;
mod scheduler_candidates;
mod secret;
pub mod state;
mod status;
mod task;
mod task_demand;
mod task_size;
mod transport;

pub use mezzo_access::{
    Credential, ErrorCode, Identity, IdentityError, IdentityFlags, MASTER_NAME,
};
pub use mezzo_proto::v1;
pub use mezzo_types::{AgentId, IoLimits, is_terminal};

pub use crate::check::{Check, CheckPort, HealthCheck};
pub use crate::error::{CallError, ConnectError, OperatorError, ServerKind, SubscriptionEnd};
pub use crate::executor::{
    Environment, EnvironmentError, Executor, ExecutorCalls, ExecutorEvent, ExecutorEvents,
    task_status,
};
pub use crate::framework::Framework;
pub use crate::gangs::{GangEvent, Gangs};
pub use crate::image::{Image, Volume};
pub use crate::leader_memory::LeaderMemory;
pub use crate::network::Port;
pub use crate::offer_capacity::OfferCapacity;
pub use crate::operator::{
    Agent, BackupReader, ClusterEvent, ClusterEvents, FileReader, FileRequest, ImageError,
    InspectedImage, LogPages, Master, SessionInput, SessionOutput, agent_addresses,
};
pub use crate::pod::Pod;
pub use crate::scheduler::{Acknowledgement, Calls, Event, Events, Scheduler};
pub use crate::scheduler_candidates::{
    SchedulerSearchError, scheduler_address, scheduler_candidates,
};
pub use crate::secret::Secret;
pub use crate::status::{ProcessExit, state_name, was_evicted};
pub use crate::task::{Demand, Task};
pub use crate::task_size::TaskSize;
pub use crate::transport::Transport;
