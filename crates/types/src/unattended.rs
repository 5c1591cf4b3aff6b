//! Frameworks that run tasks without a scheduler.

/// Label of a framework whose scheduler will not reconnect. While the framework is disconnected,
/// the master acknowledges the framework's status updates itself, and removes the framework when
/// its last task has ended.
pub const UNATTENDED: &str = "mezzo.unattended";
