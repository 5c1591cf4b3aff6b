//! The agent's state machine, without I/O.
//!
//! The shell (`mezzo-agent`) turns each message, executor call and container event into an
//! [`Input`], hands it to [`Core::handle`] with the time, and carries out every [`Effect`] that
//! [`Core::poll_effect`] returns. The core never reads a clock, draws a random number or waits.
//!
//! [`Core`] coordinates several components, which keep their fields private. Most modules define
//! their component in a submodule `table` or `state`. The module itself has the methods of `Core`
//! that connect the component to the rest.
//!
//! | module | contents |
//! |---|---|
//! | `core` | [`Core`]: its parts, and how inputs and timers reach them |
//! | `identity` | the agent's id, fencing by term, and permitted changes of the configuration |
//! | `link` | the connection to the master, registration, and dispatch of messages |
//! | `frameworks` | frameworks, their memory limits and their shutdown |
//! | `admission` | the reasons for turning down a launch |
//! | `tasks`, `checks` | launches, kills, checks and terminal statuses |
//! | `executors` | executors and pods, their calls and their task queues |
//! | `containers` | containers, their events, and orphans |
//! | `updates` | status updates until they are acknowledged |
//! | `history` | completed tasks |
//! | `descriptions` | large descriptions, checkpointed once |
//! | `operations` | reservations and volumes |
//! | `revocable` | lending idle resources, and evictions |
//! | `drain`, `departure` | draining, and leaving the cluster |
//! | `shutdown` | stopping tasks before the machine goes down |
//! | `output` | the queue of effects, and the positions of writes |
//! | `recovery` | reconciling the checkpoint with the host at startup |
//! | `invariants` | conditions that hold after every input |
//!
//! # Task lifecycle
//!
//! ```text
//!  RunTask ─► Launching ──Started──► Running ──Exited──► Ended ──acknowledged──► forgotten
//!                 │                     │                  ▲
//!                 ├─LaunchFailed────────┼──────────────────┤
//!                 └─KillTask─► Destroy  └─KillTask─► Signal, grace period, Destroy
//! ```
//!
//! A command task has no executor process. The agent acts as its executor: the executor id is the
//! task id, and updates have `SOURCE_EXECUTOR` unless Mesos' agent would generate them. For other
//! tasks, see `executors`.
//!
//! # Durability
//!
//! Every [`Effect::Persist`] has a [`Position`](mezzo_types::Position), counted from 1. An effect
//! that depends on a write carries its position as `after`, and the shell holds the effect back
//! until that position is durable. A task is therefore checkpointed before it is launched, and an
//! update before it is sent.

mod admission;
mod allocation;
mod checks;
mod config;
mod containers;
mod core;
mod departure;
mod descriptions;
mod drain;
mod effect;
mod executors;
mod frameworks;
mod history;
mod identity;
mod input;
mod invariants;
mod link;
mod memory_budget;
mod operations;
mod output;
mod problems;
mod recovery;
mod revocable;
mod role_shares;
mod shutdown;
mod statistics;
mod tasks;
mod time;
mod timers;
mod updates;
mod views;

#[cfg(test)]
mod tests;

pub use crate::core::Core;
pub use allocation::allocate;
pub use config::{
    Config, DEFAULT_EXECUTOR_REGISTRATION_TIMEOUT, DEFAULT_EXECUTOR_REREGISTRATION_TIMEOUT,
    DEFAULT_EXECUTOR_SHUTDOWN_GRACE, DEFAULT_KILL_GRACE, Lend, LendingConfig,
    ReconfigurationPolicy,
};
pub use descriptions::DescriptionKey;
pub use effect::{
    Change, Effect, ExecutorAnswer, ExecutorEvent, ExecutorView, Persist, TaskForExecutor,
    TaskStage, TaskView, ViewChange,
};
pub use executors::{
    ExecutorPhase, ExecutorRefusal, InvalidCall, REPLAYED_UPDATES_MAX, validate_call,
};
pub use identity::compatibility::RecoverError;
pub use identity::explicit::property_names;
pub use input::{ExecutorStreamId, Input, LinkId, RequestId};
pub use invariants::Violation;
pub use memory_budget::FrameworkBudget;
pub use recovery::Checkpoint;
pub use revocable::{Amount, CpuSample};
pub use shutdown::ShutdownProgress;
pub use statistics::Statistics;
