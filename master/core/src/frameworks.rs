//! Frameworks: subscriptions, calls, disconnection and removal.
//!
//! | module | contents |
//! |---|---|
//! | `table` | all known frameworks, with their indexes and budgets |
//! | `subscribe` | subscription, resubscription and updates |
//! | `generation` | the order of a framework's schedulers |
//! | `owner` | authenticated and claimed principals |
//! | `calls` | validation and dispatch of scheduler calls |
//! | `demands` | the tasks for which frameworks wait |
//! | `throttle` | rate limits for calls |
//! | `heartbeat` | heartbeats to connected frameworks |
//! | `disconnected` | disconnection and failover timeouts |
//! | `removal` | permanent removal |
//! | `unattended` | frameworks that run without a scheduler |
//! | `unclaimed` | frameworks that are known only from the reports of agents |

mod calls;
mod demands;
mod disconnected;
mod generation;
mod heartbeat;
mod owner;
mod removal;
mod subscribe;
mod table;
mod throttle;
mod unattended;
mod unclaimed;

pub use self::owner::{ClaimedPrincipal, FrameworkOwner};
pub(crate) use self::subscribe::FULL_DISK_BYTES_MAX;
pub(crate) use self::subscribe::allocator_options;
#[cfg(test)]
pub(crate) use self::table::DISCONNECTED_MAX;
pub(crate) use self::table::{
    Framework, FrameworkBytes, Frameworks, describe_owner, has_capability, roles_of,
};
pub(crate) use self::throttle::Throttle;
pub use self::throttle::{CallRate, CallRates, WAITING_MAX};
