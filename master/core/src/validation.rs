//! Validation of user input. Each error names the field, the value and the rule.
//!
//! The rules are those of Mesos 1.11 (`src/master/validation.cpp`); the wording is Mezzo's.
//!
//! Clients may parse the prefixes of Mesos' messages, so these stay: `Failed to validate
//! scheduler::Call`, `Failed to parse body into scheduler::Call`, `Expecting '…' to be present`,
//! `Missing required fields`, `Framework cannot be found`, `Framework is not subscribed`,
//! `Framework has been removed` and `Framework failed over`.
//!
//! Some rules are stricter than those of Mesos. A task whose resources are all zero would use an
//! agent without counting towards any share or quota. A user name cannot contain `/`, `:` or
//! control characters, except as `USER:GROUP` with an image. An invalid check would crash Mesos'
//! executor, or always fail.

mod call;
mod check;
mod container;
mod demand;
mod environment;
mod executor;
mod framework;
pub(crate) mod id;
pub(crate) mod limits;
mod maintenance;
mod offer_preferences;
pub(crate) mod operation;
mod pod;
mod quota;
mod task;

pub use call::scheduler_call;
pub(crate) use demand::demands;
pub(crate) use executor::{ExecutorContext, RequiredResources, executor_task, task_group};
pub(crate) use framework::{framework_info, framework_update, roles_subset};
pub(crate) use maintenance::{MachineKey, machines, schedule};
pub(crate) use offer_preferences::{ConstraintsOfRoles, offer_constraints};
pub(crate) use quota::{quota_config, quota_request};
pub(crate) use task::{Context, task_info};
