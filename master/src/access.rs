//! Access control for the master's port.

pub(crate) mod agent_keys;
#[cfg(test)]
pub(crate) mod callers;
pub(crate) mod local_callers;
