//! Authentication, authorization and secrets.

pub mod access;
mod agent_tokens;
mod endpoint_access;
mod plugins;
pub(crate) mod reload;
mod roles;
mod secrets;
pub mod secrets_key;
mod stored_secrets;
