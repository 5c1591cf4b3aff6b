//! Clients for operator-provided plugins, which serve `mezzo.plugin.v1` on Unix sockets.
//!
//! - [`AgentPlugins`]: isolators and hooks.
//! - [`PolicyPlugin`]: the allocation policy.
//! - [`current_acls`]: the ACLs, from `--acls` or from an authorizer plugin.
//! - [`Resolver`]: the secrets that tasks refer to.
//! - [`Monitor`]: the state and metrics of a daemon's plugins.
//! - [`check()`]: tests a plugin without a daemon.
//!
//! A socket is protected by the permissions of its directory. The plugin must run as root or as the
//! daemon's user.

mod agent;
mod authorizer;
mod check;
mod health;
mod monitor;
mod policy;
mod resolver;
mod socket;

#[cfg(test)]
mod tests;

pub use agent::{
    AgentPlugins, CallError, DeviceNode, FlagError, Hooks, InvalidResponse, Isolation, Limitation,
    OnFailure, PluginError, PluginFlag, SetupError, amounts, socket_flag,
};
pub use authorizer::{current_acls, monitored_acls};
pub use check::{CheckOptions, CheckResult, Verdict, check};
pub use monitor::Monitor;
pub use policy::{PolicyPlugin, PolicyTarget};
pub use resolver::{ResolveError, Resolver};
