//! Clients for operator-provided plugins, which serve `mezzo.plugin.v1` on Unix sockets.
//!
//! - [`current_acls`]: the ACLs, from `--acls` or from an authorizer plugin.
//! - [`Resolver`]: the secrets that tasks refer to.
//!
//! A socket is protected by the permissions of its directory. The plugin must run as root or as the daemon's user.

mod authorizer;
mod resolver;
mod socket;

#[cfg(test)]
mod tests;

pub use authorizer::current_acls;
pub use resolver::{ResolveError, Resolver};
