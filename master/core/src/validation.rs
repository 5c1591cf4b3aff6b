//! Validation of user input. Each error names the field, the value and the rule.
//!
//! The rules are those of Mesos 1.11 (`src/master/validation.cpp`); the wording is Mezzo's.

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
