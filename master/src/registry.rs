//! The replicated state on this master's disk, and how the log changes it.

pub(crate) mod keys;
pub(crate) mod replica;
pub(crate) mod standby;
pub(crate) mod store;
pub(crate) mod writer;
