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
//!
//! # Known risks
//! - With `--authenticate-http-frameworks=false`, a framework can claim any principal, also for the
//!   ACLs and the audit log, and take over other frameworks. Tools must trust only
//!   `authenticated_principal`.
//! - A framework can give its task the id or the name of another framework's task.
//! - A principal that starts and ends 50 frameworks makes the master forget older frameworks, so
//!   that `mezzo logs` no longer finds their tasks.
//! - A framework can advance the counter for framework ids, up to a limit.
//! - A framework can hold offers, which delays demands by about 5 s, or longer if it declines just
//!   in time. Frameworks that state no demands need `--offer-timeout`.
//! - Thousands of launches delay the other launches of an agent, even if the agent rejects them.
//!   Failed launches and `UPDATE_FRAMEWORK` can push the audit log out of the journal.
//! - A principal with many frameworks can make an agent store several times its limit of
//!   unacknowledged updates. A principal can also fill the masters' disks up to its memory budget.
//! - Many operations on volumes delay the other clients of an agent, and a new leader does not
//!   count the queued operations. Hundreds of reservations with many labels slow the master down.
//! - A framework can fragment an agent's ports into 2500 ranges, after which the master refuses
//!   launches that add a range. The default ports are too few for that.
//! - A framework can inflate an agent's report to a new leader, which then omits some resources.
//!   The master may offer those although they are in use.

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
