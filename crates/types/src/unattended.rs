//! Frameworks that run tasks without a scheduler.

/// Label of a framework whose scheduler will not reconnect. While the framework is disconnected,
/// the master acknowledges its updates, and removes it when its last task has ended.
pub const UNATTENDED: &str = "mezzo.unattended";
