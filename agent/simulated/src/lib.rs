//! Simulates thousands of agents, to load-test a master.
//!
//! To the master each agent looks real: it runs the state machine of `mezzo-agent-core` and speaks
//! the real protocol on its own stream. Only the machine is simulated. Nothing is executed; a
//! command's text determines how long it "runs" ([`CommandBehaviour`]). Records are not stored,
//! since a simulated machine never crashes.
//!
//! Many agents share one connection and one async task. An agent costs only its state and its
//! stream, not a thread or a descriptor.
//!
//! | module | contents |
//! |---|---|
//! | `flags` | command-line flags |
//! | `behaviour` | how long a command runs and how it ends, read from the command |
//! | `machine` | one agent: its core, with timers in place of processes |
//! | `outgoing` | messages of one agent that wait for its stream |
//! | `route` | the connection to the master that leads |
//! | `driver` | one connection and the agents on it |
//! | `fleet` | starting and stopping all agents |
//!
//! The agents have no sandboxes, output, usage statistics or API, and tasks with a custom executor
//! fail. A task starts at once, and ends at once when it is killed. After a restart of the process,
//! the agents register with new ids.

mod behaviour;
mod driver;
mod flags;
mod fleet;
mod machine;
mod outgoing;
mod route;

pub use behaviour::CommandBehaviour;
pub use flags::Flags;
pub use fleet::{Fleet, FleetError};
